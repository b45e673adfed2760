//! Applies the outcome of each entry in a bulk response.

use towpath_connect::{ConnectorError, Result};
use towpath_search_client::retry::RetryCause;

use crate::bulk::{Operation, Verdict};
use crate::rejections::{RejectionHandler, task_failure};

/// The accumulated result of the entries processed so far.
#[derive(Debug)]
pub(super) struct Judgement<'a> {
    rejections: &'a RejectionHandler,
    /// Whether conflicting updates have exhausted their retries.
    gives_up_contended: bool,
    pub(super) written: usize,
    /// Why entries need a retry. A cause with unlimited retries takes precedence over `ServerError`.
    pub(super) retry: Option<(RetryCause, String)>,
    /// The first error that fails the task.
    pub(super) failure: Option<ConnectorError>,
}

impl<'a> Judgement<'a> {
    pub(super) fn new(rejections: &'a RejectionHandler, gives_up_contended: bool) -> Self {
        Self {
            rejections,
            gives_up_contended,
            written: 0,
            retry: None,
            failure: None,
        }
    }

    /// Applies the verdict to an entry. Returns `true` if the entry must be sent again.
    pub(super) fn apply_verdict(&mut self, operation: &Operation, verdict: Verdict) -> bool {
        let outcome = match verdict {
            Verdict::Written => {
                self.written += 1;
                operation.mark_written();
                return false;
            }
            Verdict::Newer { current } => {
                if let Some(document) = operation.versioned() {
                    operation.partition.conflict(document, &operation.record, current);
                }
                return false;
            }
            Verdict::Contended if !self.gives_up_contended => return true,
            Verdict::Retriable(retry_cause, problem) => {
                self.record_retry(retry_cause, problem);
                return true;
            }
            Verdict::Exists { .. } => self.exists(operation),
            Verdict::Contended => {
                let error = "the update kept conflicting with concurrent changes to the document";
                self.rejections
                    .leave_out(&operation.record, ConnectorError::external(error));
                Ok(())
            }
            Verdict::Malformed(problem) => {
                let error = format!("the search engine cannot index the document: {problem}");
                self.rejections
                    .malformed(&operation.record, ConnectorError::external(error))
            }
            Verdict::UnusableIndex(problem) => {
                let error = format!("the index accepts no documents from this connector: {problem}");
                self.rejections
                    .unusable_index(&operation.record, ConnectorError::external(error))
            }
            // The index is closed, blocked or missing, or a permission is missing. The record is not at fault, so it
            // does not go to the dead letter queue.
            Verdict::Refused(problem) => {
                let error =
                    ConnectorError::external(format!("the search engine refused the document: {problem}"));
                Err(task_failure(&operation.record, &error))
            }
        };

        match outcome {
            Ok(()) => operation.mark_abandoned(),
            Err(failure) => {
                self.failure.get_or_insert(failure);
            }
        }
        false
    }

    /// Handles an entry whose ID already belongs to another record's document in the data stream.
    fn exists(&self, operation: &Operation) -> Result<()> {
        let error = "a data stream keeps the first document of an id, and the record's key was already written; set `key.ignore` to `true` to keep every record, or `behavior.on.version.conflict` to `ignore` if the first of each key is enough";
        self.rejections
            .conflict(&operation.record, ConnectorError::external(error))
    }

    fn record_retry(&mut self, retry_cause: RetryCause, problem: String) {
        let counts = |retry_cause: RetryCause| retry_cause == RetryCause::ServerError;
        match &self.retry {
            Some((known, _)) if !counts(*known) || counts(retry_cause) => {}
            Some(_) | None => self.retry = Some((retry_cause, problem)),
        }
    }
}
