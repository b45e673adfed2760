//! The error of the clients that implement a wire protocol themselves.

use std::fmt::Display;

use towpath_connect::{ConnectorError, ErrorKind};

use crate::iam::TokenError;

/// An error from the server, the network or the decoder. The message contains no password. `C` is the
/// type of the server's error codes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct ClientError<C>(Box<Details<C>>);

#[derive(Clone, Debug)]
struct Details<C> {
    kind: ErrorKind,
    message: String,
    code: Option<C>,
    key: Option<&'static str>,
}

impl ClientError<u16> {
    /// MySQL's error number, if the server reported the error.
    pub fn code(&self) -> Option<u16> {
        self.0.code
    }
}

impl ClientError<String> {
    /// PostgreSQL's SQLSTATE, if the server reported the error.
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }
}

impl<C> ClientError<C> {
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

    /// Creates an error that the server reported.
    pub fn from_server(code: C, is_transient: bool, message: String) -> Self {
        let mut error = Self::permanent(message);
        if is_transient {
            error.0.kind = ErrorKind::Retriable;
        }
        error.0.code = Some(code);
        error
    }

    pub fn transient(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Retriable, message.into())
    }

    pub fn permanent(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::External, message.into())
    }

    /// Creates a permanent error that a change to `key` can fix.
    pub fn setting(key: &'static str, message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message.into()).with_key(key)
    }

    pub fn with_key(mut self, key: &'static str) -> Self {
        self.0.key = Some(key);
        self
    }

    pub fn with_context(mut self, context: impl Display) -> Self {
        self.0.message = format!("{context}: {}", self.0.message);
        self
    }

    pub fn with_advice(mut self, advice: &str) -> Self {
        self.0.message = format!("{}; {advice}", self.0.message);
        self
    }

    /// Makes the error a permanent one that a change to `key` can fix.
    pub fn into_setting(mut self, key: &'static str) -> Self {
        self.0.kind = ErrorKind::Config;
        self.with_key(key)
    }
}

impl<C> From<ClientError<C>> for ConnectorError {
    fn from(error: ClientError<C>) -> Self {
        Self::new(error.0.kind, error.0.message)
    }
}

impl<C> From<TokenError> for ClientError<C> {
    fn from(error: TokenError) -> Self {
        if error.is_transient {
            Self::transient(error.to_string())
        } else {
            Self::setting("database.user", error.to_string())
        }
    }
}
