//! Decides when the records of one partition may be passed to librdkafka. It does no I/O.
//!
//! An idempotent librdkafka producer sends nothing for a partition that has five or more records in flight. If more
//! records are queued for that partition and their linger time has passed, the broker thread polls without sleeping
//! until the response arrives. So records are admitted only while they can still join a lingering batch. The others are
//! held until that batch is acknowledged.
//!
//! A broker accepts any sequence number from a producer that it does not know (KAFKA-14312). If the broker rejects a
//! first batch, for example while it becomes the leader, and accepts the second, librdkafka reports both as written. So
//! only one record is admitted until the broker has acknowledged a record for the partition.

use std::time::{Duration, Instant};

use super::limits::BatchLimits;

/// librdkafka sends another batch for a partition that has fewer records than this in flight.
const PIPELINED_RECORDS: usize = 5;
/// The idle time after which a broker may have forgotten the producer. A broker forgets a producer when that producer's
/// records are deleted.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct Gate {
    /// The number of admitted records that have no delivery report yet.
    records: usize,
    /// The estimated size of those records in a batch.
    bytes: usize,
    /// When the first record of the current batch was admitted, or when a nearby broker last responded.
    opened: Instant,
    /// The time of the last progress: a delivery report, or the admission of a record while none was outstanding.
    progressed: Instant,
    /// Whether the last response took no longer than the linger time. A second batch can then wait in librdkafka
    /// without polling, and is sent sooner.
    is_broker_near: bool,
    /// Whether the partition's broker knows the current client's sequence number.
    pub(super) is_known: bool,
}

impl Gate {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            records: 0,
            bytes: 0,
            opened: now,
            progressed: now,
            is_broker_near: false,
            is_known: false,
        }
    }

    /// Admits the leading records of `sizes` and returns how many. `waiting` counts all records that wait for this
    /// partition. At least one is admitted if none is outstanding, so a report is always due while records are held.
    pub(super) fn admit(
        &mut self,
        limits: &BatchLimits,
        mut sizes: impl Iterator<Item = usize>,
        waiting: usize,
        now: Instant,
    ) -> usize {
        if self.records == 0 {
            self.is_known &= now.saturating_duration_since(self.progressed) < FORGOTTEN_AFTER;
            self.opened = now;
            self.progressed = now;
        }

        if limits.is_idempotent && !self.is_known {
            let Some(size) = sizes.next().filter(|_| self.records == 0) else {
                return 0;
            };
            self.records = 1;
            self.bytes = size;
            return 1;
        }

        let age = now.saturating_duration_since(self.opened);
        // Count the batch as lingering for only half of the linger time, to leave a margin for enqueuing.
        let is_lingering = age <= limits.linger / 2;
        let batches = if self.is_broker_near && age < limits.linger * 2 {
            2
        } else if is_lingering || self.records + waiting <= PIPELINED_RECORDS || !limits.is_gated {
            1
        } else {
            // A backlog waits until nothing is outstanding. Otherwise it would trickle out five records at a time.
            return 0;
        };

        let most_records = limits.records.saturating_mul(batches);
        let most_bytes = limits.bytes.saturating_mul(batches);
        let before = self.records;
        for size in sizes {
            let fits = self.records < most_records && self.bytes + size <= most_bytes;
            if limits.is_gated && !fits && self.records >= PIPELINED_RECORDS {
                break;
            }
            self.records += 1;
            self.bytes += size;
        }
        self.records - before
    }

    /// Notes that admitted records were written, have failed or were not accepted by librdkafka.
    pub(super) fn finish(&mut self, records: usize) {
        let left = self.records.saturating_sub(records);
        // Reduce the size proportionally, as if all records were equally large, because delivery reports do not include
        // the size of headers.
        self.bytes = (self.bytes * left).checked_div(self.records).unwrap_or(0);
        self.records = left;
    }

    /// Returns the time at which the partition began waiting for a delivery report, if it has outstanding records.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        (self.records > 0).then_some(self.progressed)
    }

    /// Notes how long a record took from librdkafka's queue to its report, which includes the linger time.
    pub(super) fn note_latency(&mut self, limits: &BatchLimits, latency: Duration, now: Instant) {
        self.progressed = now;
        self.is_broker_near = latency <= limits.linger * 2;
        if self.is_broker_near {
            self.opened = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BatchLimits = BatchLimits {
        linger: Duration::from_millis(10),
        records: 100,
        bytes: 10_000,
        is_idempotent: true,
        is_gated: true,
        timeout: None,
    };

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn known(now: Instant) -> Gate {
        Gate {
            is_known: true,
            ..Gate::new(now)
        }
    }

    fn offer(gate: &mut Gate, records: usize, size: usize, now: Instant) -> usize {
        gate.admit(&LIMITS, std::iter::repeat_n(size, records), records, now)
    }

    #[test]
    fn gate_admits_one_record_while_the_broker_may_not_know_the_producer() {
        let start = Instant::now();
        let mut gate = Gate::new(start);
        assert_eq!(offer(&mut gate, 10, 10, start), 1);
        assert_eq!(offer(&mut gate, 9, 10, start), 0);
        gate.finish(1);
        gate.is_known = true;
        assert_eq!(offer(&mut gate, 9, 10, start), 9);
        gate.finish(9);
        assert_eq!(offer(&mut gate, 10, 10, start + FORGOTTEN_AFTER), 1);
    }

    #[test]
    fn gate_admits_records_to_a_batch_until_linger_is_about_to_expire() {
        let start = Instant::now();
        let mut gate = known(start);
        assert_eq!(offer(&mut gate, 10, 10, start), 10);
        assert_eq!(offer(&mut gate, 10, 10, start + ms(4)), 10);
        assert_eq!(offer(&mut gate, 10, 10, start + ms(9)), 0);
        gate.finish(20);
        assert_eq!(offer(&mut gate, 10, 10, start + ms(200)), 10);
    }

    #[test]
    fn gate_admits_one_batch_at_high_latency_and_two_at_low_latency() {
        let start = Instant::now();
        for (latency, size, admitted) in [(200, 10, 100), (200, 1000, 10), (12, 10, 200), (12, 1000, 20)] {
            let mut gate = known(start);
            gate.note_latency(&LIMITS, ms(latency), start);
            assert_eq!(
                offer(&mut gate, 1000, size, start),
                admitted,
                "{latency} ms, {size} bytes"
            );
        }
    }

    #[test]
    fn gate_closes_when_a_low_latency_broker_stops_responding() {
        let start = Instant::now();
        let mut gate = known(start);
        gate.note_latency(&LIMITS, ms(11), start);
        assert_eq!(offer(&mut gate, 10, 10, start), 10);
        assert_eq!(offer(&mut gate, 10, 10, start + ms(15)), 10);
        assert_eq!(offer(&mut gate, 10, 10, start + ms(25)), 0);
    }

    #[test]
    fn gate_pipelines_single_records_but_admits_a_backlog_as_one_batch() {
        let start = Instant::now();
        let mut gate = known(start);
        let admitted: Vec<_> = (0..6)
            .map(|n| offer(&mut gate, 1, 10, start + ms(20 * n)))
            .collect();
        assert_eq!(admitted, [1, 1, 1, 1, 1, 0]);
        gate.finish(2);
        assert_eq!(offer(&mut gate, 50, 10, start + ms(200)), 0);
        gate.finish(3);
        assert_eq!(offer(&mut gate, 50, 10, start + ms(260)), 50);
    }

    #[test]
    fn disabled_gate_admits_all_records_even_with_tiny_batches() {
        let limits = BatchLimits {
            is_gated: false,
            bytes: 0,
            ..LIMITS
        };
        let start = Instant::now();
        let mut gate = known(start);
        for now in [start, start + ms(50)] {
            assert_eq!(gate.admit(&limits, std::iter::repeat_n(10, 500), 500, now), 500);
        }
    }

    #[test]
    fn records_larger_than_a_batch_are_admitted() {
        let start = Instant::now();
        assert_eq!(offer(&mut known(start), 20, 50_000, start), PIPELINED_RECORDS);
    }
}
