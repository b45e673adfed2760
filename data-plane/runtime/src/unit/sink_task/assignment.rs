//! Handles partition assignment and revocation, pauses, and the requests that the task makes through its context.

use std::collections::BTreeMap;

use towpath_connect::{ErrorKind, Result, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ConsumedRecord};
use tracing::{debug, info, warn};

use super::super::client_error;
use super::SinkLoop;
use super::deliver::{forget_records, partition_of};
use super::slow_call::with_keepalive;
use crate::offsets::topics::retry_backoff;

/// The state of one assigned partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PartitionState {
    /// The offset after the last record that `put` accepted.
    pub(super) delivered: Option<i64>,
    /// The last committed offset.
    pub(super) committed: Option<i64>,
    /// The offset at which consumption started. A rewind returns here if nothing has been committed.
    pub(super) start: Option<i64>,
    /// The task asked for a pause.
    pub(super) paused_by_task: bool,
}

/// The assigned partitions.
#[derive(Debug)]
pub(super) struct Assigned {
    pub(super) by_partition: BTreeMap<TopicPartition, PartitionState>,
    topics_reported: Vec<towpath_connect::Topic>,
    /// The value of `topic_resets` when `topics_reported` was filled.
    resets: u64,
    tracking: bool,
}

impl Assigned {
    pub(super) fn new(tracking: bool) -> Self {
        Self {
            by_partition: BTreeMap::new(),
            topics_reported: Vec::new(),
            resets: 0,
            tracking,
        }
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.by_partition.keys().cloned().collect()
    }

    /// Returns the number of records that `put` accepted but that are not committed. Gaps in the offsets count as
    /// records.
    pub(super) fn uncommitted(&self) -> usize {
        let uncommitted = |state: &PartitionState| {
            let from = state.committed.or(state.start)?;
            usize::try_from(state.delivered? - from).ok()
        };
        self.by_partition.values().filter_map(uncommitted).sum()
    }

    /// Applies a seek that the task requested.
    fn record_seeks(&mut self, offsets: &TopicPartitionOffsets) {
        for (partition, offset) in offsets {
            if let Some(state) = self.by_partition.get_mut(partition) {
                state.delivered = Some(*offset);
                state.committed = None;
                state.start = Some(*offset);
            }
        }
    }

    /// Returns the topics in `offsets` that have not been reported yet.
    pub(super) fn new_topics(
        &mut self,
        offsets: &TopicPartitionOffsets,
        resets: u64,
    ) -> Vec<towpath_connect::Topic> {
        if std::mem::replace(&mut self.resets, resets) != resets {
            self.topics_reported.clear();
        }
        let mut news = Vec::new();
        for partition in offsets.keys().filter(|_| self.tracking) {
            if !self.topics_reported.contains(&partition.topic) {
                self.topics_reported.push(partition.topic.clone());
                news.push(partition.topic.clone());
            }
        }
        news
    }
}

impl SinkLoop {
    pub(super) async fn open(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        info!(partitions = partitions.len(), "partitions assigned");
        let Some(mut start) = self.committed(&partitions).await? else {
            return Ok(());
        };
        for partition in &partitions {
            let state = PartitionState {
                committed: start.get(partition).copied(),
                ..PartitionState::default()
            };
            self.assigned.by_partition.insert(partition.clone(), state);
        }
        if !partitions.is_empty() && !self.call_open(&partitions).await? {
            return Ok(());
        }
        // A task that stores its own offsets seeks to them in `open`.
        let sought = self.requests.take_seeks(&partitions);
        self.assigned.record_seeks(&sought);
        start.extend(sought);
        let completed = self.consumer.complete_assignment(&start).await;
        completed.map_err(|error| self.consumer_error(error))?;
        if !self.is_wanted || self.retry_at.is_some() {
            self.consumer.pause(&partitions).map_err(client_error)?;
        }
        Ok(())
    }

    /// Calls `open`, retrying while the external system is unavailable. Returns `false` if the task is stopping.
    async fn call_open(&mut self, partitions: &[TopicPartition]) -> Result<bool> {
        let stop = self.context.stop.clone();
        let mut backoff = retry_backoff();
        loop {
            let call = self.task.open(partitions);
            let opened = with_keepalive(call, &mut *self.consumer, &mut self.activity, &self.context).await;
            let error = match opened {
                Ok(()) => break,
                Err(error) if error.kind() == ErrorKind::Retriable => error,
                Err(error) => return Err(error),
            };
            if backoff.attempts() == 0 {
                warn!(error = %towpath_connect::error::Chain(&error), "the sink cannot open its partitions now; trying again until it can");
            }
            self.context.history.set_waiting(&error);
            let pause = tokio::time::timeout(backoff.next_wait(), stop.cancelled());
            let stopped = with_keepalive(pause, &mut *self.consumer, &mut self.activity, &self.context).await;
            if stopped.is_ok() {
                return Ok(false);
            }
        }
        if backoff.attempts() > 0 {
            self.context.history.clear_wait();
        }
        Ok(true)
    }

    /// Returns the group's committed offsets, or `None` if the task is stopping. Waits while the coordinator is
    /// unavailable, because the task cannot know where to resume without them.
    async fn committed(&mut self, partitions: &[TopicPartition]) -> Result<Option<TopicPartitionOffsets>> {
        let stop = self.context.stop.clone();
        let mut backoff = retry_backoff();
        loop {
            let asked = tokio::select! {
                asked = self.consumer.committed(partitions) => asked,
                () = stop.cancelled() => return Ok(None),
                _changed = self.context.target.changed() => {
                    self.follow_target().await?;
                    continue;
                }
            };
            let error = match asked {
                Ok(committed) => return Ok(Some(committed)),
                Err(ClientError::Retriable(error)) => error,
                Err(error) => return Err(self.consumer_error(error)),
            };
            if backoff.attempts() == 0 {
                warn!(
                    error,
                    "cannot fetch the committed offsets of the assigned partitions; retrying"
                );
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_wait()) => {}
                () = stop.cancelled() => return Ok(None),
                _changed = self.context.target.changed() => self.follow_target().await?,
            }
        }
    }

    /// Invariant: a revoked partition is committed, then closed, and only then released.
    pub(super) async fn revoke(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        info!(partitions = partitions.len(), "partitions revoked");
        if let Err(error) = self.closing_commit(partitions).await {
            warn!(error = %towpath_connect::error::Chain(&error), "the offsets of revoked partitions were not committed; their records will be redelivered");
        }
        self.forget(partitions).await;
        let completed = self.consumer.complete_revocation().await;
        completed.map_err(|error| self.consumer_error(error))
    }

    pub(super) async fn lose(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        warn!(
            partitions = partitions.len(),
            "partitions lost: the consumer group rebalanced without this task"
        );
        self.forget(partitions).await;
        let completed = self.consumer.complete_revocation().await;
        completed.map_err(|error| self.consumer_error(error))
    }

    async fn forget(&mut self, partitions: &[TopicPartition]) {
        let call = self.task.close(partitions);
        with_keepalive(call, &mut *self.consumer, &mut self.activity, &self.context).await;
        let gone = |topic: &towpath_connect::Topic, partition: i32| {
            partitions
                .iter()
                .any(|p| p.partition == partition && p.topic == *topic)
        };
        self.assigned
            .by_partition
            .retain(|p, _| !gone(&p.topic, p.partition));
        self.positions.retain(|p, _| !gone(&p.topic, p.partition));
        forget_records(&mut self.unprocessed, &mut self.records, gone);
    }

    /// Pauses or resumes all partitions for the target state.
    pub(super) async fn set_paused(&mut self, paused: bool) -> Result<()> {
        let all = self.assigned.partitions();
        if paused {
            self.consumer.pause(&all).map_err(client_error)?;
            self.commit().await?;
        } else if self.retry_at.is_none() {
            self.resume_wanted()?;
        }
        Ok(())
    }

    /// Resumes the partitions that neither the task nor the user has paused.
    pub(super) fn resume_wanted(&mut self) -> Result<()> {
        if !self.is_wanted {
            return Ok(());
        }
        let wanted = self
            .assigned
            .by_partition
            .iter()
            .filter(|(_, state)| !state.paused_by_task);
        let wanted: Vec<TopicPartition> = wanted.map(|(partition, _)| partition.clone()).collect();
        self.consumer.resume(&wanted).map_err(client_error)
    }

    /// Applies the requests that the task made through its context.
    pub(super) async fn take_requests(&mut self) -> Result<()> {
        let requests = self.requests.take_requests();
        self.take_reported().await?;
        self.requested_timeout = requests.timeout.or(self.requested_timeout);
        if requests.commit {
            self.commit_due_at = tokio::time::Instant::now();
        }
        for (partitions, paused) in [(&requests.pause, true), (&requests.resume, false)] {
            for partition in partitions {
                if let Some(state) = self.assigned.by_partition.get_mut(partition) {
                    state.paused_by_task = paused;
                }
            }
        }
        if !requests.pause.is_empty() {
            let ours: Vec<_> = requests
                .pause
                .iter()
                .filter(|p| self.assigned.by_partition.contains_key(p))
                .cloned()
                .collect();
            self.consumer.pause(&ours).map_err(client_error)?;
        }
        if !requests.resume.is_empty() && self.retry_at.is_none() {
            self.resume_wanted()?;
        }
        if !requests.seek.is_empty() {
            self.seek(requests.seek).await?;
        }
        Ok(())
    }

    async fn seek(&mut self, mut offsets: TopicPartitionOffsets) -> Result<()> {
        offsets.retain(|partition, _| self.assigned.by_partition.contains_key(partition));
        let sought = self.consumer.seek(&offsets).await;
        sought.map_err(|error| self.consumer_error(error))?;
        self.assigned.record_seeks(&offsets);
        Ok(())
    }

    /// Seeks back to records that arrived while their partition was paused, so that they are redelivered in order.
    pub(super) async fn put_back(&mut self, late: &[ConsumedRecord]) -> Result<()> {
        let mut first = TopicPartitionOffsets::new();
        for record in late {
            first.entry(partition_of(record)).or_insert(record.offset);
        }
        debug!(
            partitions = first.len(),
            "received records from paused partitions; seeking back to them"
        );
        let sought = self.consumer.seek(&first).await;
        sought.map_err(|error| self.consumer_error(error))
    }

    /// Rewinds to the last committed offsets after the task's `pre_commit` has failed.
    pub(super) async fn rewind(&mut self) -> Result<()> {
        let committed = self.assigned.by_partition.iter();
        let offsets: TopicPartitionOffsets = committed
            .filter_map(|(partition, state)| Some((partition.clone(), state.committed.or(state.start)?)))
            .collect();
        self.records.clear();
        self.unprocessed.clear();
        self.positions.clear();
        self.seek(offsets).await?;
        if self.retry_at.take().is_some() {
            // The batch that was waiting for a retry will be consumed again, so the partitions no longer need to be
            // paused.
            self.context.history.clear_wait();
            self.put_backoff.reset();
            self.resume_wanted()?;
        }
        Ok(())
    }
}
