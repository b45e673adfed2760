//! Chooses each record's partition, as Java's producer does: by the hash of its key, or else the same partition for a
//! run of records (sticky partitioning).

use std::num::NonZeroU32;

use rand::seq::IndexedRandom;
use rdkafka_sys as sys;

use super::layout::Layout;

/// A value of the `partitioner` setting that librdkafka itself does not have: each record goes to the next partition.
pub const ROUND_ROBIN: &str = "round_robin";

/// How a record without an explicit partition gets one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Partitioning {
    /// The murmur2 hash of the key; sticky for records without a key.
    ByKey,
    /// Sticky for all records.
    IgnoreKeys,
    RoundRobin,
}

impl Partitioning {
    pub(super) fn from_setting(partitioner: Option<&str>) -> Self {
        match partitioner {
            Some("random") => Self::IgnoreKeys,
            Some(ROUND_ROBIN) => Self::RoundRobin,
            _ => Self::ByKey,
        }
    }
}

/// The partitioner of one topic.
#[derive(Debug)]
pub(super) struct Partitioner {
    partitioning: Partitioning,
    /// How many bytes of keys and values go to the sticky partition before the next one is chosen.
    sticky_bytes: usize,
    sticky_partition: i32,
    sticky_bytes_left: usize,
    round_robin_turn: usize,
}

impl Partitioner {
    pub(super) fn new(partitioning: Partitioning, sticky_bytes: usize) -> Self {
        Self {
            partitioning,
            sticky_bytes,
            sticky_partition: 0,
            sticky_bytes_left: 0,
            round_robin_turn: 0,
        }
    }

    /// Chooses the partition of a record whose key and value have `bytes` in total.
    #[inline]
    pub(super) fn choose(&mut self, layout: &Layout, key: Option<&[u8]>, bytes: usize) -> i32 {
        match (self.partitioning, key) {
            (Partitioning::ByKey, Some(key)) => hash(key, layout.partitions),
            (Partitioning::RoundRobin, _) => {
                let turn = self.round_robin_turn;
                self.round_robin_turn = turn.wrapping_add(1);
                layout.preferred[turn % layout.preferred.len()]
            }
            (Partitioning::ByKey, None) | (Partitioning::IgnoreKeys, _) => {
                // The second condition holds if the topic was recreated with fewer partitions.
                if self.sticky_bytes_left == 0 || self.sticky_partition >= layout.partitions {
                    self.sticky_partition = *layout.preferred.choose(&mut rand::rng()).unwrap_or(&0);
                    self.sticky_bytes_left = self.sticky_bytes;
                }
                self.sticky_bytes_left = self.sticky_bytes_left.saturating_sub(bytes.max(1));
                self.sticky_partition
            }
        }
    }
}

/// Returns the function that gives the partition of a key, unless this value of `partitioner` ignores keys.
pub fn key_partitioner(partitioner: Option<&str>) -> Option<fn(&[u8], NonZeroU32) -> i32> {
    let by_key: fn(&[u8], NonZeroU32) -> i32 =
        |key, partitions| hash(key, partitions.get().try_into().unwrap_or(i32::MAX));
    (Partitioning::from_setting(partitioner) == Partitioning::ByKey).then_some(by_key)
}

fn hash(key: &[u8], partitions: i32) -> i32 {
    let no_topic = std::ptr::null();
    let no_opaque = std::ptr::null_mut();
    // SAFETY: the key is borrowed for the call and both callers pass at least one partition. This partitioner reads
    // neither the topic nor the opaques.
    unsafe {
        sys::rd_kafka_msg_partitioner_murmur2(
            no_topic,
            key.as_ptr().cast(),
            key.len(),
            partitions,
            no_opaque,
            no_opaque,
        )
    }
}
