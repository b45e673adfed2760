//! The client's error, and whether a new connection or a retry can fix it.

use std::fmt::Display;
use std::io;

use towpath_connect::ConnectorError;
use towpath_connect::error::ErrorKind;
use towpath_database::mysql::codes;
use towpath_database::properties::PropertyError;
use towpath_database::socket::HandshakeError;
use towpath_database::tls;

use crate::cursor::{Cursor, DecodeError, text};

pub(crate) const SSL_MODE: &str = "database.ssl.mode";
const TRUSTSTORE: &str = "database.ssl.truststore";
const KEYSTORE: &str = "database.ssl.keystore";

/// An error from the server, the network or the decoder. The message contains no password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct Error(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    kind: ErrorKind,
    message: String,
    code: Option<u16>,
    key: Option<&'static str>,
}

impl Error {
    /// The error number, if the server reported the error.
    pub fn code(&self) -> Option<u16> {
        self.0.code
    }

    /// Whether the same operation may succeed later, on a new connection.
    pub fn is_transient(&self) -> bool {
        self.0.kind == ErrorKind::Retriable
    }

    /// The configuration key that most likely caused the error. A transient error has a key only if the host name does
    /// not exist, which is a typo in a new configuration but an outage for a running task.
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

    /// Classifies a failed read or write. With TLS 1.3, that is where a rejected client certificate shows.
    #[cold]
    pub(crate) fn from_io(error: &io::Error) -> Self {
        match tls::certificate_rejection(error) {
            Some(reason) => Self::setting(
                KEYSTORE,
                format!("the server rejected the client certificate ({reason}); check `{KEYSTORE}`"),
            ),
            None => Self::transient(format!("lost the connection to the database: {error}")),
        }
    }

    /// Parses an error packet. It has no SQLSTATE if it is the server's first packet.
    #[cold]
    pub(crate) fn from_packet(packet: &[u8]) -> Self {
        let mut cursor = Cursor(packet);
        let Ok(code) = cursor.u8().and_then(|_| cursor.u16()) else {
            return DecodeError::Truncated.into();
        };
        let (state, message) = match cursor.0.split_first_chunk::<6>() {
            Some(([b'#', state @ ..], message)) => (text(state), text(message)),
            _ => (String::new(), text(cursor.0)),
        };
        // An unknown command, an oversized packet and an unsupported login have the SQLSTATE of a lost connection.
        let is_transient = codes::is_transient(code, &state) && ![1047, 1153, 1251].contains(&code);
        let kind = if is_transient {
            ErrorKind::Retriable
        } else {
            ErrorKind::External
        };
        let mut error = Self::new(kind, format!("{} (error {code})", message.trim_end_matches('.')));
        error.0.code = Some(code);
        error
    }

    /// Adds advice to an error that the server reported during login.
    pub(crate) fn during_login(mut self) -> Self {
        let (key, advice) = match self.code().unwrap_or_default() {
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
            1129 => return self.with_advice("clear the server's host cache to unblock this host"),
            1040 | 1203 | 1226 => {
                return self.with_advice("close other connections, or raise the limit on the server");
            }
            _ => return self,
        };
        self.0.kind = ErrorKind::Config;
        self.with_key(key).with_advice(advice)
    }

    /// Adds advice to an error that the server reported instead of a binlog position or an event.
    pub(crate) fn during_replication(self) -> Self {
        let code = self.code().unwrap_or_default();
        let says = |words| self.0.message.contains(words);
        if code == 4052 || (code == 1236 && says("same server_uuid/server_id")) {
            return self.with_key("database.server.id").with_advice(
                "give every connector and replica of this server a different `database.server.id`",
            );
        }
        match code {
            1045 | 1227 => self.with_key("database.user").with_advice(
                "run GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* for the user in `database.user`",
            ),
            1236 if says("max_allowed_packet") => {
                self.with_advice("the position is not the start of an event, or the binlog is damaged")
            }
            1236 => self.with_advice(
                "if the server has purged the binlog at this position or is a different server, take a new snapshot, \
                 and keep binlogs longer with `binlog_expire_logs_seconds`",
            ),
            _ => self,
        }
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

impl From<PropertyError> for Error {
    fn from(error: PropertyError) -> Self {
        let key = match error.property {
            Some("ssl.truststore") => TRUSTSTORE,
            Some("ssl.keystore") => KEYSTORE,
            _ => SSL_MODE,
        };
        Self::setting(key, error.message)
    }
}

impl From<HandshakeError> for Error {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Untrusted(_) => Self::setting(
                TRUSTSTORE,
                format!(
                    "{error}; set `{TRUSTSTORE}` to the CA that signed it, and if the host name is verified, set \
                     `database.hostname` to a name in the certificate"
                ),
            ),
            HandshakeError::Failed(_) => {
                Self::setting(SSL_MODE, format!("{error}; check the TLS settings of the server"))
            }
            HandshakeError::Lost(_) => Self::transient(error.to_string()),
        }
    }
}

impl From<Error> for ConnectorError {
    fn from(error: Error) -> Self {
        Self::new(error.0.kind, error.0.message)
    }
}
