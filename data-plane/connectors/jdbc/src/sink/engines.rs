//! Each database's implementation of the sink's [`Store`], and of the session that `kcctl verify` reads through.

mod mysql;
mod postgres;
mod sqlite;

use tokio::time::timeout;
use towpath_connect::ConnectorError;
use towpath_connect::verify::TargetReader;
use towpath_sql_client::connection::{Connection, OPEN_TIMEOUT};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::MySqlClient;
use towpath_sql_client::postgres::PostgresClient;

use super::settings::SinkSettings;
use super::store::Store;
use super::verify::{self, Reader};
use mysql::MySqlStore;
use mysql::verify::MySqlTarget;
use postgres::verify::PostgresTarget;
use sqlite::SqliteStore;
use sqlite::verify::SqliteTarget;

pub(crate) async fn open(settings: &SinkSettings) -> Result<Box<dyn Store>, DbError> {
    let opened = timeout(OPEN_TIMEOUT, open_without_timeout(settings)).await;
    opened.map_err(|error| DbError::timed_out(&settings.connection.url, error))?
}

async fn open_without_timeout(settings: &SinkSettings) -> Result<Box<dyn Store>, DbError> {
    let connection = &settings.connection;
    Ok(match connection.url.database {
        Database::MySql => {
            let mut store = MySqlStore::open(connection).await?;
            if settings.events.keeps_source_types {
                store.use_neutral_session().await?;
            }
            Box::new(store)
        }
        Database::Postgres => Box::new(PostgresClient::open(connection).await?),
        Database::Sqlite => Box::new(SqliteStore::open(connection).await?),
    })
}

/// Opens the reader for `kcctl verify`.
///
/// # Errors
/// Fails if the sink keeps no copy by key, or if the database is unavailable.
pub(crate) async fn open_reader(settings: SinkSettings) -> Result<Box<dyn TargetReader>, ConnectorError> {
    verify::require_keyed_copy(&settings)?;
    match settings.database() {
        Database::MySql => Reader::<MySqlTarget>::open(settings).await,
        Database::Postgres => Reader::<PostgresTarget>::open(settings).await,
        Database::Sqlite => Reader::<SqliteTarget>::open(settings).await,
    }
}

/// Logs in to the database server and disconnects. SQLite has no server. The caller sets the deadline.
pub(crate) async fn test_login(connection: &Connection) -> Result<(), DbError> {
    match connection.url.database {
        Database::MySql => MySqlClient::open(connection).await?.close().await,
        Database::Postgres => PostgresClient::open(connection).await?.close().await,
        Database::Sqlite => {}
    }
    Ok(())
}
