//! librdkafka's in-memory broker, for trying Towpath without a Kafka cluster.
//!
//! It does not support CreateTopics, keeps only the newest few megabytes of a partition, and does not implement
//! `read_committed` reliably. It suits demos, not real data.

use std::fmt;

use rdkafka::error::KafkaError;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;

/// An in-process broker that listens on 127.0.0.1 until it is dropped.
pub struct MockBroker {
    cluster: MockCluster<'static, DefaultProducerContext>,
}

/// An operation on the built-in broker failed.
#[derive(Debug, thiserror::Error)]
pub enum MockBrokerError {
    #[error("could not start the built-in broker")]
    Start {
        #[source]
        source: KafkaError,
    },
    #[error("could not create topic \"{topic}\" on the built-in broker")]
    CreateTopic {
        topic: String,
        #[source]
        source: KafkaError,
    },
}

impl MockBroker {
    pub fn start() -> Result<Self, MockBrokerError> {
        let cluster = MockCluster::new(1).map_err(|source| MockBrokerError::Start { source })?;
        Ok(Self { cluster })
    }

    /// Returns `host:port`, for `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        self.cluster.bootstrap_servers()
    }

    /// Creates a topic. Fails if it already exists.
    pub fn create_topic(&self, topic: &str, partitions: i32) -> Result<(), MockBrokerError> {
        let created = self.cluster.create_topic(topic, partitions, 1);
        created.map_err(|source| MockBrokerError::CreateTopic {
            topic: topic.to_owned(),
            source,
        })
    }

    /// Returns the underlying mock cluster, for injecting faults in tests.
    pub fn cluster(&self) -> &MockCluster<'static, DefaultProducerContext> {
        &self.cluster
    }
}

impl fmt::Debug for MockBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MockBroker")
            .field("bootstrap_servers", &self.bootstrap_servers())
            .finish_non_exhaustive()
    }
}
