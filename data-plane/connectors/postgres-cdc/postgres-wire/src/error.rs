//! The client's error, and whether a new connection or a retry can fix it.

use std::fmt::Display;
use std::io;

use towpath_connect::ConnectorError;
use towpath_connect::error::ErrorKind;
use towpath_database::postgres::sqlstate;
use towpath_database::properties::PropertyError;
use towpath_database::tls;

use crate::cursor::{Cursor, DecodeError};

/// An error from the server, the network or the decoder. The message contains no password and no row.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct Error(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    kind: ErrorKind,
    message: String,
    code: Option<String>,
    key: Option<&'static str>,
}

impl Error {
    /// The SQLSTATE, if the server reported the error.
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }

    /// Whether the same operation may succeed later, on a new connection.
    pub fn is_transient(&self) -> bool {
        self.0.kind == ErrorKind::Retriable
    }

    /// The configuration key that most likely caused a failure to connect. A transient error has a key only if the host
    /// name does not exist, which is a typo in a new configuration but an outage for a running task.
    pub fn key(&self) -> Option<&'static str> {
        self.0.key
    }

    fn new(kind: ErrorKind, message: String) -> Self {
        Self(Box::new(Details {
            kind,
            message,
            code: None,
            key: None,
        }))
    }

    pub(crate) fn transient(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Retriable, message.into())
    }

    pub(crate) fn permanent(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::External, message.into())
    }

    /// Creates a permanent error that a change to `key` can fix.
    pub(crate) fn setting(key: &'static str, message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message.into()).with_key(key)
    }

    pub(crate) fn with_key(mut self, key: &'static str) -> Self {
        self.0.key = Some(key);
        self
    }

    pub(crate) fn with_context(mut self, context: impl Display) -> Self {
        self.0.message = format!("{context}: {}", self.0.message);
        self
    }

    fn with_advice(mut self, advice: &str) -> Self {
        self.0.message = format!("{}; {advice}", self.0.message);
        self
    }

    #[cold]
    pub(crate) fn unexpected(tag: u8) -> Self {
        DecodeError::Unknown("type", tag).into()
    }

    /// Classifies a failed read or write. With TLS 1.3, that is where a rejected client certificate shows.
    #[cold]
    pub(crate) fn from_io(error: &io::Error) -> Self {
        match tls::certificate_rejection(error) {
            Some(reason) => Self::setting(
                "database.sslcert",
                format!(
                    "the server rejected the client certificate ({reason}); check `database.sslcert` and `database.sslkey`"
                ),
            ),
            None => Self::transient(format!("lost the connection to PostgreSQL: {error}")),
        }
    }

    /// Adds advice to an error that the server reported during login.
    pub(crate) fn during_login(mut self) -> Self {
        // PgBouncer reports all of its errors as protocol violations.
        let is_from_pooler = |words| self.code() == Some("08P01") && self.0.message.contains(words);
        let (key, advice) = match self.code().unwrap_or_default() {
            code if code == "28P01" || is_from_pooler("authentication failed") => (
                "database.password",
                "check `database.user` and `database.password`",
            ),
            "28000" => (
                "database.user",
                "check `database.user`, `database.sslmode`, the client certificate and the server's `pg_hba.conf`",
            ),
            code if code == "3D000" || is_from_pooler("no such database") => {
                ("database.dbname", "check `database.dbname`")
            }
            "42501" => (
                "database.user",
                "the user needs the CONNECT privilege on the database, and the REPLICATION attribute to read changes",
            ),
            _ if is_from_pooler("unsupported startup parameter") => (
                "database.hostname",
                "connect to PostgreSQL directly, not through a connection pooler",
            ),
            "53300" => return self.with_advice("close other connections, or raise the limit on the server"),
            _ => return self,
        };
        self.0.kind = ErrorKind::Config;
        self.with_key(key).with_advice(advice)
    }
}

/// The fields of an `ErrorResponse` or `NoticeResponse`.
#[derive(Default)]
pub(crate) struct Report {
    severity: String,
    code: String,
    message: String,
    detail: String,
    hint: String,
}

impl Report {
    #[cold]
    pub(crate) fn parse(body: &[u8]) -> Self {
        let (mut report, mut cursor) = (Self::default(), Cursor(body));
        while let (Ok(field), Ok(text)) = (cursor.u8(), cursor.terminated()) {
            let target = match field {
                b'V' => &mut report.severity,
                b'C' => &mut report.code,
                b'M' => &mut report.message,
                b'D' => &mut report.detail,
                b'H' => &mut report.hint,
                _ => continue,
            };
            // Errors during login are in the server's encoding.
            *target = String::from_utf8_lossy(text).into_owned();
        }
        report
    }

    /// Whether the server closes the connection after this error.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(self.severity.as_str(), "FATAL" | "PANIC")
    }

    pub(crate) fn log(&self) {
        if self.severity == "WARNING" {
            tracing::warn!(code = self.code, "PostgreSQL warns: {}", self.message);
        } else {
            tracing::debug!(code = self.code, "PostgreSQL notes: {}", self.message);
        }
    }

    fn is_transient(&self) -> bool {
        match self.code.as_str() {
            // A wrong `wal_level` or an invalidated slot, no free slot, and a statement in a failed transaction.
            "55000" | "53400" | "25P02" => false,
            code => sqlstate::is_disconnected(code) || sqlstate::is_transient(code),
        }
    }
}

impl From<Report> for Error {
    fn from(report: Report) -> Self {
        let mut message = format!("{} (SQLSTATE {})", report.message, report.code);
        // The details of data errors and constraint violations quote the row.
        let may_quote_row = report.code.starts_with("22") || report.code.starts_with("23");
        for (label, text) in [("detail", &report.detail), ("hint", &report.hint)] {
            if !text.is_empty() && !may_quote_row {
                message = format!("{message}; {label}: {}", text.trim_end_matches('.'));
            }
        }
        let mut error = if report.is_transient() {
            Self::transient(message)
        } else {
            Self::permanent(message)
        };
        error.0.code = Some(report.code);
        error
    }
}

impl From<DecodeError> for Error {
    #[cold]
    fn from(error: DecodeError) -> Self {
        Self::permanent(format!(
            "a message from the server {error}; check that the server is PostgreSQL"
        ))
    }
}

impl From<PropertyError> for Error {
    fn from(error: PropertyError) -> Self {
        let key = match error.property {
            Some("sslrootcert") => "database.sslrootcert",
            Some("sslcert") => "database.sslcert",
            Some("sslkey") => "database.sslkey",
            _ => "database.sslmode",
        };
        Self::setting(key, error.message)
    }
}

impl From<Error> for ConnectorError {
    fn from(error: Error) -> Self {
        Self::new(error.0.kind, error.0.message)
    }
}
