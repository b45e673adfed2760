//! Classifies the client's errors, and adds advice to them.

use std::io;

use towpath_database::ClientError;
use towpath_database::iam::IamLogin;
use towpath_database::mysql::codes;
use towpath_database::properties::PropertyError;
use towpath_database::socket::HandshakeError;
use towpath_database::tls;

use crate::cursor::{Cursor, DecodeError, text};

pub(crate) const SSL_MODE: &str = "database.ssl.mode";
const TRUSTSTORE: &str = "database.ssl.truststore";
const KEYSTORE: &str = "database.ssl.keystore";

/// An error from the server, the network or the decoder. The message contains no password.
pub type Error = ClientError<u16>;

/// Classifies a failed read or write. With TLS 1.3, a rejected client certificate is reported as such a failure.
#[cold]
pub(crate) fn from_io(error: &io::Error) -> Error {
    match tls::certificate_rejection(error) {
        Some(reason) => Error::setting(
            KEYSTORE,
            format!("the server rejected the client certificate ({reason}); check `{KEYSTORE}`"),
        ),
        None => Error::transient(format!("lost the connection to the database: {error}")),
    }
}

/// Parses an error packet. It has no SQLSTATE if it is the server's first packet.
#[cold]
pub(crate) fn from_packet(packet: &[u8]) -> Error {
    let mut cursor = Cursor(packet);
    let Ok(code) = cursor.u8().and_then(|_| cursor.u16()) else {
        return DecodeError::Truncated.into();
    };
    let (state, message) = match cursor.0.split_first_chunk::<6>() {
        Some(([b'#', state @ ..], message)) => (text(state), text(message)),
        _ => (String::new(), text(cursor.0)),
    };
    // Treat an unknown command, an oversized packet and an unsupported login as permanent errors, although they have
    // the SQLSTATE of a lost connection.
    let is_transient = codes::is_transient(code, &state) && ![1047, 1153, 1251].contains(&code);
    let message = format!("{} (error {code})", message.trim_end_matches('.'));
    Error::from_server(code, is_transient, message)
}

pub(crate) fn is_rejected_login(error: &Error) -> bool {
    matches!(error.code(), Some(1045 | 1698))
}

/// Adds advice to an error that the server reported during login.
pub(crate) fn during_login(error: Error, iam: Option<&IamLogin>) -> Error {
    if let Some(iam) = iam.filter(|_| is_rejected_login(&error)) {
        return error
            .into_setting("database.user")
            .with_advice(&iam.rejection_advice());
    }

    let (key, advice) = match error.code().unwrap_or_default() {
        1045 | 1698 => (
            "database.password",
            "check `database.user` and `database.password`, and `database.ssl.mode` if the account requires TLS",
        ),
        1130 => (
            "database.user",
            "create an account that may connect from this host",
        ),
        1820 | 1862 => ("database.password", "set a new password with ALTER USER"),
        3118 | 4151 => (
            "database.user",
            "unlock the account with ALTER USER ... ACCOUNT UNLOCK",
        ),
        3159 => (SSL_MODE, "turn TLS on with `database.ssl.mode`"),
        1129 => return error.with_advice("clear the server's host cache to unblock this host"),
        1040 | 1203 | 1226 => {
            return error.with_advice("close other connections, or raise the limit on the server");
        }
        _ => return error,
    };
    error.into_setting(key).with_advice(advice)
}

/// Adds advice to an error that the server reported instead of a binlog position or an event.
pub(crate) fn during_replication(error: Error) -> Error {
    let code = error.code().unwrap_or_default();
    let says = |words| error.to_string().contains(words);
    if code == 4052 || (code == 1236 && says("same server_uuid/server_id")) {
        return error
            .with_key("database.server.id")
            .with_advice("give every connector and replica of this server a different `database.server.id`");
    }
    match code {
        1045 | 1227 => error.with_key("database.user").with_advice(
            "run GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* for the user in `database.user`",
        ),
        1236 if says("max_allowed_packet") => {
            error.with_advice("the position is not the start of an event, or the binlog is damaged")
        }
        1236 => error.with_advice(
            "if the server has purged the binlog at this position or is a different server, take a new snapshot, \
             and keep binlogs longer with `binlog_expire_logs_seconds`",
        ),
        _ => error,
    }
}

impl From<DecodeError> for Error {
    #[cold]
    fn from(error: DecodeError) -> Self {
        Self::permanent(format!(
            "a packet from the server {error}; check that the server is MySQL or MariaDB"
        ))
    }
}

pub(crate) fn from_property(error: PropertyError) -> Error {
    let key = match error.property {
        Some("ssl.truststore") => TRUSTSTORE,
        Some("ssl.keystore") => KEYSTORE,
        _ => SSL_MODE,
    };
    Error::setting(key, error.message)
}

pub(crate) fn from_handshake(error: HandshakeError) -> Error {
    match error {
        HandshakeError::Untrusted(_) => Error::setting(
            TRUSTSTORE,
            format!(
                "{error}; set `{TRUSTSTORE}` to the CA that signed it, and if the host name is verified, set \
                 `database.hostname` to a name in the certificate"
            ),
        ),
        HandshakeError::Failed(_) => {
            Error::setting(SSL_MODE, format!("{error}; check the TLS settings of the server"))
        }
        HandshakeError::Lost(_) => Error::transient(error.to_string()),
    }
}
