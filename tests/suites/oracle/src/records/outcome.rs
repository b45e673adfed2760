//! The outcome of a case's records in one system.

use serde_json::Value as Json;

/// A record that could not be processed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordError {
    /// The record's index in the case, starting at 0.
    pub(crate) number: usize,
    pub(crate) stage: String,
    /// The converter, transform or predicate.
    pub(crate) class: String,
    pub(crate) message: String,
}

/// The outcome of a case. Topic and connector names are normalized, so they are the same for both systems.
#[derive(Clone, Debug, Default)]
pub(crate) struct CaseOutcome {
    /// Why the connector was not created.
    pub(crate) refused: Option<String>,
    /// The trace of the connector or task that failed.
    pub(crate) failed: Option<String>,
    /// For a source, the records in the topics. For a sink, the records that it received.
    pub(crate) written: Vec<Json>,
    pub(crate) errors: Vec<RecordError>,
    /// A sink's dead letters, without their error context headers.
    pub(crate) letters: Vec<Json>,
}
