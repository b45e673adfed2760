//! A unit's state, the time that it has spent in each state, and the outcomes of its starts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_types::UnitState;

use crate::meter::Starts;

/// Tracks a unit's state and its start attempts. Invariant: a start attempt counts as at most one success or failure,
/// however often the state changes afterwards.
#[derive(Debug)]
pub(super) struct Lifecycle {
    began: Instant,
    state: UnitState,
    entered: Instant,
    /// When the totals were last updated.
    counted_at: Instant,
    running: Duration,
    paused: Duration,
    /// Whether a start is in progress and has not yet succeeded or failed.
    is_starting: bool,
    /// Start counters, shared by all connectors or by all tasks.
    starts: Arc<Starts>,
}

/// The fractions of a unit's lifetime, from 0 to 1.
pub(super) struct Ratios {
    pub(super) running: f64,
    pub(super) paused: f64,
}

impl Lifecycle {
    pub(super) fn new(starts: Arc<Starts>) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            state: UnitState::Unassigned,
            entered: now,
            counted_at: now,
            running: Duration::ZERO,
            paused: Duration::ZERO,
            is_starting: false,
            starts,
        }
    }

    pub(super) fn state(&self) -> UnitState {
        self.state
    }

    pub(super) fn time_in_state(&self) -> Duration {
        self.entered.elapsed()
    }

    pub(super) fn is_starting(&self) -> bool {
        self.is_starting
    }

    pub(super) fn begin_start(&mut self) {
        self.is_starting = true;
        self.starts.attempts.add(1);
    }

    pub(super) fn set_state(&mut self, state: UnitState) {
        let now = Instant::now();
        self.count(now);
        if std::mem::replace(&mut self.state, state) != state {
            self.entered = now;
        }

        let outcome = match state {
            UnitState::Running | UnitState::Paused | UnitState::Stopped => &self.starts.successes,
            UnitState::Failed => &self.starts.failures,
            UnitState::Unassigned | UnitState::Restarting => return,
        };
        if std::mem::take(&mut self.is_starting) {
            outcome.add(1);
        }
    }

    pub(super) fn ratios(&mut self) -> Ratios {
        let now = Instant::now();
        self.count(now);

        let all = now.duration_since(self.began).as_secs_f64();
        let share = |part: Duration| if all > 0.0 { part.as_secs_f64() / all } else { 0.0 };
        Ratios {
            running: share(self.running),
            paused: share(self.paused),
        }
    }

    /// Adds the time since the last call to the current state's total.
    fn count(&mut self, now: Instant) {
        let passed = now.duration_since(std::mem::replace(&mut self.counted_at, now));
        match self.state {
            UnitState::Running => self.running += passed,
            UnitState::Paused => self.paused += passed,
            UnitState::Stopped | UnitState::Failed | UnitState::Unassigned | UnitState::Restarting => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_after_a_successful_start_is_not_a_failed_start() {
        let starts = Arc::new(Starts::default());
        let mut lifecycle = Lifecycle::new(Arc::clone(&starts));

        lifecycle.begin_start();
        for state in [
            UnitState::Restarting,
            UnitState::Running,
            UnitState::Paused,
            UnitState::Failed,
        ] {
            lifecycle.set_state(state);
        }

        assert_eq!(
            (
                starts.attempts.get(),
                starts.successes.get(),
                starts.failures.get()
            ),
            (1, 1, 0)
        );
    }
}
