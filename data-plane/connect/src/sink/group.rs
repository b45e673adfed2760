//! What a sink task can ask about its consumer group.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

use super::{TopicPartition, TopicPartitionOffsets};
use crate::error::Result;
use crate::record::Topic;

/// Identifies a member of a consumer group, so that Kafka can reject its commits after it has been replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "ConsumerGroupMetadata")]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct GroupMetadata {
    pub group_id: String,
    pub generation_id: i32,
    pub member_id: String,
    pub group_instance_id: Option<String>,
}

/// The task's consumer group, for sinks that commit offsets in their own Kafka transactions. Implemented by the
/// runtime.
#[async_trait]
pub trait ConsumerGroup: std::fmt::Debug + Send + Sync {
    /// Returns the task's current group membership.
    ///
    /// # Errors
    /// If the consumer is closed.
    async fn metadata(&self) -> Result<GroupMetadata>;

    /// Returns the group's committed offsets. Partitions without a committed offset are omitted.
    ///
    /// # Errors
    /// If the consumer is closed or the group coordinator does not respond.
    async fn committed(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets>;

    /// See [`SinkTaskContext::topic_id`](super::SinkTaskContext::topic_id).
    fn topic_id(&self, _topic: &str) -> Option<String> {
        None
    }

    /// The log start offset of an assigned partition in the last fetch response, or 0 if it is unknown. Kafka has
    /// deleted the records before it, so a task that still buffers them has the only copy. Does not block.
    fn log_start_offset(&self, _partition: &TopicPartition) -> i64 {
        0
    }

    /// The end offset of an assigned partition in the last fetch response, if it is known. Does not block.
    fn log_end_offset(&self, _partition: &TopicPartition) -> Option<i64> {
        None
    }

    /// Asks Kafka for the end offsets of these partitions, which need not be assigned. Partitions that hold no records
    /// are omitted.
    ///
    /// # Errors
    /// `Retriable` if a partition's leader does not respond.
    async fn end_offsets(&self, _partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Ok(TopicPartitionOffsets::new())
    }

    /// Asks Kafka how long these topics keep records. The value is `None` for a topic whose records never expire. A topic
    /// is omitted if no broker responds, or if the consumer may not read its configuration.
    async fn retentions(&self, _topics: &[Topic]) -> BTreeMap<Topic, Option<Duration>> {
        BTreeMap::new()
    }

    /// See [`SinkTaskContext::subscribed_topics`](super::SinkTaskContext::subscribed_topics).
    ///
    /// # Errors
    /// `Retriable` if no broker responds.
    async fn subscribed_topics(&self) -> Result<Option<Vec<Topic>>> {
        Ok(None)
    }

    /// See [`SinkTaskContext::partition_count`](super::SinkTaskContext::partition_count).
    ///
    /// # Errors
    /// `Retriable` if no broker responds.
    async fn partition_count(&self, _topic: &str) -> Result<Option<usize>> {
        Ok(None)
    }
}
