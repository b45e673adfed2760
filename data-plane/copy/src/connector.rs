//! Helpers with which the source tasks of all engines drive a [`Writer`].
//! Unlike the writer, they read the clock and spawn Tokio tasks.

mod delays;
mod keys;
pub mod offset;
mod pause;
mod read_ahead;
pub mod readers;
mod schedule;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity, SourceTaskContext};

pub use self::delays::Delays;
pub use self::keys::{CHECK_INTERVAL, KeyRules};
pub use self::pause::ReadPause;
pub use self::schedule::ScheduledRun;
use crate::source::Writer;

/// The maximum number of tables that are reported in separate findings.
const MAX_FINDINGS: usize = 5;
/// The longest poll, which bounds the delay of idle commits and of retried loads.
pub const MAX_POLL: Duration = Duration::from_millis(100);
/// How often offsets are committed while rows change, so that replays are short.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// How often offsets are committed while table definitions change. Replaying such a change can force a reload.
const PROMPT_COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often a task that has found a restored or replaced database checks whether the original server is back.
pub const HOLD_INTERVAL: Duration = Duration::from_secs(5);

/// Decides when to request an offset commit, by comparing the source offset with the one at the last request.
#[derive(Debug, Default)]
pub struct CommitRequests {
    run: u64,
    tables: Arc<str>,
    changed: u64,
    requested_at: Option<Instant>,
}

impl CommitRequests {
    /// Requests an offset commit if one is due. The caller passes a new `tables` allocation after a definition has changed,
    /// and a new `changed` value after a row has changed.
    pub fn request_if_due(&mut self, context: &SourceTaskContext, run: u64, tables: &Arc<str>, changed: u64) {
        let elapsed = self.requested_at.map_or(Duration::MAX, |time| time.elapsed());
        if self.run != run
            || (!Arc::ptr_eq(&self.tables, tables) && elapsed >= PROMPT_COMMIT_INTERVAL)
            || (self.changed != changed && elapsed >= COMMIT_INTERVAL)
        {
            context.request_commit();
            *self = Self {
                run,
                tables: Arc::clone(tables),
                changed,
                requested_at: Some(Instant::now()),
            };
        }
    }
}

/// Reports that the copy may have data that the database lacks. `connector` is quoted for a shell.
pub fn hold_finding(database: &dyn Display, reason: &str, connector: &str) -> Finding {
    Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Failing,
        format!("database {database} was restored or replaced, so the copy is kept as it is: {reason}"),
        format!(
            "check `database.hostname`. To overwrite the copy with this database's rows, run `kcctl resync {connector}`"
        ),
    )
}

/// Reports the tables that the source cannot copy (`Table.withheld`). `listed` abbreviates a list of names.
pub fn withheld_findings(writer: &Writer, listed: fn(&[String]) -> String) -> Vec<Finding> {
    let incomplete_copy = |message: String, fix: &str| {
        Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, fix)
    };

    let mut withheld = writer
        .tables()
        .filter_map(|table| table.name.as_ref().zip(table.withheld.as_ref()));
    let first = withheld.by_ref().take(MAX_FINDINGS);
    let mut findings: Vec<_> = first
        .map(|(name, problem)| {
            incomplete_copy(
                format!("table \"{name}\" is not copied: {}", problem.reason),
                &problem.fix,
            )
        })
        .collect();

    let others: Vec<_> = withheld.map(|(name, _)| name.to_string()).collect();
    if !others.is_empty() {
        findings.push(incomplete_copy(
            format!("more tables are not copied: {}", listed(&others)),
            "their fixes appear as the others are fixed",
        ));
    }
    findings
}
