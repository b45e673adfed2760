//! Watches from a second connection whether a long read blocks another session.
//!
//! If it does, the worker ends the read at a change of position, which neither loses nor repeats a row. As a fallback,
//! a statement that terminates the read is already queued in the server. It takes effect only if the worker is frozen
//! and fails to cancel it.

use std::convert::Infallible;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::error::Chain;
use towpath_database::postgres::guard::{Action, BLOCKING, INDEX_WINDOW, TRANSACTION, statement};
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;

use super::PostgresClient;
use crate::source::session::ReaderId;

/// The delay before the guard starts, so that shorter reads do not pay for a connection.
const START_DELAY: Duration = Duration::from_millis(500);
const MAX_DDL_WAIT: Duration = Duration::from_millis(500);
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
            tag: format!("/* towpath {:x} */", RandomState::new().hash_one(0)),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Adds the task's ID to the tag.
    pub(super) fn set_reader(&mut self, reader: ReaderId) {
        self.tag = format!("{}{:x} */", tag_start(reader), RandomState::new().hash_one(0));
    }

    pub(super) fn tagged(&self, sql: &str) -> String {
        let (head, rest) = sql.split_at(tag_offset(sql).unwrap_or(0));
        format!("{head}{} {rest}", self.tag)
    }

    /// Sets `is_blocking` once the read blocks another session. Run this concurrently with a read.
    pub(super) async fn watch(&self, is_blocking: &AtomicBool) -> Infallible {
        let started = Instant::now();
        loop {
            sleep(START_DELAY).await;
            let index_window = INDEX_WINDOW.saturating_sub(started.elapsed());
            match Box::pin(self.try_watch(is_blocking, index_window)).await {
                // Start again after a timeout, because the role's `statement_timeout` also applies to the guard.
                Err(DbError::Busy(_)) => continue,
                Err(error) if !self.has_warned.swap(true, Ordering::Relaxed) => tracing::warn!(
                    error = %Chain(&error),
                    "long reads can block DDL; allow the role one more connection, PL/pgSQL and `pg_stat_activity`"
                ),
                _ => {}
            }
            pending::<()>().await;
        }
    }

    async fn try_watch(&self, is_blocking: &AtomicBool, index_window: Duration) -> Result<(), DbError> {
        let mut session = PostgresClient::open(&self.connection).await?;
        let find = format!(
            "SELECT DISTINCT {TRANSACTION} FROM pg_catalog.pg_locks JOIN pg_catalog.pg_stat_activity USING (pid) \
             WHERE pg_catalog.strpos(query, '{}') > 0 AND pid <> pg_catalog.pg_backend_pid()",
            self.tag
        );
        let transactions = session.texts(&find).await?.concat().join(",");

        let report = statement(&transactions, MAX_DDL_WAIT, index_window, Action::Report);
        let terminate = statement(&transactions, CANCEL_TIMEOUT, index_window, Action::Terminate);
        let reported = session
            .followed_by(session.client().batch_execute(&report), Some(&terminate))
            .await;
        // After an error, mark the session as reading, so that closing it cancels the queued `terminate` statement.
        session.is_reading = reported.is_err();

        let outcome = match reported {
            Err(error) if error.code().is_some_and(|state| state.code() == BLOCKING) => {
                is_blocking.store(true, Ordering::Relaxed);
                Ok(())
            }
            other => other.map_err(|error| session.running(error)),
        };
        session.close().await;
        outcome
    }
}

/// The start of the tag in all of a task's sessions.
pub(super) fn tag_start(reader: ReaderId) -> String {
    format!("/* towpath {reader} ")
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
