//! A histogram of durations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bucket bounds in seconds. They range from an in-memory lookup to the longest request timeout.
pub const DURATION_BOUNDS: [f64; 12] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 10.0, 60.0,
];

/// Counts durations in buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    /// One bucket per bound, plus an overflow bucket.
    counts: [AtomicU64; DURATION_BOUNDS.len() + 1],
    micros: AtomicU64,
}

/// A snapshot of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramCounts {
    /// The non-cumulative count for each bucket of [`DURATION_BOUNDS`], followed by the overflow bucket.
    pub counts: [u64; DURATION_BOUNDS.len() + 1],
    /// The sum of all durations, in seconds.
    pub sum: f64,
}

impl Histogram {
    /// Records a duration.
    pub fn add(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let place = DURATION_BOUNDS.partition_point(|&bound| bound < seconds);
        if let Some(count) = self.counts.get(place) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Takes a snapshot.
    pub fn counts(&self) -> HistogramCounts {
        HistogramCounts {
            counts: std::array::from_fn(|place| self.counts[place].load(Ordering::Relaxed)),
            sum: super::number(self.micros.load(Ordering::Relaxed)) / 1_000_000.0,
        }
    }
}

impl HistogramCounts {
    /// The total number of recorded durations.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_bucket_upper_bounds_are_inclusive() {
        let histogram = Histogram::default();
        for millis in [0, 1, 2, 50, 51, 90_000] {
            histogram.add(Duration::from_millis(millis));
        }
        let held = histogram.counts();
        assert_eq!(held.counts, [2, 1, 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 1]);
        assert_eq!(held.total(), 6);
        assert!((held.sum - 90.104).abs() < 1e-9, "{held:?}");
    }
}
