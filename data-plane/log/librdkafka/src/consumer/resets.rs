//! Applies `auto.offset.reset`, and keeps a pause from undoing an automatic offset reset.
//!
//! After a pause, librdkafka continues at its [position](super::positions), which a reset does not change. If the log
//! has grown beyond that position in the meantime, the records before it would be skipped. This module therefore
//! repeats the reset as a seek. It seeks only once the partition is paused, because a seek drops the prefetched
//! records, which Kafka may no longer have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::TopicPartition;
use super::partitions::native_positions;
use super::positions::{NativePosition, Positions};
use crate::error::ConsumerError;
use crate::rebootstrap::ResilientConsumer;

/// A consumer's offset reset policy, and the resets that it has not reported yet.
///
/// Each partition keeps the lowest offset at which it was reset, so that one report covers all skipped records.
#[derive(Debug)]
pub(super) struct Resets {
    policy: OffsetReset,
    unreported: BTreeMap<TopicPartition, i64>,
}

/// `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetReset {
    Beginning,
    End,
    Refuse,
}

impl Resets {
    /// Accepts librdkafka's aliases as well as Java's values. librdkafka has already validated the value.
    pub(super) fn from_config(config: &ClientConfig) -> Self {
        let policy = match config.get("auto.offset.reset") {
            Some("smallest" | "earliest" | "beginning") => OffsetReset::Beginning,
            Some("error") => OffsetReset::Refuse,
            Some(_) | None => OffsetReset::End,
        };
        Self {
            policy,
            unreported: BTreeMap::new(),
        }
    }

    /// Returns where a partition without a valid offset starts.
    pub(super) fn offset_of(&self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        match self.policy {
            OffsetReset::Beginning => Ok(Offset::Beginning),
            OffsetReset::End => Ok(Offset::End),
            OffsetReset::Refuse => Err(ConsumerError::NoOffset {
                topic: Arc::clone(&partition.topic),
                partition: partition.partition,
            }),
        }
    }

    pub(super) fn take_unreported(&mut self) -> BTreeMap<TopicPartition, i64> {
        std::mem::take(&mut self.unreported)
    }

    /// Notes that librdkafka has applied `auto.offset.reset`, because the offset `at` was not in the log.
    pub(super) fn note_reset(
        &mut self,
        consumer: &ResilientConsumer,
        positions: &mut Positions,
        partition: &TopicPartition,
        at: i64,
    ) {
        self.record_reset(partition, at);
        match (
            positions.native(partition),
            position_before(consumer, partition, at),
        ) {
            (Some(NativePosition::Paused), Some(position)) => {
                self.repeat_reset(consumer, positions, partition, position);
            }
            // Keep the earlier reset, because a second reset at a lower offset leaves the position as stale as it was.
            (Some(NativePosition::Reset(_)), None) => {}
            (Some(NativePosition::Reliable | NativePosition::Reset(_)), Some(_)) => {
                positions.set_native(partition, NativePosition::Reset(at));
            }
            (Some(NativePosition::Unreliable) | None, _) | (_, None) => {
                positions.set_native(partition, NativePosition::Unreliable);
            }
        }
    }

    pub(super) fn note_pause(
        &mut self,
        consumer: &ResilientConsumer,
        positions: &mut Positions,
        partition: &TopicPartition,
    ) {
        match positions.native(partition) {
            Some(NativePosition::Reliable) => positions.set_native(partition, NativePosition::Paused),
            Some(NativePosition::Reset(at)) => {
                if let Some(position) = position_before(consumer, partition, at) {
                    self.repeat_reset(consumer, positions, partition, position);
                }
            }
            Some(NativePosition::Paused | NativePosition::Unreliable) | None => {}
        }
    }

    fn record_reset(&mut self, partition: &TopicPartition, at: i64) {
        let first = self.unreported.entry(partition.clone()).or_insert(at);
        *first = at.min(*first);
    }

    fn repeat_reset(
        &mut self,
        consumer: &ResilientConsumer,
        positions: &mut Positions,
        partition: &TopicPartition,
        position: i64,
    ) {
        let Ok(target) = self.offset_of(partition) else {
            return;
        };
        // Report the reset from `position`, because the pause has dropped the prefetched records from there on.
        self.record_reset(partition, position);
        let mut list = TopicPartitionList::new();
        let added = list.add_partition_offset(&partition.topic, partition.partition, target);
        // With a timeout of zero the call does not block.
        if let Err(error) = added.and_then(|()| consumer.seek_partitions(list, Duration::ZERO)) {
            tracing::warn!(%error, "could not seek after an offset reset");
        }
        positions.repeat_reset(partition, target);
    }
}

/// Returns librdkafka's position, unless it has moved beyond `at`, the offset of a reset.
fn position_before(consumer: &ResilientConsumer, partition: &TopicPartition, at: i64) -> Option<i64> {
    let position = native_positions(consumer, [partition]).remove(partition)?;
    (position <= at).then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_reset_of_a_partition_is_reported_once() {
        let partition = TopicPartition {
            topic: "t".into(),
            partition: 0,
        };
        let mut resets = Resets::from_config(&ClientConfig::new());

        for offset in [7, 3, 9] {
            resets.record_reset(&partition, offset);
        }

        assert_eq!(resets.take_unreported(), BTreeMap::from([(partition, 3)]));
        assert!(resets.take_unreported().is_empty());
    }
}
