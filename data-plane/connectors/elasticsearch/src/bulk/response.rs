//! Parses the response to a bulk request into an outcome for each entry.

use serde::Deserialize;
use towpath_connect::{ConnectorError, Result};
use towpath_search_client::reason::EngineError;
use towpath_search_client::retry::RetryCause;

use super::{Action, Operation, Sharing};

/// Error types that indicate a malformed document. Retrying the same document would fail again.
const MALFORMED: &[&str] = &[
    "strict_dynamic_mapping_exception",
    "mapper_parsing_exception",
    "illegal_argument_exception",
    "action_request_validation_exception",
    "document_parsing_exception",
];

/// Reason prefixes of an `illegal_argument_exception` that is caused by the index and therefore affects every document.
const INDEX_FAULTS: &[&str] = &[
    "no write index is defined for alias",
    "only write ops with an op_type of create are allowed in data streams",
    "pipeline with id [",
];

/// The outcome of one bulk entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Written,
    /// The data stream already has a document with this ID, possibly from an earlier write of the same record. `index`
    /// is the stream's backing index.
    Exists {
        index: Option<String>,
    },
    /// A newer version of the document exists. `current` is `i64::MAX` if the response does not report that version.
    Newer {
        current: i64,
    },
    /// Another writer changed the document concurrently.
    Contended,
    /// A transient failure that the document did not cause, with its message.
    Retriable(RetryCause, String),
    /// The document itself is invalid.
    Malformed(String),
    /// The index is misconfigured. The Java connectors treat these errors as malformed documents.
    UnusableIndex(String),
    Refused(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Response {
    items: Vec<Item>,
}

/// A JSON object with a single key, the name of the action.
#[derive(Debug, Deserialize)]
struct Item {
    #[serde(alias = "create", alias = "update", alias = "delete")]
    index: Outcome,
}

#[derive(Debug, Deserialize)]
struct Outcome {
    status: u16,
    #[serde(rename = "_index")]
    index: Option<String>,
    error: Option<EngineError>,
}

impl Response {
    /// Parses the response to a request with `count` entries.
    ///
    /// # Errors
    /// `External` if the body is not a bulk response with that many items.
    pub(crate) fn parse(body: &[u8], count: usize) -> Result<Self> {
        let response: Self = serde_json::from_slice(body).map_err(|cause| {
            ConnectorError::external(
                "cannot parse the bulk response; check that `connection.url` points to Elasticsearch or OpenSearch",
            )
            .with_source(cause)
        })?;
        if response.items.len() == count {
            return Ok(response);
        }
        Err(ConnectorError::external(format!(
            "the bulk response has {} items, but the request had {count}",
            response.items.len()
        )))
    }

    /// Returns the outcome of each entry, in request order.
    pub(crate) fn verdicts(self, operations: &[Operation]) -> Vec<Verdict> {
        let pairs = self.items.into_iter().zip(operations);
        pairs
            .map(|(item, operation)| verdict(item.index, operation))
            .collect()
    }
}

fn verdict(outcome: Outcome, operation: &Operation) -> Verdict {
    let error = outcome.error.unwrap_or_default();
    match (outcome.status, operation.entry.action) {
        (200..=299, _) => Verdict::Written,
        // Treat a 404 for a delete as success, because the document was already deleted or never existed.
        (404, Action::Delete) => Verdict::Written,
        (409, _) => conflict(&error, outcome.index, operation.entry.sharing),
        (status, _) => {
            let text = match error.to_string() {
                text if text.is_empty() => format!("status {status}"),
                text => text,
            };
            match status {
                429 | 502..=504 => Verdict::Retriable(RetryCause::Busy, text),
                _ if error.is_full_disk() => Verdict::Retriable(RetryCause::Busy, text),
                _ if error.reason.starts_with("Document ID is not supported") => Verdict::Refused(format!(
                    "{text}; use a collection of the type Search, or set `key.ignore=true` and `key.ignore.id.strategy=none`"
                )),
                _ if is_index_fault(&error) => Verdict::UnusableIndex(text),
                _ if MALFORMED.contains(&error.kind.as_str()) => Verdict::Malformed(text),
                500..=599 => Verdict::Retriable(RetryCause::ServerError, text),
                _ => Verdict::Refused(text),
            }
        }
    }
}

fn is_index_fault(error: &EngineError) -> bool {
    error.kind == "illegal_argument_exception"
        && INDEX_FAULTS.iter().any(|start| error.reason.starts_with(start))
}

fn conflict(error: &EngineError, index: Option<String>, sharing: Sharing) -> Verdict {
    match sharing {
        // Treat as written: the ID is unique to this record, or the user's `external.version.header` chose the winner.
        Sharing::Alone | Sharing::ByOwnVersion => Verdict::Written,
        Sharing::InTurn(_) => Verdict::Contended,
        Sharing::FirstOnly => Verdict::Exists { index },
        Sharing::ByOffset(_) => Verdict::Newer {
            current: current_version(&error.reason).unwrap_or(i64::MAX),
        },
    }
}

/// Extracts the stored document's version from the reason of a version conflict.
fn current_version(reason: &str) -> Option<i64> {
    // Search from the end, because the reason starts with the document ID, which can contain any text.
    let (_, rest) = reason.rsplit_once("current version [")?;
    rest.split_once(']')?.0.parse().ok()
}
