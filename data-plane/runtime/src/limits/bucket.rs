//! A token bucket that may go into debt. It reads no clock.
//!
//! A task pays for a batch after taking it. It takes its next batch once the bucket has granted all tokens that were
//! taken up to that payment. Tasks are therefore served in order without a queue, and a record larger than the bucket
//! cannot block.

use std::time::Duration;

use tokio::time::Instant;
use towpath_telemetry::metrics::number;

/// Unused tokens are kept for this long, which bridges commits and scheduling delays. It is 2 % of ten seconds.
const MAX_CREDIT: Duration = Duration::from_millis(200);
/// A share counts as fully used when at least this fraction of it is used.
const SATURATED: f64 = 0.95;
/// The shortest period for which usage is reported. A shorter one is too noisy.
const MIN_PERIOD: Duration = Duration::from_millis(50);

/// This worker's part of one rate limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Share {
    /// The connector's limit per second, across all workers.
    pub limit: u64,
    pub per_second: f64,
}

/// How much of a [`Share`] was used in a period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Usage {
    pub per_second: f64,
    pub is_saturated: bool,
}

#[derive(Debug)]
pub(super) struct Bucket {
    share: Option<Share>,
    /// The tokens that tasks have taken since the bucket was created.
    taken: f64,
    /// The tokens that have accrued until `refilled_at`. The bucket is in debt while this is less than `taken`.
    granted: f64,
    refilled_at: Instant,
    period: Period,
}

/// The time since the usage was last reported.
#[derive(Debug)]
struct Period {
    began: Instant,
    paid_before: f64,
    /// The tokens that the share allowed, whether or not they were used.
    offered: f64,
}

impl Bucket {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            share: None,
            taken: 0.0,
            granted: 0.0,
            refilled_at: now,
            period: Period {
                began: now,
                paid_before: 0.0,
                offered: 0.0,
            },
        }
    }

    pub(super) fn share(&self) -> Option<Share> {
        self.share
    }

    /// Sets this worker's share. Returns whether the connector's limit has changed, rather than only this worker's part
    /// of it.
    pub(super) fn set_share(&mut self, share: Option<Share>, now: Instant) -> bool {
        self.refill(now);
        let limit = |share: Option<Share>| share.map(|share| share.limit);
        let before = limit(self.share);
        let after = limit(share);
        self.share = share;
        if before == after {
            return false;
        }

        // Scale the debt down if the limit is lowered, so that it takes no longer to pay than under the old limit.
        let kept = match (before, after) {
            (Some(before), Some(after)) => (number(after) / number(before)).min(1.0),
            _ => 0.0,
        };
        self.granted = self.taken - (self.taken - self.paid()) * kept;
        self.begin_period(now);
        true
    }

    /// Takes tokens, and returns the total taken so far. The caller passes this position to [`Self::wait_for`] before
    /// it takes more.
    pub(super) fn take(&mut self, tokens: f64, now: Instant) -> f64 {
        self.refill(now);
        if self.share.is_some() {
            self.taken += tokens;
        }
        self.taken
    }

    /// Returns the seconds until the tokens up to `position` are granted, or `None` if they already are.
    pub(super) fn wait_for(&mut self, position: f64, now: Instant) -> Option<f64> {
        self.refill(now);
        let share = self.share.filter(|_| self.granted < position)?;
        Some((position - self.granted) / share.per_second)
    }

    pub(super) fn is_in_debt(&self) -> bool {
        self.granted < self.taken
    }

    /// Returns the usage since the last call. Tokens count when they are paid, so that a large batch shows as a steady
    /// rate.
    pub(super) fn take_usage(&mut self, now: Instant) -> Option<Usage> {
        self.refill(now);
        let elapsed = now.saturating_duration_since(self.period.began);
        if self.share.is_none() || elapsed < MIN_PERIOD {
            return None;
        }
        let used = self.paid() - self.period.paid_before;
        let usage = Usage {
            per_second: used / elapsed.as_secs_f64(),
            is_saturated: used >= self.period.offered * SATURATED,
        };
        self.begin_period(now);
        Some(usage)
    }

    fn paid(&self) -> f64 {
        self.granted.min(self.taken)
    }

    fn begin_period(&mut self, now: Instant) {
        self.period = Period {
            began: now,
            paid_before: self.paid(),
            offered: 0.0,
        };
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at += elapsed;
        let Some(share) = self.share else { return };
        let accrued = share.per_second * elapsed.as_secs_f64();
        self.period.offered += accrued;
        self.granted = (self.granted + accrued).min(self.taken + share.per_second * MAX_CREDIT.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(limit: u32, now: Instant) -> Bucket {
        let mut bucket = Bucket::new(now);
        bucket.set_share(whole(limit), now);
        bucket
    }

    fn whole(limit: u32) -> Option<Share> {
        Some(Share {
            limit: limit.into(),
            per_second: limit.into(),
        })
    }

    #[test]
    fn idle_time_does_not_accumulate_burst_capacity() {
        let start = Instant::now();
        let mut bucket = bucket(1000, start);
        let now = start + Duration::from_secs(3600);
        let position = bucket.take(1200.0, now);
        assert_eq!(bucket.wait_for(position, now), Some(1.0));
    }

    #[test]
    fn a_changed_limit_never_lengthens_a_wait() {
        for (changed, expected) in [(whole(256), Some(0.5)), (whole(4096), Some(0.125)), (None, None)] {
            let now = Instant::now();
            let mut bucket = bucket(1024, now);
            let position = bucket.take(512.0, now);
            assert!(bucket.set_share(changed, now));
            assert_eq!(bucket.wait_for(position, now), expected);
        }
    }

    #[test]
    fn large_batch_usage_is_spread_over_time_at_the_rate_limit() {
        let start = Instant::now();
        let mut bucket = bucket(100, start);
        bucket.take(250.0, start);
        let usage = |seconds| {
            let usage = bucket.take_usage(start + Duration::from_secs(seconds)).unwrap();
            (usage.per_second, usage.is_saturated)
        };
        let expected = [(100.0, true), (100.0, true), (50.0, false), (0.0, false)];
        assert_eq!([1, 2, 3, 4].map(usage), expected);
    }
}
