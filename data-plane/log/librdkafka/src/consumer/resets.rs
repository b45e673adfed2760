//! Keeps a pause from undoing an automatic offset reset.
//!
//! A pause makes librdkafka continue at its [position](super::positions), which a reset does not change. If the log has
//! grown beyond that position by then, the records before it would be skipped. So the reset is repeated as a seek. That
//! waits for a pause, because a seek drops the prefetched records, which Kafka may no longer have.

use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::{Offset, TopicPartitionList};

use super::partitions::native_positions;
use super::positions::NativePosition;
use super::{BatchConsumer, TopicPartition};

impl BatchConsumer {
    /// Whether `auto.offset.reset` is `latest`.
    pub fn resets_to_end(&self, partition: &TopicPartition) -> bool {
        matches!(self.reset.offset_of(partition), Ok(Offset::End))
    }

    /// Notes that librdkafka has applied `auto.offset.reset`, because the offset `at` was not in the log.
    pub(super) fn note_reset(&mut self, partition: &TopicPartition, at: i64) {
        self.record_reset(partition, at);
        match (
            self.positions.native(partition),
            self.position_before(partition, at),
        ) {
            (Some(NativePosition::Paused), Some(position)) => self.repeat_reset(partition, position),
            // A second reset at a lower offset leaves the position as stale as it was.
            (Some(NativePosition::Reset(_)), None) => {}
            (Some(NativePosition::Reliable | NativePosition::Reset(_)), Some(_)) => {
                self.positions.set_native(partition, NativePosition::Reset(at));
            }
            (Some(NativePosition::Unreliable) | None, _) | (_, None) => {
                self.positions.set_native(partition, NativePosition::Unreliable);
            }
        }
    }

    pub(super) fn note_pause(&mut self, partition: &TopicPartition) {
        match self.positions.native(partition) {
            Some(NativePosition::Reliable) => self.positions.set_native(partition, NativePosition::Paused),
            Some(NativePosition::Reset(at)) => {
                if let Some(position) = self.position_before(partition, at) {
                    self.repeat_reset(partition, position);
                }
            }
            Some(NativePosition::Paused | NativePosition::Unreliable) | None => {}
        }
    }

    /// Returns librdkafka's position, if that is still from before a reset at `at`.
    fn position_before(&self, partition: &TopicPartition, at: i64) -> Option<i64> {
        let position = native_positions(&self.inner, [partition]).remove(partition)?;
        (position <= at).then_some(position)
    }

    fn record_reset(&mut self, partition: &TopicPartition, at: i64) {
        let first = self.resets.entry(partition.clone()).or_insert(at);
        *first = at.min(*first);
    }

    fn repeat_reset(&mut self, partition: &TopicPartition, position: i64) {
        let Ok(target) = self.reset.offset_of(partition) else {
            return;
        };
        // The pause has dropped the prefetched records from `position` on.
        self.record_reset(partition, position);
        let mut list = TopicPartitionList::new();
        let added = list.add_partition_offset(&partition.topic, partition.partition, target);
        // With a timeout of zero the call does not block.
        if let Err(error) = added.and_then(|()| self.inner.seek_partitions(list, Duration::ZERO)) {
            tracing::warn!(%error, "could not seek after an offset reset");
        }
        self.positions.repeat_reset(partition, target);
    }
}
