//! Errors from schema registry requests.

use reqwest::StatusCode;
use serde::Deserialize;
use towpath_connect::ErrorKind;
use towpath_http_client::FailureKind;
use url::Url;

/// The maximum number of characters of a response body to quote in an error.
const MAX_QUOTED_CHARS: usize = 2000;

const INCOMPATIBLE: &str = "the schema conflicts with an earlier version; lower the compatibility level in the registry, if \
                            necessary to `NONE`, once consumers can read both. The registry responded";

/// The HTTP statuses that mean the credentials were rejected, regardless of the requested resource.
const LOGIN: [StatusCode; 2] = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];

/// The names of the exceptions with which Apicurio's own API reports a missing schema. The names are needed because
/// that API's error code is only the HTTP status.
const APICURIO_MISSING: [&str; 4] = [
    "ArtifactNotFoundException",
    "ContentNotFoundException",
    "GroupNotFoundException",
    "VersionNotFoundException",
];

/// The reason a registry request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The registry is unreachable or busy, and may recover.
    #[error("schema registry {address} {problem}")]
    Unavailable {
        address: String,
        problem: String,
        #[source]
        source: Option<reqwest::Error>,
    },
    /// The registry rejected the request. Retrying gives the same result until something changes in the registry.
    #[error("{detail}")]
    Refused {
        status: StatusCode,
        detail: String,
        /// Whether the rejection is specific to the schema or its subject, as opposed to affecting every record.
        is_schema_error: bool,
    },
    /// The request cannot succeed with the current settings, which an operator has to fix.
    #[error("the schema registry {0}")]
    Unusable(String),
    /// The registry responded, but the response is unusable for this record.
    #[error("{0}")]
    Unfit(String),
    /// The registry's response blocks every record with this schema until the subject or the configuration changes.
    #[error("{0}")]
    Blocking(String),
}

/// The error response body of a registry.
#[derive(Deserialize)]
struct ErrorBody {
    error_code: i64,
    message: String,
    /// The exception's name. Only Apicurio's own API has it.
    name: Option<String>,
}

impl RegistryError {
    /// Classifies a request that got no response.
    pub(super) fn from_reqwest(base: &Url, error: reqwest::Error) -> Self {
        let kind = FailureKind::from_error(&error);
        let problem = kind.description();
        match kind {
            FailureKind::Untrusted => Self::Unusable(format!(
                "at {base} {problem}; check it and `schema.registry.ssl.truststore.*`"
            )),
            FailureKind::InvalidRequest => Self::Unusable(format!("at {base} {problem}")),
            FailureKind::HandshakeRejected
            | FailureKind::NotConnected
            | FailureKind::NotTls
            | FailureKind::TimedOut
            | FailureKind::Interrupted => Self::Unavailable {
                address: base.to_string(),
                problem: problem.to_owned(),
                source: Some(error.without_url()),
            },
        }
    }

    /// Classifies an unsuccessful response.
    pub(super) fn from_response(base: &Url, status: StatusCode, body: &[u8]) -> Self {
        let refusal = serde_json::from_slice::<ErrorBody>(body).ok();
        let code = refusal.as_ref().map(|refusal| refusal.error_code);
        let name = refusal.as_ref().and_then(|refusal| refusal.name.as_deref());
        let is_missing_artifact = name.is_some_and(|name| APICURIO_MISSING.contains(&name));
        let detail = match refusal {
            Some(refusal) => format!("{}; error code: {}", refusal.message, refusal.error_code),
            None => {
                let text = String::from_utf8_lossy(body);
                let text: String = text.trim().chars().take(MAX_QUOTED_CHARS).collect();
                let gap = if text.is_empty() { "" } else { ": " };
                format!("status {status}{gap}{text}")
            }
        };

        // Treat these statuses as transient, as Confluent's client does.
        if matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504) {
            return Self::Unavailable {
                address: base.to_string(),
                problem: format!("is temporarily unavailable: {detail}"),
                source: None,
            };
        }

        let detail = if LOGIN.contains(&status) {
            format!("{detail}; check `basic.auth.*` or `bearer.auth.*` and the user's permissions")
        } else {
            detail
        };
        Self::Refused {
            status,
            detail,
            is_schema_error: is_missing_artifact || is_schema_error(status, code),
        }
    }

    /// Adds a hint to check the registry URL if the response does not look like a registry's.
    pub(super) fn with_url_hint(self, base: &Url) -> Self {
        match self {
            Self::Refused {
                status,
                detail,
                is_schema_error: false,
            } if !LOGIN.contains(&status) => Self::Refused {
                status,
                detail: format!(
                    "{detail}; {base} does not answer as a schema registry: check the path in `schema.registry.url`"
                ),
                is_schema_error: false,
            },
            other => other,
        }
    }

    /// Whether the error is transient, so the request should be retried.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }

    /// Whether the requested resource does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        const MISSING: [StatusCode; 2] = [StatusCode::NOT_FOUND, StatusCode::NO_CONTENT];
        matches!(self, Self::Refused { status, .. } if MISSING.contains(status))
    }

    /// Whether the credentials were rejected, which also happens when a token has just expired.
    pub(crate) fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::UNAUTHORIZED)
    }

    /// Classifies a failure to find a schema to write with. The error blocks the task, because skipping would drop every
    /// record with that schema.
    pub(crate) fn into_write_error(self) -> Self {
        match self {
            // Put the advice first, because the registry's response can be long enough to quote both schemas.
            Self::Refused {
                status: StatusCode::CONFLICT,
                detail,
                ..
            } => Self::Blocking(format!("{INCOMPATIBLE}: {detail}")),
            _ => self.into_blocking(),
        }
    }

    /// Turns a `Data` error into a `Config` error, which `errors.tolerance` cannot skip. Use this for errors that
    /// affect every record.
    pub(crate) fn into_blocking(self) -> Self {
        match self.kind() {
            ErrorKind::Data => Self::Blocking(self.to_string()),
            ErrorKind::Retriable | ErrorKind::Config | ErrorKind::External | ErrorKind::Bug => self,
        }
    }

    /// Returns the kind of error to report for the affected record.
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::Unavailable { .. } => ErrorKind::Retriable,
            Self::Refused { is_schema_error, .. } if *is_schema_error => ErrorKind::Data,
            Self::Refused { .. } | Self::Unusable(_) | Self::Blocking(_) => ErrorKind::Config,
            Self::Unfit(_) => ErrorKind::Data,
        }
    }
}

/// Whether a rejection concerns the schema or its subject. A registry's 404 has a five-digit error code, so a 404
/// without such a code comes from a wrong path or a proxy.
fn is_schema_error(status: StatusCode, code: Option<i64>) -> bool {
    match status.as_u16() {
        400 | 409 | 413 | 422 => true,
        _ => !LOGIN.contains(&status) && code.is_some_and(|code| code >= 10_000),
    }
}
