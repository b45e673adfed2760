//! Buffers a batch of records: first creates the indexes and mappings they need, then appends one bulk entry per
//! record.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, RecordReference, Result, SinkRecord};
use towpath_connector_kit::RecreatedTopics;
use towpath_search_client::requests::path;

use super::{ROOM_RETRY, ROOM_WAIT, Started};
use crate::bulk::Operation;
use crate::document::{EntryError, StoredDocuments, place_id};
use crate::events::partition_of;
use crate::prepare::{Mapping, PrepareError};
use crate::rejections::{RejectionHandler, task_failure};

/// How many offsets on each side of a partition's first record are searched for IDs with a suffix. Some offsets have no
/// document, such as those of transaction markers.
const PROBED_OFFSETS: i64 = 50;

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

    /// Resumes the suffix of a recreated topic if the index has IDs with it, as after the connector was recreated.
    pub(super) async fn probe_suffixes(&mut self, records: &[SinkRecord]) -> Result<()> {
        if self.unprobed.is_empty() {
            return Ok(());
        }
        let is_same_partition = |one: &SinkRecord, next: &SinkRecord| {
            one.original_partition() == next.original_partition()
                && one.original_topic() == next.original_topic()
        };

        for first in records.chunk_by(is_same_partition).map(|run| &run[0]) {
            let partition = partition_of(first);
            if self.unprobed.contains(&partition)
                && let Some(topic_id) = self.context.topic_id(&partition.topic)
                && self.has_suffixed_ids(first, &topic_id).await?
            {
                self.documents.recreated.mark_recreated(&partition, &topic_id);
            }
            self.unprobed.remove(&partition);
        }
        Ok(())
    }

    /// Returns `false` if the search is rejected, because the sink may be allowed only to write.
    async fn has_suffixed_ids(&mut self, record: &SinkRecord, topic_id: &str) -> Result<bool> {
        let Some(target) = self.targets.for_record(&self.naming, record) else {
            return Ok(false);
        };
        let suffix = RecreatedTopics::suffix_for(topic_id);
        let offset = record.original_offset();
        let offsets = (offset - PROBED_OFFSETS).max(0)..offset + PROBED_OFFSETS;
        let ids: Vec<_> = offsets.map(|offset| place_id(record, offset, &suffix)).collect();

        let query = json!({ "query": { "ids": { "values": ids } } });
        let answer = self
            .preparation
            .admin
            .search(&path(&target.name, "/_count"), Some(&query))
            .await?;
        let body: Json = serde_json::from_slice(&answer.body).unwrap_or_default();
        Ok(body["count"].as_u64() > Some(0))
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

        self.added.require_order();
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
        let now_ms = towpath_clock::now_ms();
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
            let partition = self.tracker.partition(record);
            let order = partition.next_version(record, now_ms);
            let entry = match self
                .documents
                .append(&mut bulk.body, (record, order), &target, &mut stored)
            {
                Ok(Some(entry)) => entry,
                Ok(None) => {
                    if let Some(tombstones) = &mut self.tombstones
                        && self.documents.keeps_by_key(record, &target)
                    {
                        tombstones.add(record);
                    }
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
                partition,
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
