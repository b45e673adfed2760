//! Limits how long a sink's statements wait for the locks of other sessions.

use crate::connection::Connection;
use crate::database::Database;
use crate::error::DbError;

const POSTGRES_LOCK_NOT_AVAILABLE: &str = "55P03";
const MYSQL_LOCK_WAIT_TIMEOUT: u16 = 1205;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// A table alteration. New queries of the table queue behind the waiting statement.
    Alteration,
    /// An alteration that has to outlast the table's running queries.
    LongAlteration { seconds: u32 },
    /// A write of rows. Only the task's other tables wait for it.
    Write,
    /// The server's own limit, for writes that a retry would duplicate.
    WriteWithoutRollback,
}

impl LockWait {
    /// Returns the statements that set the limit, each followed by a semicolon. In PostgreSQL the limit lasts for the
    /// transaction, or for the request if no transaction is open. A limit in the connection properties takes
    /// precedence.
    pub fn sql(self, connection: &Connection) -> String {
        let database = connection.url.database;
        let (scope, property, variables): (_, _, &[&str]) = match database {
            Database::Postgres => ("LOCAL", "options", &["lock_timeout"]),
            Database::MySql => (
                "SESSION",
                "sessionVariables",
                &["lock_wait_timeout", "innodb_lock_wait_timeout"],
            ),
            Database::Sqlite => return String::new(),
        };
        let limit = match (self, database == Database::Postgres) {
            // Wait just over a second, because autovacuum gives up its lock only after `deadlock_timeout`, which is one
            // second by default.
            (Self::Alteration, true) => "'1200ms'",
            (Self::Alteration, false) => "1",
            (Self::LongAlteration { seconds }, true) => &format!("'{seconds}s'"),
            (Self::LongAlteration { seconds }, false) => &seconds.to_string(),
            (Self::Write, true) => "'3s'",
            (Self::Write, false) => "3",
            (Self::WriteWithoutRollback, _) => "DEFAULT",
        };

        let unset = variables
            .iter()
            .filter(|name| !is_configured(connection, property, name));
        unset
            .map(|name| format!("SET {scope} {name} = {limit}; "))
            .collect()
    }
}

/// Whether the connection property sets the server variable.
pub(crate) fn is_configured(connection: &Connection, property: &str, variable: &str) -> bool {
    let configured = connection.properties.get(property).unwrap_or_default();
    let mut words = configured.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.any(|word| word.eq_ignore_ascii_case(variable))
}

pub fn is_timeout(error: &DbError) -> bool {
    let DbError::Busy(cause) = error else {
        return false;
    };
    let postgres = cause.downcast_ref().and_then(tokio_postgres::Error::code);
    let mysql = cause.downcast_ref::<mysql_async::ServerError>();
    postgres.is_some_and(|state| state.code() == POSTGRES_LOCK_NOT_AVAILABLE)
        || mysql.is_some_and(|error| error.code == MYSQL_LOCK_WAIT_TIMEOUT)
}
