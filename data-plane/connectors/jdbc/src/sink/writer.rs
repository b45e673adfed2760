//! Writes the steps of a batch. If a row is rejected, the batch is written again by [`super::isolation`].

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_connect::{ConnectorError, Topic};
use towpath_java_time::zone::Zone;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::store::{Part, Step, Store, WriteError};

/// The reason that a write was aborted.
#[derive(Debug)]
pub(crate) enum BatchError {
    Db(WriteError),
    /// Another session has locked the table that these topics of the batch are written to.
    Locked {
        table: TableId,
        topics: BTreeSet<Topic>,
    },
    /// These records of the transaction, by index, need a row that is not written yet, or not deleted yet.
    Dependent {
        records: Vec<usize>,
        table: TableId,
        problem: String,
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
            Self::Locked { .. } | Self::Dependent { .. } | Self::Refused(_) => None,
        }
    }
}

/// The strategy for one attempt at a batch. If a row is rejected, the batch is retried with the next variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Expects that every row is accepted.
    Optimistic,
    /// Splits the batch until the rejected rows are alone.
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

/// Like [`begin`], and sends the statements of `locks::limits` in the same request.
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
