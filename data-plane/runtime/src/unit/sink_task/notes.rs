//! A sink's *notes*, which it stores in the control plane: each partition's topic ID and final position, and what the
//! plugin records about its target. The consumer group cannot keep these, because Kafka expires a group's offsets, and
//! deletes them with their topic. Notes reveal lost records, and decide where a task starts only if its group has expired.

mod stop_note;
mod topic_note;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use towpath_backoff::{Backoff, Jitter};
use towpath_clock::now_ms;
use towpath_connect::sink::TopicChange;
use towpath_connect::{Pattern, SinkTaskContext, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientOwner, LossCause, LostRecords, SinkPosition, Subscription};

use self::topic_note::{DELETED, TopicNote};
use super::consumer::Consumer;
use super::losses::report_loss;
use super::task::Task;
use crate::unit::supervise::UnitContext;

/// The initial and maximum delays before unavailable notes are requested again. The task processes no records during a
/// request.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// How long a stopping task checks whether all partitions have notes.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a rebalance waits for the list of topics.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);
/// The key of the note that holds the subscription's digest. The note means that all subscribed partitions had notes
/// when a task ended.
const SUBSCRIPTION_KEY: &str = "subscription";

type TopicNotes = BTreeMap<TopicPartition, TopicNote>;

/// Reads and updates a task's notes, and reports the losses that they reveal.
///
/// - While an assigned partition's notes are unread, neither the plugin's notes nor final positions are stored.
/// - A loss is reported before the note that would reveal it again is replaced.
pub(super) struct Notes {
    context: UnitContext,
    /// The plugin's context, which holds its notes on its target.
    requests: SinkTaskContext,
    subscription: Subscription,
    /// The connector's own `group.id`, or an empty string.
    group: String,
    /// The assigned partitions whose notes could not be read, and so must not be replaced.
    unread: BTreeSet<TopicPartition>,
    /// Whether the group had an offset for an assigned partition. If the Kafka cluster has changed, such an offset
    /// shows that the group was migrated.
    has_group_offsets: bool,
    backoff: ReadBackoff,
    /// The positions that are still stored in the notes. Each is kept until a commit passes it, so idle partitions
    /// cause no write.
    positions: TopicPartitionOffsets,
    is_subscription_noted: bool,
    /// Whether the task has yet to look for topics that were deleted before it started.
    needs_sweep: bool,
}

/// The backoff for requesting unavailable notes again. The delay doubles up to [`MAX_RETRY_INTERVAL`], until a read
/// succeeds.
struct ReadBackoff {
    retry_at: Instant,
    backoff: Backoff,
}

impl ReadBackoff {
    fn new(now: Instant) -> Self {
        Self {
            retry_at: now,
            backoff: Backoff::new(RETRY_INTERVAL, MAX_RETRY_INTERVAL).with_jitter(Jitter::None),
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        now >= self.retry_at
    }

    fn note_read(&mut self, now: Instant, has_succeeded: bool) {
        self.retry_at = now + self.backoff.next_wait();
        if has_succeeded {
            self.backoff.reset();
        }
    }
}

impl Notes {
    pub(super) fn new(
        context: &UnitContext,
        requests: &SinkTaskContext,
        subscription: Subscription,
        owner: &ClientOwner,
    ) -> Self {
        Self {
            context: context.clone(),
            requests: requests.clone(),
            subscription,
            group: owner.overrides.get("group.id").unwrap_or_default().to_owned(),
            unread: BTreeSet::new(),
            has_group_offsets: false,
            backoff: ReadBackoff::new(Instant::now()),
            positions: TopicPartitionOffsets::new(),
            is_subscription_noted: false,
            needs_sweep: owner.task == 0,
        }
    }

    /// Returns a hash of the subscription. Another build of the worker may compute a different hash, which is treated
    /// as a changed subscription.
    fn subscription_digest(&self) -> String {
        BuildHasherDefault::<DefaultHasher>::default()
            .hash_one(&self.subscription)
            .to_string()
    }

    /// Reports what has happened to newly assigned partitions since their last task. Call it before the plugin's `open`.
    /// Returns the last task's final offsets in the partitions whose committed offsets have expired.
    pub(super) async fn open(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
        committed: &TopicPartitionOffsets,
    ) -> TopicPartitionOffsets {
        self.unread.extend(partitions.iter().cloned());
        self.has_group_offsets |= committed.values().any(|offset| *offset > 0);

        let Some(stored) = self.read(consumer).await else {
            return TopicPartitionOffsets::new();
        };

        for partition in partitions {
            self.restore_target_note(partition, &stored);
        }
        if self.requests.has_lasting_notes() {
            let first_partitions = partitions.iter().map(|partition| TopicPartition {
                topic: partition.topic.clone(),
                partition: 0,
            });
            for first in first_partitions.filter(|first| !consumer.assignment.contains(first)) {
                self.restore_target_note(&first, &stored);
            }
        }

        let notes = topic_notes(&stored);
        let is_current = |partition: &TopicPartition, next: i64| {
            committed.get(partition).is_none_or(|offset| *offset == next)
        };
        let mut positions = self.review_topics(consumer, partitions, &notes, is_current);

        let stops = self.take_stop_notes(partitions, &stored);
        let has_expired = |partition: &TopicPartition| {
            let is_old = |text: &&str| stop_note::may_have_expired(text, &self.group, now_ms());
            !committed.contains_key(partition) && stops.get(partition).is_some_and(is_old)
        };
        let expired = positions
            .iter()
            .filter(|(partition, _)| has_expired(partition))
            .map(|(partition, position)| (partition.clone(), position.next))
            .collect();

        self.is_subscription_noted = stored.get(SUBSCRIPTION_KEY) == Some(&self.subscription_digest());
        if self.is_subscription_noted {
            // A partition with neither a note nor a committed offset was created after the subscription was noted, so
            // the copy needs all of its records.
            let is_new = |partition: &&TopicPartition| {
                !notes.contains_key(*partition) && !committed.contains_key(*partition)
            };
            positions.extend(
                partitions
                    .iter()
                    .filter(is_new)
                    .map(|new| (new.clone(), SinkPosition::default())),
            );
        }

        for (partition, position) in &positions {
            consumer.restore_position(partition, position);
        }
        self.sweep(consumer, &notes).await;
        expired
    }

    /// Returns the stop notes of these partitions, and removes them, because the group now has a member again.
    fn take_stop_notes<'s>(
        &self,
        partitions: &[TopicPartition],
        stored: &'s BTreeMap<String, String>,
    ) -> BTreeMap<TopicPartition, &'s str> {
        let stops: BTreeMap<_, _> = partitions
            .iter()
            .filter_map(|partition| {
                Some((
                    partition.clone(),
                    stored.get(&stop_note::key(partition))?.as_str(),
                ))
            })
            .collect();

        let removals = stops
            .keys()
            .map(|partition| (stop_note::key(partition), String::new()));
        self.context.monitor.set_notes(removals.collect());
        stops
    }

    /// Reviews the partitions that were assigned while the notes were unavailable.
    pub(super) async fn retry_unread(&mut self, consumer: &mut Consumer) {
        if self.unread.is_empty() || !self.backoff.is_due(Instant::now()) {
            return;
        }
        let Some(stored) = self.read(consumer).await else {
            return;
        };

        let partitions: Vec<_> = self.unread.iter().cloned().collect();
        for partition in partitions
            .iter()
            .filter(|partition| self.requests.target_note(partition).is_none())
        {
            self.restore_target_note(partition, &stored);
        }

        let notes = topic_notes(&stored);
        self.take_stop_notes(&partitions, &stored);
        self.review_topics(consumer, &partitions, &notes, |_, _| false);
        self.sweep(consumer, &notes).await;
    }

    fn restore_target_note(&self, partition: &TopicPartition, stored: &BTreeMap<String, String>) {
        let note = stored.get(&self.plugin_key(partition));
        let note = note.or_else(|| stored.get(&target_key(partition)));
        self.requests.restore_target_note(partition, note.cloned());
    }

    fn plugin_key(&self, partition: &TopicPartition) -> String {
        if self.requests.has_lasting_notes() {
            lasting_key(partition)
        } else {
            target_key(partition)
        }
    }

    async fn read(&mut self, consumer: &mut Consumer) -> Option<BTreeMap<String, String>> {
        // Collect the consumer's losses before reading. Doing so updates the partitions' notes, so each loss is
        // reported only once.
        self.collect_losses(consumer);
        self.unread
            .retain(|partition| consumer.assignment.contains(partition));
        consumer.keep_alive();
        let stored = self
            .context
            .monitor
            .read_notes(&*self.context.environment.offsets)
            .await;
        self.backoff.note_read(Instant::now(), stored.is_some());
        stored
    }

    /// Reports recreated topics and records the current topic IDs in the notes. Returns the stored positions that are
    /// still valid.
    fn review_topics(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
        notes: &TopicNotes,
        is_current: impl Fn(&TopicPartition, i64) -> bool,
    ) -> Vec<(TopicPartition, SinkPosition)> {
        let mut changes = BTreeMap::new();
        let mut positions = Vec::new();
        for partition in partitions {
            self.unread.remove(partition);
            let Some(topic) = consumer.assigned_topic(&partition.topic) else {
                continue;
            };

            let is_lost = |note: &TopicNote| match TopicChange::between(&note.topic_id, &topic.id) {
                Some(TopicChange::Recreated) => true,
                Some(TopicChange::OtherCluster) => !self.has_group_offsets,
                None => false,
            };
            // The task that owns partition 0 also reviews the partitions that a recreated topic no longer has.
            let later = notes
                .range(partition.clone()..)
                .take_while(|(other, _)| partition.partition == 0 && other.topic == partition.topic);
            let removed = later.filter(|(other, _)| {
                usize::try_from(other.partition).is_ok_and(|number| number >= topic.partitions)
            });
            for (lost, note) in removed
                .chain(notes.get_key_value(partition))
                .filter(|(_, note)| is_lost(note))
            {
                report_loss(&self.context, &self.requests, &note.lost_with_topic(lost));
                changes.insert(TopicNote::key(lost), String::new());
            }

            let stored = notes.get(partition);
            let kept = stored.filter(|note| note.topic_id == topic.id);
            let note = TopicNote {
                position: kept
                    .and_then(|note| note.position)
                    .filter(|position| is_current(partition, position.next)),
                topic_id: topic.id,
            };
            positions.extend(note.position.map(|position| (partition.clone(), position)));
            if stored != Some(&note) {
                changes.insert(TopicNote::key(partition), note.to_string());
            }
        }

        self.context.monitor.set_notes(changes);
        self.positions.extend(
            positions
                .iter()
                .map(|(partition, position)| (partition.clone(), position.next)),
        );
        positions
    }

    /// Removes the positions that a commit has passed, because after a crash they would show a false loss.
    pub(super) fn forget_passed_positions(&mut self, consumer: &Consumer, committed: &TopicPartitionOffsets) {
        let mut changes = BTreeMap::new();
        for (partition, offset) in committed {
            if self.positions.get(partition).is_some_and(|next| next < offset)
                && let Some(topic) = consumer.assigned_topic(&partition.topic)
            {
                self.positions.remove(partition);
                let note = TopicNote {
                    topic_id: topic.id,
                    position: None,
                };
                changes.insert(TopicNote::key(partition), note.to_string());
            }
        }
        self.context.monitor.set_notes(changes);
    }

    /// Reports deleted topics that match the subscription's pattern, and removes the notes of deleted and unsubscribed
    /// topics. A topic that is subscribed by name is reported as missing instead.
    async fn sweep(&mut self, consumer: &mut Consumer, notes: &TopicNotes) {
        let mut unknown: Vec<_> = notes.iter().collect();
        unknown.retain(|(partition, note)| {
            consumer.assigned_topic(&partition.topic).is_none() && !note.topic_id.starts_with(DELETED)
        });

        self.needs_sweep &= !unknown.is_empty();
        if !self.needs_sweep {
            return;
        }

        let Ok(Ok(Some(subscribed))) = timeout(LISTING_TIMEOUT, self.requests.subscribed_topics()).await
        else {
            return;
        };
        self.needs_sweep = false;

        let pattern = match &self.subscription {
            Subscription::Pattern(text) => Pattern::compile(text).ok(),
            Subscription::Topics(_) => None,
        };

        let subscribed: BTreeSet<_> = subscribed.into_iter().collect();
        let mut changes = BTreeMap::new();
        for (partition, note) in unknown
            .into_iter()
            .filter(|(partition, _)| !subscribed.contains(&partition.topic))
        {
            if pattern
                .as_ref()
                .is_some_and(|pattern| pattern.is_full_match(&partition.topic))
            {
                report_loss(&self.context, &self.requests, &note.lost_with_topic(partition));
            }
            let keys = [
                TopicNote::key(partition),
                target_key(partition),
                lasting_key(partition),
                stop_note::key(partition),
            ];
            changes.extend(keys.map(|key| (key, String::new())));
        }

        self.context.monitor.set_notes(changes);
    }

    /// Reports the losses that the consumer has found, and returns whether there were any.
    pub(super) fn collect_losses(&self, consumer: &mut Consumer) -> bool {
        let losses = consumer.take_lost_records();
        for lost in &losses {
            report_loss(&self.context, &self.requests, lost);
            self.update_note_after(lost);
        }
        !losses.is_empty()
    }

    /// Updates a partition's note after a loss, so that later tasks do not report the topic's deletion again.
    fn update_note_after(&self, lost: &LostRecords) {
        let text = match lost.cause {
            LossCause::Retention | LossCause::RetentionAndReset | LossCause::RecordOrMarker => return,
            LossCause::ReadTopicDeleted if self.requests.keeps_copy() => {
                let topic_id = format!("{DELETED}{}", lost.topic_id.as_deref().unwrap_or_default());
                TopicNote {
                    topic_id,
                    position: None,
                }
                .to_string()
            }
            LossCause::TopicDeleted | LossCause::ReadTopicDeleted | LossCause::UnknownTopicEnd => {
                String::new()
            }
        };
        self.context
            .monitor
            .set_notes(BTreeMap::from([(TopicNote::key(&lost.partition), text)]));
    }

    /// Reports the plugin's findings, and then its notes. The findings go first, because a new note can hide a gap from
    /// the next task.
    pub(super) fn collect_plugin_findings(&self, task: &Task) {
        let changed = self.unread.is_empty().then(|| self.requests.take_target_notes());
        self.context.monitor.set_plugin_findings(task.findings());
        let changed = changed.into_iter().flatten();
        self.context.monitor.set_notes(
            changed
                .map(|(partition, note)| (self.plugin_key(&partition), note))
                .collect(),
        );
    }

    /// Stores the task's final position in each partition. Call it after the last commit.
    pub(super) async fn store_final_positions(&mut self, consumer: &mut Consumer) {
        if !self.unread.is_empty() {
            return;
        }
        let mut changes = BTreeMap::new();
        for (partition, position) in consumer.final_positions().await {
            if let Some(topic) = consumer.assigned_topic(&partition.topic) {
                let note = TopicNote {
                    topic_id: topic.id,
                    position: Some(position),
                };
                changes.insert(TopicNote::key(&partition), note.to_string());
                changes.insert(stop_note::key(&partition), stop_note::text(&self.group, now_ms()));
            }
        }
        let is_wanted = !changes.is_empty() && self.requests.keeps_copy() && !self.is_subscription_noted;
        if is_wanted && timeout(LAST_CHECK_TIMEOUT, self.check_all_noted(consumer)).await == Ok(Some(true)) {
            changes.insert(SUBSCRIPTION_KEY.to_owned(), self.subscription_digest());
        }
        self.context.monitor.set_notes(changes);
    }

    /// Returns whether every known partition has a note. A task on a worker of an earlier release writes none.
    async fn check_all_noted(&mut self, consumer: &mut Consumer) -> Option<bool> {
        let topics = self.requests.subscribed_topics().await.ok()??;
        let notes = topic_notes(&self.read(consumer).await?);
        Some(topics.into_iter().all(|topic| {
            let count = consumer
                .assigned_topic(&topic)
                .map_or(0, |known| known.partitions);
            (0..).take(count).all(|partition| {
                notes.contains_key(&TopicPartition {
                    topic: topic.clone(),
                    partition,
                })
            })
        }))
    }
}

fn target_key(partition: &TopicPartition) -> String {
    format!("target/{}/{}", partition.topic, partition.partition)
}

/// The key of a plugin's note that an offset reset does not remove.
fn lasting_key(partition: &TopicPartition) -> String {
    format!("lasting/{}/{}", partition.topic, partition.partition)
}

fn topic_notes(stored: &BTreeMap<String, String>) -> TopicNotes {
    stored
        .iter()
        .filter_map(|(key, text)| TopicNote::parse(key, text))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_between_reads_doubles_up_to_its_limit_until_one_succeeds() {
        let now = Instant::now();
        let mut backoff = ReadBackoff::new(now);
        let mut delay_after = |has_succeeded| {
            backoff.note_read(now, has_succeeded);
            (backoff.retry_at - now).as_secs()
        };

        let delays = [false, false, false, false, false, false, true, false].map(&mut delay_after);

        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300, 10]);
    }
}
