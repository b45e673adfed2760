//! Why there is no answer, or none that helps.

use std::error::Error as StdError;

use reqwest::StatusCode;
use serde::Deserialize;
use towpath_connect::ErrorKind;
use url::Url;

/// The longest piece of an answer that is repeated in an error, in characters.
const LONGEST_WORDS: usize = 2000;

/// About who asks, not about what is asked for.
const LOGIN: [StatusCode; 2] = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];

/// What is wrong.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    /// It may be back later.
    #[error("schema registry {address} {problem}")]
    Away {
        address: String,
        problem: String,
        #[source]
        source: Option<reqwest::Error>,
    },
    /// It understood and said no; the same question gets the same answer until somebody changes something there.
    #[error("{words}")]
    Refused {
        status: StatusCode,
        words: String,
        /// It is about the schema or its subject. Anything else would come for every record.
        is_of_schema: bool,
    },
    /// It cannot be asked like this: a person has to look at the settings.
    #[error("the schema registry {0}")]
    Unusable(String),
    /// It answered, and the answer cannot be used for this record.
    #[error("{0}")]
    Unfit(String),
    /// It answered, and the answer stops every record with this schema until the subject or the configuration changes.
    #[error("{0}")]
    Blocking(String),
}

/// As Confluent's registry words a refusal.
#[derive(Deserialize)]
struct Refusal {
    error_code: i64,
    message: String,
}

impl Trouble {
    /// No answer.
    pub(super) fn of(base: &Url, error: reqwest::Error) -> Self {
        let problem = if is_untrusted(&error) {
            return Self::Unusable(format!(
                "at {base} shows a certificate that is not trusted; check it and `schema.registry.ssl.truststore.*`"
            ));
        } else if error.is_builder() {
            return Self::Unusable(format!("cannot be asked at {base}"));
        } else if error.is_timeout() && !error.is_connect() {
            "did not answer in time"
        } else if error.is_connect() {
            "cannot be connected to"
        } else {
            "broke the connection"
        };
        Self::Away {
            address: base.to_string(),
            problem: problem.to_owned(),
            source: Some(error.without_url()),
        }
    }

    /// An answer that is none of success.
    pub(super) fn answered(base: &Url, status: StatusCode, body: &[u8]) -> Self {
        let refusal = serde_json::from_slice::<Refusal>(body).ok();
        let code = refusal.as_ref().map(|refusal| refusal.error_code);
        let words = match refusal {
            Some(refusal) => format!("{}; error code: {}", refusal.message, refusal.error_code),
            None => {
                let text = String::from_utf8_lossy(body);
                let text: String = text.trim().chars().take(LONGEST_WORDS).collect();
                let gap = if text.is_empty() { "" } else { ": " };
                format!("status {status}{gap}{text}")
            }
        };
        // The same as Confluent's client tries again.
        if matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504) {
            return Self::Away {
                address: base.to_string(),
                problem: format!("cannot answer now: {words}"),
                source: None,
            };
        }
        let words = if LOGIN.contains(&status) {
            format!("{words}; check `basic.auth.*` or `bearer.auth.*` and what this user may do")
        } else {
            words
        };
        Self::Refused {
            status,
            words,
            is_of_schema: is_of_schema(status, code),
        }
    }

    /// With advice on the address of the registry, if that is what gave this answer.
    pub(super) fn of_registry(self, base: &Url) -> Self {
        match self {
            Self::Refused {
                status,
                words,
                is_of_schema: false,
            } if !LOGIN.contains(&status) => Self::Refused {
                status,
                words: format!(
                    "{words}; {base} does not answer as a schema registry: check the path in `schema.registry.url`"
                ),
                is_of_schema: false,
            },
            other => other,
        }
    }

    /// Whether it is worth waiting for.
    pub(crate) fn is_away(&self) -> bool {
        matches!(self, Self::Away { .. })
    }

    /// Whether the thing asked for is not there.
    pub(crate) fn is_missing(&self) -> bool {
        const MISSING: [StatusCode; 2] = [StatusCode::NOT_FOUND, StatusCode::NO_CONTENT];
        matches!(self, Self::Refused { status, .. } if MISSING.contains(status))
    }

    /// Whether the login was refused, which a token that has just ended causes too.
    pub(crate) fn is_login(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::UNAUTHORIZED)
    }

    /// Whether the registry rejected a schema as incompatible with the earlier versions of its subject.
    pub(crate) fn is_incompatible(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::CONFLICT)
    }

    /// The same error where it would hit every record, so that `errors.tolerance` must not skip it.
    pub(crate) fn into_blocking(self) -> Self {
        match self.kind() {
            ErrorKind::Data => Self::Blocking(self.to_string()),
            ErrorKind::Retriable | ErrorKind::Config | ErrorKind::External | ErrorKind::Bug => self,
        }
    }

    /// The kind of a record's error for it.
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::Away { .. } => ErrorKind::Retriable,
            Self::Refused { is_of_schema, .. } if *is_of_schema => ErrorKind::Data,
            Self::Refused { .. } | Self::Unusable(_) | Self::Blocking(_) => ErrorKind::Config,
            Self::Unfit(_) => ErrorKind::Data,
        }
    }
}

/// Registries say in a code of five digits what is not there. A 404 without one comes from a wrong path, or from a proxy.
fn is_of_schema(status: StatusCode, code: Option<i64>) -> bool {
    match status.as_u16() {
        400 | 409 | 413 | 422 => true,
        _ => !LOGIN.contains(&status) && code.is_some_and(|code| code >= 10_000),
    }
}

fn is_untrusted(error: &(dyn StdError + 'static)) -> bool {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        return matches!(tls, rustls::Error::InvalidCertificate(_));
    }
    // An I/O error hides what is in it: its `source` is the source of that.
    let hidden = error
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    hidden.is_some_and(|hidden| is_untrusted(hidden)) || error.source().is_some_and(is_untrusted)
}
