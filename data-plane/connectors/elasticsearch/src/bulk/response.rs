//! The answer to a bulk request: what became of each entry.

use serde::Deserialize;
use towpath_connect::{ConnectorError, Result};

use super::{Action, Operation, Sharing};
use crate::reason::EngineError;
use crate::retry::Trouble;

/// Types of errors that say that the document is at fault. The same document would be refused again.
const MALFORMED: &[&str] = &[
    "strict_dynamic_mapping_exception",
    "mapper_parsing_exception",
    "illegal_argument_exception",
    "action_request_validation_exception",
    "document_parsing_exception",
];

/// Reasons of an `illegal_argument_exception` that is about the index, and so hits every document.
const INDEX_FAULTS: &[&str] = &[
    "no write index is defined for alias",
    "only write ops with an op_type of create are allowed in data streams",
    "pipeline with id [",
];

/// What became of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Written,
    /// A data stream has a document with this id: perhaps this one, written before. The index is the one behind the stream.
    Exists {
        index: Option<String>,
    },
    /// A newer version is there; the number is `i64::MAX` when it is not told.
    Newer {
        current: i64,
    },
    /// Someone else changed the document at the same moment.
    Contended,
    /// Not now, and why: the document is not at fault.
    Hindered(Trouble, String),
    /// The document is at fault.
    Malformed(String),
    /// The index is at fault, but the Java connectors count the error as a malformed document.
    UnusableIndex(String),
    Refused(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Response {
    items: Vec<Item>,
}

/// An object of one member, named after the action.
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
    /// Reads an answer to a request of `count` entries.
    ///
    /// # Errors
    /// `External` when it is not the answer to such a request.
    pub(crate) fn parse(body: &[u8], count: usize) -> Result<Self> {
        let response: Self = serde_json::from_slice(body).map_err(|cause| {
            ConnectorError::external(
                "the answer to a bulk request could not be read; is this a search engine?",
            )
            .with_source(cause)
        })?;
        if response.items.len() == count {
            return Ok(response);
        }
        Err(ConnectorError::external(format!(
            "the search engine answered for {} entries of a bulk of {count}",
            response.items.len()
        )))
    }

    /// What became of each entry, in order.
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
        // It is gone, or was never there.
        (404, Action::Delete) => Verdict::Written,
        (409, _) => conflict(&error, outcome.index, operation.entry.sharing),
        (status, _) => {
            let text = match error.to_string() {
                text if text.is_empty() => format!("status {status}"),
                text => text,
            };
            match status {
                429 | 502..=504 => Verdict::Hindered(Trouble::Busy, text),
                _ if error.is_full_disk() => Verdict::Hindered(Trouble::Busy, text),
                _ if is_index_fault(&error) => Verdict::UnusableIndex(text),
                _ if MALFORMED.contains(&error.kind.as_str()) => Verdict::Malformed(text),
                500..=599 => Verdict::Hindered(Trouble::Broken, text),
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
        // No other record has its id, or it is as the user's versions want it.
        Sharing::Alone | Sharing::ByOwnVersion => Verdict::Written,
        Sharing::InTurn(_) => Verdict::Contended,
        Sharing::FirstOnly => Verdict::Exists { index },
        Sharing::ByOffset(_) => Verdict::Newer {
            current: current_version(&error.reason).unwrap_or(i64::MAX),
        },
    }
}

/// The version that is there.
fn current_version(reason: &str) -> Option<i64> {
    // From the end: the reason begins with the id, which may hold anything.
    let (_, rest) = reason.rsplit_once("current version [")?;
    rest.split_once(']')?.0.parse().ok()
}
