//! The database-independent connection interface that the source connector and its tasks use.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;
use towpath_connect::{ConfigMap, SourceTaskContext};
use towpath_java_time::moment::Moment;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;
use twox_hash::XxHash64;

use super::fence::{Ahead, Upcoming, UpcomingTimes};
use super::rows::RowSink;
use super::settings::Selection;
use super::statement::Statement;
use super::temporal::Temporal;

/// Catalog information about a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnFacts {
    pub(crate) name: String,
    pub(crate) nullable: bool,
    pub(crate) auto_increment: bool,
}

/// A discovered table and its JDBC table type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FoundTable {
    pub(crate) kind: String,
    pub(crate) table: TableId,
}

/// The files of a PostgreSQL table and of its ID sequence. They reveal a table that was refilled between two checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdStorage {
    pub(crate) table_file: u32,
    pub(crate) sequence_file: u32,
    pub(crate) sequence_type: u32,
}

impl IdStorage {
    /// Whether the IDs were restarted. `VACUUM FULL` replaces only the table's file. Widening the IDs replaces both files,
    /// but changes the sequence's type.
    pub(crate) fn was_restarted_since(self, earlier: Self) -> bool {
        self.table_file != earlier.table_file
            && self.sequence_file != earlier.sequence_file
            && self.sequence_type == earlier.sequence_type
    }
}

/// The key with the worker's `group.id`, which the runtime adds to a task's configuration.
const CLUSTER_GROUP: &str = "towpath.cluster.group.id";

/// Identifies the sessions of a task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReaderId {
    task: u64,
    run: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    /// All runs of the task, on any worker of its cluster.
    Task,
    /// This run only.
    Run,
}

impl ReaderId {
    pub(crate) fn new(context: &SourceTaskContext, config: &ConfigMap, connection: &Connection) -> Self {
        let cluster = config.get(CLUSTER_GROUP).unwrap_or_default();
        // Include the database, because MySQL's named locks belong to the whole server.
        let database = connection.url.name.as_deref().unwrap_or_default();
        let name = format!(
            "{cluster}\0{}\0{}\0{database}",
            context.connector(),
            context.task()
        );
        Self {
            task: XxHash64::oneshot(0, name.as_bytes()),
            run: random_id(),
        }
    }

    /// The name that all sessions in `scope` share. A run's name starts with its task's.
    pub(crate) fn name(self, scope: Scope) -> String {
        match scope {
            Scope::Task => format!("{:016x}", self.task),
            Scope::Run => format!("{:016x}-{:08x}", self.task, self.run),
        }
    }
}

pub(crate) fn random_id() -> u32 {
    (RandomState::new().hash_one(0) >> 32) as u32
}

/// A database connection. Discard it after an error whose `DbError::remedy` is `Reconnect`.
#[async_trait]
pub(crate) trait Session: Send {
    /// Checks that the connection still works.
    async fn check(&mut self) -> Result<(), DbError>;

    /// Marks the session's reads, so that a later session of the task can end them.
    async fn register(&mut self, _reader: ReaderId) -> Result<(), DbError> {
        Ok(())
    }

    /// Ends the reads of earlier sessions in `scope`, and returns whether there were any. No timeout can do that, because
    /// the server cannot tell a frozen worker from backpressure.
    async fn end_earlier_reads(&mut self, _reader: ReaderId, _scope: Scope) -> Result<bool, DbError> {
        Ok(false)
    }

    /// Lists the tables of all types in the selected schemas or databases, in no particular order.
    async fn tables(&mut self, selection: &Selection) -> Result<Vec<FoundTable>, DbError>;

    /// Lists a table's columns in order. The list is empty if the table does not exist.
    async fn columns(&mut self, table: &TableId) -> Result<Vec<ColumnFacts>, DbError>;

    /// Returns the database's current time, for comparison with the `timestamps` columns of `rows`. The `rows`
    /// statement is not executed.
    async fn now(
        &mut self,
        temporal: &Temporal,
        rows: &Statement,
        timestamps: &[String],
    ) -> Result<Moment, DbError>;

    /// Returns the open transactions that may still add rows to the next read's range, or `None` if the range is known to
    /// have no committed rows. The default, for single-writer databases, reports no transactions.
    async fn ahead_of_ids(&mut self, _upcoming: &Upcoming) -> Result<Option<Ahead>, DbError> {
        Ok(Some(Ahead::default()))
    }

    /// Like [`Session::ahead_of_ids`], for the timestamp modes.
    async fn ahead_of_times(&mut self, _upcoming: &UpcomingTimes<'_>) -> Result<Option<Ahead>, DbError> {
        Ok(Some(Ahead::default()))
    }

    /// Returns `None` unless the column has a PostgreSQL sequence. `table` is the name as written in a statement.
    async fn id_storage(&mut self, _table: &str, _column: &str) -> Result<Option<IdStorage>, DbError> {
        Ok(None)
    }

    /// Runs a query whose result is one integer or null.
    async fn integer(&mut self, sql: &str) -> Result<Option<i64>, DbError>;

    /// Asks the database to validate a statement without running it.
    async fn prepare(&mut self, sql: &str) -> Result<(), DbError>;

    /// Streams all rows into the [`RowSink`] and hands it back. After dropping this future, call only
    /// [`Session::close`].
    async fn read(&mut self, statement: Statement, sink: RowSink) -> (RowSink, Result<(), DbError>);

    /// Closes the connection, even during a read, without draining the remaining rows.
    async fn close(self: Box<Self>);
}

/// Awaits a response and treats a timeout as a lost connection.
pub(crate) async fn within<T>(
    connection: &Connection,
    deadline: Duration,
    answer: impl Future<Output = Result<T, DbError>>,
) -> Result<T, DbError> {
    let answer = timeout(deadline, answer).await;
    answer.map_err(|error| DbError::lost(&connection.url, error))?
}
