//! What a sink remembers in the control plane: each partition's topic ID and final position, and the plugin's notes on
//! its target. The consumer group cannot keep these, because Kafka deletes its offsets with their topic, and expires
//! them. Notes only reveal losses; they never decide where a task starts.

mod topic_note;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use towpath_connect::sink::TopicChange;
use towpath_connect::{Pattern, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{LossCause, LostRecords, SinkPosition, Subscription};

use self::topic_note::{DELETED, TopicNote};
use super::SinkLoop;

/// The first and the longest delay before unavailable notes are requested again. No records move during a request.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// How long a stopping task checks whether all partitions have notes.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a rebalance waits for the list of topics.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);
/// The note with the digest of a subscription whose partitions all had notes when a task ended.
const SUBSCRIPTION_KEY: &str = "subscription";

type TopicNotes = BTreeMap<TopicPartition, TopicNote>;

pub(super) struct Notes {
    subscription: Subscription,
    /// The assigned partitions whose notes could not be read, and so must not be replaced.
    unread: BTreeSet<TopicPartition>,
    /// Whether the group had an offset for an assigned partition. In another Kafka cluster, that shows a migration.
    has_group_offsets: bool,
    retry_at: Instant,
    retry_interval: Duration,
    /// The positions that the notes still have. They stay until a commit passes them, so idle partitions cause no write.
    positions: TopicPartitionOffsets,
    is_subscription_noted: bool,
    /// Whether the task has yet to look for topics that were deleted before it started.
    needs_sweep: bool,
}

impl Notes {
    pub(super) fn new(subscription: Subscription, task: u32) -> Self {
        Self {
            subscription,
            unread: BTreeSet::new(),
            has_group_offsets: false,
            retry_at: Instant::now(),
            retry_interval: RETRY_INTERVAL,
            positions: TopicPartitionOffsets::new(),
            is_subscription_noted: false,
            needs_sweep: task == 0,
        }
    }

    /// Returns a hash of the subscription. Another build may hash differently, which then counts as an edit.
    fn subscription_digest(&self) -> String {
        BuildHasherDefault::<DefaultHasher>::default()
            .hash_one(&self.subscription)
            .to_string()
    }
}

fn target_key(partition: &TopicPartition) -> String {
    format!("target/{}/{}", partition.topic, partition.partition)
}

fn topic_notes(stored: &BTreeMap<String, String>) -> TopicNotes {
    stored
        .iter()
        .filter_map(|(key, text)| TopicNote::parse(key, text))
        .collect()
}

impl SinkLoop {
    /// Reports what has happened to newly assigned partitions since their last task. Call it before the plugin's `open`.
    pub(super) async fn open_notes(
        &mut self,
        partitions: &[TopicPartition],
        committed: &TopicPartitionOffsets,
    ) {
        self.notes.unread.extend(partitions.iter().cloned());
        self.notes.has_group_offsets |= committed.values().any(|offset| *offset > 0);

        let Some(stored) = self.read_notes().await else {
            return;
        };

        for partition in partitions {
            self.task
                .requests
                .restore_target_note(partition, stored.get(&target_key(partition)).cloned());
        }

        let notes = topic_notes(&stored);
        let is_current = |partition: &TopicPartition, next: i64| {
            committed.get(partition).is_none_or(|offset| *offset == next)
        };
        let mut positions = self.review_topics(partitions, &notes, is_current);

        self.notes.is_subscription_noted =
            stored.get(SUBSCRIPTION_KEY) == Some(&self.notes.subscription_digest());
        if self.notes.is_subscription_noted {
            // These partitions were created since, so the copy needs all of their records.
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
            self.consumer.restore_position(partition, position);
        }
        self.sweep_notes(&notes).await;
    }

    /// Reviews the partitions that were assigned while the notes were unavailable.
    pub(super) async fn retry_notes(&mut self) {
        if self.notes.unread.is_empty() || Instant::now() < self.notes.retry_at {
            return;
        }
        let Some(stored) = self.read_notes().await else {
            return;
        };

        let partitions: Vec<_> = self.notes.unread.iter().cloned().collect();
        let context = &self.task.requests;
        for partition in partitions
            .iter()
            .filter(|partition| context.target_note(partition).is_none())
        {
            context.restore_target_note(partition, stored.get(&target_key(partition)).cloned());
        }

        let notes = topic_notes(&stored);
        self.review_topics(&partitions, &notes, |_, _| false);
        self.sweep_notes(&notes).await;
    }

    async fn read_notes(&mut self) -> Option<BTreeMap<String, String>> {
        // A loss that the consumer has found replaces its note, so that it is reported only once.
        self.collect_losses();
        self.notes
            .unread
            .retain(|partition| self.consumer.assignment.contains(partition));
        self.consumer.keep_alive();
        let stored = self
            .context
            .history
            .read_notes(&*self.context.environment.offsets)
            .await;
        self.notes.retry_at = Instant::now() + self.notes.retry_interval;
        self.notes.retry_interval = if stored.is_some() {
            RETRY_INTERVAL
        } else {
            MAX_RETRY_INTERVAL.min(self.notes.retry_interval * 2)
        };
        stored
    }

    /// Reports recreated topics and notes the current ones. Returns the stored positions that are still current.
    fn review_topics(
        &mut self,
        partitions: &[TopicPartition],
        notes: &TopicNotes,
        is_current: impl Fn(&TopicPartition, i64) -> bool,
    ) -> Vec<(TopicPartition, SinkPosition)> {
        let mut changes = BTreeMap::new();
        let mut positions = Vec::new();
        for partition in partitions {
            self.notes.unread.remove(partition);
            let Some(topic) = self.consumer.assigned_topic(&partition.topic) else {
                continue;
            };

            let is_lost = |note: &TopicNote| match TopicChange::between(&note.topic_id, &topic.id) {
                Some(TopicChange::Recreated) => true,
                Some(TopicChange::OtherCluster) => !self.notes.has_group_offsets,
                None => false,
            };
            // The first partition's task also reviews the partitions that a recreated topic no longer has.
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
                self.report_loss(&note.lost_with_topic(lost));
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

        self.context.history.set_notes(changes);
        self.notes.positions.extend(
            positions
                .iter()
                .map(|(partition, position)| (partition.clone(), position.next)),
        );
        positions
    }

    /// Removes the positions that a commit has passed, because after a crash they would show a false loss.
    pub(super) fn forget_passed_positions(&mut self, committed: &TopicPartitionOffsets) {
        let mut changes = BTreeMap::new();
        for (partition, offset) in committed {
            if self
                .notes
                .positions
                .get(partition)
                .is_some_and(|next| next < offset)
                && let Some(topic) = self.consumer.assigned_topic(&partition.topic)
            {
                self.notes.positions.remove(partition);
                let note = TopicNote {
                    topic_id: topic.id,
                    position: None,
                };
                changes.insert(TopicNote::key(partition), note.to_string());
            }
        }
        self.context.history.set_notes(changes);
    }

    /// Reports the topics of a pattern that no longer exist, and forgets them and the unsubscribed ones. A named topic
    /// is reported as missing instead.
    async fn sweep_notes(&mut self, notes: &TopicNotes) {
        let mut unknown: Vec<_> = notes.iter().collect();
        unknown.retain(|(partition, note)| {
            self.consumer.assigned_topic(&partition.topic).is_none() && !note.topic_id.starts_with(DELETED)
        });

        self.notes.needs_sweep &= !unknown.is_empty();
        if !self.notes.needs_sweep {
            return;
        }

        let Ok(Ok(Some(subscribed))) = timeout(LISTING_TIMEOUT, self.task.requests.subscribed_topics()).await
        else {
            return;
        };
        self.notes.needs_sweep = false;

        let pattern = match &self.notes.subscription {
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
                self.report_loss(&note.lost_with_topic(partition));
            }
            changes
                .extend([TopicNote::key(partition), target_key(partition)].map(|key| (key, String::new())));
        }

        self.context.history.set_notes(changes);
    }

    /// Updates a partition's note after a loss, so that later tasks do not report the topic's deletion again.
    pub(super) fn update_note_after(&self, lost: &LostRecords) {
        let text = match lost.cause {
            LossCause::Retention | LossCause::RetentionAndReset | LossCause::RecordOrMarker => return,
            LossCause::ReadTopicDeleted if self.task.requests.keeps_copy() => {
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
            .history
            .set_notes(BTreeMap::from([(TopicNote::key(&lost.partition), text)]));
    }

    /// Reports the plugin's findings, and then its notes, because a new note can hide a gap from the next task.
    pub(super) fn collect_plugin_findings(&self) {
        let changed = self
            .notes
            .unread
            .is_empty()
            .then(|| self.task.requests.take_target_notes());
        self.context.history.set_plugin_findings(self.task.findings());
        let changed = changed.into_iter().flatten();
        self.context.history.set_notes(
            changed
                .map(|(partition, note)| (target_key(&partition), note))
                .collect(),
        );
    }

    /// Stores where the task has ended. Call it after the last commit.
    pub(super) async fn store_final_positions(&mut self) {
        if self.needs_restart() || !self.notes.unread.is_empty() {
            return;
        }
        let mut changes = BTreeMap::new();
        for (partition, position) in self.consumer.final_positions().await {
            if let Some(topic) = self.consumer.assigned_topic(&partition.topic) {
                let note = TopicNote {
                    topic_id: topic.id,
                    position: Some(position),
                };
                changes.insert(TopicNote::key(&partition), note.to_string());
            }
        }
        let is_wanted =
            !changes.is_empty() && self.task.requests.keeps_copy() && !self.notes.is_subscription_noted;
        if is_wanted && timeout(LAST_CHECK_TIMEOUT, self.check_all_noted()).await == Ok(Some(true)) {
            changes.insert(SUBSCRIPTION_KEY.to_owned(), self.notes.subscription_digest());
        }
        self.context.history.set_notes(changes);
    }

    /// Returns whether every known partition has a note. A task on a worker of an earlier release writes none.
    async fn check_all_noted(&mut self) -> Option<bool> {
        let topics = self.task.requests.subscribed_topics().await.ok()??;
        let notes = topic_notes(&self.read_notes().await?);
        Some(topics.into_iter().all(|topic| {
            let count = self
                .consumer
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
