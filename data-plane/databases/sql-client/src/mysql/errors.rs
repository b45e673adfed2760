//! Classifies MySQL client and server errors.

use mysql_async::{DriverError, Error, IoError};
use towpath_database::mysql::codes::{is_disconnected, is_transient};
use towpath_database::tls;

use crate::error::{BoxError, DbError};

/// Classifies an error that occurred while connecting. `denied` is the advice for a rejected login.
pub(super) fn while_connecting(error: Error, database: &str, denied: String) -> DbError {
    let advice = match &error {
        Error::Server(server) => match server.code {
            // Variants of "access denied", and "password required".
            1044 | 1045 | 1698 | 3118 | 4151 => return DbError::login(database, denied, cause(error)),
            // `max_connections`, `max_user_connections`, and an account's own limits.
            1040 | 1203 | 1226 => return DbError::connection_limit(database, cause(error)),
            1049 => Some("it has no such database; check `connection.url`".to_owned()),
            1298 => Some(
                "the server does not know the session time zone; load its time zone tables (`mariadb-tzinfo-to-sql`, \
                 `mysql_tzinfo_to_sql`), or give an offset such as `+02:00`"
                    .to_owned(),
            ),
            _ if is_transient(server.code, &server.state) => None,
            _ => Some("it refuses the connection".to_owned()),
        },
        Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            Some("it has no TLS; enable it, or with a password login, set the connection property `sslMode` to `DISABLED`".to_owned())
        }
        Error::Driver(DriverError::ConnectionClosed) => None,
        Error::Driver(error) => Some(advice_on_login(error)),
        Error::Io(_) if tls::is_certificate_error(&error) => Some(
            "its certificate is not trusted; check `sslMode` and the name of the host, and set `serverSslCert` to the \
             CA that signed it"
                .to_owned(),
        ),
        Error::Io(_) | Error::Other(_) | Error::Url(_) => None,
    };
    DbError::not_connected(database, advice, cause(error))
}

/// Explains how to change the account so that this client can authenticate.
fn advice_on_login(error: &DriverError) -> String {
    let other = "switch it to password authentication, such as `IDENTIFIED VIA ed25519` in MariaDB or `IDENTIFIED WITH \
         caching_sha2_password` in MySQL";
    match error {
        DriverError::UnknownAuthPlugin { name } if name.contains("gssapi") || name.contains("kerberos") => {
            format!("the account requires Kerberos authentication (`{name}`), which is not supported; {other}")
        }
        DriverError::UnknownAuthPlugin { name } => {
            format!("the account requires the authentication plugin `{name}`, which is not supported; {other}")
        }
        DriverError::CleartextPluginDisabled => {
            "the account requires a cleartext password, which is only sent over TLS; set the connection property \
             `sslMode` to `REQUIRED`"
                .to_owned()
        }
        DriverError::MysqlOldPasswordDisabled => {
            format!(
                "the account's password uses the insecure hash from before MySQL 4.1; {other}"
            )
        }
        _ => "the login does not work with this client".to_owned(),
    }
}

/// Classifies an error that occurred while a statement was running.
pub fn while_running(error: Error, database: &str) -> DbError {
    match &error {
        Error::Server(server) if is_disconnected(server.code, &server.state) => lost(error, database),
        Error::Server(server) if is_transient(server.code, &server.state) => DbError::Busy(cause(error)),
        Error::Server(_) => DbError::Statement(cause(error)),
        Error::Driver(DriverError::StmtParamsMismatch { .. } | DriverError::MixedParams | DriverError::Params(_)) => {
            DbError::Setting(
                "`query` or `query.suffix` has a parameter, such as `?`, for which the connector has no value; remove \
                 that condition, because `mode` already selects the new rows"
                    .to_owned(),
            )
        }
        Error::Driver(_) | Error::Io(_) | Error::Other(_) | Error::Url(_) => lost(error, database),
    }
}

pub fn lost(error: Error, database: &str) -> DbError {
    DbError::lost(database, cause(error))
}

/// Returns the innermost error, which has the most specific message.
fn cause(error: Error) -> BoxError {
    match error {
        Error::Server(server) => server.into(),
        Error::Io(IoError::Io(error)) => error.into(),
        // Drop the source chain, which only repeats the message.
        Error::Io(IoError::Tls(error)) => error.to_string().into(),
        Error::Driver(error) => error.into(),
        Error::Other(error) => error,
        Error::Url(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use mysql_async::ServerError;

    use super::*;
    use crate::error::Remedy;

    fn server(code: u16, state: &str) -> Error {
        Error::Server(ServerError {
            code,
            message: "no".to_owned(),
            state: state.to_owned(),
        })
    }

    #[test]
    fn server_errors_are_classified_as_retry_reconnect_or_fail() {
        for (code, state, remedy) in [
            (1053, "08S01", Remedy::Reconnect),
            (1927, "70100", Remedy::Reconnect),
            (1205, "HY000", Remedy::Retry),
            (1213, "40001", Remedy::Retry),
            (1412, "HY000", Remedy::Retry),
            (1615, "HY000", Remedy::Retry),
            (1461, "42000", Remedy::Retry),
            (1021, "HY000", Remedy::Retry),
            (1135, "HY000", Remedy::Retry),
            (3572, "HY000", Remedy::Retry),
            (3168, "HY000", Remedy::Reconnect),
            (1047, "08S01", Remedy::Reconnect),
            (1317, "70100", Remedy::Retry),
            (1146, "42S02", Remedy::Fail),
            (1064, "42000", Remedy::Fail),
            (1054, "42S22", Remedy::Fail),
        ] {
            assert_eq!(while_running(server(code, state), "d").remedy(), remedy, "{code}");
        }

        let closed = Error::Driver(DriverError::ConnectionClosed);
        assert_eq!(while_running(closed, "d").remedy(), Remedy::Reconnect);
    }

    #[test]
    fn access_denied_is_fatal_and_too_many_connections_is_retriable() {
        for (code, state, remedy) in [
            (1045, "28000", Remedy::Fail),
            (1044, "42000", Remedy::Fail),
            (1049, "42000", Remedy::Fail),
            (1040, "08004", Remedy::Reconnect),
            (1053, "08S01", Remedy::Reconnect),
        ] {
            let error = while_connecting(server(code, state), "d", String::new());
            assert_eq!(error.remedy(), remedy, "{code}");
        }
        let full = while_connecting(server(1226, "42000"), "d", String::new());
        assert!(full.is_transient_at_start() && full.to_string().contains("connection limit"));

        let denied = crate::error::access_denied(Some("app"));
        let message = while_connecting(server(1045, "28000"), "mysql://h:1/d", denied).to_string();
        assert_eq!(
            message,
            "could not connect to mysql://h:1/d: access was denied for user \"app\"; check `connection.user` and \
             `connection.password`"
        );
    }
}
