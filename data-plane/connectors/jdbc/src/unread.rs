//! Describes the rows that the timestamp modes do not read: those without a timestamp, and those with one in the future.

use std::time::Duration;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_java_time::moment::Moment;

/// The pause between searches that find nothing. Without an index, each scans the table.
pub(crate) const INTERVAL: Duration = Duration::from_secs(60);
/// More than the clock skew of an application server, and less than the difference between any two time zones.
const FUTURE_MARGIN_SECONDS: i64 = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unread {
    WithoutTimestamp,
    After(Moment),
}

impl Unread {
    pub(crate) fn in_future(now: Moment) -> Self {
        Self::After(Moment::new(now.seconds() + FUTURE_MARGIN_SECONDS, 0))
    }

    /// The kind is `Setting`, so that a run does not fail for rows that a later run may read.
    pub(crate) fn finding(self, source: &str, columns: &[String]) -> Finding {
        let columns = columns.join("\", \"");
        let (message, fix) = match self {
            Self::WithoutTimestamp => (
                format!("{source} has rows without a timestamp in \"{columns}\", which are not read"),
                "set their timestamps to the current time, or exclude them with a `query`",
            ),
            Self::After(_) => (
                format!(
                    "{source} has rows with a future timestamp in \"{columns}\", which are not read before that time"
                ),
                "if the column has local times, set `db.timezone`; otherwise set their timestamps to the current time, or \
                 exclude them with a `query`",
            ),
        };
        Finding::new(FindingKind::Setting, Severity::Degraded, message, fix)
    }
}
