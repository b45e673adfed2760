//! An in-memory consumer that is the only member of its group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    AssignedTopic, BatchLimit, ClientError, ConsumedRecord, ConsumerEvent, CoordinatorOutage, GroupConsumer,
};

use super::Shared;

#[derive(Debug)]
pub(super) struct MemoryConsumer {
    shared: Arc<Shared>,
    group: String,
    topics: Vec<TopicPartition>,
    /// The next offset to read from each assigned partition. Empty while nothing is assigned.
    positions: BTreeMap<TopicPartition, i64>,
    paused: BTreeSet<TopicPartition>,
    assignment_is_open: bool,
    revocations_seen: u64,
    expired_sessions_seen: u64,
    last_committed: TopicPartitionOffsets,
    /// The partition that a cooperative revocation in progress takes away.
    revoking: Option<TopicPartition>,
    /// The value of `fenced_members` when this consumer was created.
    came_after: u64,
    limit: BatchLimit,
    /// The multiplier of the default batch size.
    factor: usize,
    peeked: Vec<ConsumedRecord>,
}

impl MemoryConsumer {
    pub(super) fn new(shared: Arc<Shared>, group: String, topics: &[String]) -> Self {
        let topics = topics
            .iter()
            .map(|topic| TopicPartition {
                topic: topic.as_str().into(),
                partition: 0,
            })
            .collect();
        let state = shared.lock();
        let revocations_seen = state.revocations;
        let expired_sessions_seen = state.expired_sessions;
        let came_after = state.fenced_members;
        drop(state);
        Self {
            shared,
            group,
            topics,
            positions: BTreeMap::new(),
            paused: BTreeSet::new(),
            assignment_is_open: false,
            revocations_seen,
            expired_sessions_seen,
            last_committed: TopicPartitionOffsets::new(),
            revoking: None,
            came_after,
            limit: BatchLimit::UNLIMITED,
            factor: 1,
            peeked: Vec::new(),
        }
    }

    fn check_not_fenced(&self) -> Result<(), ClientError> {
        if self.shared.lock().fenced_members > self.came_after {
            return Err(ClientError::RestartTask(
                "another member has the place".to_owned(),
            ));
        }
        Ok(())
    }

    fn look(&mut self, batch: &mut Vec<ConsumedRecord>) -> Option<ConsumerEvent> {
        let mut state = self.shared.lock();
        if !self.assignment_is_open {
            let may_join = self.positions.is_empty() && state.coordinator_down_since.is_none();
            return may_join.then(|| ConsumerEvent::Assigned(self.topics.clone()));
        }
        if state.expired_sessions > self.expired_sessions_seen {
            self.expired_sessions_seen = state.expired_sessions;
            return Some(ConsumerEvent::Lost(self.topics.clone()));
        }
        if state.revocations > self.revocations_seen {
            self.revocations_seen = state.revocations;
            return Some(ConsumerEvent::Revoked(self.topics.clone()));
        }
        if let Some(topic) = &state.topic_to_revoke
            && let Some(index) = self.topics.iter().position(|own| *own.topic == **topic)
        {
            state.topic_to_revoke = None;
            let partition = self.topics.remove(index);
            self.revoking = Some(partition.clone());
            return Some(ConsumerEvent::Revoked(vec![partition]));
        }
        drop(state);
        self.read(batch)
    }

    fn read(&mut self, batch: &mut Vec<ConsumedRecord>) -> Option<ConsumerEvent> {
        let state = self.shared.lock();
        let scaled = state.batch_limit.map_or(usize::MAX, |limit| limit * self.factor);
        let limit = scaled.min(self.limit.records);
        for (partition, position) in &mut self.positions {
            if self.paused.contains(partition) {
                continue;
            }
            let from = usize::try_from(*position).unwrap_or_default();
            let log = state
                .topics
                .get(partition.topic.as_ref())
                .map_or(&[][..], Vec::as_slice);
            let records = log
                .get(from..)
                .unwrap_or_default()
                .iter()
                .take(limit - batch.len().min(limit));

            let mut bytes = 0;
            let fitting = records.take_while(|record| {
                let fits = bytes < self.limit.bytes;
                bytes += record.value.as_ref().map_or(0, bytes::Bytes::len);
                fits
            });
            batch.extend(fitting.cloned());
            if let Some(last) = batch.last() {
                *position = last.offset + 1;
                return Some(ConsumerEvent::Records);
            }
        }
        None
    }

    fn check_assigned(&self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        match partitions
            .iter()
            .find(|partition| !self.positions.contains_key(partition))
        {
            None => Ok(()),
            Some(partition) => Err(ClientError::Fatal(format!(
                "{}-0 is not assigned",
                partition.topic
            ))),
        }
    }
}

#[async_trait]
impl GroupConsumer for MemoryConsumer {
    async fn next(
        &mut self,
        max_wait: Duration,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent, ClientError> {
        let deadline = tokio::time::Instant::now() + max_wait;
        let shared = Arc::clone(&self.shared);
        loop {
            let changed = shared.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            self.check_not_fenced()?;
            if let Some(event) = self.look(batch) {
                return Ok(event);
            }
            if tokio::time::timeout_at(deadline, changed).await.is_err() {
                return Ok(ConsumerEvent::Idle);
            }
        }
    }

    fn peek(&mut self) -> &[ConsumedRecord] {
        let positions = self.positions.clone();
        let mut peeked = Vec::new();
        self.read(&mut peeked);
        self.positions = positions;
        self.peeked = peeked;
        &self.peeked
    }

    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let mut state = self.shared.lock();
        if std::mem::take(&mut state.fences_next_assignment) {
            return Err(ClientError::RestartTask(
                "another member has the place".to_owned(),
            ));
        }
        drop(state);
        let from = |partition: &TopicPartition| start.get(partition).copied().unwrap_or(0);
        self.positions = self
            .topics
            .iter()
            .map(|partition| (partition.clone(), from(partition)))
            .collect();
        self.assignment_is_open = true;
        Ok(())
    }

    async fn complete_revocation(&mut self) -> Result<(), ClientError> {
        if let Some(partition) = self.revoking.take() {
            self.positions.remove(&partition);
            self.paused.remove(&partition);
            return Ok(());
        }
        self.positions.clear();
        self.paused.clear();
        self.assignment_is_open = false;
        Ok(())
    }

    fn limit_batches(&mut self, limit: BatchLimit) {
        self.limit = limit;
    }

    fn default_batch_records(&self) -> Option<usize> {
        self.shared.lock().batch_limit
    }

    fn scale_batches(&mut self, factor: usize) {
        self.factor = factor;
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.check_assigned(partitions)?;
        self.paused.extend(partitions.iter().cloned());
        self.shared.lock().pauses += partitions.len();
        Ok(())
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.check_assigned(partitions)?;
        self.paused.retain(|partition| !partitions.contains(partition));
        Ok(())
    }

    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        for (partition, offset) in offsets {
            self.positions.insert(partition.clone(), *offset);
        }
        Ok(())
    }

    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let mut state = self.shared.lock();
        if state.commits_fail || state.coordinator_down_since.is_some() {
            return Err(ClientError::Retriable("the coordinator is away".to_owned()));
        }
        state
            .committed
            .entry(self.group.clone())
            .or_default()
            .extend(offsets.clone());
        self.last_committed.extend(offsets.clone());
        Ok(())
    }

    async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let state = self.shared.lock();
        if state.committed_is_unreadable {
            return Err(ClientError::Retriable("the coordinator is away".to_owned()));
        }
        let known = state.committed.get(&self.group).cloned().unwrap_or_default();
        self.last_committed.clone_from(&known);
        Ok(known
            .into_iter()
            .filter(|(partition, _)| partitions.contains(partition))
            .collect())
    }

    fn assigned_topic(&self, _topic: &str) -> Option<AssignedTopic> {
        let id = self.shared.lock().topic_id.clone()?;
        Some(AssignedTopic { id, partitions: 1 })
    }

    fn coordinator_outage(&self) -> Option<CoordinatorOutage> {
        let state = self.shared.lock();
        Some(CoordinatorOutage {
            elapsed: state.coordinator_down_since?.elapsed(),
            session_timeout: Duration::from_secs(45),
            has_lost_partitions: state.expired_sessions > self.expired_sessions_seen,
        })
    }

    fn last_committed(&self, partition: &TopicPartition) -> Option<i64> {
        self.last_committed.get(partition).copied()
    }

    async fn generation(&mut self) -> Option<i32> {
        Some(self.shared.lock().generation)
    }

    fn lag(&self) -> Option<u64> {
        let state = self.shared.lock();
        let behind = |(partition, &position): (&TopicPartition, &i64)| {
            let end = state.topics.get(partition.topic.as_ref()).map_or(0, Vec::len);
            u64::try_from(end)
                .ok()?
                .checked_sub(u64::try_from(position).ok()?)
        };
        self.positions.iter().map(behind).sum()
    }

    async fn close(&mut self) {
        self.positions.clear();
    }
}
