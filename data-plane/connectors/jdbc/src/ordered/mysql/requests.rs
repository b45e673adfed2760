//! Sends the statements of any number of tables in one request, and attributes each result to its table.
//!
//! The server stops at an error, but not at a wrong row count. So a commit is sent only after the results before it are checked.

use std::mem::take;

use towpath_copy::sink::{FaultKind, Place, TargetError};

use super::errors::{NO_SUCH_TABLE, code};
use super::link::{Link, PACKET_MARGIN, number};
use super::values::Sql;
use crate::ordered::faults::{ActionError, Result, Step, TableError, check_count, divergence};

/// Keeps the server busy for much longer than a round trip takes.
const REQUEST_BYTES: usize = 1 << 20;
/// Limits a request's length times its statements, because the server copies the remaining text for each.
const COPIED_BYTES: usize = 256 << 20;

/// What a statement's result must be.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    Success,
    /// It counts or affects this many rows. An update does not count those that already have its values.
    Rows(usize),
    /// It is an `INSERT … ON DUPLICATE KEY UPDATE` of this many rows, which all exist.
    Updates(usize),
}

#[derive(Debug)]
pub(super) struct Statement {
    pub(super) sql: Sql,
    pub(super) expected: Expected,
    /// How many warnings it can cause without changing a value.
    pub(super) warnings: usize,
}

/// Decides what a statement's failure means.
#[derive(Debug)]
pub(super) enum Owner {
    Target,
    /// The statement must find the sink's token.
    Fence,
    Table(Step, Place),
}

/// The statements that have not been sent.
#[derive(Debug, Default)]
pub(super) struct Request {
    sql: Sql,
    checks: Vec<(Owner, Expected, usize)>,
}

impl Request {
    pub(super) fn is_empty(&self) -> bool {
        self.checks.is_empty()
    }
}

impl Owner {
    fn error(self, error: TableError) -> ActionError {
        match (self, error) {
            (Self::Table(step, place), error) => ActionError::Table(step, place, Box::new(error)),
            (Self::Target, TableError::Database(error)) => error.into(),
            (Self::Fence, TableError::Database(error)) if code(&error) != NO_SUCH_TABLE => error.into(),
            (Self::Target | Self::Fence, _) => ActionError::Target(TargetError::Fenced),
        }
    }
}

impl Link {
    /// Queues a statement that has none of the source's values.
    pub(super) async fn queue_text(&mut self, owner: Owner, sql: String) -> Result<(), ActionError> {
        let expected = match owner {
            Owner::Fence => Expected::Rows(1),
            Owner::Target | Owner::Table(..) => Expected::Success,
        };
        let (sql, warnings) = (Sql(sql.into()), usize::MAX);
        self.queue(
            owner,
            Statement {
                sql,
                expected,
                warnings,
            },
        )
        .await
    }

    /// Adds a statement to the request, and first sends that if it is full. So the error can be an earlier statement's.
    pub(super) async fn queue(&mut self, owner: Owner, statement: Statement) -> Result<(), ActionError> {
        let limit = REQUEST_BYTES
            .min(self.max_packet)
            .min(COPIED_BYTES / (self.request.checks.len() + 1));
        if self.request.sql.0.len() + statement.sql.0.len() + PACKET_MARGIN >= limit {
            self.flush().await?;
        }
        let Request { sql, checks } = &mut self.request;
        if checks.is_empty() {
            *sql = statement.sql;
        } else {
            sql.push(";").0.extend(statement.sql.0);
        }
        checks.push((owner, statement.expected, statement.warnings));
        Ok(())
    }

    /// Sends the queued statements, and returns the first failure. Call it before any statement that is not queued.
    pub(super) async fn flush(&mut self) -> Result<(), ActionError> {
        let Request { sql, mut checks } = take(&mut self.request);
        if !checks.is_empty() {
            let sent = self.send(&sql.0).await;
            sent.map_err(|error| checks.swap_remove(0).0.error(error.into()))?;
        }
        // All results are read, because an unread error would fail the rollback.
        let mut outcome = Ok(());
        for (owner, expected, warnings) in checks {
            let checked = self.check_result(expected, warnings).await;
            let has_stopped = matches!(checked, Err(TableError::Database(_)));
            outcome = outcome.and(checked.map_err(|error| owner.error(error)));
            if has_stopped {
                break;
            }
        }
        outcome
    }

    async fn check_result(&mut self, expected: Expected, expected_warnings: usize) -> Result<()> {
        let ((mut count, mut warnings), duplicates) = (self.session.counts()?, self.session.duplicates()?);
        while let Some(row) = self.session.next_row().await? {
            (count, warnings) = (number(&row[0]).unwrap_or_default(), 0);
        }
        match expected {
            Expected::Success => {}
            Expected::Rows(rows) => check_count(rows as u64, count)?,
            Expected::Updates(rows) => {
                // A changed row counts twice, and an inserted one once. But so does a row of history in a system-versioned
                // table, so only a query can prove that a row is missing.
                let changed = if rows == 1 { Some(count / 2) } else { duplicates };
                if changed.is_none_or(|changed| count != 2 * changed) {
                    self.counts_before_updates = true;
                    let problem = divergence("an update may have inserted a row");
                    return Err(TableError::Explained(FaultKind::Replay, problem));
                }
            }
        }
        // Even strict mode only warns when it rounds a decimal or cuts off spaces.
        if usize::from(warnings) > expected_warnings && !self.logs_statements {
            return Err(TableError::diverged("the target would round or shorten a value"));
        }
        Ok(())
    }
}
