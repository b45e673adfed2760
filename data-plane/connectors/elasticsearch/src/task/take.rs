//! Buffers a batch of records: first creates the indexes and mappings they need, then appends one bulk entry per
//! record.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, RecordReference, Result, SinkRecord};

use super::{ROOM_RETRY, ROOM_WAIT, Started};
use crate::bulk::Operation;
use crate::document::{EntryError, StoredDocuments};
use crate::prepare::{Mapping, PrepareError};
use crate::rejections::{RejectionHandler, task_failure};

/// The reasons that records in a batch cannot be written, by target name.
pub(super) type TargetErrors = HashMap<Arc<str>, TargetError>;

#[derive(Debug)]
pub(super) enum TargetError {
    InvalidName(String),
    Unmappable(String),
}

impl TargetError {
    /// Skips the record or fails the task.
    fn refuse(&self, rejections: &RejectionHandler, record: &SinkRecord) -> Result<()> {
        match self {
            Self::InvalidName(reason) => rejections.invalid_name(
                &record.reference(),
                ConnectorError::config(format!(
                    "cannot create an index for topic \"{}\": {reason}; name one in `topic.index.map`",
                    record.record.topic
                )),
            ),
            // The converter produces no usable schema, but `schema.ignore` is `false`. Always fail the task, as the
            // Java connectors do.
            Self::Unmappable(reason) => Err(task_failure(
                &record.reference(),
                &ConnectorError::config(reason.as_str()),
            )),
        }
    }
}

impl Started {
    /// Creates missing indexes, data streams and mappings before any record of the batch is buffered.
    pub(super) async fn prepare(&mut self, records: &[SinkRecord]) -> Result<TargetErrors> {
        self.preparation.evict_if_full();
        let mut problems = TargetErrors::new();
        for record in records {
            let Some(target) = self.targets.for_record(&self.naming, record) else {
                continue;
            };
            let mapping = self.mapping(record);
            if self.preparation.is_done(&target, mapping) {
                continue;
            }

            // This target already failed, and another schemaless record would fail the same way.
            if record.record.value_schema.is_none() && problems.contains_key(&target.name) {
                continue;
            }
            let problem = match self.preparation.ensure(&target, mapping).await {
                Ok(()) => continue,
                Err(PrepareError::Failed(error)) => return Err(error),
                Err(PrepareError::InvalidName(reason)) => TargetError::InvalidName(reason),
                Err(PrepareError::Unmappable(error)) => TargetError::Unmappable(Chain(&error).to_string()),
            };
            problems.insert(Arc::clone(&target.name), problem);
        }
        Ok(problems)
    }

    fn mapping<'r>(&self, record: &'r SinkRecord) -> Mapping<'r> {
        if record.record.value.is_null() || !self.documents.uses_schema(record) {
            return Mapping::Dynamic;
        }
        Mapping::FromSchema(record.record.value_schema.as_ref())
    }

    /// Reads the documents that the records' placeholders take their values from.
    pub(super) async fn read_stored(
        &mut self,
        records: &[SinkRecord],
        problems: &TargetErrors,
    ) -> Result<StoredDocuments> {
        let mut stored = StoredDocuments::default();
        for record in records {
            if let Some(target) = self.targets.for_record(&self.naming, record)
                && !problems.contains_key(&target.name)
            {
                self.documents.want_stored(record, &target, &mut stored);
            }
        }
        if !stored.has_wanted() {
            return Ok(stored);
        }

        if !self.writer.flush(Instant::now() + ROOM_WAIT).await {
            self.writer.check()?;
            self.context.timeout(ROOM_RETRY);
            return Err(self
                .writer
                .delay_error("the search engine has not written the earlier records yet"));
        }
        stored.read(&self.preparation.admin).await?;
        Ok(stored)
    }

    pub(super) fn take(
        &mut self,
        records: &[SinkRecord],
        problems: &TargetErrors,
        mut stored: StoredDocuments,
    ) -> Result<()> {
        let mut filling = self.writer.fill();
        for record in records {
            let Some(target) = self.targets.for_record(&self.naming, record) else {
                let error = format!(
                    "topic \"{}\" is not in the mapping of topics to resources; add it there",
                    record.record.topic
                );
                self.rejections
                    .invalid_name(&record.reference(), ConnectorError::config(error))?;
                continue;
            };

            if !self.preparation.is_done(&target, self.mapping(record)) {
                let problem = problems
                    .get(&target.name)
                    .ok_or_else(|| ConnectorError::bug("a record's target index was not prepared"))?;
                problem.refuse(&self.rejections, record)?;
                continue;
            }

            let bulk = filling.bulk();
            let start = bulk.body.len();
            let reference = record.reference();
            let entry = match self
                .documents
                .append(&mut bulk.body, record, &target, &mut stored)
            {
                Ok(Some(entry)) => entry,
                Ok(None) => {
                    self.rejections.empty(&reference);
                    self.context.mark_written([record.place()]);
                    continue;
                }
                Err(problem) => {
                    bulk.body.truncate(start);
                    refuse(&self.rejections, &reference, problem)?;
                    continue;
                }
            };

            let operation = Operation {
                entry,
                partition: self.tracker.partition(record),
                record: reference,
                text: start..bulk.body.len(),
            };
            operation.mark_buffered();
            bulk.operations.push(operation);
            filling.appended();
        }
        Ok(())
    }
}

fn refuse(rejections: &RejectionHandler, record: &RecordReference, problem: EntryError) -> Result<()> {
    match problem {
        EntryError::Invalid(error) => rejections.invalid(record, error),
        EntryError::Malformed(error) => rejections.malformed(record, error),
    }
}
