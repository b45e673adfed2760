//! Classifies PostgreSQL client and server errors.

use tokio_postgres::Error;
use towpath_connect::error::Chain;
use towpath_database::postgres::sqlstate::{is_disconnected, is_transient};
use towpath_database::tls;

use crate::error::{BoxError, DbError};

/// Classifies an error that occurred while connecting. `denied` is the advice for a rejected login.
pub(super) fn while_connecting(error: Error, database: &str, denied: String) -> DbError {
    let advice = match error.code().map(tokio_postgres::error::SqlState::code) {
        Some(state) if state.starts_with("28") => return DbError::login(database, denied, error.into()),
        Some(state) if state.starts_with("3D") => {
            Some("it has no such database; check `connection.url`".to_owned())
        }
        Some("53300") => return DbError::connection_limit(database, error.into()),
        _ if has_message(&error, "no more connections allowed") => {
            return DbError::connection_limit(database, error.into());
        }
        _ if has_message(&error, "unsupported startup parameter") => Some(
            "a connection pooler rejects the connection properties `options` and `currentSchema`; remove them, or \
             configure the pooler to ignore them (PgBouncer's `ignore_startup_parameters`)"
                .to_owned(),
        ),
        // Connections to this database are not allowed.
        Some("55000") => Some("it refuses the connection".to_owned()),
        Some(state) if is_disconnected(state) || is_transient(state) => None,
        Some(_) => Some("it refuses the connection".to_owned()),
        None if tls::is_certificate_error(&error) => Some(
            "its certificate is not trusted; check `sslmode`, and set `sslrootcert` to the CA that signed it"
                .to_owned(),
        ),
        // Match the message, because the driver has no code for this error.
        None if Chain(&error).to_string().contains("password missing") => {
            let advice = "it asks for a password; set `connection.password`";
            return DbError::login(database, advice.to_owned(), error.into());
        }
        None => advice_on_client(&error),
    };

    let source: BoxError = match std::error::Error::source(&error) {
        // Drop the rest of the source chain, which only repeats the message.
        Some(cause) if tls::openssl_error(&error).is_some() => cause.to_string().into(),
        _ => error.into(),
    };
    DbError::not_connected(database, advice, source)
}

/// Identifies an error of PgBouncer, which uses one SQLSTATE for all of them.
fn has_message(error: &Error, start: &str) -> bool {
    let server_error = error.as_db_error();
    server_error.is_some_and(|server_error| server_error.message().starts_with(start))
}

/// Returns advice for client-side errors. They have no error code, so the message is matched.
fn advice_on_client(error: &Error) -> Option<String> {
    let words = Chain(error).to_string();
    if words.contains("unsupported authentication method") {
        return Some(
            "the server requires Kerberos (GSSAPI) or SSPI authentication, which is not supported; configure \
             `scram-sha-256` for this user in `pg_hba.conf`"
                .to_owned(),
        );
    }
    if words.contains("server does not support TLS") {
        return Some("it has no TLS; enable it, or with a password login, set the connection property `sslmode` to `disable`".to_owned());
    }
    None
}

/// Classifies an error that occurred while a statement was running.
pub fn while_running(error: Error, database: &str) -> DbError {
    match error.code().map(tokio_postgres::error::SqlState::code) {
        Some(state) if is_disconnected(state) => DbError::lost(database, error),
        // The table changed after the statement was prepared. Reconnecting prepares it again.
        Some("0A000") if has_cached_plan(&error) => DbError::lost(database, error),
        Some(state) if is_transient(state) => DbError::Busy(error.into()),
        Some(_) => DbError::Statement(error.into()),
        None => DbError::lost(database, error),
    }
}

fn has_cached_plan(error: &Error) -> bool {
    error
        .as_db_error()
        .is_some_and(|server_error| server_error.routine() == Some("RevalidateCachedQuery"))
}
