//! Limits how long a sink's statements wait for the locks of other sessions, and how long it can keep its own.

use crate::connection::Connection;
use crate::database::Database;
use crate::error::DbError;

const POSTGRES_LOCK_NOT_AVAILABLE: &str = "55P03";
const MYSQL_LOCK_WAIT_TIMEOUT: u16 = 1205;
/// How long a session may be idle while it holds locks.
const IDLE_SECONDS: u32 = 30;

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

/// Statements that make the server end an idle session that holds locks. A worker that freezes or loses its network
/// would otherwise block its successor for good. Each is empty, or ends with a semicolon.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdleLimit {
    /// To run before taking a lock. In PostgreSQL, it must follow `BEGIN`.
    pub set: String,
    /// To run in the request that releases the locks. MySQL's limit also applies between transactions.
    pub lift: String,
}

impl IdleLimit {
    /// A limit in the connection properties takes precedence.
    pub fn new(connection: &Connection) -> Self {
        const POSTGRES: &str = "idle_in_transaction_session_timeout";
        match connection.url.database {
            Database::Postgres if !is_configured(connection, "options", POSTGRES) => Self {
                set: format!("SET LOCAL {POSTGRES} = '{IDLE_SECONDS}s'; "),
                lift: String::new(),
            },
            Database::MySql if !is_configured(connection, "sessionVariables", "wait_timeout") => Self {
                set: format!("SET SESSION wait_timeout = {IDLE_SECONDS}; "),
                lift: "SET SESSION wait_timeout = DEFAULT; ".to_owned(),
            },
            Database::Postgres | Database::MySql | Database::Sqlite => Self::default(),
        }
    }
}

/// Whether the connection property sets the server variable.
fn is_configured(connection: &Connection, property: &str, variable: &str) -> bool {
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
