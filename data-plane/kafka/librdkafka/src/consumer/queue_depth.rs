//! Chooses `queued.min.messages`, the number of records that librdkafka prefetches. It does no I/O.
//!
//! A fast reader needs a deep queue to bridge round trips. For a slow reader, the same queue only costs memory and
//! delays each partition's [turn](super::turns), so it gets about one second of records.

use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct QueueDepth {
    /// The configured depth.
    most: usize,
    records: usize,
    /// The records read since `since`. The queue has not been empty during that time.
    read: usize,
    since: Instant,
}

impl QueueDepth {
    pub(super) fn new(most: usize, now: Instant) -> Self {
        Self {
            most,
            records: most,
            read: 0,
            since: now,
        }
    }

    pub(super) fn records(&self) -> usize {
        self.records
    }

    /// Notes a read of `read` out of at most `wanted` records, after which `queued` remain. Returns the new depth if it
    /// changes.
    pub(super) fn note_read(
        &mut self,
        read: usize,
        wanted: usize,
        queued: usize,
        now: Instant,
    ) -> Option<usize> {
        self.read += read;
        let elapsed = now.saturating_duration_since(self.since);
        let records = if queued == 0 {
            self.most
        } else if elapsed >= PERIOD && read > 0 {
            let per_period = self.read as u128 * PERIOD.as_millis() / elapsed.as_millis();
            // Keep two full reads, so that the sink's batches do not become smaller.
            usize::try_from(per_period)
                .unwrap_or(usize::MAX)
                .max(wanted.saturating_mul(2))
                .min(self.most)
        } else {
            return None;
        };
        (self.read, self.since) = (0, now);
        (std::mem::replace(&mut self.records, records) != records).then_some(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the last depth that was chosen while reading 500 records at each interval.
    fn after_reading(depth: &mut QueueDepth, now: &mut Instant, interval_ms: u64) -> Option<usize> {
        let changes = (0..300).filter_map(|_| {
            *now += Duration::from_millis(interval_ms);
            depth.note_read(500, 500, 1000, *now)
        });
        changes.last()
    }

    #[test]
    fn queue_depth_is_one_second_of_records_but_at_least_two_reads() {
        for (interval_ms, expected) in [(10, None), (100, Some(5000)), (5000, Some(1000))] {
            let mut now = Instant::now();
            let mut depth = QueueDepth::new(20_000, now);
            assert_eq!(after_reading(&mut depth, &mut now, interval_ms), expected);
        }
    }

    #[test]
    fn queue_depth_resets_when_the_queue_is_empty() {
        let mut now = Instant::now();
        let mut depth = QueueDepth::new(20_000, now);
        after_reading(&mut depth, &mut now, 5000);
        assert_eq!(depth.note_read(10, 500, 0, now), Some(20_000));
    }
}
