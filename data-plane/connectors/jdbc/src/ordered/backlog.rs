//! Paces and reports the attempts to add what a live table can do without, such as an index.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::{Name, Problem};

/// The longest delay before a cheap attempt is repeated.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// An attempt holds up the stream, so the next waits at least this many times as long as it took.
pub(super) const RETRY_COST_FACTOR: u32 = 50;
const MAX_FINDINGS: usize = 10;

/// The attempts to complete a table.
#[derive(Debug)]
pub(super) struct Backlog {
    since: Instant,
    due: Instant,
    problems: Vec<Problem>,
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            due: now,
            problems: Vec::new(),
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due <= now
    }

    /// Takes what remains after the attempt that began at `start`.
    pub(super) fn record(&mut self, start: Instant, problems: Vec<Problem>) {
        let delay = self.since.elapsed().min(MAX_RETRY_DELAY);
        self.due = start + delay.max(start.elapsed() * RETRY_COST_FACTOR);
        self.problems = problems;
    }

    pub(super) fn findings(&self, table: &Name) -> impl Iterator<Item = Finding> {
        let problems = self.problems.iter();
        problems.map(move |Problem { reason, fix }| notice(format!("table \"{table}\": {reason}"), fix))
    }
}

pub(super) fn limit_findings(findings: &mut Vec<Finding>) {
    let omitted = findings.len().saturating_sub(MAX_FINDINGS);
    if omitted > 0 {
        findings.truncate(MAX_FINDINGS);
        let message = format!("{omitted} more indexes are missing or have temporary names");
        findings.push(notice(message, ""));
    }
}

fn notice(message: String, fix: &str) -> Finding {
    Finding::new(FindingKind::IncompleteCopy, Severity::Notice, message, fix)
}
