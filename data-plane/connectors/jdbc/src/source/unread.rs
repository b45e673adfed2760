//! Describes the rows that the timestamp modes do not read: those without a timestamp, and those with one in the future.

use std::time::Duration;

use towpath_connect::error::Chain;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_java_time::moment::Moment;
use towpath_sql_client::error::DbError;

use super::settings::Settings;

/// The pause between searches for unread rows that find nothing. Without an index, each search scans the table.
const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum pause, in poll intervals, after a search that found unread rows, so that a correction clears the finding
/// sooner.
const POLLS_PER_SEARCH: u32 = 20;
/// How far ahead a timestamp must be to count as in the future. This is more than the clock skew of an application
/// server, and less than the difference between any two time zones.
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

    /// Describes the unread rows. The kind is `Setting`, so that a run does not fail for rows that a later run may read.
    pub(crate) fn finding(self, source: &str, columns: &[String]) -> Finding {
        let columns = columns.join("\", \"");
        let (message, fix) = match self {
            Self::WithoutTimestamp => (
                format!("{source} has rows without a timestamp in \"{columns}\", which are not read"),
                "choose a column that every write sets, exclude them with a `query`, or, if your application allows it, \
                 set their timestamps to the current time",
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

/// The pause after a search with this result.
pub(crate) fn pause(settings: &Settings, findings: &[Finding]) -> Duration {
    if findings.is_empty() {
        return INTERVAL;
    }
    settings
        .limits
        .poll_interval
        .saturating_mul(POLLS_PER_SEARCH)
        .min(INTERVAL)
}

pub(crate) fn failure(settings: &Settings, source: &str, error: DbError) -> Finding {
    let is_masked = settings.query.as_ref().is_some_and(|query| query.is_masked);
    let error = if is_masked {
        error.without_statement()
    } else {
        error
    };
    let message = format!(
        "{source} cannot be checked for rows with a NULL or future timestamp: {}",
        Chain(&error)
    );
    Finding::new(FindingKind::Setting, Severity::Degraded, message, "")
}
