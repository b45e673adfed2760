//! Capped exponential backoff with jitter. The caller sleeps, and decides when to give up.

use std::time::Duration;

use rand::RngExt;

/// How a delay is randomized, so that clients do not all retry at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jitter {
    /// Every delay is exact.
    None,
    /// A random 50 to 100% of the step.
    Half,
    /// A random 0 to 100% of the step.
    Full,
    /// Exact until the step exceeds the maximum, then a random 0 to 100% of the maximum, as in Kafka Connect's
    /// `errors.retry.*`.
    FullAboveMax,
}

/// The delay between retries. Call `reset` after a success.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    jitter: Jitter,
    attempt: u32,
}

impl Backoff {
    /// Creates a backoff whose delay starts at `first` and doubles up to `max`, with [`Jitter::Half`].
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            jitter: Jitter::Half,
            attempt: 0,
        }
    }

    #[must_use]
    pub const fn with_jitter(self, jitter: Jitter) -> Self {
        Self { jitter, ..self }
    }

    /// Returns the next delay.
    pub fn next_wait(&mut self) -> Duration {
        let wait = self.wait_after(self.attempt);
        self.attempt = self.attempt.saturating_add(1);
        wait
    }

    /// Returns the delay that follows `retries` earlier delays, for a caller that keeps its own count.
    pub fn wait_after(&self, retries: u32) -> Duration {
        let uncapped = self.first.saturating_mul(2_u32.saturating_pow(retries));
        let step = uncapped.min(self.max);
        let least = match self.jitter {
            Jitter::FullAboveMax if uncapped > self.max => 0.0,
            Jitter::None | Jitter::FullAboveMax => return step,
            Jitter::Half => 0.5,
            Jitter::Full => 0.0,
        };
        step.mul_f64(rand::rng().random_range(least..=1.0))
    }

    /// The number of delays returned since the last reset.
    pub fn attempts(&self) -> u32 {
        self.attempt
    }

    /// Returns to the initial delay.
    pub fn reset(&mut self) {
        self.attempt = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    #[test]
    fn backoff_doubles_up_to_the_maximum_and_restarts_after_a_reset() {
        let mut backoff = BACKOFF.with_jitter(Jitter::None);
        let waits = [(); 6].map(|()| backoff.next_wait().as_millis());
        assert_eq!(waits, [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(backoff.wait_after(u32::MAX).as_millis(), 1000);
        backoff.reset();
        assert_eq!(backoff.next_wait().as_millis(), 100);
    }

    #[test]
    fn each_kind_of_jitter_covers_its_range() {
        for (jitter, retries, least, most) in [
            (Jitter::Half, 2, 200, 400),
            (Jitter::Full, 2, 0, 400),
            (Jitter::FullAboveMax, 3, 800, 800),
            (Jitter::FullAboveMax, 4, 0, 1000),
        ] {
            let backoff = BACKOFF.with_jitter(jitter);
            let mut waits = [(); 1000].map(|()| backoff.wait_after(retries).as_millis());
            waits.sort_unstable();
            let tenth = (most - least) / 10;
            assert!((least..=least + tenth).contains(&waits[0]), "{jitter:?}");
            assert!((most - tenth..=most).contains(&waits[999]), "{jitter:?}");
        }
    }
}
