//! Tracks the unwritten offsets of each partition. Only offsets before the first unwritten one can be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{RecordReference, SinkRecord, Topic, TopicPartition, TopicPartitionOffsets};

use crate::clock::Clock;
use crate::versions::{PendingConflict, Versions};

/// How often pending version conflicts are checked.
const CONFLICT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of one partition, shared by its in-flight records.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    /// `None` while offsets are the versions.
    pub(crate) clock: Option<Clock>,
    /// A std mutex is enough, because it is never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    outstanding: BTreeSet<i64>,
    /// The last committed offset, or else that of the first record.
    uncommitted_from: Option<i64>,
    versions: Versions,
    closed: bool,
}

/// The version conflicts of one partition that none of its later records has caused.
#[derive(Debug)]
pub(crate) struct Conflicts {
    pub(crate) place: TopicPartition,
    pub(crate) partition: Arc<Partition>,
    pub(crate) pending: Vec<PendingConflict>,
}

impl Partition {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn next_version(&self, record: &SinkRecord, now_ms: i64) -> i64 {
        match &self.clock {
            Some(clock) => clock.advance(record.record.timestamp, now_ms),
            None => record.original_offset(),
        }
    }

    /// Marks a record as buffered. `document` is the document's hash, given only if documents are versioned by offset.
    pub(crate) fn mark_buffered(&self, offset: i64, document: Option<u64>) {
        let mut state = self.state();
        for explained in state.versions.mark_buffered(document, offset) {
            state.outstanding.remove(&explained.record.place().offset);
        }
        if let Some(clock) = &self.clock {
            state.versions.set_last_version(clock.last());
        }
        state.outstanding.insert(offset);
        state.uncommitted_from.get_or_insert(offset);
    }

    pub(crate) fn mark_written(&self, offset: i64, document: Option<u64>) {
        self.done(offset, document, Some(offset));
    }

    /// Marks a record that will never be written as done.
    pub(crate) fn mark_abandoned(&self, offset: i64, document: Option<u64>) {
        self.done(offset, document, None);
    }

    fn done(&self, offset: i64, document: Option<u64>, written: Option<i64>) {
        let mut state = self.state();
        state.outstanding.remove(&offset);
        if let Some(document) = document {
            state.versions.done(document, written);
        }
    }

    /// Handles a version conflict. If a later record wrote the newer version, `record` is done.
    /// Otherwise the conflict stays pending for [`Tracker::take_unexplained`].
    pub(crate) fn conflict(&self, document: u64, record: &RecordReference, current: i64) {
        let yields = |clock: &Clock| clock.yields_to(current, towpath_clock::now_ms());
        let mut state = self.state();
        if self.clock.as_ref().is_some_and(yields) || state.versions.conflict(document, record, current) {
            state.outstanding.remove(&record.place().offset);
            state.versions.done(document, None);
        }
    }

    /// Whether a record must not be sent, because the partition was revoked or a later record has already written the
    /// same document.
    pub(crate) fn is_obsolete(&self, offset: i64, document: Option<u64>) -> bool {
        let state = self.state();
        state.closed || document.is_some_and(|document| state.versions.is_overtaken(document, offset))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().closed
    }

    fn first_outstanding(&self) -> Option<i64> {
        self.state().outstanding.first().copied()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    /// The previous record's partition. Consecutive records usually share one.
    last: Option<(Topic, i32, Arc<Partition>)>,
    looked_at: Option<Instant>,
}

impl Tracker {
    /// Returns the state of the partition that a record was consumed from.
    pub(crate) fn partition(&mut self, record: &SinkRecord) -> Arc<Partition> {
        let topic = record.original_topic();
        let number = record.original_partition();
        if let Some((last_topic, last_number, partition)) = &self.last
            && *last_number == number
            && (Arc::ptr_eq(last_topic, topic) || last_topic == topic)
        {
            return Arc::clone(partition);
        }

        let key = TopicPartition {
            topic: Arc::clone(topic),
            partition: number,
        };
        let partition = self.partitions.entry(key).or_default();
        self.last = Some((Arc::clone(topic), number, Arc::clone(partition)));
        Arc::clone(partition)
    }

    /// Removes revoked partitions. Their in-flight entries become obsolete.
    pub(crate) fn close(&mut self, partitions: &[TopicPartition]) {
        self.last = None;
        for partition in partitions {
            if let Some(closed) = self.partitions.remove(partition) {
                closed.state().closed = true;
            }
        }
    }

    pub(crate) fn first_outstanding(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.first_outstanding()
    }

    pub(crate) fn has_clock(&self, partition: &TopicPartition) -> bool {
        self.partitions
            .get(partition)
            .is_some_and(|known| known.clock.is_some())
    }

    /// Gives a partition a new clock, which makes its in-flight entries obsolete. Returns the offset of the first record
    /// that needs a new version.
    pub(crate) fn restart(&mut self, partition: &TopicPartition, clock: Clock) -> Option<i64> {
        let next = Partition {
            clock: Some(clock),
            state: Mutex::default(),
        };
        self.last = None;
        let previous = self.partitions.insert(partition.clone(), Arc::new(next))?;

        let mut state = previous.state();
        state.closed = true;
        match previous.clock {
            Some(_) => state.outstanding.first().copied(),
            None => state.uncommitted_from,
        }
    }

    /// Returns the first uncommitted offset of each of these partitions that has no clock.
    pub(crate) fn uncommitted_without_clock(&self, offsets: &TopicPartitionOffsets) -> TopicPartitionOffsets {
        let uncommitted = |(key, next): (&TopicPartition, &i64)| {
            let partition = self.partitions.get(key).filter(|known| known.clock.is_none())?;
            let first = partition.state().uncommitted_from.filter(|first| first < next)?;
            Some((key.clone(), first))
        };
        offsets.iter().filter_map(uncommitted).collect()
    }

    pub(crate) fn mark_committed(&self, offsets: &TopicPartitionOffsets) {
        for (key, offset) in offsets {
            if let Some(partition) = self.partitions.get(key) {
                partition.state().uncommitted_from = Some(*offset);
            }
        }
    }

    /// Removes and returns the version conflicts that were not caused by a later record of the same partition.
    /// `is_at_end` means that no more records are expected for now.
    pub(crate) fn take_unexplained(
        &mut self,
        is_at_end: bool,
        end_of: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Vec<Conflicts> {
        let now = Instant::now();
        if self
            .looked_at
            .is_some_and(|before| now < before + CONFLICT_CHECK_INTERVAL)
        {
            return Vec::new();
        }
        self.looked_at = Some(now);
        let of = |(key, partition): (&TopicPartition, &Arc<Partition>)| {
            let end = end_of(key).filter(|_| partition.clock.is_none());
            let pending = partition.state().versions.take_unexplained(is_at_end, end);
            (!pending.is_empty()).then(|| Conflicts {
                place: key.clone(),
                partition: Arc::clone(partition),
                pending,
            })
        };
        self.partitions.iter().filter_map(of).collect()
    }

    /// Caps each delivered offset at the partition's first unwritten record.
    pub(crate) fn committable(&self, delivered: &TopicPartitionOffsets) -> TopicPartitionOffsets {
        let committable = |(key, &next): (&TopicPartition, &i64)| {
            let first = self.first_outstanding(key);
            (key.clone(), first.map_or(next, |first| first.min(next)))
        };
        delivered.iter().map(committable).collect()
    }
}

#[cfg(test)]
mod tests;
