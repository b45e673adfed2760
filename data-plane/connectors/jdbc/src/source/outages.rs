//! Tracks which tables are temporarily unreadable, and why. The reader records outages, and `poll` reports them while
//! they last. Also keeps the notices about open transactions, and the findings about unread rows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_sql_client::error::{DbError, Remedy};

/// How long a table must be unreadable before it gets a finding.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of tables that have a notice.
const MAX_NOTICES: usize = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct Outages(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// For each table or query that currently cannot be read: since when, and its last error.
    errors: BTreeMap<String, (Instant, Arc<DbError>)>,
    /// What is wrong with the check for open transactions, by table or query.
    notices: BTreeMap<String, String>,
    /// The findings about rows that are not read, by table or query.
    unread: BTreeMap<String, Vec<Finding>>,
}

impl Outages {
    pub(crate) fn note(&self, source: &str, error: DbError) {
        let errors = &mut self.lock().errors;
        let since = errors.get(source).map_or_else(Instant::now, |(since, _)| *since);
        errors.insert(source.to_owned(), (since, Arc::new(error)));
    }

    /// Records a successful read of `source`. This clears connection errors for all tables, but keeps other tables'
    /// statement errors.
    pub(crate) fn end(&self, source: &str) {
        self.lock()
            .errors
            .retain(|other, (_, error)| other != source && error.remedy() == Remedy::Retry);
    }

    pub(crate) fn set_notice(&self, source: &str, notice: Option<String>) {
        let notices = &mut self.lock().notices;
        match notice {
            Some(notice) => notices.insert(source.to_owned(), notice),
            None => notices.remove(source),
        };
    }

    pub(crate) fn set_unread(&self, source: &str, findings: Vec<Finding>) {
        self.lock().unread.insert(source.to_owned(), findings);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().errors.is_empty()
    }

    /// The retriable error that `poll` returns when it has no records.
    pub(crate) fn error(&self) -> Option<ConnectorError> {
        let state = self.lock();
        let (source, (_, error)) = state.errors.first_key_value()?;
        let attempt = format!("could not read {source}");
        Some(ConnectorError::retriable(attempt).with_source(Arc::clone(error)))
    }

    /// Returns the findings about tables. The runtime reports a lost connection, but it cannot report one failing
    /// table, because the rows of the others make some polls succeed.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let state = self.lock();
        let mut errors = state.errors.iter();
        let lasting = errors
            .find(|(_, (since, error))| error.remedy() == Remedy::Retry && since.elapsed() >= REPORT_DELAY);
        let failing = lasting.map(|(source, (_, error))| {
            let message = format!("could not read {source}: {}", Chain(&**error));
            let fix = "end the transactions that lock it; the task retries";
            Finding::new(FindingKind::Unavailable, Severity::Degraded, message, fix)
        });

        let notices = state.notices.iter().take(MAX_NOTICES).map(|(source, notice)| {
            Finding::new(
                FindingKind::Setting,
                Severity::Notice,
                format!("{source}: {notice}"),
                "",
            )
            .with_key("open.transactions.wait.ms")
        });

        // Exempt losses from the limit on findings, because the cluster must learn of every loss.
        let (losses, unread): (Vec<_>, Vec<_>) = state
            .unread
            .values()
            .flatten()
            .partition(|finding| finding.gaps.is_some());
        let unread = losses
            .into_iter()
            .chain(unread.into_iter().take(MAX_NOTICES))
            .cloned();

        failing.into_iter().chain(unread).chain(notices).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost() -> DbError {
        DbError::Lost {
            database: "d".to_owned(),
            source: "gone".into(),
        }
    }

    #[test]
    fn successful_read_keeps_only_the_lock_errors_of_other_tables() {
        let outages = Outages::default();
        assert!(outages.error().is_none());
        outages.note("table \"a\"", lost());
        outages.note("table \"b\"", DbError::Busy("locked".into()));
        outages.note("table \"c\"", lost());
        outages.end("table \"c\"");
        assert_eq!(outages.error().unwrap().message(), "could not read table \"b\"");
        outages.end("table \"b\"");
        assert!(outages.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn table_that_keeps_failing_has_a_finding_until_it_is_read() {
        let outages = Outages::default();
        for _ in 0..2 {
            outages.note("table \"a\"", DbError::Busy("locked".into()));
            assert_eq!(outages.findings(), []);
            tokio::time::advance(REPORT_DELAY / 2).await;
            outages.end("table \"b\"");
        }
        assert!(outages.findings()[0].message.contains("locked"));
        outages.end("table \"a\"");
        assert_eq!(outages.findings(), []);
    }
}
