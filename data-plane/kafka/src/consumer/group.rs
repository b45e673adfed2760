//! Lets a sink task query its consumer group.

use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{ConnectorError, Result, TopicPartition, TopicPartitionOffsets};
use towpath_librdkafka::{ConsumerError, GroupView};

use super::convert::{to_rdkafka_partitions, to_runtime_offsets};

#[derive(Debug)]
pub(super) struct TaskGroup {
    pub(super) view: GroupView,
    pub(super) timeout: Duration,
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
}

fn unanswered(cause: ConsumerError) -> ConnectorError {
    ConnectorError::external("could not query the task's consumer group").with_source(cause)
}
