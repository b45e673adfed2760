//! The Kafka broker: either the built-in one or the user's cluster.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::ConfigMap;
use towpath_kafka::{MockBroker, MockBrokerError, RdKafkaClients, TopicWatcher};
use towpath_kafka_api::KafkaClients;

use crate::demo::TopicView;

/// The timeout for fetching the topic's end offset.
const END_OFFSET_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerError {
    #[error("the built-in broker cannot be used")]
    BuiltIn(#[from] MockBrokerError),
}

/// A Kafka cluster.
#[derive(Debug)]
pub(crate) struct Broker {
    bootstrap_servers: String,
    /// Keeps the built-in broker running. `None` for an external cluster.
    built_in: Option<MockBroker>,
}

impl Broker {
    /// Uses the cluster at `bootstrap_servers`, or else starts a built-in broker. `topics` are created up front,
    /// because the built-in broker does not support CreateTopics.
    pub(crate) fn start(bootstrap_servers: Option<&str>, topics: &[&str]) -> Result<Self, BrokerError> {
        if let Some(servers) = bootstrap_servers {
            return Ok(Self {
                bootstrap_servers: servers.to_owned(),
                built_in: None,
            });
        }
        let broker = MockBroker::start()?;
        for topic in topics {
            broker.create_topic(topic, 1)?;
        }
        Ok(Self {
            bootstrap_servers: broker.bootstrap_servers(),
            built_in: Some(broker),
        })
    }

    pub(crate) fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.built_in.is_some()
    }

    /// Creates the Kafka client factory for a worker configuration.
    #[expect(clippy::unused_self, reason = "the broker has to be there")]
    pub(crate) fn clients(&self, config: &Arc<ConfigMap>) -> Arc<dyn KafkaClients> {
        Arc::new(RdKafkaClients::new(Arc::clone(config)))
    }

    /// Returns a record counter for the demo's progress line.
    pub(crate) fn topic_view(&self, topic: &str) -> TopicCounter {
        TopicCounter(TopicWatcher::new(&self.bootstrap_servers, topic))
    }
}

/// Counts the records of a topic.
#[derive(Debug)]
pub(crate) struct TopicCounter(TopicWatcher);

#[async_trait]
impl TopicView for TopicCounter {
    async fn records(&self) -> Option<u64> {
        self.0.end_offset(END_OFFSET_TIMEOUT).await
    }
}
