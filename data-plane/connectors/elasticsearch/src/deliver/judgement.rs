//! Applies the outcome of each entry in a bulk response.

use towpath_connect::{ConnectorError, Result};

use crate::bulk::{Operation, Verdict};
use crate::refusals::{Refusals, task_failure};
use crate::retry::Trouble;

/// The accumulated result of the entries processed so far.
#[derive(Debug)]
pub(super) struct Judgement<'a> {
    refusals: &'a Refusals,
    /// Whether conflicting updates have exhausted their retries.
    gives_up_contended: bool,
    pub(super) written: usize,
    /// Why entries need a retry. Causes with unlimited retries take precedence.
    pub(super) hindrance: Option<(Trouble, String)>,
    /// The first error that fails the task.
    pub(super) failure: Option<ConnectorError>,
}

impl<'a> Judgement<'a> {
    pub(super) fn new(refusals: &'a Refusals, gives_up_contended: bool) -> Self {
        Self {
            refusals,
            gives_up_contended,
            written: 0,
            hindrance: None,
            failure: None,
        }
    }

    /// Applies the verdict to an entry. Returns `true` if the entry must be sent again.
    pub(super) fn is_open(&mut self, operation: &Operation, verdict: Verdict) -> bool {
        let outcome = match verdict {
            Verdict::Written => {
                self.written += 1;
                operation.written();
                return false;
            }
            Verdict::Newer { current } => {
                if let Some(document) = operation.versioned() {
                    operation.partition.conflict(document, &operation.record, current);
                }
                return false;
            }
            Verdict::Contended if !self.gives_up_contended => return true,
            Verdict::Hindered(trouble, problem) => {
                self.is_hindered(trouble, problem);
                return true;
            }
            Verdict::Exists { .. } => self.exists(operation),
            Verdict::Contended => {
                let error = "others change the document all the time, so this update never went through";
                self.refusals
                    .leave_out(&operation.record, ConnectorError::external(error));
                Ok(())
            }
            Verdict::Malformed(problem) => {
                let error = format!("the search engine cannot index the document: {problem}");
                self.refusals
                    .malformed(&operation.record, ConnectorError::external(error))
            }
            Verdict::UnusableIndex(problem) => {
                let error = format!("the index accepts no documents from this connector: {problem}");
                self.refusals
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
            Ok(()) => operation.given_up(),
            Err(failure) => {
                self.failure.get_or_insert(failure);
            }
        }
        false
    }

    /// Handles an entry whose ID already belongs to another record's document in the data stream.
    fn exists(&self, operation: &Operation) -> Result<()> {
        let error = "a data stream keeps the first document of an id, and the record's key was there before; set `key.ignore` to `true` to keep every record, or `behavior.on.version.conflict` to `ignore` if the first of each key is enough";
        self.refusals
            .conflict(&operation.record, ConnectorError::external(error))
    }

    fn is_hindered(&mut self, trouble: Trouble, problem: String) {
        let counts = |trouble: Trouble| trouble == Trouble::Broken;
        match &self.hindrance {
            Some((known, _)) if !counts(*known) || counts(trouble) => {}
            Some(_) | None => self.hindrance = Some((trouble, problem)),
        }
    }
}
