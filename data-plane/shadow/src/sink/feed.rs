//! The consumer of a sink's shadow. It belongs to no group, and gets its records from the comparison, which has checked
//! that they cannot reach production's target.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{BatchLimit, ClientError, ConsumedRecord, ConsumerEvent, GroupConsumer};

use crate::topics::{partition_of, size_of_record};

/// The topics are not read while this much is queued.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// The default of `max.poll.records`.
const MAX_BATCH_RECORDS: usize = 500;

#[derive(Default)]
pub(crate) struct Feed {
    /// A std mutex: never held across an await.
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    partitions: BTreeMap<TopicPartition, Partition>,
    bytes: usize,
}

#[derive(Default)]
struct Partition {
    queue: VecDeque<ConsumedRecord>,
    /// The offset after the queued records.
    end: i64,
    /// The task has finished with the records before this offset.
    processed: i64,
    committed: i64,
    is_assigned: bool,
    is_paused: bool,
    /// Whether the task has sought to `end`, and the topic must be read from there.
    has_sought: bool,
}

impl Partition {
    fn position(&self) -> i64 {
        self.queue.front().map_or(self.end, |record| record.offset)
    }
}

impl Feed {
    pub(crate) fn consumer(self: &Arc<Self>) -> Box<dyn GroupConsumer> {
        for partition in self.lock().partitions.values_mut() {
            partition.is_assigned = false;
            partition.is_paused = false;
        }
        Box::new(Consumer {
            feed: Arc::clone(self),
            limit: BatchLimit::UNLIMITED,
            turn: 0,
        })
    }

    pub(super) fn assign(&self, starts: &TopicPartitionOffsets) {
        let new = |start| Partition {
            end: start,
            processed: start,
            committed: start,
            ..Partition::default()
        };
        let partitions = starts
            .iter()
            .map(|(partition, start)| (partition.clone(), new(*start)));
        self.lock().partitions.extend(partitions);
        self.changed.notify_one();
    }

    pub(super) fn has_room(&self) -> bool {
        self.lock().bytes < MAX_QUEUED_BYTES
    }

    /// Queues the records that were read up to `positions`, except in partitions in which the task has just sought.
    pub(super) fn push(&self, records: Vec<ConsumedRecord>, positions: &TopicPartitionOffsets) {
        let State { partitions, bytes } = &mut *self.lock();
        for record in records {
            if let Some(partition) = partitions
                .get_mut(&partition_of(&record))
                .filter(|own| !own.has_sought)
            {
                *bytes += size_of_record(&record);
                partition.queue.push_back(record);
            }
        }
        for (name, partition) in partitions
            .iter_mut()
            .filter(|(_, partition)| !partition.has_sought)
        {
            partition.end = positions.get(name).copied().unwrap_or(partition.end);
        }
        self.changed.notify_one();
    }

    /// Returns the offsets from which the topics must be read again.
    pub(super) fn take_seeks(&self) -> TopicPartitionOffsets {
        let mut seeks = TopicPartitionOffsets::new();
        for (name, partition) in &mut self.lock().partitions {
            if std::mem::take(&mut partition.has_sought) {
                seeks.insert(name.clone(), partition.end);
            }
        }
        seeks
    }

    pub(super) fn committed(&self) -> TopicPartitionOffsets {
        let state = self.lock();
        state
            .partitions
            .iter()
            .map(|(name, partition)| (name.clone(), partition.committed))
            .collect()
    }

    /// Whether the task has accepted all records before these offsets. A sink may hold them for long before it commits.
    pub(super) fn has_delivered(&self, offsets: &TopicPartitionOffsets) -> bool {
        let state = self.lock();
        offsets.iter().all(|(name, offset)| {
            state
                .partitions
                .get(name)
                .is_none_or(|own| own.processed >= *offset)
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Consumer {
    feed: Arc<Feed>,
    limit: BatchLimit,
    /// Counts the polls, so that each partition gets to be first.
    turn: usize,
}

impl Consumer {
    fn poll(&mut self, batch: &mut Vec<ConsumedRecord>) -> Option<ConsumerEvent> {
        let State { partitions, bytes } = &mut *self.feed.lock();
        let unassigned = partitions
            .iter_mut()
            .filter(|(_, partition)| !partition.is_assigned);
        let assigned = Vec::from_iter(unassigned.map(|(name, partition)| {
            partition.is_assigned = true;
            name.clone()
        }));
        if !assigned.is_empty() {
            return Some(ConsumerEvent::Assigned(assigned));
        }

        // The task pauses its partitions while a batch awaits a retry, so all earlier records of the others are accepted.
        let mut active = Vec::from_iter(partitions.values_mut().filter(|partition| !partition.is_paused));
        self.turn += 1;
        let first = self.turn % active.len().max(1);
        active.rotate_left(first);
        for partition in active {
            partition.processed = partition.position();
            let room = self
                .limit
                .records
                .min(MAX_BATCH_RECORDS)
                .saturating_sub(batch.len());
            for record in partition.queue.drain(..room.min(partition.queue.len())) {
                *bytes -= size_of_record(&record);
                batch.push(record);
            }
        }
        (!batch.is_empty()).then_some(ConsumerEvent::Records)
    }

    fn set_paused(&self, names: &[TopicPartition], is_paused: bool) {
        let mut state = self.feed.lock();
        for name in names {
            if let Some(partition) = state.partitions.get_mut(name) {
                partition.is_paused = is_paused;
            }
        }
    }
}

#[async_trait]
impl GroupConsumer for Consumer {
    async fn next(
        &mut self,
        max_wait: Duration,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent, ClientError> {
        let deadline = Instant::now() + max_wait;
        loop {
            if let Some(event) = self.poll(batch) {
                return Ok(event);
            }
            if timeout_at(deadline, self.feed.changed.notified()).await.is_err() {
                return Ok(ConsumerEvent::Idle);
            }
        }
    }

    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.seek(start).await
    }

    async fn complete_revocation(&mut self) -> Result<(), ClientError> {
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, true);
        Ok(())
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.set_paused(partitions, false);
        Ok(())
    }

    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let State { partitions, bytes } = &mut *self.feed.lock();
        for (name, &offset) in offsets {
            if let Some(partition) = partitions.get_mut(name).filter(|own| own.position() != offset) {
                *bytes -= partition
                    .queue
                    .drain(..)
                    .map(|record| size_of_record(&record))
                    .sum::<usize>();
                partition.end = offset;
                partition.processed = offset;
                partition.has_sought = true;
            }
        }
        Ok(())
    }

    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let mut state = self.feed.lock();
        for (name, &offset) in offsets {
            if let Some(partition) = state.partitions.get_mut(name) {
                partition.committed = offset;
            }
        }
        Ok(())
    }

    async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let all = self.feed.committed();
        Ok(partitions
            .iter()
            .filter_map(|name| Some((name.clone(), *all.get(name)?)))
            .collect())
    }

    fn limit_batches(&mut self, limit: BatchLimit) {
        self.limit = limit;
    }

    async fn close(&mut self) {}
}
