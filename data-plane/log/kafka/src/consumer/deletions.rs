//! Handles records and topics that Kafka deletes under a consumer: reports what the sink has lost, and restarts the task
//! for a recreated topic.
//!
//! A deletion often causes a rebalance before it is noticed. So the progress in a revoked partition is kept until the
//! next description of its topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_kafka_api::{ClientError, ConsumerEvent, LossCause, LostRecords};
use towpath_librdkafka::TopicPartition;

use super::TaskConsumer;
use super::convert::to_runtime_partitions;
use super::identities::TopicState;

/// How long a task waits for partitions of a recreated topic before it restarts.
const REASSIGNMENT_WAIT: Duration = Duration::from_secs(10);
/// How long a closing consumer looks for recreated topics.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl TaskConsumer {
    /// Starts to find out why librdkafka has reset offsets, if it has.
    pub(super) fn check_resets(&mut self) -> Result<(), ClientError> {
        let resets = self.consumer()?.take_resets();
        if resets.is_empty() {
            return Ok(());
        }
        let unread = self.consumer()?.unread();
        for (partition, at) in &resets {
            if let Some(progress) = self.progress.get_mut(partition) {
                let position = unread.get(partition).map_or(*at, |unread| unread.start);
                progress.note_reset(position.min(*at));
            }
        }
        self.losses.add(resets);
        self.watched.describe_now();
        Ok(())
    }

    /// Takes the records that were read from lost partitions as written, because the sink is not asked.
    pub(super) fn confirm_read(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        let unread = self.consumer()?.unread();
        for partition in partitions {
            if let Some((progress, unread)) = self.progress.get_mut(partition).zip(unread.get(partition)) {
                progress.confirm(unread.start);
            }
        }
        Ok(())
    }

    pub(super) fn note_fetched_ends(&mut self) -> Result<(), ClientError> {
        for (partition, unread) in self.consumer()?.unread() {
            if let Some(progress) = self.progress.get_mut(&partition) {
                progress.note_fetched_end(unread.end);
            }
        }
        Ok(())
    }

    /// Updates the progress after a description of the topics.
    pub(super) fn review_topics(&mut self) -> Result<(), ClientError> {
        let is_paused = self.paused.includes_all(&self.own);
        let unconfirmed = self
            .progress
            .iter()
            .filter(|(_, progress)| progress.needs_start());
        let unconfirmed = BTreeSet::from_iter(unconfirmed.map(|(partition, _)| partition.clone()));
        let unread = self
            .consumer()?
            .unread_with(|own| is_paused || unconfirmed.contains(own));
        self.progress.retain(|partition, progress| {
            if self.watched.identities.state(&partition.topic) != TopicState::Exists {
                return true;
            }
            let Some(unread) = unread.get(partition) else {
                return false;
            };
            let paused_end = self.stats.ends().get(partition).copied().unwrap_or(0);
            progress.observe(unread.start..unread.end.max(paused_end));
            progress.was_interrupted = self.paused.includes(partition);
            true
        });
        self.report_deletions();
        self.check_paused(unread);
        Ok(())
    }

    /// Looks for expired records while nothing is fetched, and so no reset would reveal them.
    fn check_paused(&mut self, unread: BTreeMap<TopicPartition, Range<i64>>) {
        if self.losses.is_checking() || !self.paused.includes_all(&self.own) {
            return;
        }
        let needed = BTreeMap::from_iter(unread.into_iter().filter_map(|(partition, unread)| {
            let from = self.progress.get(&partition)?.needed_from(unread.start)?;
            (self.watched.identities.state(&partition.topic) == TopicState::Exists)
                .then_some((partition, from))
        }));
        if !needed.is_empty() {
            self.losses.probe(needed);
        }
    }

    /// Reports the losses in the revoked partitions of deleted topics. The sink has flushed them by now.
    pub(super) fn report_deletions(&mut self) {
        let own = BTreeSet::from_iter(&self.own);
        let is_gone = |partition: &&TopicPartition| {
            let state = self.watched.identities.state(&partition.topic);
            matches!(state, TopicState::Deleted | TopicState::Recreated) && !own.contains(partition)
        };
        let gone = Vec::from_iter(self.progress.keys().filter(is_gone).cloned());
        for partition in &gone {
            self.report_deletion(partition);
        }
    }

    pub(super) fn report_deletion(&mut self, partition: &TopicPartition) {
        if let Some(progress) = self.progress.remove(partition) {
            let (offsets, cause) = progress.lost_with_topic(self.watched.identities.state(&partition.topic));
            self.report_loss(partition, offsets, cause);
        }
    }

    /// Later commits pass these offsets. The task takes and stores its losses before each commit.
    pub(super) fn report_expired(&mut self, expired: Vec<(TopicPartition, Range<i64>)>) {
        for (partition, offsets) in expired {
            let progress = self.progress.entry(partition.clone()).or_default();
            if progress.expired.as_ref() == Some(&offsets) {
                continue;
            }
            let mut cause = progress.cause_of_expiry(&offsets);
            progress.note_expired(offsets.clone());
            if let Some(consumer) = &mut self.consumer {
                consumer.note_expired(&partition, offsets.clone());
                if cause == LossCause::Retention && consumer.resets_to_end(&partition) {
                    (cause, progress.replay_end) = (LossCause::RetentionAndReset, 0);
                }
            }
            self.report_loss(&partition, offsets, cause);
        }
    }

    pub(super) fn report_loss(&mut self, partition: &TopicPartition, offsets: Range<i64>, cause: LossCause) {
        self.lost.push(LostRecords {
            partition: towpath_connect::TopicPartition {
                topic: Arc::clone(&partition.topic),
                partition: partition.partition,
            },
            topic_id: self.watched.identities.id(&partition.topic),
            offsets,
            cause,
        });
    }

    /// Schedules the restart when a topic first turns out to be recreated, and returns whether it has done so.
    pub(super) fn note_recreation(&mut self) -> bool {
        let is_new =
            self.restart_at.is_none() && !self.watched.identities.names(TopicState::Recreated).is_empty();
        if is_new {
            self.restart_at = Some(Instant::now() + REASSIGNMENT_WAIT);
        }
        is_new
    }

    /// Returns offset 0 for each assigned partition of a recreated topic.
    pub(super) fn recreated_beginnings(&self) -> Vec<(TopicPartition, i64)> {
        let is_recreated =
            |own: &&TopicPartition| self.watched.identities.state(&own.topic) == TopicState::Recreated;
        self.own
            .iter()
            .filter(is_recreated)
            .map(|own| (own.clone(), 0))
            .collect()
    }

    /// Looks for recreated topics once more, because older workers and Kafka's tools ignore the commit metadata. If this
    /// fails, the next task still finds an old offset by its metadata.
    pub(super) async fn reset_recreated_on_close(&mut self) {
        if self.own.is_empty() || self.connection.connection_failure().is_some() {
            return;
        }
        let reset = async {
            self.identify(&self.own.clone()).await?;
            let beginnings = self.recreated_beginnings();
            for (partition, _) in &beginnings {
                self.report_deletion(partition);
            }
            self.reset_offsets(&beginnings).await
        };
        let _best_effort = tokio::time::timeout(LAST_CHECK_TIMEOUT, reset).await;
    }

    /// Restarts the task if topics were recreated. It first revokes all partitions, so that the sink flushes the records
    /// that Kafka no longer has. Cancel safe.
    pub(super) async fn restart_if_recreated(&mut self) -> Result<Option<ConsumerEvent>, ClientError> {
        let Some(restart_at) = self.restart_at else {
            return Ok(None);
        };
        let beginnings = self.recreated_beginnings();
        if beginnings.is_empty() && Instant::now() < restart_at {
            return Ok(None);
        }
        if self.own.is_empty() {
            return Err(ClientError::RestartTask(format!(
                "topic \"{}\" was deleted and created again, so the task restarts and reads it from the beginning",
                self.watched
                    .identities
                    .names(TopicState::Recreated)
                    .join("\", \"")
            )));
        }
        self.reset_offsets(&beginnings).await?;
        self.restart_at = Some(Instant::now());
        let own = std::mem::take(&mut self.own);
        self.paused.remove(&own);
        self.peeked.discard(|_| true);
        Ok(Some(ConsumerEvent::Revoked(to_runtime_partitions(own))))
    }
}
