//! Sends the statements of any number of tables in one request, and attributes each result to its table.
//!
//! The server stops at an error, but not at a wrong row count. So a commit is sent only after the results before it
//! are checked.

use std::mem::take;

use bytes::Bytes;
use towpath_copy::sink::{FaultKind, Place, TargetError};
use towpath_sql_target::faults::{ActionError, Result, Step, TableError, check_count, divergence};

use super::{Link, PACKET_MARGIN, number};
use crate::errors::{NO_SUCH_TABLE, code, rejected_row};
use crate::values::Sql;

/// The maximum size of a request. It is large enough to make the round-trip time negligible.
const REQUEST_BYTES: usize = 1 << 20;
/// Limits the product of a request's size and statement count, because the server copies the remaining text per
/// statement.
const COPIED_BYTES: usize = 256 << 20;

/// What a statement's result must be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expected {
    Success,
    /// The statement must count or change exactly this many rows.
    Rows(usize),
    /// The statement is an `INSERT … ON DUPLICATE KEY UPDATE` of this many rows, and must insert none.
    Updates(usize),
    /// The statement is an upsert that assigns only the key, and must change no existing row. It changes one if the two
    /// keys are equal by collation but not identical.
    NoCollision,
}

#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) sql: Sql,
    pub(crate) expected: Expected,
    /// The number of harmless warnings to expect. More than this means that the server altered a value.
    pub(crate) warnings: usize,
    /// The encoded keys of the statement's rows, to name a rejected row. Empty if their order is unknown.
    pub(crate) keys: Bytes,
}

/// What a statement's failure is attributed to.
#[derive(Debug)]
pub(crate) enum Owner {
    Target,
    /// The statement checks the fencing token. If it matches no row, this task has been fenced.
    Fence,
    Table(Step, Place),
}

/// The statements that have not been sent.
#[derive(Debug, Default)]
struct Request {
    sql: Sql,
    checks: Vec<(Owner, Expected, usize, Bytes)>,
}

/// A link's next request, and what the results of earlier requests have shown.
#[derive(Debug, Default)]
pub(super) struct Queue {
    request: Request,
    /// Set permanently once an update has returned an ambiguous row count.
    counts_before_updates: bool,
    /// Names the row that caused the latest error, until that error is explained.
    rejected_row: Option<String>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.request.checks.is_empty()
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
    /// Queues a statement that contains no row values, so its warnings can be ignored.
    pub(crate) async fn queue_text(
        &mut self,
        owner: Owner,
        sql: impl Into<Vec<u8>>,
    ) -> Result<(), ActionError> {
        let expected = match owner {
            Owner::Fence => Expected::Rows(1),
            Owner::Target | Owner::Table(..) => Expected::Success,
        };
        let sql = Sql(sql.into());
        let warnings = usize::MAX;
        self.queue(
            owner,
            Statement {
                sql,
                expected,
                warnings,
                keys: Bytes::new(),
            },
        )
        .await
    }

    /// Queues a statement, first flushing the queue if it is full. An error therefore belongs to an earlier statement.
    pub(crate) async fn queue(&mut self, owner: Owner, statement: Statement) -> Result<(), ActionError> {
        let limit = REQUEST_BYTES
            .min(self.server.max_packet)
            .min(COPIED_BYTES / (self.queue.request.checks.len() + 1));
        if self.queue.request.sql.0.len() + statement.sql.0.len() + PACKET_MARGIN >= limit {
            self.flush().await?;
        }
        let Request { sql, checks } = &mut self.queue.request;
        if checks.is_empty() {
            *sql = statement.sql;
        } else {
            sql.push(";").0.extend(statement.sql.0);
        }
        checks.push((owner, statement.expected, statement.warnings, statement.keys));
        Ok(())
    }

    /// Sends the queued statements, and returns the first failure. Call this before running a statement directly.
    pub(crate) async fn flush(&mut self) -> Result<(), ActionError> {
        let Request { sql, mut checks } = take(&mut self.queue.request);
        if !checks.is_empty()
            && let Err(error) = self.send(&sql.0).await
        {
            let (owner, .., keys) = checks.swap_remove(0);
            return Err(self.attribute(error.into(), owner, &keys));
        }
        // Read all results, because an unread error would fail the rollback.
        let mut outcome = Ok(());
        for (owner, expected, warnings, keys) in checks {
            let checked = self.check_result(expected, warnings).await;
            let has_stopped = matches!(checked, Err(TableError::Database(_)));
            outcome = outcome.and_then(|()| checked.map_err(|error| self.attribute(error, owner, &keys)));
            if has_stopped {
                break;
            }
        }
        outcome
    }

    /// Attributes an error to its statement's owner, and records the row that caused it.
    fn attribute(&mut self, error: TableError, owner: Owner, keys: &[u8]) -> ActionError {
        if let (Owner::Table(_, place), TableError::Database(error)) = (&owner, &error) {
            self.queue.rejected_row = rejected_row(error, place, keys);
        }
        owner.error(error)
    }

    async fn check_result(&mut self, expected: Expected, expected_warnings: usize) -> Result<()> {
        let (mut count, mut warnings) = self.client.counts()?;
        let duplicates = self.client.duplicates()?;
        while let Some(row) = self.client.next_row().await? {
            count = number(&row[0]).unwrap_or_default();
            warnings = 0;
        }

        match expected {
            // A single row has no summary, and counts 2 if it changed an existing row.
            Expected::NoCollision if duplicates.unwrap_or(count / 2) > 0 => {
                return Err(TableError::diverged("two different keys are equal in the target"));
            }
            Expected::Success | Expected::NoCollision => {}
            Expected::Rows(rows) => check_count(rows as u64, count)?,
            Expected::Updates(rows) => {
                // The server counts 2 per changed row and 1 per inserted row. History rows of a system-versioned table
                // also count, so a mismatch is ambiguous: replay the transaction with explicit existence checks.
                let changed = if rows == 1 { Some(count / 2) } else { duplicates };
                if changed.is_none_or(|changed| count != 2 * changed) {
                    self.queue.counts_before_updates = true;
                    let problem = divergence("an update may have inserted a row");
                    return Err(TableError::Explained(FaultKind::Replay, problem));
                }
            }
        }

        // Treat extra warnings as a divergence, because even strict mode only warns when it rounds a decimal or cuts
        // off spaces.
        if usize::from(warnings) > expected_warnings && !self.server.logs_statements {
            return Err(TableError::diverged("the target would round or shorten a value"));
        }
        Ok(())
    }

    /// Drops the statements that have not been sent.
    pub(crate) fn discard_queue(&mut self) {
        self.queue.request = Request::default();
    }

    /// Whether the caller must check that rows exist before it updates them.
    pub(crate) fn counts_before_updates(&self) -> bool {
        self.queue.counts_before_updates
    }

    /// Takes the name of the row that caused the latest error. Later calls return `None`.
    pub(crate) fn take_rejected_row(&mut self) -> Option<String> {
        self.queue.rejected_row.take()
    }
}
