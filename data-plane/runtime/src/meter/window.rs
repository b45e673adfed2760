//! Statistics over the last minute, computed as in Kafka's clients (`metrics.num.samples`, `metrics.sample.window.ms`):
//! there are two 30 s samples, and the older one is discarded when a third begins.

use std::time::Duration;

use tokio::time::Instant;

const SAMPLE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
struct Sample {
    began: Instant,
    count: u64,
    sum: f64,
    min: f64,
    max: f64,
}

/// A sliding window over the values of the last minute.
#[derive(Debug, Default)]
pub struct Window {
    /// The two samples, newest first.
    samples: [Option<Sample>; 2],
}

/// Aggregates over a window. `min` and `max` are `None` if it is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct WindowStats {
    pub count: u64,
    pub sum: f64,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// The time that the window covers. As in Kafka, 30 s are added for a task that has just started, so that the first
    /// record does not produce a spike in the rate.
    pub seconds: f64,
}

impl Window {
    /// Adds a value measured at the time `at`.
    pub fn add(&mut self, at: Instant, value: f64) {
        match &mut self.samples[0] {
            Some(sample) if at.duration_since(sample.began) < SAMPLE => {
                sample.count += 1;
                sample.sum += value;
                sample.min = sample.min.min(value);
                sample.max = sample.max.max(value);
            }
            newest => {
                let full = newest.replace(Sample {
                    began: at,
                    count: 1,
                    sum: value,
                    min: value,
                    max: value,
                });
                self.samples[1] = full;
            }
        }
    }

    /// Returns the aggregates as of the time `at`.
    pub fn stats(&self, at: Instant) -> WindowStats {
        let mut stats = WindowStats::default();
        let is_over = |sample: &&Sample| at.duration_since(sample.began) >= SAMPLE * 2;
        for sample in self.samples.iter().flatten().filter(|sample| !is_over(sample)) {
            stats.count += sample.count;
            stats.sum += sample.sum;
            stats.min = Some(stats.min.map_or(sample.min, |min| min.min(sample.min)));
            stats.max = Some(stats.max.map_or(sample.max, |max| max.max(sample.max)));
            let covered = at.duration_since(sample.began);
            let covered = if covered < SAMPLE {
                covered + SAMPLE
            } else {
                covered
            };
            stats.seconds = stats.seconds.max(covered.as_secs_f64());
        }
        stats
    }
}

impl WindowStats {
    /// The mean of the values, or `None` if the window is empty.
    #[expect(clippy::cast_precision_loss, reason = "a mean need not be exact")]
    pub fn average(&self) -> Option<f64> {
        (self.count > 0).then(|| self.sum / self.count as f64)
    }

    /// The sum per second, or 0 if the window is empty.
    pub fn rate(&self) -> f64 {
        if self.count == 0 {
            0.0
        } else {
            self.sum / self.seconds
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_drops_samples_older_than_a_minute() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut window = Window::default();
        assert_eq!(window.stats(start), WindowStats::default());
        assert_eq!(window.stats(start).average(), None);
        window.add(after(0), 10.0);
        window.add(after(10), 20.0);
        let stats = window.stats(after(10));
        assert_eq!((stats.average(), stats.max), (Some(15.0), Some(20.0)));
        assert!((stats.rate() - 30.0 / 40.0).abs() < 1e-9, "{stats:?}");
        window.add(after(40), 60.0);
        assert!((window.stats(after(45)).rate() - 90.0 / 45.0).abs() < 1e-9);
        let stats = window.stats(after(60));
        assert_eq!((stats.count, stats.min), (1, Some(60.0)));
        assert_eq!(window.stats(after(100)), WindowStats::default());
    }
}
