//! Lets a sink task query its consumer group.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, ErrorKind, Result, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_librdkafka::{ConsumerError, GroupView};

use super::convert::{to_rdkafka_partition, to_rdkafka_partitions, to_runtime_offsets};
use super::identities::Identities;
use crate::subscription::{DESCRIBE_TIMEOUT, TopicPattern};

#[derive(Debug)]
pub(super) struct TaskGroup {
    pub(super) view: GroupView,
    pub(super) timeout: Duration,
    pub(super) identities: Identities,
    /// The subscribed topics. Applies only if there is no `pattern`.
    pub(super) named_topics: Arc<[String]>,
    pub(super) pattern: Option<Arc<TopicPattern>>,
}

#[async_trait]
impl ConsumerGroup for TaskGroup {
    async fn metadata(&self) -> Result<GroupMetadata> {
        let found = self.view.metadata().await.map_err(unanswered)?;
        Ok(GroupMetadata {
            group_id: found.group_id,
            generation_id: found.generation_id,
            member_id: found.member_id,
            group_instance_id: found.group_instance_id,
        })
    }

    async fn committed(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        let found = self
            .view
            .committed(&to_rdkafka_partitions(partitions), self.timeout)
            .await;
        found.map(to_runtime_offsets).map_err(unanswered)
    }

    fn topic_id(&self, topic: &str) -> Option<String> {
        self.identities.qualified_id(topic)
    }

    fn log_start_offset(&self, partition: &TopicPartition) -> i64 {
        self.view.known_start(&to_rdkafka_partition(partition))
    }

    fn log_end_offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.view.known_end(&to_rdkafka_partition(partition))
    }

    async fn subscribed_topics(&self) -> Result<Option<Vec<Topic>>> {
        let mut names = self.named_topics.to_vec();
        if let Some(pattern) = &self.pattern {
            names = self.view.topics(self.timeout).await.map_err(unanswered)?;
            names.retain(|name| pattern.matches(name));
        }
        Ok(Some(names.into_iter().map(Topic::from).collect()))
    }

    async fn partition_count(&self, topic: &str) -> Result<Option<usize>> {
        let found = self
            .view
            .describe_topics(&[topic.to_owned()], DESCRIBE_TIMEOUT)
            .await;
        let found = found.ok_or_else(|| {
            ConnectorError::retriable(format!(
                "topic \"{topic}\" could not be described: no broker responded"
            ))
        })?;
        Ok(found.get(topic).map(|found| found.partitions))
    }
}

fn unanswered(cause: ConsumerError) -> ConnectorError {
    let kind = if matches!(cause, ConsumerError::Stopped) {
        ErrorKind::External
    } else {
        ErrorKind::Retriable
    };
    ConnectorError::new(kind, "could not query the task's consumer group").with_source(cause)
}
