//! Decides whether a failed request concerns one table or the whole target.

use towpath_connect::ConnectorError;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, TableFault, TargetError};
use towpath_http_client::FailureKind;

use crate::keys::{PASSWORD, TLS_SCHEME, USER};
use crate::sql::literal;

pub(crate) type Result<T, E = TargetError> = std::result::Result<T, E>;

/// The messages of the sink's own [`guard`]s.
pub(crate) const FENCED: &str = "the state of the copy has changed";
pub(crate) const EMPTIED: &str = "it was emptied in the target";
pub(crate) const MISSING_ROW: &str = "the source changed a row that the copy lacks";
pub(crate) const EXPIRED_ROW: &str =
    "an update omits unchanged TOAST values, and its row has expired or is missing";

pub(crate) const STORAGE_LOST: &str = "its table was dropped or replaced in the target";

const MAX_MESSAGE_CHARS: usize = 400;
const LOGIN_ERRORS: [&str; 4] = [
    "AUTHENTICATION_FAILED",
    "REQUIRED_PASSWORD",
    "UNKNOWN_USER",
    "WRONG_PASSWORD",
];
/// The errors that concern the whole server, and therefore park no table.
const OUTAGES: [&str; 18] = [
    "ABORTED",
    "CANNOT_FSYNC",
    "CANNOT_OPEN_FILE",
    "CANNOT_READ_ALL_DATA",
    "CANNOT_SCHEDULE_TASK",
    "CANNOT_WRITE_TO_FILE_DESCRIPTOR",
    "NETWORK_ERROR",
    "NOT_ENOUGH_SPACE",
    "QUERY_WAS_CANCELLED",
    "QUERY_WITH_SAME_ID_IS_ALREADY_RUNNING",
    "QUOTA_EXCEEDED",
    "READONLY",
    "SERVER_OVERLOADED",
    "SOCKET_TIMEOUT",
    "STD_EXCEPTION",
    "SYSTEM_ERROR",
    "TOO_MANY_SIMULTANEOUS_QUERIES",
    "UNEXPECTED_END_OF_FILE",
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// ClickHouse sent no complete response.
    #[error(transparent)]
    Transport(ConnectorError),
    /// `name` is the error code's name, such as `UNKNOWN_TABLE`.
    #[error("ClickHouse reports: {message} ({name})")]
    Exception { name: String, message: String },
}

impl RequestError {
    /// Parses `Code: 1. DB::Exception: MESSAGE. (NAME) (version 1)`. Any other text is from a proxy or another service.
    pub(crate) fn from_response(status: u16, text: &str) -> Self {
        let shortened = |text: &str| text.trim().chars().take(MAX_MESSAGE_CHARS).collect::<String>();
        let parts = text.split_once("Exception: ").and_then(|(_, rest)| {
            let rest = rest.rsplit_once(" (version ").map_or(rest, |(start, _)| start);
            rest.trim_end().strip_suffix(')')?.rsplit_once(" (")
        });
        let Some((full, name)) = parts else {
            let text = shortened(text).replace(['\r', '\n'], " ");
            let message = format!("ClickHouse's address answers with HTTP status {status}: {text}");
            return Self::Transport(ConnectorError::retriable(message));
        };

        // Cut off the context after the message, because it can quote the statement, including row values.
        let ends = ["\n", ": while ", ": While ", " In scope ", " in scope "];
        let message = ends
            .iter()
            .fold(full, |text, end| text.split(end).next().unwrap_or(text));
        let mut message = shortened(message.trim_end_matches(['.', ':']));
        if let Some((_, view)) = full.split_once("while pushing to view ") {
            let view = view
                .split([' ', ':'])
                .next()
                .unwrap_or(view)
                .trim_end_matches('.');
            message = format!("materialized view {view} failed: {message}");
        }

        Self::Exception {
            name: name.to_owned(),
            message,
        }
    }

    pub(crate) fn malformed() -> Self {
        let message = "ClickHouse's response is incomplete or malformed; see the server's log";
        Self::Transport(ConnectorError::retriable(message))
    }

    pub(crate) fn is_any(&self, names: &[&str]) -> bool {
        matches!(self, Self::Exception { name, .. } if names.contains(&name.as_str()))
    }

    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Transport(_)) || self.is_any(&OUTAGES) || self.is_any(&LOGIN_ERRORS)
    }

    fn is_guard(&self, reason: &str) -> bool {
        matches!(self, Self::Exception { message, .. } if message == reason)
    }
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        let kind = FailureKind::from_error(&error);
        let address = error.url().map(|url| format!(" at {}", url.authority()));
        let what = if kind == FailureKind::NotTls {
            &format!("does not use TLS; replace `{TLS_SCHEME}://` with `clickhouse://`")
        } else {
            kind.description()
        };
        let message = format!("ClickHouse{} {what}", address.unwrap_or_default());
        let described = if kind.is_transient() {
            ConnectorError::retriable(message)
        } else {
            ConnectorError::config(message)
        };
        Self::Transport(described.with_source(error.without_url()))
    }
}

impl From<RequestError> for ConnectorError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Transport(error) => error,
            RequestError::Exception { .. } if error.is_any(&LOGIN_ERRORS) => {
                Self::config(format!("{error}; check `{USER}` and `{PASSWORD}`"))
            }
            RequestError::Exception { .. } => Self::retriable(error.to_string()),
        }
    }
}

impl From<RequestError> for TargetError {
    fn from(error: RequestError) -> Self {
        if error.is_guard(FENCED) {
            return Self::Fenced;
        }
        Self::Target(error.into())
    }
}

pub(crate) trait ForTable<T> {
    /// Attributes an error to the table, unless it concerns the whole target.
    fn for_table(self, place: &Place) -> Result<T>;
}

impl<T> ForTable<T> for Result<T, RequestError> {
    fn for_table(self, place: &Place) -> Result<T> {
        self.map_err(|error| {
            if error.is_outage() || error.is_guard(FENCED) {
                return error.into();
            }
            if let Some(reason) = [EMPTIED, MISSING_ROW]
                .iter()
                .find(|reason| error.is_guard(reason))
            {
                return diverged(place, reason).into();
            }
            if error.is_guard(EXPIRED_ROW) {
                let fix = "set `REPLICA IDENTITY FULL` on the source's table, so that updates have all values";
                return place.fault(FaultKind::Diverged, Problem::new(EXPIRED_ROW, fix)).into();
            }

            let (kind, fix) = if error.is_any(&["TOO_MANY_PARTS", "DEADLOCK_AVOIDED"]) {
                (FaultKind::Locked, "check the table's merges and running queries")
            } else if error.is_any(&["MEMORY_LIMIT_EXCEEDED", "TIMEOUT_EXCEEDED"]) {
                (FaultKind::Locked, "raise that limit, or reduce the server's load")
            } else if error.is_any(&["VIOLATED_CONSTRAINT", "ILLEGAL_DIVISION"]) {
                let fix = "fix the cause in ClickHouse; a deleted row has zeros and empty strings, so constraints and \
                           expressions must accept any row with `_deleted = 1`";
                (FaultKind::Rejected, fix)
            } else {
                (FaultKind::Rejected, "fix the cause in ClickHouse")
            };
            place.fault(kind, Problem::new(error.to_string(), fix)).into()
        })
    }
}

/// Returns an SQL condition that fails the statement with `reason` if `failure` is true, and is true otherwise.
pub(crate) fn guard(failure: &str, reason: &str) -> String {
    format!("throwIf({failure}, {}) = 0", literal(reason))
}

pub(crate) fn diverged(place: &Place, reason: &str) -> TableFault {
    place.fault(FaultKind::Diverged, Problem::new(reason, ""))
}
