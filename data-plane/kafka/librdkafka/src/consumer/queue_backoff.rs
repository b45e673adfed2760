//! Chooses `fetch.queue.backoff.ms`, the interval at which librdkafka checks whether a full queue has room again. It
//! does no I/O.
//!
//! A fast reader needs a short interval. But each check wakes a thread, and a hundred slow sinks would spend half a
//! core on them.

use std::time::{Duration, Instant};

/// The interval for a slow reader. It is also the longest stall when such a reader becomes fast.
const LONG: Duration = Duration::from_millis(100);
/// A reader is slow if the records above the queue's depth last for this many long intervals.
const MARGIN: u128 = 2;

#[derive(Debug)]
pub(super) struct QueueBackoff {
    configured_ms: usize,
    is_long: bool,
    last_read: Instant,
}

impl QueueBackoff {
    pub(super) fn new(configured_ms: usize, now: Instant) -> Self {
        Self {
            configured_ms,
            is_long: false,
            last_read: now,
        }
    }

    /// Notes a read of `read` records, after which the queue has `excess` more than its depth. Returns the new interval
    /// in milliseconds if it changes.
    pub(super) fn note_read(&mut self, read: usize, excess: usize, now: Instant) -> Option<usize> {
        if read == 0 && excess > 0 {
            return None;
        }
        let took = now.saturating_duration_since(std::mem::replace(&mut self.last_read, now));
        // A single long gap, such as an idle period before a burst, does not make a reader slow.
        let lasts = took.min(LONG).as_micros() * excess as u128 / read.max(1) as u128;
        let is_long = took >= LONG / 10 && lasts >= LONG.as_micros() * MARGIN;
        let long_ms = usize::try_from(LONG.as_millis()).unwrap_or(usize::MAX);
        let interval = if is_long { long_ms } else { 0 }.max(self.configured_ms);
        (std::mem::replace(&mut self.is_long, is_long) != is_long).then_some(interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_backoff_is_long_only_while_the_queue_will_stay_full() {
        let mut now = Instant::now();
        let mut backoff = QueueBackoff::new(5, now);
        for (took_ms, excess, expected) in [
            (1, 50_000, None),
            (500, 900, Some(100)),
            (500, 800, None),
            (500, 100, Some(5)),
            (500, 900, Some(100)),
            (1, 800, Some(5)),
        ] {
            now += Duration::from_millis(took_ms);
            let changed = backoff.note_read(100, excess, now);
            assert_eq!(changed, expected, "{took_ms} ms, {excess} records");
        }
    }
}
