//! Errors for requests that get no response from the search engine.

use towpath_connect::ConnectorError;
use towpath_http_client::FailureKind;

/// The reason a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("search engine {address} {problem}")]
    Connection {
        address: String,
        problem: &'static str,
        kind: FailureKind,
        #[source]
        source: Option<reqwest::Error>,
    },
    /// The AWS credentials are unavailable or have expired.
    #[error("{message}")]
    Login { message: String, is_transient: bool },
}

impl TransportError {
    pub(super) fn from_reqwest(address: String, error: reqwest::Error) -> Self {
        let kind = FailureKind::from_error(&error);
        Self::Connection {
            address,
            problem: kind.description(),
            kind,
            // Remove the URL from the error, because it may contain a password.
            source: Some(error.without_url()),
        }
    }

    pub(super) fn no_address() -> Self {
        Self::Connection {
            address: String::new(),
            problem: "has no address",
            kind: FailureKind::InvalidRequest,
            source: None,
        }
    }

    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connection { kind, .. } => kind.is_transient(),
            Self::Login { is_transient, .. } => *is_transient,
        }
    }

    /// Whether the request was sent but timed out. A retry then needs a longer timeout.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self,
            Self::Connection {
                kind: FailureKind::TimedOut,
                ..
            }
        )
    }

    /// Whether the server certificate was rejected.
    pub fn is_untrusted(&self) -> bool {
        matches!(
            self,
            Self::Connection {
                kind: FailureKind::Untrusted,
                ..
            }
        )
    }

    /// Converts the error for callers that do not retry on their own.
    pub fn into_error(self) -> ConnectorError {
        let message = if self.is_transient() {
            return ConnectorError::retriable("the search engine cannot be reached").with_source(self);
        } else if matches!(self, Self::Login { .. }) {
            "cannot log in to the search engine"
        } else if self.is_untrusted() {
            "cannot verify the search engine's identity; check its certificate and the TLS settings"
        } else {
            "cannot send a request to the search engine; check the connection settings"
        };
        ConnectorError::external(message).with_source(self)
    }
}
