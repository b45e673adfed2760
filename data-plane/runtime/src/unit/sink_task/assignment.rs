//! The partitions assigned to a sink task, and how far each has been delivered and committed. Performs no I/O.

use std::collections::BTreeMap;

use towpath_connect::record::SinkPlace;
use towpath_connect::{Topic, TopicPartition, TopicPartitionOffsets};
use tracing::warn;

use super::fingerprint::Fingerprint;

#[derive(Clone, Copy, Debug, Default)]
struct PartitionState {
    /// The offset after the last record that `put` accepted.
    delivered: Option<i64>,
    /// The offset that `pre_commit` last confirmed, until it is committed.
    written: Option<i64>,
    /// The last committed offset.
    committed: Option<i64>,
    /// The offset at which consumption started. A rewind returns here if nothing has been committed.
    start: Option<i64>,
    /// The partition's position when it was assigned. Set only by [`Assignment::record_positions`], and cleared when
    /// the task seeks.
    assigned_at: Option<i64>,
    /// The offset of the first record that the task reported with an error that is not tolerated.
    failed: Option<i64>,
    last_consumed: Option<Fingerprint>,
    is_paused_by_task: bool,
}

impl PartitionState {
    fn first_unconfirmed(&self) -> Option<i64> {
        self.written.or(self.committed).or(self.start)
    }
}

/// The state of each assigned partition. Updates for other partitions are ignored.
#[derive(Debug, Default)]
pub(super) struct Assignment(BTreeMap<TopicPartition, PartitionState>);

impl Assignment {
    pub(super) fn add(&mut self, partitions: &[TopicPartition], committed: &TopicPartitionOffsets) {
        for partition in partitions {
            let state = PartitionState {
                committed: committed.get(partition).copied(),
                ..PartitionState::default()
            };
            self.0.insert(partition.clone(), state);
        }
    }

    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.0.remove(partition);
        }
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.0.contains_key(partition)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn topics(&self) -> Vec<Topic> {
        let mut topics: Vec<_> = self.0.keys().map(|partition| partition.topic.clone()).collect();
        topics.dedup();
        topics
    }

    pub(super) fn not_paused_by_task(&self) -> Vec<TopicPartition> {
        let unpaused = self.0.iter().filter(|(_, state)| !state.is_paused_by_task);
        unpaused.map(|(partition, _)| partition.clone()).collect()
    }

    /// Whether the task has partitions and has paused all of them.
    pub(super) fn is_paused_by_task(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|state| state.is_paused_by_task)
    }

    pub(super) fn set_paused_by_task(&mut self, partitions: &[TopicPartition], is_paused: bool) {
        for partition in partitions {
            if let Some(state) = self.0.get_mut(partition) {
                state.is_paused_by_task = is_paused;
            }
        }
    }

    /// Notes that the records from offset `first` to `last` were consumed.
    pub(super) fn record_consumed(&mut self, partition: &TopicPartition, first: i64, last: Fingerprint) {
        if let Some(state) = self.0.get_mut(partition) {
            state.start.get_or_insert(first);
            state.last_consumed = Some(last);
            // The consumer moves back by itself if the log was truncated. These offsets then hold other records.
            state.written.take_if(|written| first < *written);
        }
    }

    /// Records the starting positions of newly assigned partitions, so that `pre_commit` receives them even before any
    /// record is delivered.
    pub(super) fn record_positions(&mut self, offsets: &TopicPartitionOffsets) {
        self.update(offsets, |state, offset| {
            state.delivered = Some(offset);
            state.start = Some(offset);
            state.assigned_at = Some(offset);
        });
    }

    pub(super) fn record_delivered(&mut self, offsets: &TopicPartitionOffsets) {
        self.update(offsets, |state, offset| state.delivered = Some(offset));
    }

    /// Prevents commits of the unconfirmed records. After a failed `pre_commit` the task may have dropped them,
    /// and the next `pre_commit` would wrongly report them as written.
    pub(super) fn forget_delivered(&mut self) {
        for state in self.0.values_mut() {
            state.delivered = None;
        }
    }

    /// Notes offsets that may be committed.
    pub(super) fn record_written(&mut self, offsets: &TopicPartitionOffsets) {
        self.update(offsets, |state, offset| state.written = Some(offset));
    }

    /// Forgets the written offsets of these partitions, because a newer `pre_commit` has answered for them.
    pub(super) fn forget_written(&mut self, answer: &TopicPartitionOffsets) {
        self.update(answer, |state, _| state.written = None);
    }

    /// Returns the offsets that `pre_commit` has confirmed, but that are not committed yet.
    pub(super) fn written(&self) -> TopicPartitionOffsets {
        let all = self.0.iter();
        all.filter_map(|(partition, state)| Some((partition.clone(), state.written?)))
            .collect()
    }

    /// Whether `put` has accepted records that `pre_commit` has not confirmed.
    pub(super) fn has_unconfirmed(&self) -> bool {
        let mut states = self.0.values();
        states.any(|state| state.delivered > state.first_unconfirmed())
    }

    pub(super) fn last_consumed(&self, partition: &TopicPartition) -> Option<Fingerprint> {
        self.0.get(partition)?.last_consumed
    }

    pub(super) fn record_committed(&mut self, offsets: &TopicPartitionOffsets) {
        self.update(offsets, |state, offset| {
            state.committed = Some(offset);
            state.written = None;
        });
    }

    pub(super) fn record_seeks(&mut self, offsets: &TopicPartitionOffsets) {
        self.update(offsets, |state, offset| {
            state.delivered = Some(offset);
            state.written = None;
            state.committed = None;
            state.assigned_at = None;
            state.start = Some(offset);
        });
    }

    /// Prevents commits past a failed record, even if `put` accepted the record before the task reported it.
    pub(super) fn record_failure(&mut self, place: &SinkPlace) {
        let partition = TopicPartition {
            topic: place.topic.clone(),
            partition: place.partition,
        };
        if let Some(state) = self.0.get_mut(&partition) {
            state.failed = Some(state.failed.map_or(place.offset, |first| first.min(place.offset)));
            state.written.take_if(|written| place.offset < *written);
        }
    }

    fn update(&mut self, offsets: &TopicPartitionOffsets, update: impl Fn(&mut PartitionState, i64)) {
        for (partition, offset) in offsets {
            if let Some(state) = self.0.get_mut(partition) {
                update(state, *offset);
            }
        }
    }

    /// Returns the offset after the last record that `put` accepted, for each selected partition that has one.
    pub(super) fn delivered(&self, is_selected: impl Fn(&TopicPartition) -> bool) -> TopicPartitionOffsets {
        let selected = self.0.iter().filter(|(partition, _)| is_selected(partition));
        selected
            .filter_map(|(partition, state)| Some((partition.clone(), state.delivered?)))
            .collect()
    }

    /// Returns the committed offsets of these partitions. After a seek, a partition has no committed offset until the
    /// sink confirms a new one.
    pub(super) fn committed(&self, partitions: &[TopicPartition]) -> TopicPartitionOffsets {
        let committed =
            |partition: &TopicPartition| Some((partition.clone(), self.0.get(partition)?.committed?));
        partitions.iter().filter_map(committed).collect()
    }

    /// Returns the offsets in `written`, from `pre_commit`, that may be committed. Drops those that are for unassigned
    /// partitions, exceed `delivered`, or are already committed. No offset is beyond a failed record. As in Kafka
    /// Connect, nothing is committed until some partition has advanced.
    pub(super) fn committable(
        &self,
        delivered: &TopicPartitionOffsets,
        mut written: TopicPartitionOffsets,
    ) -> TopicPartitionOffsets {
        written.retain(|partition, offset| {
            let is_delivered = delivered.get(partition).is_some_and(|most| *offset <= *most);
            let Some(state) = self.0.get(partition).filter(|_| is_delivered) else {
                warn!(topic = %partition.topic, partition = partition.partition, offset = *offset, "the sink wants to commit an offset that it was not given; ignored");
                return false;
            };
            *offset = state.failed.map_or(*offset, |failed| failed.min(*offset));
            state.committed != Some(*offset)
        });

        let has_advanced = |(partition, offset): (&TopicPartition, &i64)| {
            let state = self.0.get(partition);
            state.is_some_and(|state| state.committed.is_some() || state.assigned_at != Some(*offset))
        };
        if !written.iter().any(has_advanced) {
            written.clear();
        }
        written
    }

    /// Returns the offset of each partition's first record that `pre_commit` has not confirmed.
    pub(super) fn rewind_offsets(&self) -> TopicPartitionOffsets {
        let all = self.0.iter();
        all.filter_map(|(partition, state)| Some((partition.clone(), state.first_unconfirmed()?)))
            .collect()
    }

    /// Returns the number of records that `put` accepted but that are not committed. Gaps in the offsets count as
    /// records.
    pub(super) fn uncommitted(&self) -> usize {
        let uncommitted = |state: &PartitionState| {
            let from = state.committed.or(state.start)?;
            usize::try_from(state.delivered? - from).ok()
        };
        self.0.values().filter_map(uncommitted).sum()
    }
}
