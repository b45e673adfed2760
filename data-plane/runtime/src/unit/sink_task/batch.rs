//! The one batch that a sink task has in progress, from the consumer's poll until `put` accepts it. Performs no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use towpath_backoff::Backoff;
use towpath_connect::{SinkRecord, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::ConsumedRecord;

use super::assignment::Assignment;
use super::fingerprint::Fingerprint;
use super::processing::{FailedRecord, Processing};
use super::traced::SinkTraces;
use crate::limits::Throttle;
use crate::pipeline::Failure;

/// The initial delay before a `put` is retried.
pub(super) const FIRST_PUT_RETRY: Duration = Duration::from_millis(100);
/// The maximum delay before a `put` is retried.
pub(super) const MAX_PUT_RETRY: Duration = Duration::from_secs(10);

/// A batch's state. [`Batch::begin`] sets it to `HasBatch`, [`Batch::wait_until`] sets it to `Waiting`, and
/// [`Batch::end`] resets it to `Idle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// There is no batch. This is the only state in which records are consumed.
    Idle,
    /// The batch is being converted and put for the first time, whole or in parts. The partitions are not paused between
    /// parts, because a pause changes the order in which the records of different partitions arrive.
    HasBatch,
    /// A record or the `put` must be retried. All partitions stay paused until the batch ends, to preserve order.
    Waiting { retry_at: Instant },
}

/// The current batch. Its records are split across `records`, `failed` and `unconverted`, in that offset order. The
/// buffers are reused between batches.
pub(super) struct Batch {
    state: State,
    /// The consumer's buffer. It is drained as soon as the batch begins.
    consumed: Vec<ConsumedRecord>,
    /// The converted records. They are not converted again when `put` is retried.
    records: Vec<SinkRecord>,
    /// The number of `records` in each `put`, after the task has declined them as one large batch.
    part_size: Option<usize>,
    /// The record whose conversion will be retried.
    failed: Option<FailedRecord>,
    unconverted: VecDeque<ConsumedRecord>,
    /// Whether the converters' lookups for the `unconverted` records have already been requested.
    lookups_prefetched: bool,
    /// The offset after the last record of each partition. These become the delivered offsets once `put` succeeds.
    positions: TopicPartitionOffsets,
    pub(super) put_backoff: Backoff,
}

impl Batch {
    pub(super) fn new() -> Self {
        Self {
            state: State::Idle,
            consumed: Vec::new(),
            records: Vec::new(),
            part_size: None,
            failed: None,
            unconverted: VecDeque::new(),
            lookups_prefetched: false,
            positions: TopicPartitionOffsets::new(),
            put_backoff: Backoff::new(FIRST_PUT_RETRY, MAX_PUT_RETRY),
        }
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.state, State::Waiting { .. })
    }

    /// Whether `put` has returned a retriable error for this batch.
    pub(super) fn was_rejected(&self) -> bool {
        self.put_backoff.attempts() > 0
    }

    /// Returns the number of records that `put` has not accepted yet.
    pub(super) fn held_records(&self) -> u64 {
        (self.records.len() + usize::from(self.failed.is_some()) + self.unconverted.len()) as u64
    }

    /// Returns the records that have been consumed but not yet converted.
    pub(super) fn consumed(&self) -> &[ConsumedRecord] {
        &self.consumed
    }

    /// Returns the records for the next `put`.
    pub(super) fn records(&self) -> &[SinkRecord] {
        let count = self.part_size.unwrap_or(usize::MAX).min(self.records.len());
        &self.records[..count]
    }

    /// Limits each further `put` of this batch to `part_size` records.
    pub(super) fn split(&mut self, part_size: usize) {
        self.part_size = Some(part_size);
    }

    pub(super) fn is_split(&self) -> bool {
        self.part_size.is_some()
    }

    /// Removes the part that `put` has accepted, and returns the offsets after it. Returns `None`, and removes nothing,
    /// if that was the last part.
    pub(super) fn take_part(&mut self) -> Option<TopicPartitionOffsets> {
        let count = self.part_size.filter(|size| *size < self.records.len())?;
        self.put_backoff.reset();

        let ends = self.records.drain(..count).map(|record| {
            let partition = TopicPartition {
                topic: record.original_topic().clone(),
                partition: record.original_partition(),
            };
            (partition, record.original_offset() + 1)
        });
        let mut positions = TopicPartitionOffsets::new();
        positions.extend(ends);
        Some(positions)
    }

    pub(super) fn positions(&self) -> &TopicPartitionOffsets {
        &self.positions
    }

    /// Returns the size of each consumed record. Must be called before the batch is converted.
    pub(super) fn sizes(&self) -> impl ExactSizeIterator<Item = usize> {
        let records = self.consumed.iter();
        records.map(|record| Throttle::size_of(record.key.as_ref(), record.value.as_ref(), &record.headers))
    }

    /// Returns the buffer to consume the next batch into.
    pub(super) fn buffer_if_idle(&mut self) -> Option<&mut Vec<ConsumedRecord>> {
        (self.state == State::Idle).then_some(&mut self.consumed)
    }

    /// Frees the buffers of an idle task.
    pub(super) fn release_buffers(&mut self) {
        self.consumed.shrink_to_fit();
        self.records.shrink_to_fit();
        self.unconverted.shrink_to_fit();
    }

    pub(super) fn begin_empty(&mut self) {
        debug_assert_eq!(self.state, State::Idle);
        self.state = State::HasBatch;
    }

    /// Begins a batch with the records in the buffer, and returns their number.
    pub(super) fn begin(&mut self, assignment: &mut Assignment) -> usize {
        self.begin_empty();
        // Handle consecutive records of one partition together. A partition's records are in order and usually
        // contiguous.
        let same = |a: &ConsumedRecord, b: &ConsumedRecord| a.partition == b.partition && a.topic == b.topic;
        for run in self.consumed.chunk_by(same) {
            let [first, ..] = run else { continue };
            let partition = partition_of(first);
            let last = run.last().unwrap_or(first);
            assignment.record_consumed(&partition, first.offset, Fingerprint::new(last));
            self.positions.insert(partition, last.offset + 1);
        }
        self.consumed.len()
    }

    pub(super) fn wait_until(&mut self, retry_at: Instant) {
        self.state = State::Waiting { retry_at };
    }

    /// Makes the rest of the batch due, without pausing or resuming the partitions.
    pub(super) fn continue_now(&mut self) {
        if self.is_waiting() {
            self.wait_until(Instant::now());
        }
    }

    /// Discards the batch, after `put` has accepted it or the consumer has rewound.
    pub(super) fn end(&mut self) {
        self.state = State::Idle;
        self.records.clear();
        self.part_size = None;
        self.failed = None;
        self.unconverted.clear();
        self.lookups_prefetched = false;
        self.positions.clear();
        self.put_backoff.reset();
    }

    /// Converts the records of a new batch, up to the first failure.
    pub(super) fn convert(
        &mut self,
        processing: &mut Processing,
        mut traces: Option<&mut SinkTraces>,
    ) -> Option<(FailedRecord, Failure)> {
        let _timer = processing.time();
        self.records.reserve(self.consumed.len());
        processing.pipeline.begin_batch(&self.consumed);
        let mut consumed = self.consumed.drain(..);
        let (record, failure) = consumed
            .find_map(|record| processing.convert(record, &mut self.records, traces.as_deref_mut()))?;
        self.unconverted.extend(consumed);
        Some((FailedRecord::new(record), failure))
    }

    /// Converts the failed record again, if there is one. Returns it if it still fails.
    pub(super) fn convert_failed(
        &mut self,
        processing: &mut Processing,
        traces: Option<&mut SinkTraces>,
    ) -> Option<(FailedRecord, Failure)> {
        let _timer = processing.time();
        let mut failed = self.failed.take()?;
        let failure = processing
            .convert_again(&mut failed, &mut self.records, traces)
            .err()?;
        Some((failed, failure))
    }

    /// Converts the records that follow a failed one, up to the next failure.
    pub(super) fn convert_rest(
        &mut self,
        processing: &mut Processing,
        mut traces: Option<&mut SinkTraces>,
    ) -> Option<(FailedRecord, Failure)> {
        let _timer = processing.time();
        while let Some(record) = self.unconverted.pop_front() {
            if let Some((record, failure)) =
                processing.convert(record, &mut self.records, traces.as_deref_mut())
            {
                return Some((FailedRecord::new(record), failure));
            }
        }
        None
    }

    /// Puts a failed record back in the batch for a retry. A failed record that is not put back counts as skipped.
    pub(super) fn keep(&mut self, failed: FailedRecord) {
        self.failed = Some(failed);
    }

    pub(super) fn failed(&mut self) -> Option<&mut FailedRecord> {
        self.failed.as_mut()
    }

    /// Returns the records whose lookups should be requested together. Only the first call in a batch returns any.
    pub(super) fn records_to_prefetch(&mut self) -> impl Iterator<Item = &ConsumedRecord> {
        let is_first_call = !std::mem::replace(&mut self.lookups_prefetched, true);
        let failed = self.failed.iter().map(|failed| &failed.record);
        failed.chain(&self.unconverted).take_while(move |_| is_first_call)
    }

    /// Drops the failed record and those after it, and moves `positions` back so that none of them is committed.
    pub(super) fn truncate_at_failed(&mut self) {
        let failed = self.failed.take().map(|failed| failed.record);
        for record in failed.into_iter().chain(self.unconverted.drain(..)) {
            if let Some(next) = self.positions.get_mut(&partition_of(&record)) {
                *next = record.offset.min(*next);
            }
        }
    }

    /// Drops the records of partitions that are no longer assigned, or have moved to another offset.
    pub(super) fn remove_partitions(&mut self, partitions: &[TopicPartition]) {
        let is_removed = |topic: &Topic, partition: i32| {
            let mut removed = partitions.iter();
            removed.any(|removed| removed.partition == partition && removed.topic == *topic)
        };
        self.records
            .retain(|record| !is_removed(record.original_topic(), record.original_partition()));
        self.failed
            .take_if(|failed| is_removed(&failed.record.topic, failed.record.partition));
        self.unconverted
            .retain(|record| !is_removed(&record.topic, record.partition));
        self.forget_positions(partitions);
    }

    /// Keeps the batch from advancing these partitions' offsets.
    pub(super) fn forget_positions(&mut self, partitions: &[TopicPartition]) {
        self.positions
            .retain(|partition, _| !partitions.contains(partition));
    }
}

pub(super) fn partition_of(record: &ConsumedRecord) -> TopicPartition {
    TopicPartition {
        topic: record.topic.clone(),
        partition: record.partition,
    }
}
