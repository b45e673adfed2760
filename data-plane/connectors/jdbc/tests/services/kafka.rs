//! What a sink task can ask Kafka.

use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Result, Topic, TopicPartition, TopicPartitionOffsets};

use crate::sinks::Sink;

/// The answers are the same for every topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kafka {
    pub(crate) topics: &'static [&'static str],
    pub(crate) topic_id: &'static str,
    pub(crate) partitions: usize,
    pub(crate) committed: Option<i64>,
}

pub(crate) const KAFKA: Kafka = Kafka {
    topics: &["t"],
    topic_id: "a1",
    partitions: 1,
    committed: None,
};

pub(crate) fn first_partition(topic: &str) -> TopicPartition {
    TopicPartition {
        topic: topic.into(),
        partition: 0,
    }
}

impl Kafka {
    /// Assigns the first partition of each topic to the task.
    pub(crate) async fn assign(self, mut sink: Sink) -> Sink {
        sink.context.set_consumer_group(Arc::new(self));
        let partitions = Vec::from_iter(self.topics.iter().copied().map(first_partition));
        sink.task.open(&partitions).await.unwrap();
        sink
    }
}

#[async_trait]
impl ConsumerGroup for Kafka {
    async fn metadata(&self) -> Result<GroupMetadata> {
        Err(ConnectorError::bug("the JDBC sink has no Kafka transactions"))
    }

    async fn committed(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Ok(partitions
            .iter()
            .filter_map(|partition| Some((partition.clone(), self.committed?)))
            .collect())
    }

    fn topic_id(&self, _topic: &str) -> Option<String> {
        Some(self.topic_id.to_owned())
    }

    async fn partition_count(&self, _topic: &str) -> Result<Option<usize>> {
        Ok(Some(self.partitions))
    }

    async fn subscribed_topics(&self) -> Result<Option<Vec<Topic>>> {
        Ok(Some(self.topics.iter().copied().map(Topic::from).collect()))
    }
}
