//! Applies Debezium change events to indexes, for `change.events.unwrap`. `layout` and `form` interpret an event's
//! schemas, `row` writes its document, and `indexes` keeps each index in step with its source table.
//!
//! Redelivered events are applied again, in order, so an index converges from any earlier offset. Document versions
//! therefore count writes, not offsets: they only keep a slow request from overwriting a later one.

mod api;
mod array_text;
mod form;
mod index;
mod indexes;
mod layout;
mod marker;
pub(crate) mod preview;
mod row;
pub(crate) mod targets;
mod temporal;
mod watch;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{
    ConnectorError, Finding, Result, SinkRecord, SinkTaskContext, Struct, TopicPartition, Value,
};
use towpath_connector_kit::TargetCheck;
use towpath_connector_kit::change_events::{self, Operation as RowOperation};
use towpath_json::Text;
use towpath_search_client::admin::Admin;
use towpath_search_client::requests::action_line;
use tracing::warn;

use self::api::{Api, DocumentKey};
use self::indexes::{Admission, Indexes};
use self::layout::{Layout, Layouts};
use crate::bulk::{Action, Entry, Operation, Sharing};
use crate::config::events::EventSettings;
use crate::rejections::{RejectionHandler, task_failure};
use crate::tracker::Tracker;
use crate::writer::Writer;

/// The maximum number of stored documents that are read at once. They have large values, so this bounds memory use.
const MAX_LOOKUPS: usize = 100;
/// How long `put` waits for earlier writes before it returns a retriable error, so that the task can be stopped.
const FLUSH_WAIT: Duration = Duration::from_secs(2);
/// How long a check of the indexes may delay a batch.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Advice that follows a fix in the source, which does not change the events that are already in the topic.
const RECOVERY_ADVICE: &str = "Then move this connector's offset for the topic past the events from before that fix, and backfill the table";

/// The parts of the task that receive the entries.
#[derive(Debug)]
pub(crate) struct Output<'a> {
    pub(crate) writer: &'a Writer,
    pub(crate) tracker: &'a mut Tracker,
    pub(crate) rejections: &'a RejectionHandler,
}

#[derive(Debug)]
pub(crate) struct Events {
    truncates: bool,
    api: Api,
    layouts: Layouts,
    indexes: Indexes,
    pub(crate) check: TargetCheck,
    hasher: RandomState,
    /// The last accepted offsets of a batch that the runtime will redeliver after a retriable error.
    accepted: HashMap<TopicPartition, i64>,
}

/// A write or a delete of one document.
struct Change<'r> {
    layout: Arc<Layout>,
    id: String,
    /// `None` for a delete.
    row: Option<&'r Struct>,
    has_placeholders: bool,
}

impl<'r> Change<'r> {
    /// Creates a change. `key_order` is the [`Layout::key_types`] of the index.
    fn new(
        record: &SinkRecord,
        layout: Arc<Layout>,
        row: Option<&'r Struct>,
        key_order: &[String],
    ) -> Result<Self> {
        Ok(Self {
            id: row::id(&layout, &record.record.key, key_order)?,
            layout,
            row,
            // Ignore placeholders in a snapshot row (`op` is `r`), because it is complete even if a value looks like
            // one.
            has_placeholders: row.is_some_and(row::has_placeholders)
                && change_events::operation_code(&record.record) != Some("r"),
        })
    }

    fn document(&self) -> DocumentKey {
        (Arc::clone(&self.layout.index), self.id.clone())
    }
}

/// What a record asks for.
enum Event<'r> {
    /// A write or a delete. A delete has no row.
    Change(Arc<Layout>, Option<&'r Struct>),
    Truncation(Arc<Layout>),
    Invalid(ConnectorError),
    Nothing,
}

impl<'r> Event<'r> {
    /// # Errors
    /// If no record of this table can be written.
    fn from_record(record: &'r SinkRecord, layouts: &mut Layouts) -> Result<Self> {
        let value = &record.record.value;
        let schema = &record.record.value_schema;
        if !value.is_null() && schema.as_ref().and_then(change_events::row_schema).is_none() {
            return Ok(Self::Invalid(ConnectorError::data(
                "the record is not a change event with a schema, which `change.events.unwrap` needs; use converters \
                 with schemas, remove transforms that unwrap events, and subscribe only to the topics of tables",
            )));
        }

        let change = change_events::from_record(&record.record, true);
        let row = match (change.operation, change.row) {
            (RowOperation::Write, Some(Value::Struct(row))) => Some(row),
            (RowOperation::Delete, _) => None,
            (RowOperation::Write | RowOperation::Nothing, _) => return Ok(Self::Nothing),
            (RowOperation::Truncate, _) => return layouts.for_truncation(record).map(Self::Truncation),
        };

        if record.record.key.is_null() || record.record.key_schema.is_none() {
            return Ok(Self::Invalid(ConnectorError::data(
                "the change event has no key with a schema to be the document's ID; give the table a primary key or \
                 set `message.key.columns` in the source, and use a key converter with schemas",
            )));
        }

        let layout = layouts.for_change(record)?;
        Ok(layout.map_or(Self::Nothing, |layout| Self::Change(layout, row)))
    }
}

/// Consecutive records whose indexes are ready, so that they can be buffered together.
#[derive(Default)]
struct Run<'r> {
    records: Vec<(&'r SinkRecord, Result<Change<'r>>)>,
    lookups: usize,
}

impl Events {
    pub(crate) fn new(settings: EventSettings, admin: Admin, context: &SinkTaskContext) -> Self {
        context.keep_copy();
        let api = Api::new(admin);
        Self {
            truncates: settings.truncates,
            indexes: Indexes::new(api.clone(), &settings, context),
            api,
            layouts: Layouts::new(settings.index_format),
            check: TargetCheck::default(),
            hasher: RandomState::new(),
            accepted: HashMap::new(),
        }
    }

    pub(crate) fn open(&mut self, partitions: &[TopicPartition]) {
        self.indexes.open(partitions);
        self.check.make_due();
    }

    pub(crate) fn close(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.accepted.remove(partition);
            self.layouts.remove(partition);
        }
        self.indexes.watch.close(partitions);
    }

    /// Prepares for the partition's events to be redelivered, and gives all later events higher versions.
    pub(crate) fn start_epoch(&mut self, partition: &TopicPartition) {
        self.accepted.remove(partition);
        self.indexes.end_epochs();
    }

    /// Checks the indexes if that is due. An error does not fail the task.
    pub(crate) async fn check_indexes(&mut self) {
        if self.check.is_due() {
            let outcome = tokio::time::timeout(CHECK_TIMEOUT, self.indexes.check()).await;
            let late = |_| {
                Err(ConnectorError::retriable(
                    "the search engine did not respond in time",
                ))
            };
            self.check.record(outcome.unwrap_or_else(late));
        }
    }

    pub(crate) fn lost_indexes(&self) -> Option<Finding> {
        self.indexes.watch.finding()
    }

    /// # Errors
    /// After a `Retriable` error, the next call continues where this one stopped.
    pub(crate) async fn put(&mut self, records: &[SinkRecord], output: &mut Output<'_>) -> Result<()> {
        // Ignore a failure here, because the periodic check reports it.
        let _unchecked = tokio::time::timeout(CHECK_TIMEOUT, self.indexes.check_before(records)).await;
        let mut done = 0;
        let outcome = self.apply(records, &mut done, output).await;
        if outcome.is_ok() {
            self.accepted.clear();
            return outcome;
        }
        for record in &records[..done] {
            let last = self.accepted.entry(partition_of(record)).or_default();
            *last = record.original_offset().max(*last);
        }
        outcome
    }

    /// Applies the records, and sets `done` to the number of records that need not be applied again.
    async fn apply(
        &mut self,
        records: &[SinkRecord],
        done: &mut usize,
        output: &mut Output<'_>,
    ) -> Result<()> {
        let mut run = Run::default();
        for (position, record) in records.iter().enumerate() {
            if self.is_accepted(record) {
                continue;
            }

            let failure = |error| task_failure(&record.reference(), &error);
            let (layout, row) = match Event::from_record(record, &mut self.layouts).map_err(failure)? {
                Event::Change(layout, row) => (layout, row),
                Event::Truncation(layout) if !self.truncates => {
                    let index = &layout.index;
                    warn!(%index, "truncate event skipped, so the index keeps rows that its source has lost");
                    continue;
                }
                Event::Truncation(layout) => {
                    self.write(&mut run, output).await?;
                    *done = position;
                    let truncated = self.indexes.truncate(record, &layout, output.writer).await;
                    truncated.map_err(failure)?;
                    *done += 1;
                    continue;
                }
                Event::Invalid(error) => {
                    run.records.push((record, Err(error)));
                    continue;
                }
                Event::Nothing => continue,
            };

            let admission = match self.indexes.admit(record, &layout) {
                Some(admission) if run.lookups < MAX_LOOKUPS => admission,
                known => {
                    self.write(&mut run, output).await?;
                    *done = position;
                    match known {
                        Some(admission) => admission,
                        None => {
                            let followed = self.indexes.follow(record, &layout, output.writer).await;
                            followed.map_err(failure)?
                        }
                    }
                }
            };

            if admission == Admission::Write {
                let index = self.indexes.admitted(&layout.index)?;
                let change = Change::new(record, layout, row, &index.meta.key);
                run.lookups += usize::from(change.as_ref().is_ok_and(|change| change.has_placeholders));
                run.records.push((record, change));
            }
        }

        self.write(&mut run, output).await
    }

    fn is_accepted(&self, record: &SinkRecord) -> bool {
        let is_up_to = |last: &i64| record.original_offset() <= *last;
        !self.accepted.is_empty() && self.accepted.get(&partition_of(record)).is_some_and(is_up_to)
    }

    /// Buffers the run's entries and empties the run. After a `Retriable` error, none of the entries is buffered.
    async fn write(&mut self, run: &mut Run<'_>, output: &mut Output<'_>) -> Result<()> {
        let Run { records, lookups } = std::mem::take(run);
        let mut stored = HashMap::new();
        if lookups > 0 {
            flush(output.writer).await?;
            let changes = records.iter().filter_map(|(_, change)| change.as_ref().ok());
            let incomplete = changes.filter(|change| change.has_placeholders);
            stored = self
                .api
                .documents(incomplete.map(Change::document).collect())
                .await?;
        }

        let mut filling = output.writer.fill();
        for (record, change) in records {
            let bulk = filling.bulk();
            let start = bulk.body.len();
            let mut text = Text::from(std::mem::take(&mut bulk.body));
            let entry = change.and_then(|change| self.append(&mut text, &change, &mut stored));
            bulk.body = text.take();
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) => {
                    bulk.body.truncate(start);
                    output.rejections.invalid(&record.reference(), error)?;
                    continue;
                }
            };

            let operation = Operation {
                entry,
                partition: output.tracker.partition(record),
                record: record.reference(),
                text: start..bulk.body.len(),
            };
            operation.mark_buffered();
            bulk.operations.push(operation);
            filling.appended();
        }
        Ok(())
    }

    /// Appends a bulk entry. `stored` holds the documents that this run's placeholders refer to, and is kept up to
    /// date.
    fn append(
        &mut self,
        out: &mut Text,
        change: &Change<'_>,
        stored: &mut HashMap<DocumentKey, Option<Vec<u8>>>,
    ) -> Result<Entry> {
        let index = &change.layout.index;
        let action = change.row.map_or(Action::Delete, |_| Action::Index);
        action_line(out, action, index, &change.id, self.indexes.next_version(index)?);

        let start = out.as_bytes().len();
        let document = (!stored.is_empty()).then(|| change.document());
        let document = document.and_then(|key| stored.get_mut(&key));
        if let Some(row) = change.row {
            let previous = if change.has_placeholders {
                Some(row::Stored {
                    index: self.indexes.admitted(index)?,
                    document: document.as_deref().and_then(Option::as_deref),
                })
            } else {
                None
            };
            row::write(out, &change.layout, row, previous)?;
            out.push_byte(b'\n');
        }

        if let Some(document) = document {
            *document = change.row.map(|_| out.as_bytes()[start..].to_vec());
        }

        Ok(Entry {
            action,
            sharing: Sharing::ByOffset(self.hasher.hash_one((index, &change.id))),
        })
    }
}

pub(crate) fn partition_of(record: &SinkRecord) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(record.original_topic()),
        partition: record.original_partition(),
    }
}

/// Waits until every buffered entry is written.
async fn flush(writer: &Writer) -> Result<()> {
    if writer.flush(Instant::now() + FLUSH_WAIT).await {
        // Check for errors, because a failed bulk also leaves the buffer.
        return writer.check();
    }
    writer.check()?;
    Err(writer.delay_error("a change event is waiting for earlier writes to the search engine"))
}

#[cfg(test)]
mod tests;
