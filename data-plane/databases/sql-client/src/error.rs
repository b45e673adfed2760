//! Database errors, and how a connector or task reacts to them.

use tokio::time::error::Elapsed;
use towpath_connect::ConnectorError;
use towpath_database::iam::TokenError;
use towpath_database::lookup::is_unknown_host;
use towpath_database::properties::PropertyError;

use crate::url::JdbcUrl;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An error from the database or in the data that it returned. Messages contain no passwords, and no row data except
/// the values that identify the row.
#[derive(Debug, thiserror::Error)]
pub enum DbError {
    #[error(
        "could not connect to {database}: it does not answer; check `connection.url` and that the database is up"
    )]
    Unreachable {
        database: String,
        #[source]
        source: BoxError,
    },
    /// The host name does not resolve, or the database file does not exist.
    #[error(
        "could not connect to {database}: it does not answer; check `connection.url` and that the database is up"
    )]
    NotFound {
        database: String,
        #[source]
        source: BoxError,
    },
    #[error(
        "could not connect to {database}: it has reached a connection limit; close other connections, or raise the \
         limit of the server, the database or the user"
    )]
    ConnectionLimit {
        database: String,
        #[source]
        source: BoxError,
    },
    #[error("could not connect to {database}: {advice}")]
    Refused {
        database: String,
        advice: String,
        #[source]
        source: BoxError,
    },
    /// The server asked for a password, or rejected the login.
    #[error("could not connect to {database}: {advice}")]
    Login {
        database: String,
        advice: String,
        #[source]
        source: BoxError,
    },
    #[error("could not create an IAM token for the database")]
    Token(#[source] TokenError),
    #[error("lost the connection to {database}")]
    Lost {
        database: String,
        #[source]
        source: BoxError,
    },
    #[error("the database is temporarily unable to run the statement")]
    Busy(#[source] BoxError),
    #[error(
        "the database refused the statement; check that table, columns and query exist and that the user may use them"
    )]
    Statement(#[source] BoxError),
    #[error("column \"{column}\"{row} {problem}; {advice}")]
    Field {
        column: String,
        /// Text that identifies the row, shown after the column name. Empty if the row cannot be identified.
        row: String,
        problem: FieldError,
        advice: &'static str,
    },
    #[error(transparent)]
    Row(RowError),
    /// A table or column that records need does not exist. A migration may be about to create it.
    #[error("{0}")]
    Missing(String),
    #[error("{0}")]
    Setting(String),
    #[error("could not build a schema for the rows")]
    Schema(#[source] ConnectorError),
    /// Not a failure: the task has stopped consuming rows.
    #[error("the task is stopping")]
    Stopped,
    /// Not a failure: a read was ended to release its lock and snapshot.
    #[error("the read was ended early")]
    Stalled,
}

/// Why a value cannot be converted to its target type. No variant contains the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    #[error("holds a number that is too large for its type")]
    TooWide,
    #[error("holds {0}")]
    Unfit(&'static str),
}

/// The database rejected one row; other rows may be fine. The message contains none of the row's values.
#[derive(Debug, thiserror::Error)]
#[error("{}{problem}", column.as_ref().map(|column| format!("column \"{column}\": ")).unwrap_or_default())]
pub struct RowError {
    pub column: Option<String>,
    pub problem: String,
    /// Set if a record that has not been written yet may remove the cause.
    pub awaits: Option<Awaited>,
}

/// The record that may make a rejected row acceptable, or unnecessary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// That of another row, such as a parent, from any partition.
    OtherRow,
    /// A later record of the same row, which is in the same partition.
    SameRow,
}

impl RowError {
    pub fn new(column: Option<&str>, problem: impl Into<String>) -> Self {
        Self {
            column: column.map(str::to_owned),
            problem: problem.into(),
            awaits: None,
        }
    }
}

/// How to react to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Wait for the database to come back.
    Reconnect,
    /// Run the statement again, a limited number of times.
    Retry,
    /// Fail the task; an operator must intervene.
    Fail,
    /// Stop without reporting an error.
    Stop,
}

impl DbError {
    /// Creates the error for a connection that broke. `database` must not show a password.
    pub fn lost(database: impl ToString, source: impl Into<BoxError>) -> Self {
        Self::Lost {
            database: database.to_string(),
            source: source.into(),
        }
    }

    /// Creates the error for a connection attempt that took too long.
    pub fn timed_out(database: &JdbcUrl, source: Elapsed) -> Self {
        Self::Unreachable {
            database: database.to_string(),
            source: source.into(),
        }
    }

    /// Creates the error for a failed connection attempt. `advice` is `None` if the attempt reached no server.
    pub fn not_connected(database: &str, advice: Option<String>, source: BoxError) -> Self {
        let database = database.to_owned();
        match advice {
            Some(advice) => Self::Refused {
                database,
                advice,
                source,
            },
            None if is_unknown_host(source.as_ref()) => Self::NotFound { database, source },
            None => Self::Unreachable { database, source },
        }
    }

    pub(crate) fn connection_limit(database: &str, source: BoxError) -> Self {
        Self::ConnectionLimit {
            database: database.to_owned(),
            source,
        }
    }

    /// Creates the error for a login that lacked a password, or that the server rejected.
    pub(crate) fn login(database: &str, advice: String, source: BoxError) -> Self {
        Self::Login {
            database: database.to_owned(),
            advice,
            source,
        }
    }

    /// Whether the error counts as transient when a connector or task starts. `NotFound` does not, because an unknown
    /// host may be a typo. `NotFound` is retried only if an earlier connection has succeeded.
    pub fn is_transient_at_start(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::ConnectionLimit { .. } | Self::Lost { .. } | Self::Busy(_) => {
                true
            }
            Self::Token(error) => error.is_transient,
            Self::NotFound { .. }
            | Self::Refused { .. }
            | Self::Login { .. }
            | Self::Statement(_)
            | Self::Field { .. }
            | Self::Row(_)
            | Self::Missing(_)
            | Self::Setting(_)
            | Self::Schema(_)
            | Self::Stopped
            | Self::Stalled => false,
        }
    }

    pub fn remedy(&self) -> Remedy {
        match self {
            Self::Unreachable { .. }
            | Self::NotFound { .. }
            | Self::ConnectionLimit { .. }
            | Self::Lost { .. }
            | Self::Stalled => Remedy::Reconnect,
            Self::Busy(_) => Remedy::Retry,
            Self::Token(error) if error.is_transient => Remedy::Reconnect,
            Self::Refused { .. }
            | Self::Login { .. }
            | Self::Token(_)
            | Self::Statement(_)
            | Self::Field { .. }
            | Self::Row(_)
            | Self::Missing(_)
            | Self::Setting(_)
            | Self::Schema(_) => Remedy::Fail,
            Self::Stopped => Remedy::Stop,
        }
    }

    /// Converts to the runtime's error type. `attempt` describes the operation, for example `could not read table
    /// "a.b"`.
    pub fn during(self, attempt: &str) -> ConnectorError {
        let error = match self.remedy() {
            Remedy::Reconnect | Remedy::Retry | Remedy::Stop => ConnectorError::retriable(attempt),
            Remedy::Fail => match self {
                Self::Missing(_) | Self::Setting(_) => ConnectorError::config(attempt),
                Self::Field { .. } | Self::Row(_) | Self::Schema(_) => ConnectorError::data(attempt),
                _ => ConnectorError::external(attempt),
            },
        };
        error.with_source(self)
    }

    /// Removes the database's own message, which may quote the statement.
    pub fn without_statement(self) -> Self {
        let hidden = || BoxError::from("the database's message is hidden because the query is masked");
        match self {
            Self::Busy(_) => Self::Busy(hidden()),
            Self::Statement(_) => Self::Statement(hidden()),
            other => other,
        }
    }
}

impl From<PropertyError> for DbError {
    fn from(error: PropertyError) -> Self {
        Self::Setting(error.message)
    }
}

/// The advice for a login that the server rejected.
pub fn access_denied(user: Option<&str>) -> String {
    match user {
        Some(user) => format!(
            "access was denied for user \"{user}\"; check `connection.user` and `connection.password`"
        ),
        None => "a user name is required; set `connection.user`".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn unreachable_database_is_transient_at_start_but_unknown_host_is_not() {
        let lookup = "failed to lookup address information";
        for (cause, passes) in [
            (io::Error::from(io::ErrorKind::ConnectionRefused), true),
            (io::Error::from(io::ErrorKind::TimedOut), true),
            (
                io::Error::other(format!("{lookup}: Temporary failure in name resolution")),
                true,
            ),
            (io::Error::other(format!("{lookup}: Try again")), true),
            (
                io::Error::other(format!("{lookup}: Name or service not known")),
                false,
            ),
        ] {
            let text = cause.to_string();
            let error = DbError::not_connected("mysql://h:1/d", None, cause.into());
            assert_eq!(error.is_transient_at_start(), passes, "{text}");
            assert_eq!(
                error.remedy(),
                Remedy::Reconnect,
                "a running reader waits: {text}"
            );
        }
    }
}
