//! Request errors, shared by the REST and gRPC clients.

use std::time::Duration;

use percent_encoding::percent_decode;
use towpath_types::ErrorCode;

use crate::args::durations;
use crate::kafka_connect_text;
use crate::untrusted_text::sanitize_line;

/// Text that appears in rustls' error message when the server's reply is not TLS.
const NOT_TLS: &str = "InvalidContentType";
/// The start of a sentence in validation errors that refers to a REST endpoint, which does not help kcctl users.
const ENDPOINT_ADVICE: &str = "You can also find the above list of errors at the endpoint";
const UPGRADE_ADVICE: &str = "upgrade Towpath's control plane and workers, or use the kcctl of their release; `kcctl info` \
                              shows the cluster's version";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("Couldn't connect to Kafka Connect API at {url}.")]
    Connect { url: String, cause: String },
    #[error("The configured user is unauthorized to run this command.")]
    Unauthorized,
    #[error("this `towpath replicate` needs the token in {}, which kcctl cannot use from here", sanitize_line(&file.to_string_lossy()))]
    NeedsToken { file: std::path::PathBuf },
    #[error("{message}")]
    Refused {
        status: u16,
        code: Option<ErrorCode>,
        message: String,
        /// The end of `message` that says what to do, if the server has sent it separately.
        fix: Option<String>,
    },
    #[error("{url} did not answer within {}", durations::show(*.after))]
    TimedOut { url: String, after: Duration },
    #[error("the connection to {url} was lost")]
    Lost { url: String, cause: String },
    #[error("{url} did not respond like a Kafka Connect API ({what})")]
    UnexpectedResponse { url: String, what: String },
    /// The server is too old to implement the gRPC method.
    #[error("{url} did not respond like a Kafka Connect API (it has no such gRPC method: {what})")]
    NoSuchMethod { url: String, what: String },
    #[error("it did not stop within {} ({tasks} task(s) left)", durations::show(*.after))]
    StillRunning { tasks: usize, after: Duration },
    /// The operation is not available over REST.
    #[error("{what} needs Towpath's gRPC API, but {url} is a REST API")]
    NeedsGrpc { url: String, what: &'static str },
    /// The feature exists only in Towpath, not in Kafka Connect.
    #[error("{what} is only available in Towpath, but {url} is plain Kafka Connect or an older Towpath")]
    NeedsTowpath { url: String, what: &'static str },
    #[error("{url} has no pipelines API: it is plain Kafka Connect or an older Towpath")]
    NoPipelines { url: String },
    #[error("the server is too old for {what}")]
    ServerTooOld { what: &'static str },
}

impl ApiError {
    /// Creates an error from the HTTP status and message of an error response that has no code.
    pub(crate) fn refused(status: u16, message: &str) -> Self {
        Self::from_response(status, None, message)
    }

    /// Creates an error from an error response. Its message is interpreted only if it has no code.
    pub(super) fn from_response(status: u16, code: Option<ErrorCode>, message: &str) -> Self {
        if status == 401 {
            return Self::Unauthorized;
        }
        let lines: Vec<&str> = message
            .lines()
            .filter(|line| !line.starts_with(ENDPOINT_ADVICE))
            .collect();
        Self::Refused {
            status,
            code: code.or_else(|| kafka_connect_text::response_code(status, message)),
            message: lines.join("\n"),
            fix: None,
        }
    }

    /// Adds the value of the response's [`ErrorCode::FIX_HEADER`].
    pub(super) fn with_fix_header(mut self, header: Option<&[u8]>) -> Self {
        if let Self::Refused { fix, .. } = &mut self {
            *fix = header.map(|encoded| percent_decode(encoded).decode_utf8_lossy().into_owned());
        }
        self
    }

    pub(crate) fn has_code(&self, wanted: ErrorCode) -> bool {
        matches!(self, Self::Refused { code: Some(code), .. } if *code == wanted)
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Refused { status: 403, .. })
    }

    pub(crate) fn already_exists(&self) -> bool {
        self.has_code(ErrorCode::AlreadyExists)
    }

    /// Whether the request was rejected because of a rebalance or a concurrent change. It is safe to retry.
    pub(super) fn is_rebalancing(&self) -> bool {
        self.has_code(ErrorCode::ConcurrentChange)
    }

    /// Whether the error may be transient, for example during a leader change or a server restart.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Refused { status, .. } => *status >= 500,
            Self::Connect { .. } | Self::TimedOut { .. } | Self::Lost { .. } => true,
            _ => false,
        }
    }

    /// Whether another node of the cluster might have answered.
    pub(super) fn is_node_unavailable(&self) -> bool {
        match self {
            Self::Refused { status, .. } => matches!(status, 502..=504) && !self.lacks_worker(),
            _ => self.is_transient(),
        }
    }

    /// Whether no worker was available for the request, or its worker was lost.
    pub(crate) fn lacks_worker(&self) -> bool {
        self.has_code(ErrorCode::NoWorker)
    }

    /// Whether the URL asks for TLS, but the port does not use it.
    pub(crate) fn is_plaintext_port(&self) -> bool {
        matches!(self, Self::Connect { cause, .. } if cause.contains(NOT_TLS))
    }

    pub(crate) fn is_unknown_class(&self) -> bool {
        self.has_code(ErrorCode::UnknownClass)
    }

    /// The fix in Towpath's unknown-class error: how to install the class, or why it was not loaded.
    pub(crate) fn class_advice(&self) -> Option<String> {
        let Self::Refused { fix, .. } = self else {
            return None;
        };
        fix.as_deref().map(sanitize_line)
    }

    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Connect { .. } if self.is_plaintext_port() => {
                Some("this port does not use TLS; start the URL with `http://` or `grpc://`".into())
            }
            Self::Lost { url, cause } if url.starts_with("http") => Some(format!(
                "{cause}; try again, or if this is Towpath's gRPC port, start the URL with `{}://`",
                if url.starts_with("https") { "grpcs" } else { "grpc" }
            )),
            Self::Connect { cause, .. } => Some(format!(
                "{cause}; start the cluster, or choose another with `--cluster URL` or `--context NAME`"
            )),
            Self::Unauthorized => Some(
                "set user and password with `kcctl config set-context NAME --username USER --password PASSWORD`, or use `--token` or `--client-cert` there".into(),
            ),
            Self::NeedsToken { .. } => Some(
                "run kcctl on its machine, as its user, with a `--cluster` URL on 127.0.0.1; or pass the file's first line to \
                 `kcctl config set-context NAME --cluster URL --token TOKEN`".into(),
            ),
            Self::TimedOut { .. } => Some("give it more time with `--timeout`, for example `--timeout 5m`".into()),
            Self::Lost { cause, .. } => Some(format!("{cause}; try again, and check the URL of the cluster if that does not help")),
            Self::StillRunning { .. } => Some(
                "`kcctl describe connector` shows the state of its tasks; wait longer with `--timeout`, or not at \
                 all with `--no-wait`"
                    .into(),
            ),
            Self::UnexpectedResponse { .. } => Some("check the URL of the cluster, `kcctl config current-context` shows it".into()),
            Self::NeedsGrpc { .. } => Some(
                "use `--cluster grpc://HOST:7083` with the host of a control plane node; an HTTP/1 proxy, plain Kafka Connect and a worker of an older Towpath cannot do it".into(),
            ),
            Self::NeedsTowpath { .. } => Some(format!(
                "`kcctl describe connector NAME` shows states, errors and workers of any Kafka Connect; the rest is in the \
                 logs of these workers. If this is Towpath, {UPGRADE_ADVICE}"
            )),
            Self::NoSuchMethod { .. } => Some(format!(
                "check the URL of the cluster, `kcctl config current-context` shows it. If it is right, {UPGRADE_ADVICE}"
            )),
            Self::NoPipelines { .. } | Self::ServerTooOld { .. } => Some(UPGRADE_ADVICE.into()),
            Self::Refused { .. } => None,
        }
    }
}

/// Maps a not-found error to `None`.
pub(crate) fn if_found<T>(answer: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match answer {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

/// The innermost cause of an error.
pub(super) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REBALANCE: &str = "Request cannot be completed because a rebalance is expected";

    #[test]
    fn errors_of_kafka_connect_are_recognized_by_their_text() {
        for (status, message, code) in [
            (409, "Connector a already exists", ErrorCode::AlreadyExists),
            (404, "HTTP 404 Not Found", ErrorCode::UnknownRoute),
        ] {
            assert!(ApiError::refused(status, message).has_code(code), "{message}");
        }
    }

    #[test]
    fn code_decides_whatever_the_message_says() {
        let conflict = |code, message| ApiError::from_response(409, ErrorCode::from_name(code), message);
        assert!(!conflict("run-rejected", "reworded").is_rebalancing());
        assert!(!conflict("code-of-a-later-release", REBALANCE).is_rebalancing());
        assert!(conflict("already-exists", "reworded").already_exists());
        assert!(conflict("concurrent-change", "a change already exists").is_rebalancing());
    }

    #[test]
    fn only_rebalance_errors_are_classified_as_rebalancing() {
        assert!(
            ApiError::refused(
                409,
                "Cannot complete request momentarily due to no known leader URL"
            )
            .is_rebalancing()
        );
        assert!(ApiError::refused(500, REBALANCE).is_rebalancing());
        assert!(!ApiError::refused(409, "Connector orders already exists").is_rebalancing());
        assert!(!ApiError::refused(500, "Request timed out").is_rebalancing());
        assert!(!ApiError::refused(401, "").is_rebalancing());
    }

    #[test]
    fn error_message_omits_the_validate_endpoint_hint() {
        let message = "Connector configuration is invalid and contains the following 1 error(s):\nMissing `topic`\n\
                       You can also find the above list of errors at the endpoint \
                       `/connector-plugins/{connectorType}/config/validate`";
        assert_eq!(
            ApiError::refused(400, message).to_string(),
            "Connector configuration is invalid and contains the following 1 error(s):\nMissing `topic`"
        );
    }
}
