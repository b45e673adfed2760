//! Schedules a sink's periodic check that its target still has what was written, and reports if the check cannot run.

use std::time::{Duration, Instant};

use towpath_connect::error::Chain;
use towpath_connect::{Finding, FindingKind, Severity};

/// The interval between checks. Three checks fit into the 15 seconds for which an incomplete copy may still be reported
/// as healthy.
const INTERVAL: Duration = Duration::from_secs(3);
/// The number of consecutive failures after which the failure is reported. A single failure may be only an idle
/// connection that the server closed.
const REPORTED_FAILURES: u32 = 2;

#[derive(Debug)]
pub struct TargetCheck {
    due_at: Instant,
    /// The number of consecutive failures, and the last error.
    failures: Option<(u32, String)>,
}

impl Default for TargetCheck {
    fn default() -> Self {
        Self {
            due_at: Instant::now() + INTERVAL,
            failures: None,
        }
    }
}

impl TargetCheck {
    pub fn is_due(&self) -> bool {
        Instant::now() >= self.due_at
    }

    /// Makes the check due now. Call this for a new assignment, because a scheduled run can be shorter than the interval.
    pub fn make_due(&mut self) {
        self.due_at = Instant::now();
    }

    pub fn record<E: std::error::Error + 'static>(&mut self, outcome: Result<(), E>) {
        let earlier = self.failures.as_ref().map_or(0, |(count, _)| *count);
        self.failures = outcome
            .err()
            .map(|error| (earlier.saturating_add(1), Chain(&error).to_string()));
        self.due_at = Instant::now() + INTERVAL;
    }

    pub fn finding(&self) -> Option<Finding> {
        let (_, error) = self
            .failures
            .as_ref()
            .filter(|(count, _)| *count >= REPORTED_FAILURES)?;
        let message = format!("the target cannot be checked for lost data: {error}");
        Some(Finding::new(
            FindingKind::Unavailable,
            Severity::Degraded,
            message,
            "",
        ))
    }
}
