//! Tracks the unwritten offsets of each partition. Only offsets before the first unwritten one can be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{RecordReference, SinkRecord, Topic, TopicPartition, TopicPartitionOffsets};

use crate::versions::{PendingConflict, Versions};

/// How often pending version conflicts are checked.
const CONFLICT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of one partition, shared by its in-flight records.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    /// A std mutex is enough, because it is never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    outstanding: BTreeSet<i64>,
    versions: Versions,
    closed: bool,
}

impl Partition {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks a record as buffered. `document` is the document's hash, given only if documents are versioned by offset.
    pub(crate) fn mark_buffered(&self, offset: i64, document: Option<u64>) {
        let mut state = self.state();
        for explained in state.versions.mark_buffered(document, offset) {
            state.outstanding.remove(&explained.record.place().offset);
        }
        state.outstanding.insert(offset);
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

    /// Handles a version conflict. If a later record of this partition wrote the newer version, `record` is done.
    /// Otherwise the conflict stays pending for [`Tracker::take_unexplained`].
    pub(crate) fn conflict(&self, document: u64, record: &RecordReference, current: i64) {
        let mut state = self.state();
        if state.versions.conflict(document, record, current) {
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

    /// Removes and returns the version conflicts that were not caused by a later record of the same partition.
    /// `is_at_end` means that no more records are expected for now.
    pub(crate) fn take_unexplained(
        &mut self,
        is_at_end: bool,
        end_of: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Vec<(Arc<Partition>, PendingConflict)> {
        let now = Instant::now();
        if self
            .looked_at
            .is_some_and(|before| now < before + CONFLICT_CHECK_INTERVAL)
        {
            return Vec::new();
        }
        self.looked_at = Some(now);
        let of = |(key, partition): (&TopicPartition, &Arc<Partition>)| {
            let found = partition
                .state()
                .versions
                .take_unexplained(is_at_end, end_of(key));
            let partition = Arc::clone(partition);
            found
                .into_iter()
                .map(move |pending| (Arc::clone(&partition), pending))
        };
        self.partitions.iter().flat_map(of).collect()
    }

    /// Caps each delivered offset at the partition's first unwritten record.
    pub(crate) fn committable(&self, delivered: &TopicPartitionOffsets) -> TopicPartitionOffsets {
        let committable = |(key, &next): (&TopicPartition, &i64)| {
            let first = self
                .partitions
                .get(key)
                .and_then(|partition| partition.first_outstanding());
            (key.clone(), first.map_or(next, |first| first.min(next)))
        };
        delivered.iter().map(committable).collect()
    }
}

#[cfg(test)]
mod tests;
