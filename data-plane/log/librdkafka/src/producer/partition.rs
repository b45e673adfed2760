//! The records of one partition, from their acceptance until their final delivery reports.

use std::time::{Duration, Instant};

use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::{Outgoing, Rejected};
use super::gate::Gate;
use super::held::Held;
use super::limits::{self, BatchLimits};
use super::load::{Route, Urgency};
use super::returned::{Enqueued, Returned, Settled};
use crate::native::Topic;

/// Held records are released in chunks of this size, because the gate checks the time before each chunk.
const RELEASE_CHUNK: usize = 512;

/// The state of one partition. In its methods, `topic` is the handle in the first client, or `None` while all records
/// must be held.
#[derive(Debug)]
pub(super) struct Partition {
    gate: Gate,
    enqueued: Enqueued,
    held: Held,
    /// Whether the held records wait for the end of a round.
    is_waiting: bool,
    pub(super) route: Route,
}

/// Consecutive delivery reports of one partition.
#[derive(Debug)]
pub(super) struct Reported {
    pub(super) partition: i32,
    pub(super) records: usize,
    /// The records whose reports are not final.
    pub(super) returned: Vec<Returned>,
    pub(super) has_failed: bool,
    /// How long ago the first of the records was enqueued.
    pub(super) latency: Duration,
}

impl Partition {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            gate: Gate::new(now),
            enqueued: Enqueued::default(),
            held: Held::default(),
            is_waiting: false,
            route: Route::default(),
        }
    }

    /// Whether the partition holds a full batch. A batch limit below the default counts as the default, because several
    /// small batches are sent in the time of a large one.
    pub(super) fn has_backlog(&self, batch: &BatchLimits) -> bool {
        self.held.records() >= batch.records.max(limits::DEFAULT_RECORDS)
            || self.held.bytes() >= batch.bytes.max(limits::DEFAULT_BYTES)
    }

    pub(super) fn is_holding(&self) -> bool {
        self.held.records() > 0
    }

    /// Whether no record waits to be passed to librdkafka.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_holding() && !self.enqueued.has_returned()
    }

    pub(super) fn is_sending(&self, matches: impl Fn(u64) -> bool) -> bool {
        self.enqueued.has_unreported(matches)
    }

    /// Returns since when the partition has been waiting for a report, if librdkafka has any of its records.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.gate.waiting_since()
    }

    /// Enqueues or holds records. Returns whether the partition begins to wait for the end of the round.
    pub(super) fn accept(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        mut records: &[Outgoing<'_>],
        urgency: Urgency,
        rejected: &mut Vec<Rejected>,
    ) -> bool {
        if let (true, Urgency::Now, Some(first)) = (self.is_waiting, urgency, records.first()) {
            self.held.push(records, Instant::now());
            self.stop_waiting(topic, limits, first.partition, rejected);
            return false;
        }

        // Do not wait for the round if the gate already holds records: those are due, and the new records join their
        // request.
        let begins_to_wait = urgency == Urgency::NextRound && !self.is_holding();
        self.is_waiting |= begins_to_wait;

        let now = Instant::now();
        // Enqueue directly while nothing is held, which saves copying the records.
        while let Some(first) = topic
            && !self.is_waiting
            && !self.is_holding()
            && !records.is_empty()
        {
            self.move_if_idle();
            let topic = self.route.handle(first);
            let sizes = records.iter().map(Outgoing::batch_bytes);
            let (admitted, rest) = records.split_at(self.gate.admit(limits, sizes, records.len(), now));
            if admitted.is_empty() {
                break;
            }
            self.gate.finish(self.enqueued.enqueue(topic, admitted, rejected));
            records = rest;
        }

        self.held.push(records, now);
        begins_to_wait
    }

    pub(super) fn stop_waiting(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        number: i32,
        rejected: &mut Vec<Rejected>,
    ) {
        self.is_waiting = false;
        self.release(topic, limits, number, rejected);
    }

    /// Notes delivery reports, and enqueues the records that waited for them.
    pub(super) fn finish(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        reported: Reported,
        rejected: &mut Vec<Rejected>,
    ) {
        self.gate.finish(reported.records);
        self.gate.is_known = !reported.has_failed;
        // Do not measure the latency of purged records, because a purge is no sign of progress.
        if reported.returned.is_empty() {
            self.gate.note_latency(limits, reported.latency, Instant::now());
        }
        self.enqueued.finish(reported.records - reported.returned.len());
        for record in reported.returned {
            self.enqueued.take_back(record);
        }
        self.release(topic, limits, reported.partition, rejected);
    }

    /// Puts the records that librdkafka returned unwritten back before the held ones. Records for whose opaque value
    /// `is_cancelled` is true get their final report instead.
    pub(super) fn restore(
        &mut self,
        number: i32,
        is_cancelled: impl Fn(u64) -> bool,
        settled: &mut Vec<Settled>,
    ) {
        let now = Instant::now();
        let unwritten = self.enqueued.take_unwritten(&is_cancelled, settled);
        let mut records: Vec<_> = unwritten.iter().map(Returned::outgoing).collect();
        let held = std::mem::take(&mut self.held);
        for record in held.front(number, held.records(), now) {
            if is_cancelled(record.opaque) {
                settled.push(Settled::new(&record, Err(RDKafkaErrorCode::PurgeQueue)));
            } else {
                records.push(record);
            }
        }
        self.held.push(&records, now);
    }

    /// Resets the partition's route, because a new client replaces all existing ones.
    pub(super) fn rebind(&mut self) {
        self.route = Route::default();
        self.gate.is_known = false;
    }

    fn move_if_idle(&mut self) {
        if self.gate.waiting_since().is_none() && self.route.advance() {
            self.gate.is_known = false;
        }
    }

    fn release(
        &mut self,
        topic: Option<&Topic>,
        limits: &BatchLimits,
        number: i32,
        rejected: &mut Vec<Rejected>,
    ) {
        // Expire held records here, because librdkafka's timeout starts only when a record is enqueued.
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

        while let Some(first) = topic
            && !self.is_waiting
            && self.is_holding()
        {
            let now = Instant::now();
            self.move_if_idle();
            let topic = self.route.handle(first);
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
