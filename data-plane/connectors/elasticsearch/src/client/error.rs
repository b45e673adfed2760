//! Errors for requests that get no response.

use std::error::Error as StdError;

use towpath_connect::ConnectorError;

/// The reason a request got no response.
#[derive(Debug, thiserror::Error)]
#[error("search engine {address} {problem}")]
pub(crate) struct TransportError {
    address: String,
    problem: &'static str,
    kind: Kind,
    #[source]
    source: Option<reqwest::Error>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The search engine is unreachable but may recover.
    Unreachable,
    TimedOut,
    /// The server certificate is not trusted. An operator has to fix this.
    Untrusted,
    /// The request could not be built.
    Unusable,
}

impl TransportError {
    pub(super) fn from_reqwest(address: String, error: reqwest::Error) -> Self {
        let (kind, problem) = if is_untrusted(&error) {
            (Kind::Untrusted, "shows a certificate that is not trusted")
        } else if error.is_builder() {
            (Kind::Unusable, "cannot be sent this request")
        } else if error.is_timeout() && !error.is_connect() {
            (Kind::TimedOut, "timed out")
        } else if error.is_connect() {
            (Kind::Unreachable, "cannot be connected to")
        } else {
            (Kind::Unreachable, "closed the connection unexpectedly")
        };
        Self {
            address,
            problem,
            kind,
            // The URL may contain a password.
            source: Some(error.without_url()),
        }
    }

    pub(super) fn no_address() -> Self {
        Self {
            address: String::new(),
            problem: "has no address",
            kind: Kind::Unusable,
            source: None,
        }
    }

    /// Whether the error is transient, so the request should be retried.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.kind, Kind::Unreachable | Kind::TimedOut)
    }

    /// Whether the request was sent but timed out, so a retry needs a longer timeout.
    pub(crate) fn is_timeout(&self) -> bool {
        self.kind == Kind::TimedOut
    }

    /// Whether the server certificate was rejected.
    pub(crate) fn is_untrusted(&self) -> bool {
        self.kind == Kind::Untrusted
    }

    /// Converts the error for callers that do not retry on their own.
    pub(crate) fn into_error(self) -> ConnectorError {
        let message = if self.is_transient() {
            return ConnectorError::retriable("the search engine cannot be reached").with_source(self);
        } else if self.is_untrusted() {
            "cannot verify the search engine's identity; check its certificate and the TLS settings"
        } else {
            "cannot send a request to the search engine; check the connection settings"
        };
        ConnectorError::external(message).with_source(self)
    }
}

fn is_untrusted(error: &(dyn StdError + 'static)) -> bool {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        return matches!(tls, rustls::Error::InvalidCertificate(_));
    }
    // `io::Error::source` skips the wrapped error and returns that error's source, so unwrap it explicitly.
    let hidden = error
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    hidden.is_some_and(|hidden| is_untrusted(hidden)) || error.source().is_some_and(is_untrusted)
}
