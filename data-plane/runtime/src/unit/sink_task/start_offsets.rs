//! Finds where a sink task's newly assigned partitions start.

use towpath_connect::sink::SinkCalls;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::ClientError;

use super::consumer::Consumer;
use super::runs::SavedOffsets;

/// The start offsets of newly assigned partitions. Each partition is in at most one of the maps.
#[derive(Default)]
pub(super) struct StartOffsets {
    pub(super) committed: TopicPartitionOffsets,
    /// The offsets that were saved after the last run or stop, and that the group has lost.
    pub(super) restored: TopicPartitionOffsets,
    /// The positions that `auto.offset.reset` has chosen, if they skip older records.
    pub(super) skipped_to: TopicPartitionOffsets,
    /// The log start offsets of the remaining partitions. Needed only for tasks with Kafka Connect's call semantics.
    pub(super) beginnings: TopicPartitionOffsets,
}

impl StartOffsets {
    pub(super) async fn fetch(
        partitions: &[TopicPartition],
        consumer: &mut Consumer,
        saved: &SavedOffsets,
        calls: SinkCalls,
    ) -> Result<Self, ClientError> {
        let committed = consumer.committed(partitions).await?;
        let restored = saved.restore(partitions, &committed).await?;

        let new: Vec<TopicPartition> = partitions
            .iter()
            .filter(|partition| !committed.contains_key(partition) && !restored.contains_key(partition))
            .cloned()
            .collect();
        let mut offsets = Self {
            committed,
            restored,
            ..Self::default()
        };
        if consumer.skips_older_records() {
            offsets.skipped_to = consumer.reset_positions(&new).await?;
        } else if calls == SinkCalls::KafkaConnect {
            offsets.beginnings = consumer.reset_positions(&new).await?;
        }
        Ok(offsets)
    }

    /// Starts these partitions at saved offsets, unless a run has already supplied theirs.
    pub(super) fn restore(&mut self, saved: TopicPartitionOffsets) {
        for (partition, offset) in saved {
            self.skipped_to.remove(&partition);
            self.beginnings.remove(&partition);
            self.restored.entry(partition).or_insert(offset);
        }
    }
}
