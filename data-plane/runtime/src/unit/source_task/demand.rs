//! Decides whether a task without exactly-once uses helpers, which are extra threads that convert its records. This
//! module does no I/O.
//!
//! Helpers cost CPU time, because records move between the caches of the cores. They gain nothing if something else
//! limits the task, and can even slow it down. So helpers are tried while conversions take much of the task's time, and
//! kept only if the task gets faster.

use std::time::{Duration, Instant};

use towpath_backoff::{Backoff, Jitter};

/// The period over which a task is measured.
const PERIOD: Duration = Duration::from_millis(200);
/// Helpers are tried if the conversions take at least `1 / LEAST_PART` of the time.
const LEAST_PART: u32 = 4;
const LEAST_SPEEDUP: f64 = 1.1;
/// The delay before helpers are tried again after they brought no speedup.
const TRIAL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(30)).with_jitter(Jitter::None);

pub(super) struct Demand {
    since: Instant,
    records: u32,
    /// The time that the conversions of this period took, on all threads.
    converting: Duration,
    /// The task's records per second before helpers started, and the moving average since then. `None` without helpers.
    rates: Option<(f64, Option<f64>)>,
    next_trial: Instant,
    backoff: Backoff,
}

impl Demand {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            records: 0,
            converting: Duration::ZERO,
            rates: None,
            next_trial: now,
            backoff: TRIAL_BACKOFF,
        }
    }

    pub(super) fn add(&mut self, records: usize, converting: Duration) {
        self.records = self
            .records
            .saturating_add(u32::try_from(records).unwrap_or(u32::MAX));
        self.converting += converting;
    }

    pub(super) fn wants_help(&mut self, now: Instant) -> bool {
        let elapsed = now - self.since;
        if elapsed >= PERIOD {
            let is_busy = std::mem::take(&mut self.converting) * LEAST_PART >= elapsed;
            let rate = f64::from(std::mem::take(&mut self.records)) / elapsed.as_secs_f64();
            self.since = now;
            self.rates = match self.rates {
                _ if !is_busy => None,
                None => (now >= self.next_trial).then_some((rate, None)),
                Some((alone, helped)) => {
                    self.judge(alone, helped.map_or(rate, |helped| helped.midpoint(rate)), now)
                }
            };
        }
        self.rates.is_some()
    }

    fn judge(&mut self, alone: f64, helped: f64, now: Instant) -> Option<(f64, Option<f64>)> {
        if helped >= alone * LEAST_SPEEDUP {
            self.backoff.reset();
            return Some((alone, Some(helped)));
        }
        self.next_trial = now + self.backoff.next_wait();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns in how many of 300 periods the task has helpers.
    fn helped_periods(converting: Duration, alone: usize, helped: usize) -> usize {
        let mut now = Instant::now();
        let mut demand = Demand::new(now);
        let mut is_helped = false;
        let periods = (0..300).filter(|_| {
            demand.add(if is_helped { helped } else { alone }, converting);
            now += PERIOD;
            is_helped = demand.wants_help(now);
            is_helped
        });
        periods.count()
    }

    #[test]
    fn helpers_are_kept_only_while_conversions_dominate_and_the_task_gets_faster() {
        assert_eq!(helped_periods(PERIOD / 2, 1000, 1500), 300);
        assert_eq!(helped_periods(PERIOD / 5, 1000, 1500), 0);
        let trials = helped_periods(PERIOD / 2, 1000, 1000);
        assert!((2..10).contains(&trials), "{trials}");
    }
}
