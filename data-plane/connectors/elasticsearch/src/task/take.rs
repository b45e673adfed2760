//! Buffers a batch of records: first creates the indexes and mappings they need, then appends one bulk entry per
//! record.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, RecordReference, Result, SinkRecord};

use super::Started;
use crate::bulk::Operation;
use crate::document::Unwritable;
use crate::prepare::{Mapping, Unready};
use crate::refusals::{Refusals, task_failure};

/// The reasons that records in a batch cannot be written, by target name.
pub(super) type Problems = HashMap<Arc<str>, Problem>;

#[derive(Debug)]
pub(super) enum Problem {
    Nameless(String),
    Unmappable(String),
}

impl Problem {
    /// Skips the record or fails the task.
    fn refuse(&self, refusals: &Refusals, record: &SinkRecord) -> Result<()> {
        match self {
            Self::Nameless(reason) => refusals.nameless(
                &record.reference(),
                ConnectorError::config(format!(
                    "the search engine takes no index for topic \"{}\": {reason}; name one in `topic.index.map`",
                    record.record.topic
                )),
            ),
            // The converter produces no usable schema, but `schema.ignore` is off. The Java connectors also always fail
            // here.
            Self::Unmappable(reason) => Err(task_failure(&record.reference(), &ConnectorError::config(reason.as_str()))),
        }
    }
}

impl Started {
    /// Creates missing indexes, data streams and mappings before any record of the batch is buffered.
    pub(super) async fn prepare(&mut self, records: &[SinkRecord]) -> Result<Problems> {
        self.preparation.forget_if_many();
        let mut problems = Problems::new();
        for record in records {
            let Some(target) = self.targets.of(&self.naming, record) else {
                continue;
            };
            let needs_mapping = self.needs_mapping(record);
            if self.preparation.is_done(&target, needs_mapping) {
                continue;
            }
            let schema = record.record.value_schema.as_deref();
            // This target already failed, and another schemaless record would fail the same way.
            if schema.is_none() && problems.contains_key(&target.name) {
                continue;
            }
            let mapping = if needs_mapping {
                Mapping::OfSchema(schema)
            } else {
                Mapping::Dynamic
            };
            let problem = match self.preparation.ensure(&self.client, &target, mapping).await {
                Ok(()) => continue,
                Err(Unready::Failed(error)) => return Err(error),
                Err(Unready::Nameless(reason)) => Problem::Nameless(reason),
                Err(Unready::Unmappable(error)) => Problem::Unmappable(Chain(&error).to_string()),
            };
            problems.insert(Arc::clone(&target.name), problem);
        }
        Ok(problems)
    }

    fn needs_mapping(&self, record: &SinkRecord) -> bool {
        !record.record.value.is_null() && self.documents.uses_schema(record)
    }

    pub(super) fn take(&mut self, records: &[SinkRecord], problems: &Problems) -> Result<()> {
        let mut filling = self.writer.fill();
        for record in records {
            let Some(target) = self.targets.of(&self.naming, record) else {
                let error = format!(
                    "topic \"{}\" is not in the mapping of topics to resources; add it there",
                    record.record.topic
                );
                self.refusals
                    .nameless(&record.reference(), ConnectorError::config(error))?;
                continue;
            };
            if !self.preparation.is_done(&target, self.needs_mapping(record)) {
                let problem = problems
                    .get(&target.name)
                    .ok_or_else(|| ConnectorError::bug("a record came to an index that was not looked at"))?;
                problem.refuse(&self.refusals, record)?;
                continue;
            }
            let bulk = filling.bulk();
            let start = bulk.body.len();
            let reference = record.reference();
            let entry = match self.documents.append(&mut bulk.body, record, &target) {
                Ok(Some(entry)) => entry,
                Ok(None) => {
                    self.refusals.empty(&reference);
                    continue;
                }
                Err(problem) => {
                    bulk.body.truncate(start);
                    refuse(&self.refusals, &reference, problem)?;
                    continue;
                }
            };
            let operation = Operation {
                entry,
                partition: self.tracker.partition(record),
                record: reference,
                text: start..bulk.body.len(),
            };
            operation.taken();
            bulk.operations.push(operation);
            filling.appended();
        }
        Ok(())
    }
}

fn refuse(refusals: &Refusals, record: &RecordReference, problem: Unwritable) -> Result<()> {
    match problem {
        Unwritable::Invalid(error) => refusals.invalid(record, error),
        Unwritable::Malformed(error) => refusals.malformed(record, error),
    }
}
