//! Tracks when the lease expires, by this worker's own clock.

use std::time::Duration;

use tokio::time::Instant;

/// After the lease expires, at-least-once source tasks get `1 / GRACE` of the lease duration to stop. The leader waits
/// longer, a sixth of the lease, before reassigning them, to allow for clock drift.
const GRACE: u32 = 15;

/// The current lease, as published to the rest of the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Term {
    pub(crate) until: Instant,
    /// How long at-least-once source tasks may take to stop after the lease expires.
    pub(crate) grace: Duration,
}

#[derive(Debug)]
pub(super) struct Lease {
    duration: Duration,
    /// When the last acknowledged message was sent. The leader counts from its arrival, so the worker's lease expires
    /// first.
    answered: Instant,
    /// Whether an assignment has arrived in this session. Until then the worker's assignment is stale, and tasks that
    /// stopped when the last lease expired may already run elsewhere.
    is_assigned: bool,
}

impl Lease {
    /// Creates a lease that starts at `sent`, the time at which the registration was sent.
    pub(super) fn new(duration: Duration, sent: Instant) -> Self {
        Self {
            duration,
            answered: sent,
            is_assigned: false,
        }
    }

    pub(super) fn duration(&self) -> Duration {
        self.duration
    }

    /// Renews the lease from the send time of an acknowledged message.
    pub(super) fn answered(&mut self, sent: Instant) {
        self.answered = sent;
    }

    pub(super) fn assigned(&mut self) {
        self.is_assigned = true;
    }

    /// Returns the current lease, or `None` until an assignment has arrived, so that a stale assignment is not renewed.
    pub(super) fn term(&self) -> Option<Term> {
        self.is_assigned.then(|| Term {
            until: self.answered + self.duration,
            grace: self.duration / GRACE,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn until(lease: &Lease) -> Option<Instant> {
        lease.term().map(|term| term.until)
    }

    #[test]
    fn lease_starts_only_after_the_first_assignment() {
        let begin = Instant::now();
        let mut lease = Lease::new(3 * SECOND, begin);
        assert_eq!(until(&lease), None);
        lease.answered(begin + SECOND);
        assert_eq!(
            until(&lease),
            None,
            "an answered heartbeat says nothing about units"
        );
        lease.assigned();
        assert_eq!(until(&lease), Some(begin + 4 * SECOND));
    }

    #[test]
    fn lease_runs_from_the_send_time_of_the_acknowledged_heartbeat() {
        let begin = Instant::now();
        let mut lease = Lease::new(3 * SECOND, begin);
        lease.assigned();
        assert_eq!(until(&lease), Some(begin + 3 * SECOND));
        lease.answered(begin + 2 * SECOND);
        assert_eq!(until(&lease), Some(begin + 5 * SECOND));
    }
}
