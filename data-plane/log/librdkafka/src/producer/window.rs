//! Limits how much one lane has in flight, which bounds its memory and the time that a flush takes.
//!
//! Every lane may fill a fixed [`Window`], which is enough for one partition or a nearby broker. Many partitions on a
//! distant broker need more, so a lane may also have as much in flight as it has [recently](RecentDeliveries)
//! delivered. That limit doubles with each round trip while throughput grows, and stays low under a quota or an outage.

use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

use super::limits::{DEFAULT_BYTES, DEFAULT_LINGER_MS, DEFAULT_RECORDS, number};

/// Deliveries count as recent for one to two of these periods.
const PERIOD: Duration = Duration::from_millis(500);

/// The buffer space of the records that a lane has recently delivered.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecentDeliveries {
    period_start: Instant,
    this_period: usize,
    last_period: usize,
}

impl RecentDeliveries {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            period_start: now,
            this_period: 0,
            last_period: 0,
        }
    }

    pub(super) fn add(&mut self, cost: usize) {
        self.this_period = self.this_period.saturating_add(cost);
    }

    /// Forgets old deliveries and returns the total of the others.
    pub(super) fn expire(&mut self, now: Instant) -> usize {
        let age = now.saturating_duration_since(self.period_start);
        if age >= PERIOD {
            let ended = std::mem::take(&mut self.this_period);
            self.last_period = if age < PERIOD * 2 { ended } else { 0 };
            self.period_start = now;
        }
        self.this_period + self.last_period
    }
}

/// The limit on records that are accepted and have no delivery report yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    records: usize,
    /// The total size of keys and values.
    bytes: usize,
}

impl Window {
    /// Allows one batch in flight plus half of the next. Batches count as at least the default size, because smaller
    /// ones are sent faster. The window grows with the linger time.
    pub(super) fn from_config(config: &ClientConfig) -> Self {
        let times = number(config, "linger.ms", DEFAULT_LINGER_MS)
            .div_ceil(DEFAULT_LINGER_MS)
            .max(1);
        let window = |batch: usize| (batch + batch / 2).saturating_mul(times);
        Self {
            records: window(number(config, "batch.num.messages", DEFAULT_RECORDS).max(DEFAULT_RECORDS)),
            bytes: window(
                number(config, "batch.size", DEFAULT_BYTES)
                    .max(number(config, "message.max.bytes", DEFAULT_BYTES))
                    .max(DEFAULT_BYTES),
            ),
        }
    }

    pub(super) fn has_room(self, records: usize, bytes: usize) -> bool {
        records < self.records && bytes <= self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(settings: &[(&str, &str)]) -> Window {
        let mut config = ClientConfig::new();
        for (key, value) in settings {
            config.set(*key, *value);
        }
        Window::from_config(&config)
    }

    #[test]
    fn window_holds_one_and_a_half_batches() {
        assert_eq!(
            window(&[]),
            Window {
                records: 15_000,
                bytes: 1_500_000
            }
        );
        let large = window(&[("batch.size", "4000000"), ("batch.num.messages", "20000")]);
        assert_eq!(
            large,
            Window {
                records: 30_000,
                bytes: 6_000_000
            }
        );
    }

    #[test]
    fn window_does_not_shrink_for_small_batches() {
        assert_eq!(window(&[("batch.size", "16384")]), window(&[]));
        assert_eq!(window(&[("linger.ms", "0")]), window(&[]));
    }

    #[test]
    fn window_fits_a_maximum_size_record_with_another_in_flight() {
        let window = window(&[("message.max.bytes", "10000000")]);
        assert!(window.has_room(1, 15_000_000));
    }

    #[test]
    fn window_grows_with_linger_ms() {
        assert_eq!(
            window(&[("linger.ms", "100")]),
            Window {
                records: 300_000,
                bytes: 30_000_000
            }
        );
        assert_eq!(window(&[("linger.ms", "0.5")]), window(&[]));
    }

    #[test]
    fn window_has_room_exactly_up_to_its_limits() {
        let window = window(&[]);
        assert!(window.has_room(14_999, 1_500_000));
        assert!(!window.has_room(15_000, 0));
        assert!(!window.has_room(0, 1_500_001));
    }
}
