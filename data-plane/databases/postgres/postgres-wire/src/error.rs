//! Classifies the client's errors, and adds advice to them.

use std::io;

use towpath_database::ClientError;
use towpath_database::iam::IamLogin;
use towpath_database::postgres::sqlstate;
use towpath_database::properties::PropertyError;
use towpath_database::tls;

use crate::cursor::{Cursor, DecodeError};

/// An error from the server, the network or the decoder. The message contains no password and no row.
pub type Error = ClientError<String>;

#[cold]
pub(crate) fn unexpected(tag: u8) -> Error {
    DecodeError::Unknown("type", tag).into()
}

/// Classifies a failed read or write. With TLS 1.3, a rejected client certificate is reported as such a failure.
#[cold]
pub(crate) fn from_io(error: &io::Error) -> Error {
    match tls::certificate_rejection(error) {
        Some(reason) => Error::setting(
            "database.sslcert",
            format!(
                "the server rejected the client certificate ({reason}); check `database.sslcert` and `database.sslkey`"
            ),
        ),
        None => Error::transient(format!("lost the connection to PostgreSQL: {error}")),
    }
}

pub(crate) fn is_rejected_login(error: &Error) -> bool {
    matches!(error.code(), Some("28000" | "28P01"))
}

/// Adds advice to an error that the server reported during login.
pub(crate) fn during_login(error: Error, iam: Option<&IamLogin>) -> Error {
    if let Some(iam) = iam.filter(|_| is_rejected_login(&error)) {
        return error
            .into_setting("database.user")
            .with_advice(&iam.rejection_advice())
            .with_advice("replication also needs `rds.iam_auth_for_replication=1` in the parameter group");
    }

    // PgBouncer reports all of its errors as protocol violations.
    let is_from_pooler = |words| error.code() == Some("08P01") && error.to_string().contains(words);
    let (key, advice) = match error.code().unwrap_or_default() {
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
        "53300" => return error.with_advice("close other connections, or raise the limit on the server"),
        _ => return error,
    };

    error.into_setting(key).with_advice(advice)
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
        let mut report = Self::default();
        let mut cursor = Cursor(body);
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
        // Omit the detail and hint of data errors and constraint violations, because they can quote the row.
        let may_quote_row = report.code.starts_with("22") || report.code.starts_with("23");
        for (label, text) in [("detail", &report.detail), ("hint", &report.hint)] {
            if !text.is_empty() && !may_quote_row {
                message = format!("{message}; {label}: {}", text.trim_end_matches('.'));
            }
        }
        Self::from_server(report.code.clone(), report.is_transient(), message)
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

pub(crate) fn from_property(error: PropertyError) -> Error {
    let key = match error.property {
        Some("sslrootcert") => "database.sslrootcert",
        Some("sslcert") => "database.sslcert",
        Some("sslkey") => "database.sslkey",
        _ => "database.sslmode",
    };
    Error::setting(key, error.message)
}
