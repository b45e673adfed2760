//! A topic of a producer: assigns records to partitions, and passes them to librdkafka as each partition's gate allows.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::{Outgoing, Rejected};
use super::gate::Gate;
use super::held::Held;
use super::layout::{self, Layout, UNASSIGNED};
use super::limits::{self, BatchLimits};
use super::partitioner::Partitioner;
use super::returned::{Enqueued, Returned, Settled};
use crate::native::Topic;

/// How long a topic's layout is used before it is read from librdkafka again.
const LAYOUT_MAX_AGE: Duration = Duration::from_millis(100);

/// Held records are released in chunks of this size, because the gate checks the time before each chunk.
const RELEASE_CHUNK: usize = 512;

#[derive(Debug)]
pub(super) struct ProducerTopic {
    pub(super) name: Arc<str>,
    /// Locked while records are enqueued, which keeps them in order. Lock it before the producer's lanes.
    state: Mutex<TopicState>,
}

#[derive(Debug)]
pub(super) struct TopicState {
    native: Arc<Topic>,
    /// Whether all records are held, because the client is being [replaced](super::replacement).
    is_suspended: bool,
    limits: BatchLimits,
    partitioner: Partitioner,
    /// Whether a broker has confirmed that the topic exists. Until then a probe would be queued and fail later, which
    /// aborts a transaction.
    is_described: bool,
    layout: Option<Layout>,
    /// When the layout was last read. `None` if it must be read before the next record.
    probed: Option<Instant>,
    /// Indexed by partition. Never shrinks, because removed partitions still get delivery reports.
    partitions: Vec<Partition>,
    /// The number of partitions that [have a backlog](Partition::has_backlog).
    backlogs: usize,
}

#[derive(Debug)]
struct Partition {
    gate: Gate,
    enqueued: Enqueued,
    held: Held,
}

impl ProducerTopic {
    pub(super) fn new(name: Arc<str>, native: Topic, limits: BatchLimits, partitioner: Partitioner) -> Self {
        let state = Mutex::new(TopicState {
            native: Arc::new(native),
            is_suspended: false,
            limits,
            partitioner,
            is_described: false,
            layout: None,
            probed: None,
            partitions: Vec::new(),
            backlogs: 0,
        });
        Self { name, state }
    }

    /// Returns the topic's handle in the current client.
    pub(super) fn native(&self) -> Arc<Topic> {
        Arc::clone(&self.lock().native)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, TopicState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TopicState {
    /// Notes that a broker has just described the topic, possibly with other partitions than before.
    pub(super) fn mark_described(&mut self) {
        self.is_described = true;
        self.probed = None;
    }

    /// Updates the layout if it is due. Call it before [`Self::accept`].
    ///
    /// # Errors
    /// `UnknownTopic` if the partitions are not known. Any other error is the one that every record would get.
    pub(super) fn refresh(&mut self, now: Instant) -> Result<(), RDKafkaErrorCode> {
        if self.probed.is_some_and(|probed| now - probed < LAYOUT_MAX_AGE) {
            return Ok(());
        }
        if self.is_described
            && !self.is_suspended
            && let Some(layout) = layout::probe(&self.native)?
        {
            let count = usize::try_from(layout.partitions).unwrap_or(0);
            let new = || Partition {
                gate: Gate::new(now),
                enqueued: Enqueued::default(),
                held: Held::default(),
            };
            self.partitions.resize_with(count.max(self.partitions.len()), new);
            self.layout = Some(layout);
        }
        // After a long outage librdkafka's metadata expires. The last layout is used until it has new metadata, and a
        // transaction that was open meanwhile restarts because of the failed probe.
        self.layout.as_ref().ok_or(RDKafkaErrorCode::UnknownTopic)?;
        self.probed = Some(now);
        Ok(())
    }

    /// Whether a partition holds a full batch, so that accepting more records would not increase throughput.
    pub(super) fn has_backlog(&self) -> bool {
        self.backlogs > 0
    }

    /// Assigns partitions to `records`, and enqueues or holds each of them. Returns whether any is held.
    pub(super) fn accept(&mut self, records: &mut [Outgoing<'_>], rejected: &mut Vec<Rejected>) -> bool {
        let layout = self.layout.as_ref().expect("`refresh` has succeeded");
        for record in records.iter_mut().filter(|record| record.partition == UNASSIGNED) {
            record.partition = self.partitioner.choose(layout, record.key, record.bytes());
        }
        if !records.is_sorted_by_key(|record| record.partition) {
            // The sort is stable, so each partition's records keep their order.
            records.sort_by_cached_key(|record| record.partition);
        }
        let (existing, mut is_holding) = (0..layout.partitions, false);
        for run in records.chunk_by(|one, other| one.partition == other.partition) {
            if existing.contains(&run[0].partition) {
                self.update(run[0].partition, |partition, topic, limits| {
                    partition.accept(topic, limits, run, rejected);
                    is_holding |= partition.held.records() > 0;
                });
            } else {
                let reject = |record: &Outgoing<'_>| record.rejected(RDKafkaErrorCode::UnknownPartition);
                rejected.extend(run.iter().map(reject));
            }
        }
        is_holding
    }

    /// Notes delivery reports, and enqueues the records that waited for them.
    pub(super) fn finish(&mut self, reported: Reported, rejected: &mut Vec<Rejected>) {
        self.update(reported.partition, |partition, topic, limits| {
            partition.gate.finish(reported.records);
            partition
                .enqueued
                .finish(reported.records - reported.returned.len());
            reported
                .returned
                .into_iter()
                .for_each(|record| partition.enqueued.take_back(record));
            partition
                .gate
                .note_latency(limits, reported.latency, Instant::now());
            partition.release(topic, limits, reported.partition, rejected);
        });
    }

    /// Whether a partition's batch has been waiting for its report for this long.
    pub(super) fn is_stalled(&self, after: Duration) -> bool {
        let now = Instant::now();
        let mut waits = self
            .partitions
            .iter()
            .filter_map(|partition| partition.gate.waiting_since());
        waits.any(|since| now - since >= after)
    }

    /// Whether librdkafka has reported every record.
    pub(super) fn is_drained(&self) -> bool {
        self.partitions
            .iter()
            .all(|partition| partition.gate.waiting_since().is_none())
    }

    /// Whether no record waits to be passed to librdkafka.
    pub(super) fn is_empty(&self) -> bool {
        let has_records =
            |partition: &Partition| partition.enqueued.has_returned() || partition.held.records() > 0;
        !self.partitions.iter().any(has_records)
    }

    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
    }

    pub(super) fn rebind(&mut self, native: Topic) {
        self.native = Arc::new(native);
    }

    /// Sends the unwritten returned records and then the held ones, except those whose opaque `is_cancelled`.
    pub(super) fn resume(
        &mut self,
        is_cancelled: impl Fn(u64) -> bool,
        settled: &mut Vec<Settled>,
        rejected: &mut Vec<Rejected>,
    ) {
        self.is_suspended = false;
        let now = Instant::now();
        for number in (0..).take(self.partitions.len()) {
            self.update(number, |partition, topic, limits| {
                let unwritten = partition.enqueued.take_unwritten(&is_cancelled, settled);
                let mut records: Vec<_> = unwritten.iter().map(Returned::outgoing).collect();
                let held = std::mem::take(&mut partition.held);
                for record in held.front(number, held.records(), now) {
                    if is_cancelled(record.opaque) {
                        settled.push(Settled::new(&record, Err(RDKafkaErrorCode::PurgeQueue)));
                    } else {
                        records.push(record);
                    }
                }
                partition.held.push(&records, now);
                partition.release(topic, limits, number, rejected);
            });
        }
    }

    /// Calls `change` with a partition, and with the topic's handle unless the topic is suspended.
    fn update(&mut self, number: i32, change: impl FnOnce(&mut Partition, Option<&Topic>, &BatchLimits)) {
        let index = usize::try_from(number).ok();
        if let Some(partition) = index.and_then(|index| self.partitions.get_mut(index)) {
            self.backlogs -= usize::from(partition.has_backlog(&self.limits));
            change(
                partition,
                (!self.is_suspended).then_some(&self.native),
                &self.limits,
            );
            self.backlogs += usize::from(partition.has_backlog(&self.limits));
        }
    }
}

/// Consecutive delivery reports of one partition.
#[derive(Debug)]
pub(super) struct Reported {
    pub(super) partition: i32,
    pub(super) records: usize,
    /// Those of the records whose reports are not final.
    pub(super) returned: Vec<Returned>,
    /// How long ago the first of the records was enqueued.
    pub(super) latency: Duration,
}

impl Partition {
    /// Small batches count as the default size, because several are sent in the time of a large one.
    fn has_backlog(&self, batch: &BatchLimits) -> bool {
        self.held.records() >= batch.records.max(limits::DEFAULT_RECORDS)
            || self.held.bytes() >= batch.bytes.max(limits::DEFAULT_BYTES)
    }

    /// Enqueues records directly while none is held, which saves copying them.
    fn accept(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        mut records: &[Outgoing<'_>],
        rejected: &mut Vec<Rejected>,
    ) {
        let now = Instant::now();
        while let Some(topic) = topic
            && self.held.records() == 0
            && !records.is_empty()
        {
            let sizes = records.iter().map(Outgoing::batch_bytes);
            let (admitted, rest) = records.split_at(self.gate.admit(limits, sizes, records.len(), now));
            if admitted.is_empty() {
                break;
            }
            self.gate.finish(self.enqueued.enqueue(topic, admitted, rejected));
            records = rest;
        }
        self.held.push(records, now);
    }

    fn release(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        number: i32,
        rejected: &mut Vec<Rejected>,
    ) {
        // librdkafka's timeout starts when a record is enqueued, so it does not cover the time held.
        if let Some(timeout) = limits.timeout {
            let now = Instant::now();
            let count = self.held.count_expired(timeout, now);
            let expired = self.held.front(number, count, now);
            rejected.extend(
                expired
                    .iter()
                    .map(|record| record.rejected(RDKafkaErrorCode::MessageTimedOut)),
            );
            self.held.remove(count);
        }
        while let Some(topic) = topic
            && self.held.records() > 0
        {
            let now = Instant::now();
            let front = self.held.front(number, RELEASE_CHUNK, now);
            let sizes = front.iter().map(Outgoing::batch_bytes);
            let count = self.gate.admit(limits, sizes, self.held.records(), now);
            if count == 0 {
                return;
            }
            self.gate
                .finish(self.enqueued.enqueue(topic, &front[..count], rejected));
            self.held.remove(count);
        }
    }
}
