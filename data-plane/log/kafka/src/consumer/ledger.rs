//! Keeps the sink's [`Progress`] in each partition, and derives what the sink loses when Kafka deletes records or topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt as _;
use towpath_kafka_api::{LossCause, LostRecords, SinkPosition};
use towpath_librdkafka::{BatchConsumer, CommittedOffset, TopicPartition};

use super::assignment::Assignment;
use super::commit_metadata::{LogIdentity, OffsetOrigin};
use super::identities::{Identities, TopicState};
use super::losses::Losses;
use super::progress::Progress;
use crate::statistics::ClientStats;

type Offsets = Vec<(TopicPartition, i64)>;
/// A range of offsets for each partition.
type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// The progress in each partition, and the losses found so far. Invariants:
/// - The progress in a revoked partition is kept until the next description of its topic, because a deletion often
///   causes a rebalance before the consumer notices it.
/// - The progress in a deleted topic is removed only together with a report of what was lost.
/// - Expired records are reported before a commit can move past them. The task takes and stores its losses before each
///   commit.
pub(super) struct Ledger {
    identities: Identities,
    progress: BTreeMap<TopicPartition, Progress>,
    /// The check for expired records.
    expiry: Losses,
    /// The losses that the task has not taken yet.
    lost: Vec<LostRecords>,
}

/// Where newly assigned partitions start.
pub(super) struct StartOffsets {
    pub(super) valid: Offsets,
    /// Offset 0 for each partition whose committed offset belongs to a deleted topic. The caller commits these.
    pub(super) replaced: Offsets,
}

/// The start and the end of an assignment.
impl Ledger {
    pub(super) fn new(identities: Identities) -> Self {
        Self {
            identities,
            progress: BTreeMap::new(),
            expiry: Losses::new(),
            lost: Vec::new(),
        }
    }

    /// Initializes the progress of newly assigned `partitions` from the group's `committed` offsets.
    pub(super) fn open(
        &mut self,
        partitions: &[TopicPartition],
        committed: Vec<CommittedOffset>,
        cluster_id: &str,
    ) -> StartOffsets {
        let mut valid = Offsets::new();
        for partition in partitions {
            match self.identities.state(&partition.topic) {
                TopicState::Exists => drop(self.progress.insert(partition.clone(), Progress::default())),
                TopicState::Missing | TopicState::Deleted => {}
                TopicState::Recreated => {
                    self.report_deletion(partition);
                    valid.push((partition.clone(), 0));
                }
            }
        }

        let mut replaced = Offsets::new();
        for CommittedOffset {
            partition,
            offset,
            metadata,
        } in committed
        {
            if self.identities.state(&partition.topic) == TopicState::Recreated {
                continue;
            }

            let topic_id = self.identities.id(&partition.topic).unwrap_or_default();
            let log = LogIdentity {
                cluster_id,
                topic_id: &topic_id,
            };
            let records_end = match log.origin(offset, &metadata) {
                OffsetOrigin::Unknown => None,
                OffsetOrigin::ThisTopic { records_end } => Some(records_end),
                OffsetOrigin::DeletedTopic => {
                    self.report_loss(&partition, offset..offset, LossCause::TopicDeleted);
                    replaced.push((partition, 0));
                    continue;
                }
            };

            let progress = self.progress.entry(partition.clone()).or_default();
            progress.committed = Some(records_end.unwrap_or(offset)..offset);
            progress.is_past_markers = records_end.is_some();
            valid.push((partition, offset));
        }

        StartOffsets { valid, replaced }
    }

    /// Notes where an earlier task ended.
    pub(super) fn restore(&mut self, partition: &TopicPartition, position: &SinkPosition) {
        if let Some(progress) = self.progress.get_mut(partition) {
            progress
                .committed
                .get_or_insert(position.records_end..position.next);
            progress.restored = Some(position.next);
        }
    }

    /// Schedules a check for expired records at the restored position of each partition without a `start` offset. No
    /// offset reset would reveal expired records in those partitions.
    pub(super) fn check_restored(&mut self, start: &[(TopicPartition, i64)]) {
        let mut unchecked: BTreeMap<_, _> = self
            .progress
            .iter_mut()
            .filter_map(|(partition, progress)| Some((partition.clone(), progress.restored.take()?)))
            .collect();
        for (partition, _) in start {
            unchecked.remove(partition);
        }

        if !unchecked.is_empty() {
            self.expiry.add(unchecked);
        }
    }

    /// Notes where an assignment begins, and moves these offsets past transaction markers.
    pub(super) fn start_at(&mut self, offsets: &mut [(TopicPartition, i64)]) {
        for (partition, offset) in offsets {
            if let Some(progress) = self.progress.get_mut(partition) {
                *offset = progress.start_at(*offset);
            }
        }
    }

    /// Notes a seek, and moves these offsets past transaction markers.
    pub(super) fn seek(&mut self, offsets: &mut [(TopicPartition, i64)]) {
        for (partition, offset) in offsets {
            if let Some(progress) = self.progress.get_mut(partition) {
                *offset = progress.seek(*offset);
            }
        }
    }

    /// Notes that fetching from these partitions stops for a while, so records may be added without the consumer seeing
    /// them.
    pub(super) fn interrupt(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.was_interrupted = true;
            }
        }
    }

    pub(super) fn interrupt_all(&mut self) {
        for progress in self.progress.values_mut() {
            progress.was_interrupted = true;
        }
    }

    pub(super) fn note_fetched_ends(&mut self, unread: &Ranges) {
        for (partition, unread) in unread {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.note_fetched_end(unread.end);
            }
        }
    }

    /// Counts the records that were read from lost partitions as written, because the sink is not asked to flush them.
    pub(super) fn confirm_read(&mut self, partitions: &[TopicPartition], unread: &Ranges) {
        for partition in partitions {
            if let Some((progress, unread)) = self.progress.get_mut(partition).zip(unread.get(partition)) {
                progress.confirm(unread.start);
            }
        }
    }

    pub(super) fn position(&self, partition: &TopicPartition, unread: &Range<i64>) -> Option<SinkPosition> {
        self.progress.get(partition)?.position(unread)
    }
}

/// Commits.
impl Ledger {
    /// Notes that the sink has the records before `offsets`. For each offset, returns the surrounding range that
    /// contains no records; the end of that range is the offset to commit. Recreated topics are omitted. `passed` is
    /// [`BatchConsumer::passed_offsets`].
    pub(super) fn prepare_commit(
        &mut self,
        offsets: Offsets,
        passed: &Ranges,
    ) -> Vec<(TopicPartition, Range<i64>)> {
        let mut commits = Vec::with_capacity(offsets.len());
        for (partition, offset) in offsets {
            let mut markers = offset..offset;
            if let Some(progress) = self.progress.get_mut(&partition) {
                markers = progress.markers_at(offset, passed.get(&partition));
                // Confirm before the commit, because the sink has these records even if the commit fails, as happens
                // for a deleted topic.
                progress.confirm(markers.end);
            }

            if self.identities.state(&partition.topic) != TopicState::Recreated {
                commits.push((partition, markers));
            }
        }
        commits
    }

    /// Notes that Kafka has accepted the result of [`Self::prepare_commit`].
    pub(super) fn note_committed(&mut self, commits: Vec<(TopicPartition, Range<i64>)>) {
        for (partition, markers) in commits {
            if let Some(progress) = self.progress.get_mut(&partition) {
                progress.committed = Some(markers);
            }
        }
    }

    /// Notes offsets that the sink has committed itself.
    pub(super) fn note_sink_commits(&mut self, offsets: Offsets) {
        for (partition, offset) in offsets {
            if let Some(progress) = self.progress.get_mut(&partition) {
                progress.confirm(offset);
                progress.committed.take_if(|committed| committed.end != offset);
            }
        }
    }

    /// The group's offset, as it was last read or written.
    pub(super) fn committed(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.progress.get(partition)?.committed.as_ref()?.end)
    }

    pub(super) fn outdated_commits(&self, passed: &Ranges) -> Vec<TopicPartition> {
        self.progress
            .iter()
            .filter(|(partition, progress)| progress.is_commit_outdated(passed.get(*partition)))
            .map(|(partition, _)| partition.clone())
            .collect()
    }
}

/// Losses.
impl Ledger {
    /// Starts a check of why librdkafka has reset offsets. Returns `false` if no offset was reset.
    pub(super) fn check_resets(&mut self, consumer: &mut BatchConsumer) -> bool {
        let resets = consumer.take_resets();
        if resets.is_empty() {
            return false;
        }

        let unread = consumer.unread();
        for (partition, at) in &resets {
            if let Some(progress) = self.progress.get_mut(partition) {
                let position = unread.get(partition).map_or(*at, |unread| unread.start);
                progress.note_reset(position.min(*at));
            }
        }

        self.expiry.add(resets);
        true
    }

    /// Updates the progress after a description of the topics.
    pub(super) fn review_topics(
        &mut self,
        consumer: &mut BatchConsumer,
        assignment: &Assignment,
        stats: &ClientStats,
    ) {
        let is_all_paused = assignment.is_all_paused();
        let unconfirmed: BTreeSet<_> = self
            .progress
            .iter()
            .filter(|(_, progress)| progress.needs_start())
            .map(|(partition, _)| partition.clone())
            .collect();
        let unread = consumer.unread_with(|own| is_all_paused || unconfirmed.contains(own));

        self.progress.retain(|partition, progress| {
            if self.identities.state(&partition.topic) != TopicState::Exists {
                return true;
            }
            let Some(unread) = unread.get(partition) else {
                return false;
            };

            let paused_end = stats.ends().get(partition).copied().unwrap_or(0);
            progress.observe(unread.start..unread.end.max(paused_end));
            progress.was_interrupted = assignment.is_paused(partition);
            true
        });

        self.report_deletions(assignment.partitions());
        if is_all_paused && !self.expiry.is_checking() {
            self.probe_paused(unread);
        }
    }

    /// Schedules a check for expired records while all partitions are paused. Nothing is fetched then, so no offset
    /// reset would reveal an expiry.
    fn probe_paused(&mut self, unread: Ranges) {
        let needed: BTreeMap<_, _> = unread
            .into_iter()
            .filter_map(|(partition, unread)| {
                let from = self.progress.get(&partition)?.needed_from(unread.start)?;
                (self.identities.state(&partition.topic) == TopicState::Exists).then_some((partition, from))
            })
            .collect();

        if !needed.is_empty() {
            self.expiry.probe(needed);
        }
    }

    pub(super) fn is_checking_expiry(&self) -> bool {
        self.expiry.is_checking()
    }

    /// See [`Losses::delays_records`].
    pub(super) fn delays_records(&self) -> bool {
        self.expiry.delays_records()
    }

    pub(super) fn may_have_lost_records(&self) -> bool {
        self.expiry.is_checking() || self.progress.values().any(Progress::is_replaying)
    }

    /// Waits for the check for expired records. Pass its result to [`Self::report_expired`]. Cancel safe.
    pub(super) async fn find_expired(
        &mut self,
        consumer: &BatchConsumer,
    ) -> Vec<(TopicPartition, Range<i64>)> {
        self.expiry.check(consumer).await
    }

    /// Advances the check for expired records without waiting.
    pub(super) fn poll_expired(&mut self, consumer: &mut BatchConsumer) {
        if !self.expiry.is_checking() {
            return;
        }

        let expired = self.expiry.check(consumer).now_or_never();
        self.report_expired(consumer, expired.unwrap_or_default());
    }

    /// Reports these offsets as lost, and allows later commits to move past them.
    pub(super) fn report_expired(
        &mut self,
        consumer: &mut BatchConsumer,
        expired: Vec<(TopicPartition, Range<i64>)>,
    ) {
        for (partition, offsets) in expired {
            let progress = self.progress.entry(partition.clone()).or_default();
            if progress.expired.as_ref() == Some(&offsets) {
                continue;
            }

            let mut cause = progress.cause_of_expiry(&offsets);
            progress.note_expired(offsets.clone());
            consumer.note_expired(&partition, offsets.clone());
            if cause == LossCause::Retention && consumer.resets_to_end(&partition) {
                cause = LossCause::RetentionAndReset;
                progress.replay_end = 0;
            }

            self.report_loss(&partition, offsets, cause);
        }
    }

    /// Reports the losses in the revoked partitions of deleted topics. The sink has flushed them by now.
    pub(super) fn report_deletions(&mut self, own: &[TopicPartition]) {
        let own: BTreeSet<_> = own.iter().collect();
        let is_gone = |partition: &&TopicPartition| {
            let state = self.identities.state(&partition.topic);
            matches!(state, TopicState::Deleted | TopicState::Recreated) && !own.contains(partition)
        };
        let gone: Vec<_> = self.progress.keys().filter(is_gone).cloned().collect();

        for partition in &gone {
            self.report_deletion(partition);
        }
    }

    pub(super) fn report_deletion(&mut self, partition: &TopicPartition) {
        if let Some(progress) = self.progress.remove(partition) {
            let (offsets, cause) = progress.lost_with_topic(self.identities.state(&partition.topic));
            self.report_loss(partition, offsets, cause);
        }
    }

    fn report_loss(&mut self, partition: &TopicPartition, offsets: Range<i64>, cause: LossCause) {
        self.lost.push(LostRecords {
            partition: towpath_connect::TopicPartition {
                topic: Arc::clone(&partition.topic),
                partition: partition.partition,
            },
            topic_id: self.identities.id(&partition.topic),
            offsets,
            cause,
        });
    }

    pub(super) fn take_lost(&mut self) -> Vec<LostRecords> {
        std::mem::take(&mut self.lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> TopicPartition {
        TopicPartition {
            topic: "orders".into(),
            partition: 0,
        }
    }

    fn opened_at(offset: i64, metadata: &str) -> Ledger {
        let committed = CommittedOffset {
            partition: orders(),
            offset,
            metadata: metadata.to_owned(),
        };
        let mut ledger = Ledger::new(Identities::default());
        ledger.open(&[orders()], vec![committed], "east");
        ledger
    }

    #[test]
    fn commit_stays_outdated_until_kafka_has_accepted_the_next_one() {
        let mut ledger = opened_at(5, "");
        let passed = Ranges::from([(orders(), 5..7)]);

        let commits = ledger.prepare_commit(vec![(orders(), 5)], &passed);
        assert_eq!(commits, [(orders(), 5..7)]);
        assert_eq!(ledger.outdated_commits(&passed), [orders()]);

        ledger.note_committed(commits);
        assert!(ledger.outdated_commits(&passed).is_empty());
    }

    #[test]
    fn seek_skips_the_markers_that_the_commit_metadata_names() {
        let mut ledger = opened_at(9, "towpath/1,7,9,,east");

        let mut offsets = [(orders(), 7)];
        ledger.seek(&mut offsets);

        assert_eq!(offsets, [(orders(), 9)]);
    }

    #[test]
    fn restored_position_is_checked_only_without_a_start_offset() {
        for (start, is_checked) in [(vec![(orders(), 5)], false), (Vec::new(), true)] {
            let mut ledger = opened_at(5, "");
            ledger.restore(&orders(), &SinkPosition::default());

            ledger.check_restored(&start);

            assert_eq!(ledger.delays_records(), is_checked);
        }
    }
}
