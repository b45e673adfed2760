//! The database-independent connection interface that the source connector and its tasks use.

use async_trait::async_trait;
use tokio::time::timeout;
use towpath_database::postgres::options as pgjdbc;
use towpath_java_time::moment::Moment;
use towpath_java_time::zone::Zone;
use towpath_sql_client::connection::{Connection, OPEN_TIMEOUT};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::engines::{mysql, postgres, sqlite};
use super::fence::{Ahead, Upcoming, UpcomingTimes};
use super::reused_ids::IdStorage;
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

/// A database connection. Discard it after an error whose `DbError::remedy` is `Reconnect`.
#[async_trait]
pub(crate) trait Session: Send {
    /// Checks that the connection still works.
    async fn check(&mut self) -> Result<(), DbError>;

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

pub(crate) async fn open(connection: &Connection) -> Result<Box<dyn Session>, DbError> {
    let opened = timeout(OPEN_TIMEOUT, open_without_timeout(connection)).await;
    opened.map_err(|error| DbError::timed_out(&connection.url, error))?
}

async fn open_without_timeout(connection: &Connection) -> Result<Box<dyn Session>, DbError> {
    Ok(match connection.url.database {
        Database::MySql => Box::new(mysql::MySqlSession::open(connection).await?),
        Database::Postgres => Box::new(postgres::PostgresSession::open(connection).await?),
        Database::Sqlite => Box::new(sqlite::SqliteSession::open(connection).await?),
    })
}

/// Returns the names of unknown driver properties.
pub(crate) fn unknown_properties(connection: &Connection) -> Vec<String> {
    let known: [&[&str]; 2] = match connection.url.database {
        Database::MySql => towpath_database::mysql::options::KNOWN,
        Database::Postgres => pgjdbc::KNOWN,
        Database::Sqlite => sqlite::KNOWN,
    };
    connection.properties.unknown_names(&known)
}

/// Returns a warning about a known property whose value has no effect.
pub(crate) fn property_warning(connection: &Connection, zone: Zone) -> Option<String> {
    match connection.url.database {
        Database::MySql => towpath_sql_client::mysql::options::property_warning(connection, zone),
        Database::Postgres => pgjdbc::gss_warning(&connection.properties),
        Database::Sqlite => None,
    }
}
