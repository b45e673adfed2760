//! Recognizes a database that rejects all writes, as a standby does until a failover promotes it.

use tokio_postgres::error::SqlState;
use towpath_connect::ConnectorError;

use crate::error::DbError;

/// The errors for `read_only`, for a read-only transaction and for a read-only storage engine.
const MYSQL_CODES: [u16; 3] = [1290, 1792, 1836];

impl DbError {
    pub fn is_read_only(&self) -> bool {
        let Self::Statement(cause) = self else {
            return false;
        };
        let postgres = cause.downcast_ref().and_then(tokio_postgres::Error::code);
        let mysql = cause.downcast_ref::<mysql_async::ServerError>();
        postgres == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
            || mysql.is_some_and(|error| MYSQL_CODES.contains(&error.code))
    }
}

/// Returns the error for a read-only database. The task must reconnect before it retries.
pub fn wait_error(attempt: &str) -> ConnectorError {
    ConnectorError::retriable(format!(
        "{attempt}: the database is read-only; promote it if it is a standby, or name the primary in `connection.url`"
    ))
}
