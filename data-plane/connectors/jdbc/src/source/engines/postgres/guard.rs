//! Watches from a second connection whether a long read blocks another session.
//!
//! If it does, the worker ends the read at a change of position, which neither loses nor repeats a row. As a fallback,
//! a statement that terminates the read is already queued in the server. It takes effect only if the worker is frozen
//! and fails to cancel it. A read that has no such position, as in `bulk` mode, continues under a new guard.

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::error::Chain;
use towpath_database::postgres::guard::{Action, BLOCKING, INDEX_WINDOW, TRANSACTION, statement};
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;

use super::PostgresClient;
use crate::source::session::{ReaderId, Scope, random_id};

/// The delay before the guard starts, so that shorter reads do not pay for a connection.
const START_DELAY: Duration = Duration::from_millis(500);
const MAX_DDL_WAIT: Duration = Duration::from_millis(500);
/// Replaces [`MAX_DDL_WAIT`] for a read that could not yield. Each report costs a connection and a line in the server's log.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const CANCEL_TIMEOUT: Duration = Duration::from_millis(2500);
/// The tag's maximum offset in a query, which leaves room for it within the default `track_activity_query_size`.
const MAX_TAG_OFFSET: usize = 970;

pub(super) struct Guard {
    connection: Connection,
    /// A comment that identifies the session's reads in `pg_stat_activity`, also behind a pooler.
    tag: String,
    has_warned: AtomicBool,
}

impl Guard {
    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            connection: connection.clone(),
            tag: format!("/* towpath {:x} */", random_id()),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Adds the task's ID to the tag.
    pub(super) fn set_reader(&mut self, reader: ReaderId) {
        self.tag = format!("{}{:x} */", tag_start(reader, Scope::Run), random_id());
    }

    pub(super) fn tagged(&self, sql: &str) -> String {
        let (head, rest) = sql.split_at(tag_offset(sql).unwrap_or(0));
        format!("{head}{} {rest}", self.tag)
    }

    /// Sets `is_blocking` once the read blocks another session. Run this concurrently with a read.
    pub(super) async fn watch(&self, is_blocking: &AtomicBool) -> Infallible {
        let started = Instant::now();
        sleep(START_DELAY).await;
        loop {
            let index_window = INDEX_WINDOW.saturating_sub(started.elapsed());
            let has_reported = is_blocking.load(Ordering::Relaxed);
            let max_wait = if has_reported {
                REPORT_INTERVAL
            } else {
                MAX_DDL_WAIT
            };
            match Box::pin(self.try_watch(max_wait, index_window)).await {
                // Start again at once, because the worker can still freeze before the read ends.
                Ok(true) => {
                    is_blocking.store(true, Ordering::Relaxed);
                    continue;
                }
                // Start again after a timeout, because the role's `statement_timeout` also applies to the guard.
                Err(DbError::Busy(_)) => {
                    sleep(START_DELAY).await;
                    continue;
                }
                Err(error) if !self.has_warned.swap(true, Ordering::Relaxed) => tracing::warn!(
                    error = %Chain(&error),
                    "long reads can block DDL; allow the role one more connection, PL/pgSQL and `pg_stat_activity`"
                ),
                _ => {}
            }
            pending::<()>().await;
        }
    }

    /// Returns `true` once the read has blocked another session for `max_wait`, or `false` when its query has ended.
    async fn try_watch(&self, max_wait: Duration, index_window: Duration) -> Result<bool, DbError> {
        let mut session = PostgresClient::open(&self.connection).await?;
        let find = format!(
            "SELECT DISTINCT {TRANSACTION} FROM pg_catalog.pg_locks JOIN pg_catalog.pg_stat_activity USING (pid) \
             WHERE pg_catalog.strpos(query, '{}') > 0 AND pid <> pg_catalog.pg_backend_pid()",
            self.tag
        );
        let transactions = session.texts(&find).await?.concat().join(",");

        let report = statement(&transactions, max_wait, index_window, Action::Report);
        let terminate = statement(&transactions, CANCEL_TIMEOUT, index_window, Action::Terminate);
        let reported = session
            .followed_by(session.client().batch_execute(&report), Some(&terminate))
            .await;
        // After an error, mark the session as reading, so that closing it cancels the queued `terminate` statement.
        session.is_reading = reported.is_err();

        let outcome = match reported {
            Err(error) if error.code().is_some_and(|state| state.code() == BLOCKING) => Ok(true),
            other => other.map(|()| false).map_err(|error| session.running(error)),
        };
        session.close().await;
        outcome
    }
}

/// The start of the tag in all sessions of `scope`.
pub(super) fn tag_start(reader: ReaderId, scope: Scope) -> String {
    format!("/* towpath {}-", reader.name(scope))
}

/// Returns the end of the query's first comment if the tag has to follow it. The tag belongs near the start, because
/// the server shows only the start of a long query, but a hint for the planner or a proxy must stay the first comment.
fn tag_offset(sql: &str) -> Option<usize> {
    let (before, comment) = sql.split_once("/*")?;
    let end = sql.len() - comment.split_once("*/")?.1.len();
    let may_be_quoted = before.contains(['\'', '"', '$']) || before.contains("--");
    (!may_be_quoted && (end <= MAX_TAG_OFFSET || comment.starts_with('+'))).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_follows_a_hint_and_stays_out_of_literals() {
        let long = "x".repeat(2000);
        for (head, rest) in [
            ("", "SELECT 1"),
            ("/* a */", " SELECT 1 /* b */"),
            ("SELECT /*+ SeqScan(t) */", " 1"),
            ("", "SELECT '/* a */'"),
            ("", "SELECT $$/* a */$$"),
            ("", "-- /*\nSELECT '*/'"),
            ("", &format!("/* {long} */ SELECT 1")),
            (&format!("/*+ {long} */"), " SELECT 1"),
        ] {
            let sql = format!("{head}{rest}");
            assert_eq!(tag_offset(&sql).unwrap_or(0), head.len(), "{sql}");
        }
    }
}
