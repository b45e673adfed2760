//! Writes the steps of a batch. If a row is rejected, the batch is written again and each step is bisected to isolate
//! the rejected rows, so that all other rows can be written.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use towpath_connect::{ConnectorError, Topic};
use towpath_java_time::zone::Zone;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, RowError};

use super::batch::Refused;
use super::store::{Action, Coupling, Part, Step, Store, WriteError};
use crate::table::TableId;

/// The reason that a write was aborted.
#[derive(Debug)]
pub(crate) enum BatchError {
    Db(WriteError),
    /// Another session has locked the table that these topics of the batch are written to.
    Locked {
        table: TableId,
        topics: BTreeSet<Topic>,
    },
    /// The runtime has to act first: it fails the task for a rejected record, writes a dead letter, seeks, or waits for Kafka.
    Refused(ConnectorError),
}

impl From<DbError> for BatchError {
    fn from(error: DbError) -> Self {
        Self::Db(error.into())
    }
}

impl From<WriteError> for BatchError {
    fn from(error: WriteError) -> Self {
        Self::Db(error)
    }
}

impl BatchError {
    pub(crate) fn db_error(&self) -> Option<&DbError> {
        match self {
            Self::Db(failed) => Some(&failed.error),
            Self::Locked { .. } | Self::Refused(_) => None,
        }
    }
}

/// The strategy for one attempt at a batch. If a row is rejected, the batch is retried with the next variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Expects that every row is accepted.
    Optimistic,
    /// Finds the rejected rows by bisection.
    Isolating,
    /// Also checks deferred constraints after each statement, because a failed `COMMIT` does not identify the row.
    IsolatingDeferred,
}

impl Pass {
    pub(crate) fn next(self) -> Option<Self> {
        match self {
            Self::Optimistic => Some(Self::Isolating),
            Self::Isolating => Some(Self::IsolatingDeferred),
            Self::IsolatingDeferred => None,
        }
    }
}

/// Begins a write transaction. `zone` is the value of `db.timezone`.
pub(crate) async fn begin(
    store: &mut dyn Store,
    database: Database,
    zone: Zone,
    pass: Pass,
) -> Result<(), DbError> {
    begin_with(store, database, zone, pass, "").await
}

/// Like [`begin`], and sends the statements of `LockWait::sql` in the same request.
pub(crate) async fn begin_with(
    store: &mut dyn Store,
    database: Database,
    zone: Zone,
    pass: Pass,
    lock_limit: &str,
) -> Result<(), DbError> {
    match database {
        // Take the write lock now. Upgrading a read lock later would fail instead of waiting.
        Database::Sqlite => return store.run("BEGIN IMMEDIATE").await,
        Database::MySql => return store.run(&format!("{lock_limit}BEGIN")).await,
        Database::Postgres => {}
    }

    // Casts and defaults use the session's zone. `SET LOCAL` also works through a pooler.
    let zone = match zone {
        Zone::Fixed(0) => "'UTC'".to_owned(),
        Zone::Fixed(seconds) => format!("INTERVAL '{seconds} seconds'"),
        Zone::Named(zone) => format!("'{}'", zone.name()),
    };
    let mut sql = format!("BEGIN; {lock_limit}SET LOCAL TIME ZONE {zone}");
    if pass == Pass::IsolatingDeferred {
        sql.push_str("; SET CONSTRAINTS ALL IMMEDIATE");
    }

    store.run(&sql).await.map_err(|error| match error {
        DbError::Row(_) => DbError::Setting(format!(
            "the server does not know the time zone {zone}; set `db.timezone` to a name in `pg_timezone_names`"
        )),
        other => other,
    })
}

/// Writes all steps, in statements of at most `max_rows` rows.
pub(crate) async fn write(
    store: &mut dyn Store,
    steps: Vec<Step>,
    max_rows: usize,
) -> Result<(), BatchError> {
    let mut parts = Vec::with_capacity(steps.len());
    for step in steps {
        let step = Arc::new(step);
        parts.extend((0..step.len()).step_by(max_rows).map(|first| Part {
            step: Arc::clone(&step),
            rows: first..step.len().min(first + max_rows),
        }));
    }
    Ok(store.write(&parts).await?)
}

/// Writes all rows that the database accepts and passes the others to `refuse`, which may abort the write. If
/// `can_retry` is set, a retriable rejection aborts it too.
pub(crate) async fn write_isolating(
    store: &mut dyn Store,
    steps: Vec<Step>,
    can_retry: bool,
    mut refuse: impl FnMut(Refused) -> Result<(), ConnectorError> + Send,
) -> Result<(), BatchError> {
    for step in steps {
        let step = Arc::new(step);
        // A stack: the next rows to write are its last entry.
        let mut pending: Vec<Range<usize>> = if step.target.coupling == Coupling::NoRollback {
            (0..step.len()).rev().map(|row| row..row + 1).collect()
        } else {
            std::iter::once(0..step.len()).collect()
        };

        while let Some(rows) = pending.pop() {
            let part = Part {
                step: Arc::clone(&step),
                rows: rows.clone(),
            };
            let Some(mut error) = try_part(store, &part).await? else {
                continue;
            };
            if error.is_retriable && can_retry {
                return Err(part.error(DbError::Row(error)).into());
            }

            if rows.len() > 1 {
                let middle = rows.start + rows.len() / 2;
                pending.extend([middle..rows.end, rows.start..middle]);
                continue;
            }

            if error.column.is_none() {
                error.column = store.find_rejected_column(&step, rows.start).await?;
            }
            let problem = format!("was refused by table \"{}\": {error}", step.target.table);
            let refused = Refused {
                record: step.records[rows.start],
                problem: problem.into(),
            };
            refuse(refused).map_err(BatchError::Refused)?;
        }
    }
    Ok(())
}

/// Writes the part, or undoes it and returns why one of its rows was rejected.
async fn try_part(store: &mut dyn Store, part: &Part) -> Result<Option<RowError>, WriteError> {
    // Skip the savepoint for a non-transactional table: it would undo nothing, and MySQL with GTIDs rejects writes to
    // such a table after a savepoint.
    let has_savepoint = part.step.target.coupling != Coupling::NoRollback;
    if has_savepoint {
        store.run("SAVEPOINT part").await?;
    }

    let error = match store.write(std::slice::from_ref(part)).await {
        Ok(()) => {
            if has_savepoint {
                store.run("RELEASE SAVEPOINT part").await?;
            }
            return Ok(None);
        }
        Err(WriteError {
            error: DbError::Row(error),
            ..
        }) => error,
        Err(other) => return Err(other),
    };

    let adds_rows = matches!(part.step.action, Action::Insert | Action::Upsert);
    let unfilled = |column: &&String| adds_rows && part.step.target.unfilled.contains(column);
    if let Some(column) = error.column.as_ref().filter(unfilled) {
        return Err(part.error(DbError::Missing(format!(
            "column \"{column}\" is NOT NULL without a default, and the records have no field for it; give it a default, or \
             add the field"
        ))));
    }

    if has_savepoint {
        // Release the savepoint too: in PostgreSQL, each unreleased one uses an entry in the shared lock table.
        store
            .run("ROLLBACK TO SAVEPOINT part; RELEASE SAVEPOINT part")
            .await?;
    }
    Ok(Some(error))
}
