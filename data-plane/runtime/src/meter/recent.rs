//! Sums over the last ten seconds, for the figures that users watch live. Kafka Connect's metrics use `window` instead.

use std::time::Duration;

use tokio::time::Instant;

/// The number of complete seconds in a sum. The current second counts too.
const SECONDS: u64 = 10;
const BUCKETS: u64 = SECONDS + 1;

#[derive(Debug)]
pub(crate) struct Recent {
    began: Instant,
    /// The newest second that has a bucket, counted from `began`.
    newest: u64,
    /// A ring of one sum for each second.
    buckets: [f64; 11],
}

impl Default for Recent {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            newest: 0,
            buckets: Default::default(),
        }
    }
}

impl Recent {
    pub(crate) fn add(&mut self, at: Instant, value: f64) {
        self.advance(at);
        *self.bucket(self.newest) += value;
    }

    /// Adds `per_second` for each second between two times.
    pub(super) fn add_period(&mut self, from: Instant, to: Instant, per_second: f64) {
        self.advance(to);
        let to = to - self.began;
        let mut from = (from - self.began).max(self.oldest());

        while from < to {
            let until = Duration::from_secs(from.as_secs() + 1).min(to);
            *self.bucket(from.as_secs()) += (until - from).as_secs_f64() * per_second;
            from = until;
        }
    }

    /// Returns the mean per second. It divides by at least one second, so that the first value causes no spike.
    pub(crate) fn per_second(&mut self, at: Instant) -> f64 {
        self.advance(at);
        let covered = (at - self.began).saturating_sub(self.oldest());
        self.buckets.iter().sum::<f64>() / covered.as_secs_f64().max(1.0)
    }

    /// Returns the start of the oldest bucket, counted from `began`.
    fn oldest(&self) -> Duration {
        Duration::from_secs(self.newest.saturating_sub(SECONDS))
    }

    /// Empties the buckets that the seconds up to `at` reuse.
    fn advance(&mut self, at: Instant) {
        let second = (at - self.began).as_secs();
        for reused in self.newest + 1..=second.min(self.newest + BUCKETS) {
            *self.bucket(reused) = 0.0;
        }
        self.newest = self.newest.max(second);
    }

    fn bucket(&mut self, second: u64) -> &mut f64 {
        &mut self.buckets[usize::try_from(second % BUCKETS).expect("the ring is small")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_right_from_the_start_and_ends_with_the_records() {
        let mut recent = Recent::default();
        let began = recent.began;
        let mut rates = Vec::new();
        for second in 0..45 {
            let at = began + Duration::from_secs(second);
            rates.push(recent.per_second(at));
            recent.add(at, if second < 30 { 100.0 } else { 0.0 });
        }

        assert_eq!(
            [2, 10, 30, 35, 40].map(|at| rates[at]),
            [100.0, 100.0, 100.0, 50.0, 0.0]
        );

        recent.add(began + Duration::from_secs(50), 100.0);
        let after_a_gap = recent.per_second(began + Duration::from_secs(5_000));
        assert!(after_a_gap == 0.0, "{after_a_gap}");
    }
}
