//! Each database's implementation of the source's [`Session`].

mod mysql;
mod postgres;
mod sqlite;

use tokio::time::timeout;
use towpath_sql_client::connection::{Connection, OPEN_TIMEOUT};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;

use super::session::Session;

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
