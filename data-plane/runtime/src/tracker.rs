//! Tracks source offsets from send to commit, to find the acknowledged prefix of each source partition.
//!
//! Each source partition has a queue in poll order, in which a record takes one slot and needs no allocation. A
//! partition with no records in flight releases its queue at the next commit, because some sources use a new partition
//! for each file.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use indexmap::IndexMap;
use towpath_connect::OffsetMap;

use crate::offsets::partitions::PartitionKey;

/// The low bits of a token hold the record's sequence number within its source partition. The high bits hold the queue
/// index.
const SEQUENCE_BITS: u32 = 32;
/// The maximum number of queues, which keeps tokens below 2^48 as the producer requires.
pub(crate) const MAX_QUEUES: usize = 1 << 16;

/// The newest offset that may be committed for a source partition.
pub type Committable = (Arc<OffsetMap>, OffsetMap);

/// Source partition and source offset of one record.
pub type SourcePlace = (Option<Arc<OffsetMap>>, Option<OffsetMap>);

/// Tracks the in-flight records of one task.
#[derive(Debug, Default)]
pub struct Tracker {
    queues: Vec<Queue>,
    /// Indexes of queues that no partition uses.
    free: Vec<usize>,
    /// The index of each partition's queue.
    by_value: HashMap<PartitionKey, usize>,
    /// Committable offsets that were moved out of their queue. If the partition's queue also has a committable offset,
    /// the queue's offset is the newer one.
    settled: IndexMap<PartitionKey, OffsetMap>,
    /// Queue indexes by the address of the partition's `Arc`. Sources reuse one `Arc` per partition, so this usually
    /// hits.
    by_address: HashMap<usize, usize>,
    /// The partition address and queue of the previous record, since consecutive records usually share a partition.
    last: Option<(usize, usize)>,
    /// The number of unacknowledged slots, including those of `barriers`.
    in_flight: usize,
    /// Offsets that have no record and are waiting for other source partitions' records to be acknowledged, oldest
    /// first.
    barriers: VecDeque<Barrier>,
}

/// An offset without a record. Its slot is acknowledged once all earlier records have been.
#[derive(Debug)]
struct Barrier {
    token: u64,
    /// The token of the last earlier record in each of the other queues.
    after: Vec<u64>,
}

#[inline]
fn token_of(queue: usize, sequence: u32) -> Option<u64> {
    Some((u64::try_from(queue).ok()? << SEQUENCE_BITS) | u64::from(sequence))
}

fn address_of(partition: Option<&Arc<OffsetMap>>) -> usize {
    partition.map_or(0, |partition| Arc::as_ptr(partition).addr())
}

#[derive(Debug, Default)]
struct Queue {
    /// The source partition. Holding the `Arc` prevents another partition from reusing its address.
    partition: Option<Arc<OffsetMap>>,
    /// The sequence number of the first slot, modulo 2^32. Not reset when the queue is reused, so old tokens stay
    /// invalid.
    base: u32,
    /// Whether each record has been acknowledged. The flags are apart from the much larger offsets, so that
    /// acknowledgements from many Kafka partitions do not each miss the CPU cache.
    slots: VecDeque<bool>,
    /// The offset of each slot.
    offsets: VecDeque<Option<OffsetMap>>,
    /// The offset at the end of the acknowledged prefix, if it has advanced since it was last taken.
    committable: Option<OffsetMap>,
}

impl Tracker {
    /// Creates an empty tracker.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a record that is about to be sent and returns its token. Must be called in poll order. Returns `None`
    /// if more than `MAX_QUEUES` source partitions would have records in flight.
    pub fn submit(&mut self, partition: Option<&Arc<OffsetMap>>, offset: Option<OffsetMap>) -> Option<u64> {
        let index = self.queue_of(partition)?;
        let queue = &mut self.queues[index];
        let position = u32::try_from(queue.slots.len()).ok()?;
        queue.slots.push_back(false);
        queue.offsets.push_back(offset);
        self.in_flight += 1;
        token_of(index, queue.base.wrapping_add(position))
    }

    /// Registers an offset without a record. It becomes committable once all records submitted so far have been
    /// acknowledged, whatever their source partition. It is dropped if [`Self::submit`] would return `None`.
    pub(crate) fn submit_offset(&mut self, (partition, offset): Committable) {
        let Some(token) = self.submit(Some(&partition), Some(offset)) else {
            return;
        };
        let last_token = |(index, queue): (usize, &Queue)| {
            let position = u32::try_from(queue.slots.len().checked_sub(1)?).ok()?;
            token_of(index, queue.base.wrapping_add(position)).filter(|last| *last != token)
        };
        let after = self.queues.iter().enumerate().filter_map(last_token).collect();
        self.barriers.push_back(Barrier { token, after });
        self.release_barriers();
    }

    /// Acknowledges each [`Barrier`] whose earlier records have all been acknowledged. Call this after each batch of
    /// acknowledgements, because a barrier keeps its partition's later records queued.
    pub(crate) fn release_barriers(&mut self) {
        while let Some(first) = self.barriers.front()
            && first.after.iter().all(|token| self.slot_of(*token).is_none())
        {
            let token = first.token;
            self.barriers.pop_front();
            self.acknowledge(token);
        }
    }

    /// Returns the source partition and offset of an in-flight record, or `(None, None)` for any other token.
    pub(crate) fn place_of(&self, token: u64) -> SourcePlace {
        let Some((index, position)) = self.position_of(token) else {
            return (None, None);
        };
        let queue = &self.queues[index];
        (queue.partition.clone(), queue.offsets[position].clone())
    }

    /// Marks a record as acknowledged. Tokens that are not in flight are ignored.
    pub fn acknowledge(&mut self, token: u64) {
        let Some((index, position)) = self.position_of(token) else {
            return;
        };
        let queue = &mut self.queues[index];
        queue.slots[position] = true;
        self.in_flight -= 1;
        // Only a contiguous prefix of acknowledged records becomes committable.
        let mut count = 0;
        while queue.slots.pop_front_if(|is_done| *is_done).is_some() {
            queue.base = queue.base.wrapping_add(1);
            count += 1;
        }
        if count > 0 {
            let newest = queue.offsets.range_mut(..count).rev().find_map(Option::take);
            if newest.is_some() {
                queue.committable = newest;
            }
            queue.offsets.drain(..count);
        }
    }

    /// Returns the queue index and slot index of a record that is in flight.
    #[inline]
    fn position_of(&self, token: u64) -> Option<(usize, usize)> {
        self.slot_of(token)
            .filter(|&(index, position)| !self.queues[index].slots[position])
    }

    /// Returns the queue index and slot index of a record that is not yet part of the acknowledged prefix.
    #[inline]
    fn slot_of(&self, token: u64) -> Option<(usize, usize)> {
        let index = usize::try_from(token >> SEQUENCE_BITS).ok()?;
        let queue = self.queues.get(index)?;
        let sequence = u32::try_from(token & u64::from(u32::MAX)).unwrap_or_default();
        let position = usize::try_from(sequence.wrapping_sub(queue.base)).ok()?;
        (position < queue.slots.len()).then_some((index, position))
    }

    /// The number of records that Kafka has not acknowledged yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight - self.barriers.len()
    }

    /// Returns the number of slots after the acknowledged prefix. Returns `None` if records are in flight and there are
    /// several source partitions, because their records have no common order.
    pub(crate) fn unsettled(&self) -> Option<usize> {
        match self.queues.as_slice() {
            [] => Some(0),
            [only] => Some(only.slots.len()),
            _ => (self.in_flight == 0).then_some(0),
        }
    }

    /// Takes the offsets that have advanced since the last call.
    pub(crate) fn take_committable(&mut self) -> Vec<Committable> {
        self.release_barriers();
        self.release_idle_queues();
        for queue in &mut self.queues {
            if let Some(offset) = queue.committable.take() {
                self.settled.insert(PartitionKey(queue.partition.clone()), offset);
            }
        }
        let settled = std::mem::take(&mut self.settled).into_iter();
        settled
            .filter_map(|(key, offset)| Some((key.0?, offset)))
            .collect()
    }

    /// Restores offsets after a failed commit, unless newer ones have arrived in the meantime.
    pub(crate) fn put_back(&mut self, offsets: Vec<Committable>) {
        for (partition, offset) in offsets {
            self.settled
                .entry(PartitionKey(Some(partition)))
                .or_insert(offset);
        }
    }

    #[inline]
    fn queue_of(&mut self, partition: Option<&Arc<OffsetMap>>) -> Option<usize> {
        let address = address_of(partition);
        if let Some((last, index)) = self.last
            && last == address
        {
            return Some(index);
        }
        if let Some(&index) = self.by_address.get(&address) {
            self.last = Some((address, index));
            return Some(index);
        }
        // Fall back to comparing by value, for an equal partition in another `Arc`. Do not cache the new address,
        // because the tracker does not keep that `Arc` alive.
        let key = PartitionKey(partition.cloned());
        self.by_value.get(&key).copied().or_else(|| self.open_queue(key))
    }

    fn open_queue(&mut self, key: PartitionKey) -> Option<usize> {
        if self.by_value.len() == MAX_QUEUES {
            self.release_idle_queues();
        }
        if self.free.is_empty() && self.queues.len() < MAX_QUEUES {
            self.free.push(self.queues.len());
            self.queues.push(Queue::default());
        }
        let index = self.free.pop()?;
        self.queues[index].partition.clone_from(&key.0);
        self.by_address.insert(address_of(key.0.as_ref()), index);
        self.by_value.insert(key, index);
        Some(index)
    }

    /// Frees the queues without records in flight, and keeps their committable offsets.
    fn release_idle_queues(&mut self) {
        self.last = None;
        let idle = self
            .by_value
            .extract_if(|_, index| self.queues[*index].slots.is_empty());
        let mut idle: Vec<_> = idle.collect();
        // Sort so that offsets are committed in a deterministic order.
        idle.sort_unstable_by_key(|(_, index)| *index);
        for (key, index) in idle {
            let queue = &mut self.queues[index];
            self.by_address
                .remove(&address_of(queue.partition.take().as_ref()));
            queue.slots = VecDeque::new();
            queue.offsets = VecDeque::new();
            if let Some(offset) = queue.committable.take() {
                self.settled.insert(key, offset);
            }
            self.free.push(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(name: &str) -> Arc<OffsetMap> {
        Arc::new(OffsetMap::new().with("p", name))
    }

    fn offset(n: i64) -> Option<OffsetMap> {
        Some(OffsetMap::new().with("n", n))
    }

    #[test]
    fn an_offset_without_a_record_waits_for_earlier_records_of_every_partition() {
        let mut tracker = Tracker::new();
        let p = partition("a");
        let [first, second] = [(); 2].map(|()| tracker.submit(None, None).unwrap());
        tracker.submit_offset((Arc::clone(&p), offset(1).unwrap()));
        assert_eq!(tracker.in_flight(), 2);
        let _later = tracker.submit(None, None).unwrap();
        tracker.acknowledge(second);
        assert!(tracker.take_committable().is_empty());
        tracker.acknowledge(first);
        assert_eq!(tracker.take_committable(), [(p, offset(1).unwrap())]);
        assert_eq!(tracker.in_flight(), 1);
    }

    #[test]
    fn committable_offset_never_passes_an_unacknowledged_record() {
        let mut tracker = Tracker::new();
        let p = partition("a");
        let tokens: Vec<u64> = (0..4)
            .map(|n| tracker.submit(Some(&p), offset(n)).unwrap())
            .collect();
        tracker.acknowledge(tokens[1]);
        tracker.acknowledge(tokens[2]);
        assert!(
            tracker.take_committable().is_empty(),
            "record 0 is not acknowledged"
        );
        tracker.acknowledge(tokens[0]);
        assert_eq!(tracker.take_committable(), [(Arc::clone(&p), offset(2).unwrap())]);
        assert_eq!(tracker.in_flight(), 1);
        tracker.acknowledge(tokens[0]);
        assert_eq!(
            tracker.in_flight(),
            1,
            "a second report of one record changes nothing"
        );
    }

    #[test]
    fn unacknowledged_record_blocks_only_its_own_source_partition() {
        let mut tracker = Tracker::new();
        let a = partition("a");
        let b = partition("b");
        let _waiting = tracker.submit(Some(&a), offset(1)).unwrap();
        let token = tracker.submit(Some(&b), offset(7)).unwrap();
        tracker.acknowledge(token);
        assert_eq!(tracker.take_committable(), [(b, offset(7).unwrap())]);
    }

    #[test]
    fn source_partitions_are_compared_by_value() {
        let mut tracker = Tracker::new();
        let first = tracker.submit(Some(&partition("a")), offset(1)).unwrap();
        let second = tracker.submit(Some(&partition("a")), offset(2)).unwrap();
        tracker.acknowledge(second);
        assert!(tracker.take_committable().is_empty());
        tracker.acknowledge(first);
        assert_eq!(tracker.take_committable().len(), 1);
    }

    #[test]
    fn records_without_an_offset_are_counted_but_commit_nothing() {
        let mut tracker = Tracker::new();
        let token = tracker.submit(None, None).unwrap();
        assert_eq!(tracker.in_flight(), 1);
        tracker.acknowledge(token);
        assert_eq!(tracker.in_flight(), 0);
        assert!(tracker.take_committable().is_empty());
    }

    #[test]
    fn a_task_may_use_any_number_of_partitions_between_two_commits() {
        let mut tracker = Tracker::new();
        let slow = partition("slow");
        let waiting = tracker.submit(Some(&slow), offset(-1)).unwrap();
        let files = 70_000;
        for n in 0..files {
            let token = tracker.submit(Some(&partition(&n.to_string())), offset(n));
            tracker.acknowledge(token.unwrap());
        }
        let mut committed: Vec<_> = tracker.take_committable();
        committed.sort_by_key(|(_, offset)| offset.get_long("n"));
        let expected = (0..files).map(|n| (partition(&n.to_string()), offset(n).unwrap()));
        assert!(committed.into_iter().eq(expected));
        tracker.acknowledge(waiting);
        assert_eq!(tracker.take_committable(), [(slow, offset(-1).unwrap())]);
    }

    #[test]
    fn committed_partition_is_released_and_its_stale_tokens_are_ignored() {
        let mut tracker = Tracker::new();
        let old = partition("old");
        let stale = tracker.submit(Some(&old), offset(1)).unwrap();
        tracker.acknowledge(stale);
        drop(tracker.take_committable());
        assert_eq!(Arc::strong_count(&old), 1);
        tracker.submit(Some(&partition("new")), offset(2)).unwrap();
        tracker.acknowledge(stale);
        assert_eq!(tracker.in_flight(), 1);
        assert!(tracker.take_committable().is_empty());
    }

    #[test]
    fn source_partitions_are_equal_regardless_of_key_order() {
        let mut tracker = Tracker::new();
        let one = Arc::new(OffsetMap::new().with("a", 1).with("b", "x"));
        let other = Arc::new(OffsetMap::new().with("b", "x").with("a", 1));
        tracker.submit(Some(&one), offset(1)).unwrap();
        let second = tracker.submit(Some(&other), offset(2)).unwrap();
        tracker.acknowledge(second);
        assert!(tracker.take_committable().is_empty());
    }

    #[test]
    fn put_back_does_not_overwrite_newer_offsets() {
        let mut tracker = Tracker::new();
        let p = partition("a");
        let first = tracker.submit(Some(&p), offset(1)).unwrap();
        tracker.acknowledge(first);
        let taken = tracker.take_committable();
        let second = tracker.submit(Some(&p), offset(2)).unwrap();
        tracker.acknowledge(second);
        tracker.put_back(taken.clone());
        assert_eq!(tracker.take_committable(), [(Arc::clone(&p), offset(2).unwrap())]);
        tracker.put_back(taken);
        assert_eq!(tracker.take_committable(), [(p, offset(1).unwrap())]);
    }
}
