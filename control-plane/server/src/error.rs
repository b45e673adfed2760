//! Request errors, shared by the REST and gRPC APIs. `Display` is the message for a REST caller, in Kafka Connect's
//! wording where one exists. The source error is only logged.

use std::time::Duration;

use http::StatusCode;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use towpath_raft::{NotReplicating, StoreError};
use towpath_types::{Chain, ErrorCode};

const ESCAPED_IN_HEADER: &AsciiSet = &CONTROLS.add(b'%');
/// Proxies limit a response's headers, often to 4 KiB in total.
const MAX_FIX_HEADER_BYTES: usize = 2048;

/// The `Retry-After` delay of a 503 response.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("Connector {0} not found")]
    ConnectorNotFound(String),
    #[error("No status found for connector {0}")]
    NoConnectorStatus(String),
    #[error("No status found for task {0}")]
    NoTaskStatus(String),
    /// The connector of a pause, resume or stop request does not exist.
    #[error("Unknown connector {0}")]
    UnknownConnector(String),
    /// The connector of a restart request does not exist.
    #[error("Unknown connector: {0}")]
    NothingToRestart(String),
    #[error("Unknown task: {0}")]
    UnknownTask(String),
    #[error("Status for connector {0} not found")]
    NoStatusToRestart(String),
    #[error("Unknown plugin {0}.")]
    UnknownPlugin(String),
    #[error(
        "Invalid plugin class {0}. Valid types are sink, source, converter, header_converter, transformation, predicate."
    )]
    UnsupportedPluginKind(String),
    /// The name is the abstract outer class of a transform that has `$Key` and `$Value` variants.
    #[error("Instantiation error")]
    AbstractPlugin,
    #[error("Invalid version specification: {0}")]
    InvalidVersionRange(String),
    #[error("Worker {0} not found: it is not registered, or its lease has run out")]
    WorkerNotFound(String),
    #[error("Logger {0} not found.")]
    UnknownLogger(String),
    #[error("invalid log level '{0}'.")]
    InvalidLogLevel(String),
    #[error("Connector {0} already exists")]
    AlreadyExists(String),
    #[error(
        "Cannot complete request momentarily due to stale configuration (typically caused by a concurrent config \
         change)"
    )]
    ConcurrentChange,
    #[error("another backfill request for connector {0} is in progress; try again")]
    BackfillInProgress(String),
    #[error(
        "Connector name configuration ({configured}) doesn't match connector name in the URL ({requested})"
    )]
    NameMismatch { configured: String, requested: String },
    #[error("Connector config {shown} contains no connector type")]
    NoConnectorType { shown: String },
    #[error("Included connector type {included} does not match request type {requested}")]
    TypeMismatch { included: String, requested: String },
    #[error(
        "Failed to find any class that implements Connector and which name matches {class}, available connectors \
         are: {available}. {advice}"
    )]
    ClassNotFound {
        class: String,
        available: String,
        advice: String,
    },
    #[error(
        "Connector configuration is invalid and contains the following {count} error(s):\n{}\n\
         You can also find the above list of errors at the endpoint `/connector-plugins/{{connectorType}}/config/validate`",
        .lines.join("\n")
    )]
    InvalidConfig { count: i32, lines: Vec<String> },
    #[error(
        "Plugin {class} not found that matches the version range {range}, available versions: [{available}]"
    )]
    NoSuchPluginVersion {
        class: String,
        range: String,
        available: String,
    },
    #[error("Partitions / offsets need to be provided for an alter offsets request")]
    NoOffsetsGiven,
    #[error(
        "Connectors must be in the STOPPED state before their offsets can be modified. This can be done for the specified \
         connector by issuing a 'PUT' request to the '/connectors/{0}/stop' endpoint"
    )]
    NotStopped(String),
    #[error("Task {unit} has not stopped yet, so the offsets cannot be changed: try again in a moment")]
    StillStopping { unit: String },
    /// A pipeline could not be deleted. The status is not 409, because clients of Kafka Connect would retry that.
    #[error("Pipeline {name} was not deleted: {reason}")]
    PipelineNotDeleted { name: String, reason: String },
    /// A rejection with its own status and message, usually from a worker.
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
    /// An error with a code that its variant does not imply. See [`Self::with_code`].
    #[error("{error}")]
    Coded {
        code: ErrorCode,
        fix: String,
        error: Box<Self>,
    },
    #[error(
        "No worker is connected to handle the request: start a worker whose `control.plane.endpoints` point to this \
         control plane, and try again"
    )]
    NoWorker,
    #[error("The worker that should handle the request is gone or busy: try again")]
    WorkerGone,
    #[error("This node of the control plane is not the leader{}: send the request to the leader, or try again", at(.leader.as_deref()))]
    NotLeader { leader: Option<String> },
    #[error(
        "This node of the control plane is not the leader and cannot reach one{}: try again. If most nodes are lost for good, \
         stop this one and save its state with `towpath-control-plane --export-backup FILE`",
        last_known(.leader.as_deref())
    )]
    LeaderUnreachable { leader: Option<String> },
    #[error(transparent)]
    NotReplicating(NotReplicating),
    #[error(
        "The connection to the leader of the control plane was lost before it answered, so the change may or may not \
         have been applied: check the current state before you try again"
    )]
    LeaderLost,
    #[error(
        "The path of the request cannot be forwarded to the leader of the control plane ({0}): shorten it, or send the \
         request directly to the leader"
    )]
    NotForwardable(http::uri::InvalidUri),
    /// The group's members could not be changed.
    #[error("{0}")]
    Members(StoreError),
    #[error("{0}")]
    TooLarge(StoreError),
    #[error("The control plane cannot take requests at the moment: try again")]
    Unavailable(#[source] StoreError),
    #[error("The control plane is busy with too many requests: try again")]
    Overloaded,
    #[error("Request timed out")]
    TimedOut,
    #[error(
        "The control plane could not answer the request because of an internal error; its log has the details"
    )]
    Internal(#[source] Box<dyn std::error::Error + Send + Sync>),
}

fn at(leader: Option<&str>) -> String {
    match leader {
        Some(leader) => format!(", {leader} is"),
        None => ", and none is known yet".to_owned(),
    }
}

fn last_known(leader: Option<&str>) -> String {
    leader.map_or_else(String::new, |leader| format!(" (the last one was {leader})"))
}

impl ApiError {
    /// Gives an error the code that clients act on. Its status and message stay.
    pub(crate) fn with_code(self, code: impl Into<Option<ErrorCode>>) -> Self {
        self.with_code_and_fix(code.into(), String::new())
    }

    /// Like [`Self::with_code`], for an error whose message ends with `fix`.
    pub(crate) fn with_code_and_fix(self, code: Option<ErrorCode>, fix: String) -> Self {
        match code {
            Some(code) => Self::Coded {
                code,
                fix,
                error: Box::new(self),
            },
            None => self,
        }
    }

    /// The code for [`ErrorCode::HEADER`], if clients need more than the status to act on this error.
    pub(crate) fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Coded { code, .. } => Some(*code),
            Self::AlreadyExists(_) => Some(ErrorCode::AlreadyExists),
            Self::ConcurrentChange | Self::BackfillInProgress(_) => Some(ErrorCode::ConcurrentChange),
            Self::NoWorker | Self::WorkerGone => Some(ErrorCode::NoWorker),
            Self::ClassNotFound { .. } => Some(ErrorCode::UnknownClass),
            _ => None,
        }
    }

    /// The value for [`ErrorCode::FIX_HEADER`], if the error has a fix that fits.
    pub(crate) fn fix_header(&self) -> Option<String> {
        let (Self::Coded { fix, .. } | Self::ClassNotFound { advice: fix, .. }) = self else {
            return None;
        };
        let encoded = utf8_percent_encode(fix, ESCAPED_IN_HEADER).to_string();
        (1..=MAX_FIX_HEADER_BYTES)
            .contains(&encoded.len())
            .then_some(encoded)
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::ConnectorNotFound(_)
            | Self::NoConnectorStatus(_)
            | Self::NoTaskStatus(_)
            | Self::UnknownConnector(_)
            | Self::NothingToRestart(_)
            | Self::UnknownTask(_)
            | Self::NoStatusToRestart(_)
            | Self::UnknownPlugin(_)
            | Self::UnknownLogger(_)
            | Self::InvalidLogLevel(_)
            | Self::WorkerNotFound(_) => StatusCode::NOT_FOUND,
            Self::AlreadyExists(_) | Self::ConcurrentChange | Self::BackfillInProgress(_) => {
                StatusCode::CONFLICT
            }
            Self::NameMismatch { .. }
            | Self::NoConnectorType { .. }
            | Self::TypeMismatch { .. }
            | Self::ClassNotFound { .. }
            | Self::InvalidConfig { .. }
            | Self::UnsupportedPluginKind(_)
            | Self::InvalidVersionRange(_)
            | Self::NoSuchPluginVersion { .. }
            | Self::NoOffsetsGiven
            | Self::NotStopped(_)
            | Self::PipelineNotDeleted { .. }
            | Self::Members(_) => StatusCode::BAD_REQUEST,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotForwardable(_) => StatusCode::URI_TOO_LONG,
            Self::Refused { status, .. } => *status,
            Self::Coded { error, .. } => error.status(),
            Self::NoWorker
            | Self::StillStopping { .. }
            | Self::WorkerGone
            | Self::NotLeader { .. }
            | Self::LeaderUnreachable { .. }
            | Self::NotReplicating(_)
            | Self::LeaderLost
            | Self::Unavailable(_)
            | Self::Overloaded => StatusCode::SERVICE_UNAVAILABLE,
            Self::AbstractPlugin | Self::TimedOut | Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    pub(crate) fn code(&self) -> tonic::Code {
        match self {
            Self::TimedOut => tonic::Code::DeadlineExceeded,
            Self::ConcurrentChange | Self::BackfillInProgress(_) => tonic::Code::Aborted,
            Self::NotStopped(_) | Self::PipelineNotDeleted { .. } => tonic::Code::FailedPrecondition,
            Self::Coded { error, .. } => error.code(),
            other => code_of(other.status()),
        }
    }

    /// The message for a gRPC client. It replaces Kafka Connect's wording where that refers to the REST API.
    pub(crate) fn grpc_message(&self) -> String {
        match self {
            Self::NameMismatch {
                configured,
                requested,
            } => format!(
                "Connector name configuration ({configured}) doesn't match connector name in the request ({requested})"
            ),
            Self::InvalidConfig { count, lines } => format!(
                "Connector configuration is invalid and contains the following {count} error(s):\n{}",
                lines.join("\n")
            ),
            Self::NotStopped(name) => format!(
                "Connectors must be in the STOPPED state before their offsets can be modified. Stop connector {name} \
                 first, with `Connectors.Stop` or `kcctl stop connector`"
            ),
            Self::Coded { error, .. } => error.grpc_message(),
            other => other.to_string(),
        }
    }

    /// Whether the request had no effect because this node is not the leader.
    pub(crate) fn is_not_leader(&self) -> bool {
        matches!(self, Self::NotLeader { .. } | Self::LeaderUnreachable { .. })
    }

    /// Logs the error with its causes. The caller sees only the message; the request ID links it to the log entry.
    pub(crate) fn log(&self, request_id: &str) {
        if self.is_not_leader() {
            // Not a failure: the request is retried on another node.
            tracing::debug!(request_id, error = %Chain(self), "request not answered here");
        } else if self.status().is_server_error() {
            tracing::warn!(request_id, error = %Chain(self), "request failed");
        }
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        (self.status() == StatusCode::SERVICE_UNAVAILABLE).then_some(RETRY_AFTER)
    }
}

fn code_of(status: StatusCode) -> tonic::Code {
    match status {
        StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::URI_TOO_LONG => {
            tonic::Code::InvalidArgument
        }
        StatusCode::FORBIDDEN => tonic::Code::PermissionDenied,
        StatusCode::NOT_FOUND => tonic::Code::NotFound,
        StatusCode::CONFLICT => tonic::Code::AlreadyExists,
        StatusCode::SERVICE_UNAVAILABLE => tonic::Code::Unavailable,
        _ => tonic::Code::Internal,
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotLeader { leader, .. } => Self::NotLeader {
                leader: leader.map(|leader| leader.api_address),
            },
            StoreError::TooLarge { .. } => Self::TooLarge(error),
            StoreError::Alone { .. } | StoreError::Membership { .. } => Self::Members(error),
            StoreError::NoQuorum { .. }
            | StoreError::Overloaded
            | StoreError::NotDurable { .. }
            | StoreError::Stopped { .. } => Self::Unavailable(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_config_error_matches_the_kafka_connect_message_format() {
        let lines = vec!["Missing required configuration \"topic\" which has no default value.".to_owned()];
        let error = ApiError::InvalidConfig { count: 1, lines };
        let recorded = towpath_testkit::replay::recorded().unwrap();
        assert_eq!(recorded[53].body["message"], error.to_string());
        let lines = vec!["first".to_owned(), "second".to_owned()];
        let message = ApiError::InvalidConfig { count: 2, lines }.to_string();
        assert!(
            message.contains(" 2 error(s):\nfirst\nsecond\nYou can"),
            "{message}"
        );
        assert_eq!(
            (error.status().as_u16(), error.code()),
            (400, tonic::Code::InvalidArgument)
        );
    }

    #[test]
    fn code_is_sent_over_rest_and_grpc_and_changes_nothing_else() {
        use axum::response::IntoResponse as _;

        let invalid = || ApiError::InvalidConfig {
            count: 1,
            lines: vec!["too many".to_owned()],
        };
        let coded = || invalid().with_code(ErrorCode::OverQuota);
        assert_eq!(coded().to_string(), invalid().to_string());

        let response = crate::rest::reply::RestError::from(coded()).into_response();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
        assert_eq!(response.headers()["towpath-error-code"], "over-quota");

        let status = tonic::Status::from(coded());
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
        assert_eq!(status.message(), invalid().grpc_message());
        assert_eq!(status.metadata().get("towpath-error-code").unwrap(), "over-quota");
    }

    #[test]
    fn fix_for_an_unknown_class_is_also_sent_apart_from_the_message() {
        use axum::response::IntoResponse as _;

        let unknown = |advice: &str| ApiError::ClassNotFound {
            class: "Shop".to_owned(),
            available: String::new(),
            advice: advice.to_owned(),
        };
        let response = crate::rest::reply::RestError::from(unknown("Add `é%`.")).into_response();
        assert_eq!(response.headers()["towpath-error-fix"], "Add `%C3%A9%25`.");

        let status = tonic::Status::from(unknown("Add `é%`."));
        assert_eq!(
            status.metadata().get("towpath-error-fix").unwrap(),
            "Add `%C3%A9%25`."
        );

        assert_eq!(unknown(&"long".repeat(1000)).fix_header(), None);
    }

    #[test]
    fn retry_after_is_set_only_for_retriable_errors() {
        assert!(ApiError::NoWorker.retry_after().is_some());
        assert!(ApiError::ConcurrentChange.retry_after().is_none());
        assert_eq!(ApiError::NoWorker.code(), tonic::Code::Unavailable);
        assert_eq!(ApiError::TimedOut.code(), tonic::Code::DeadlineExceeded);
    }
}
