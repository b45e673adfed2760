//! Decides how long records are held so that they can share requests. It does no I/O.
//!
//! A round lasts twice the sum of the service times of its requests, so that on average a request waits for replication
//! half of the time. A producer that stays below that load never holds records.

use std::time::{Duration, Instant};

/// The minimum time that must remain in a round for records to be held, so that short bursts are sent at once.
const SHORTEST_HOLD: Duration = Duration::from_millis(75);
/// A round lasts at most this long times the square root of its number of requests. A producer with few partitions thus
/// keeps a low latency, while one with many partitions, whose requests cost the brokers most, waits longer.
const ROUND_UNIT: Duration = Duration::from_millis(60);
const LONGEST_ROUND: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Rounds {
    began: Instant,
    requests: u32,
    /// The sum of the requests' service times.
    cost: Duration,
    is_holding: bool,
    is_extended: bool,
}

impl Rounds {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            began: now,
            requests: 0,
            cost: Duration::ZERO,
            is_holding: false,
            is_extended: false,
        }
    }

    /// Notes a request. Returns whether records must be held from now on.
    pub(super) fn note_request(&mut self, cost: Duration, now: Instant) -> bool {
        if !self.is_holding && now >= self.end() {
            *self = Self::new(now);
        }
        self.requests += 1;
        self.cost += cost;
        let begins = !self.is_holding && self.end() > now + SHORTEST_HOLD;
        self.is_holding |= begins;
        begins
    }

    /// Extends a round that holds records to the maximum duration of a round.
    pub(super) fn extend(&mut self) {
        self.is_extended = self.is_holding;
    }

    /// Whether the `unanswered` requests are at most an eighth of the round's.
    pub(super) fn is_nearly_answered(&self, unanswered: u32) -> bool {
        unanswered <= self.requests / 8
    }

    pub(super) fn held_until(&self) -> Option<Instant> {
        self.is_holding.then(|| self.end())
    }

    fn end(&self) -> Instant {
        if self.is_extended {
            return self.began + LONGEST_ROUND;
        }
        let longest = ROUND_UNIT.mul_f64(f64::from(self.requests).sqrt());
        self.began + (self.cost * 2).min(longest).min(LONGEST_ROUND)
    }
}

/// A rate limiter for records that are exempt from waiting for a round. The exemption lets a quiet task keep its low
/// latency while another task is busy.
#[derive(Debug)]
pub(in crate::producer) struct Allowance {
    per_record: Duration,
    /// The time at which the records counted so far would all have been sent at the allowed rate.
    paid_at: Instant,
}

impl Allowance {
    /// The burst size: the records allowed in this much time may be sent at once.
    const BURST: Duration = Duration::from_millis(500);

    pub(in crate::producer) fn of_lane(now: Instant) -> Self {
        Self::per_second(20, now)
    }

    pub(super) fn of_all_lanes(now: Instant) -> Self {
        Self::per_second(50, now)
    }

    fn per_second(records: u32, now: Instant) -> Self {
        Self {
            per_record: Duration::from_secs(1) / records,
            paid_at: now,
        }
    }

    /// Counts the records and returns whether they are within the rate. Records above the rate count too, so a busy
    /// stream never gets an exemption.
    pub(super) fn take(&mut self, records: usize, now: Instant) -> bool {
        let cost = self.per_record * u32::try_from(records).unwrap_or(u32::MAX);
        self.paid_at = (self.paid_at.max(now) + cost).min(now + Self::BURST * 2);
        self.paid_at <= now + Self::BURST
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Sends one record to the next partition at every `interval_ms`, for ten seconds. Returns the number of requests
    /// and the longest wait of a record in milliseconds.
    fn simulate(interval_ms: usize, partitions: u64, cost_ms: u64) -> (u32, u128) {
        let start = Instant::now();
        let cost = Duration::from_millis(cost_ms);
        let mut rounds = Rounds::new(start);
        let mut held = BTreeSet::new();
        let mut oldest = None;
        let mut requests = 0;
        let mut longest = 0;

        for (millis, partition) in (0..10_000).step_by(interval_ms).zip((0..partitions).cycle()) {
            let now = start + Duration::from_millis(millis);
            held.insert(partition);
            let since = *oldest.get_or_insert(now);
            match rounds.held_until() {
                Some(end) if now < end => continue,
                Some(_) => rounds = Rounds::new(now),
                None => {}
            }

            longest = longest.max((now - since).as_millis());
            oldest = None;
            for _ in std::mem::take(&mut held) {
                rounds.note_request(cost, now);
                requests += 1;
            }
        }
        (requests, longest)
    }

    #[test]
    fn rounds_hold_nothing_at_a_low_rate_or_with_fast_brokers() {
        assert_eq!(simulate(100, 200, 20), (100, 0));
        assert_eq!(simulate(25, 200, 10), (400, 0));
        assert_eq!(simulate(4, 200, 1), (2500, 0));
    }

    #[test]
    fn rounds_under_load_reduce_requests_and_bound_the_wait() {
        let (requests, longest) = simulate(1, 24, 20);
        assert!(requests < 900 && longest < 300, "{requests}, {longest} ms");
        let (requests, longest) = simulate(1, 200, 20);
        assert!(requests < 4200 && longest <= 500, "{requests}, {longest} ms");
    }

    #[test]
    fn allowance_covers_a_quiet_stream_and_none_of_a_busy_one() {
        let start = Instant::now();
        for (interval_ms, covered) in [(100, 100), (1, 10)] {
            let mut allowance = Allowance::of_lane(start);
            let times = (0..10_000).step_by(interval_ms).map(Duration::from_millis);
            let taken = times.filter(|time| allowance.take(1, start + *time));
            assert_eq!(taken.count(), covered);
        }
    }
}
