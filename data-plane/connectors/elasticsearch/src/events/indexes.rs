//! Keeps each index in step with its source table: creates it, maps new columns, empties it, and recreates it when a
//! column no longer fits. Every step can be repeated after a crash.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map as Object, Value as Json};
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Result, SinkRecord, SinkTaskContext, TopicPartition};
use towpath_connector_kit::change_events::{Routing, Sources};
use towpath_search_client::index::Position;
use towpath_search_client::kind::Kind;
use tracing::info;

use super::api::Api;
use super::index::{Conflict, Index};
use super::layout::{Column, Layout};
use super::watch::Watch;
use super::{flush, marker, partition_of};
use crate::config::events::{EventSettings, INDEX_FORMAT, RELOAD, TRUNCATE};
use crate::writer::Writer;

/// The number of low bits in a document version, which count the writes within an epoch. The high bits hold the epoch.
const COUNTER_BITS: u32 = 21;
/// The number of writes after which the next batch starts a new epoch. The remaining half finishes the current batch.
const WRITES_PER_EPOCH: i64 = 1 << (COUNTER_BITS - 1);
/// The length of pause between two writes that skips one version. Pauses alone take three hours to fill an epoch.
const MS_PER_VERSION: u128 = 10;
/// The maximum number of versions that one pause skips. The write after a long pause can overwrite this many manual
/// edits.
const MAX_VERSION_STEP: u8 = 100;
/// How many indexes one request checks. Their names have to fit into a request line of 4 kB.
const INDEXES_PER_CHECK: usize = 15;
/// An index that has had no write for this long is *quiet*, and is checked before its next write.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Write,
    /// The event no longer fits the index, but a later truncation removes its effect anyway.
    Skip,
}

#[derive(Debug)]
struct Known {
    index: Index,
    /// The number of writes in the index's epoch. `None` if this task did not start that epoch.
    writes: Option<i64>,
    last_write_at: Instant,
    checked_at: Instant,
    /// The latest layout that needs no change to the index.
    current: Option<Arc<Layout>>,
}

impl Known {
    fn take_due_check(&mut self) -> bool {
        let is_due = self.last_write_at.max(self.checked_at).elapsed() >= QUIET;
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due
    }
}

#[derive(Debug)]
pub(super) struct Indexes {
    api: Api,
    connector: String,
    context: SinkTaskContext,
    /// The watched indexes. Empty without `change.events.reload`, because other sinks' indexes may be deleted on purpose.
    pub(super) watch: Watch,
    /// When this task was last known to own its partitions.
    assigned_at_ms: i64,
    reloads: bool,
    routing: Routing,
    sources: Sources<Arc<str>>,
    known: HashMap<Arc<str>, Known>,
    /// The definitions of indexes that are being recreated. They survive a retriable error between the delete and
    /// create requests.
    successors: HashMap<Arc<str>, Index>,
}

impl Indexes {
    pub(super) fn new(api: Api, settings: &EventSettings, context: &SinkTaskContext) -> Self {
        Self {
            api,
            connector: context.connector().to_owned(),
            context: context.clone(),
            watch: Watch::new(context),
            assigned_at_ms: towpath_clock::now_ms(),
            reloads: settings.reloads,
            routing: settings.routing,
            sources: Sources::default(),
            known: HashMap::new(),
            successors: HashMap::new(),
        }
    }

    pub(super) fn open(&mut self, partitions: &[TopicPartition]) {
        self.sources.add_partitions(partitions);
        self.assigned_at_ms = towpath_clock::now_ms();
        // Forget the cached indexes, because a partition's previous owner may have changed its index, or written in a
        // later epoch.
        self.known.clear();
        if self.reloads {
            self.watch.open(partitions);
        }
    }

    /// Makes the next write to each index start a new epoch.
    pub(super) fn end_epochs(&mut self) {
        for known in self.known.values_mut() {
            known.writes = None;
        }
    }

    /// Looks for watched indexes that were deleted or replaced. Cancel-safe.
    pub(super) async fn check(&mut self) -> Result<()> {
        self.watch.load();
        self.compare(self.watch.expected(|_| true)).await
    }

    /// Like [`Self::check`], for the quiet indexes that the records may go to. Without this check, a write would make
    /// the search engine guess the mappings that a restored or deleted index lacks.
    pub(super) async fn check_before(&mut self, records: &[SinkRecord]) -> Result<()> {
        if !self.reloads {
            return Ok(());
        }
        let runs = records.chunk_by(|one, next| one.original_topic() == next.original_topic());
        let topics: HashSet<_> = runs.map(|run| run[0].original_topic()).collect();
        let mut expected = self.watch.expected(|partition| topics.contains(&partition.topic));
        expected.retain(|(name, _)| self.known.get_mut(name).is_some_and(Known::take_due_check));
        self.compare(expected).await
    }

    async fn compare(&mut self, expected: Vec<(Arc<str>, String)>) -> Result<()> {
        for expected in expected.chunks(INDEXES_PER_CHECK) {
            let names: Vec<&str> = expected.iter().map(|(name, _)| &**name).collect();
            let found = self.api.identities(&names).await?;
            for (name, identity) in expected {
                if !found.contains(identity) {
                    self.read(name).await?;
                }
            }
        }
        Ok(())
    }

    fn start_watching(&mut self, index: &Index, record: &SinkRecord) {
        if self.reloads {
            self.watch.add(index, &partition_of(record));
        }
    }

    /// Decides from the cached index whether to write or skip the event. Returns `None` if the event needs
    /// [`Self::follow`] first.
    pub(super) fn admit(&mut self, record: &SinkRecord, layout: &Arc<Layout>) -> Option<Admission> {
        let known = self.known.get_mut(&layout.index)?;
        let has_versions = known.writes.is_some_and(|writes| writes < WRITES_PER_EPOCH);
        let is_tombstone = layout.envelope.is_none();
        let is_current = known
            .current
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, layout));
        if is_current || (is_tombstone && known.index.meta.key == layout.key_types) {
            return has_versions.then_some(Admission::Write);
        }

        let position = Position::from_record(record);
        match known.index.plan(&self.connector, layout, position) {
            Ok(update) if update.meta == known.index.meta && update.properties.is_empty() => {
                known.current = Some(Arc::clone(layout));
                add_source(&mut self.sources, layout);
                has_versions.then_some(Admission::Write)
            }
            Err(Conflict::Key | Conflict::Field { .. }) if known.index.is_superseded(position) => {
                Some(Admission::Skip)
            }
            Ok(_) | Err(_) => None,
        }
    }

    /// The index of an admitted event.
    pub(super) fn admitted(&self, name: &str) -> Result<&Index> {
        let known = self.known.get(name).ok_or_else(unprepared_error)?;
        Ok(&known.index)
    }

    /// The version for the next write of an admitted event. Versions also advance with time: each manual edit increments
    /// a document's version, and would otherwise make the next event of a quiet index conflict.
    pub(super) fn next_version(&mut self, name: &str) -> Result<i64> {
        let known = self.known.get_mut(name).ok_or_else(unprepared_error)?;
        let writes = known.writes.as_mut().ok_or_else(unprepared_error)?;
        let now = Instant::now();
        let pause = now - std::mem::replace(&mut known.last_write_at, now);
        let step = u8::try_from(pause.as_millis() / MS_PER_VERSION).unwrap_or(MAX_VERSION_STEP);
        *writes += i64::from(step.clamp(1, MAX_VERSION_STEP));
        Ok((known.index.meta.epoch << COUNTER_BITS) + *writes)
    }

    /// Makes the index ready for the event. All earlier events must be in the writer.
    pub(super) async fn follow(
        &mut self,
        record: &SinkRecord,
        layout: &Arc<Layout>,
        writer: &Writer,
    ) -> Result<Admission> {
        add_source(&mut self.sources, layout);
        let mut index = match self.read(&layout.index).await? {
            Some(index) => index,
            None => self.create(&layout.index).await?,
        };

        let position = Position::from_record(record);
        if index.is_superseded(position) {
            self.check_ownership(&index)?;
        }

        let (writes, admission) = loop {
            index = match index.plan(&self.connector, layout, position) {
                Ok(update) => {
                    index.meta = update.meta;
                    self.save(&mut index, &update.properties).await?;
                    if !update.properties.is_empty() {
                        // Keep this task's `_meta` when rereading the index, because another task may already have
                        // started a later epoch, which this task must not share.
                        let meta = index.meta;
                        index = self.api.existing(&layout.index).await?;
                        index.meta = meta;
                    }
                    break (Some(0), Admission::Write);
                }
                Err(conflict @ (Conflict::Connector | Conflict::Table)) => {
                    return Err(self.shared_index_error(&conflict, &index, layout));
                }
                Err(_) if index.is_superseded(position) => break (None, Admission::Skip),
                Err(Conflict::Key) => self.change_key(record, layout, index, writer).await?,
                Err(Conflict::Field { column, mapped_for }) => {
                    let Some(mapped_for) = mapped_for else {
                        return Err(user_mapping_error(&index, column));
                    };
                    flush(writer).await?;
                    self.check_recreation(record, &index, column, mapped_for).await?;
                    self.recreate(index).await?
                }
            };
        };

        if self.reloads && !self.is_fenced(&index) {
            // Discard any marker left by an interrupted task, because it would hide a later loss of documents.
            marker::discard(&self.api.admin, &index.name).await?;
        }

        self.start_watching(&index, record);
        let known = Known {
            index,
            writes,
            last_write_at: Instant::now(),
            checked_at: Instant::now(),
            current: writes.map(|_| Arc::clone(layout)),
        };
        self.known.insert(Arc::clone(&layout.index), known);
        Ok(admission)
    }

    /// Empties the index. All earlier events must be in the writer.
    pub(super) async fn truncate(
        &mut self,
        record: &SinkRecord,
        layout: &Layout,
        writer: &Writer,
    ) -> Result<()> {
        add_source(&mut self.sources, layout);
        flush(writer).await?;

        let name = &layout.index;
        let position = Position::from_record(record);
        self.sources
            .ask_kafka(&self.context, record, self.routing)
            .await?;

        self.watch.remove(name);
        let mut index = self.read(name).await?;
        if let Some(index) = &mut index {
            let update = index.plan(&self.connector, layout, position);
            let error = |conflict| self.shared_index_error(&conflict, index, layout);
            index.meta = update.map_err(error)?.meta;
        }
        self.verify(record, name, index.as_ref()).map_err(|reason| {
            ConnectorError::config(format!(
                "index \"{name}\" cannot take the truncate event: {reason}. To continue without it, set \
                 `{TRUNCATE}` to `false`, and once the sink has caught up, empty the index and backfill the table"
            ))
        })?;

        let index = match index {
            Some(index) => self.empty(index, position, Some(position)).await?,
            None if self.successors.contains_key(name) => self.create(name).await?,
            None if marker::load(&self.api.admin, name).await?.is_some() => self.create(name).await?,
            None => return Ok(()),
        };
        self.start_watching(&index, record);
        Ok(())
    }

    /// Reads the index again, because another task may have changed it.
    async fn read(&mut self, name: &Arc<str>) -> Result<Option<Index>> {
        let mut index = self.api.read(name).await?;
        if self.watch.is_lost(name, index.as_ref()) {
            let marker = marker::load(&self.api.admin, name).await?;
            match marker.and_then(|marker| marker.generation) {
                Some(generation) => self.watch.remove_older(name, generation),
                // Read the index again, because another task may have created it and discarded its marker since the
                // first request.
                None => index = self.api.read(name).await?,
            }
        }
        self.watch.observe(name, index.as_ref());
        if let (Some(known), Some(index)) = (self.known.remove(name), &mut index) {
            index.meta.epoch = index.meta.epoch.max(known.index.meta.epoch);
        }
        Ok(index)
    }

    /// Creates the index without fields, so that fields from index templates take precedence.
    async fn create(&mut self, name: &Arc<str>) -> Result<Index> {
        let mut index = Index::new(name, &self.connector);
        if let Some(successor) = self.successors.get(name) {
            index.clone_from(successor);
        } else if let Some(marker) = marker::load(&self.api.admin, name).await? {
            index.aliases = marker.aliases;
            index.meta.generation = marker.generation;
        }
        self.api.create(&index).await?;
        self.successors.remove(name);
        marker::discard(&self.api.admin, name).await?;
        self.api.existing(name).await
    }

    /// Whether a task that was assigned its partitions later than this one has written to the index. An assignment time
    /// in the future is attributed to a wrong clock.
    fn is_fenced(&self, index: &Index) -> bool {
        let other = index.meta.assigned_at_ms;
        self.assigned_at_ms < other && other <= towpath_clock::now_ms()
    }

    /// Returns an error if this task has lost its partition without noticing, because nothing would redeliver the
    /// documents that it is about to remove. Skipping the event by its offset instead would lose the events of a
    /// recreated topic.
    fn check_ownership(&self, index: &Index) -> Result<()> {
        if !self.is_fenced(index) {
            return Ok(());
        }
        // A retriable error is enough, because the runtime drops the batch when it learns that the partition is lost.
        Err(ConnectorError::retriable(format!(
            "a newer task has taken over index \"{}\"; if this error persists, restart the task",
            index.name
        )))
    }

    async fn recreate(&mut self, mut index: Index) -> Result<Index> {
        self.check_ownership(&index)?;
        index.meta.generation = Some(towpath_clock::now_ms().max(index.meta.generation().saturating_add(1)));
        index.meta.assigned_at_ms = self.assigned_at_ms;
        let name = Arc::clone(&index.name);
        if self.reloads || !index.aliases.is_empty() {
            marker::save(&self.api.admin, &index).await?;
        }
        self.watch.remove(&name);
        self.successors.insert(Arc::clone(&name), index.successor());
        self.api.delete(&name).await?;
        self.create(&name).await
    }

    /// Stores `_meta` and new fields, and starts a later epoch. The new epoch exceeds the stored one, in case the
    /// workers' clocks differ. It is also at least the current time, in case tasks overwrite each other's `_meta`.
    async fn save(&self, index: &mut Index, properties: &Object<String, Json>) -> Result<()> {
        index.meta.epoch = towpath_clock::now_ms().max(index.meta.epoch.saturating_add(1));
        index.meta.generation = Some(index.meta.generation());
        if !self.is_fenced(index) {
            index.meta.assigned_at_ms = self.assigned_at_ms;
        }
        self.api.put_mapping(index, properties).await
    }

    /// Removes all documents for the event at `position`, and only then stores `truncation`.
    async fn empty(
        &mut self,
        mut index: Index,
        position: Position,
        truncation: Option<Position>,
    ) -> Result<Index> {
        let truncation = truncation.or(index.meta.truncation);
        // Recreate the index only if it has no aliases, because searches through an alias would fail between the
        // deletion and the creation.
        if index.is_created_by_sink() && index.aliases.is_empty() {
            index.meta.truncation = truncation;
            return self.recreate(index).await;
        }

        self.check_ownership(&index)?;
        // Start a new epoch, because the search engine remembers the versions of deleted documents, and later writes
        // must exceed them.
        self.save(&mut index, &Object::new()).await?;
        let version = index.meta.epoch << COUNTER_BITS;
        self.api.delete_documents(&index.name, version).await?;

        index.meta.truncation = truncation;
        index.meta.key.clear();
        index.meta.forget_fields(position);
        self.save(&mut index, &Object::new()).await?;
        info!(index = %index.name, "index emptied");
        Ok(index)
    }

    /// Empties the index for a new key. Documents with the old key would otherwise remain next to those with the new one.
    async fn change_key(
        &mut self,
        record: &SinkRecord,
        layout: &Layout,
        index: Index,
        writer: &Writer,
    ) -> Result<Index> {
        flush(writer).await?;
        self.sources
            .ask_kafka(&self.context, record, self.routing)
            .await?;

        let name = &layout.index;
        let reason = match self.verify(record, name, Some(&index)) {
            Err(reason) => reason,
            Ok(()) if self.reloads || self.api.count(name).await? == 0 => {
                return self.empty(index, Position::from_record(record), None).await;
            }
            Ok(()) => reload_advice(),
        };

        Err(ConnectorError::config(format!(
            "the documents of index \"{name}\" have the key ({}), but the change event has ({}), and the sink cannot \
             empty the index: {reason}. To copy the table again, delete the index, restart the task and \
             backfill the table",
            index.meta.key.join(", "),
            layout.key_types.join(", ")
        )))
    }

    /// Checks that recreating the index loses no row permanently. Every applied event fits the mapping, so the column's
    /// type changed in this event or, if this event is redelivered, in a later one. A source with `auto.backfill` sends
    /// the whole table after such a change.
    async fn check_recreation(
        &mut self,
        record: &SinkRecord,
        index: &Index,
        column: &Column,
        mapped_for: Kind,
    ) -> Result<()> {
        let name = &index.name;
        self.sources
            .ask_kafka(&self.context, record, self.routing)
            .await?;

        let is_forgotten = index.meta.forgotten.contains(&*column.name);
        let reason = match self.verify(record, name, Some(index)) {
            _ if !index.is_created_by_sink() => "the sink did not create it".to_owned(),
            Err(reason) => reason,
            Ok(()) if (self.reloads && !is_forgotten) || self.api.count(name).await? == 0 => return Ok(()),
            Ok(()) if self.reloads => {
                "the field is from before the last snapshot or truncation, so the source may not backfill the table"
                    .to_owned()
            }
            Ok(()) => reload_advice(),
        };

        Err(ConnectorError::config(format!(
            "field \"{}\" of index \"{name}\" is mapped for {}, but the column now has {}, and the sink cannot \
             recreate the index: {reason}. To copy the table again, delete the index, restart the task and \
             backfill the table",
            column.name,
            mapped_for.plural(),
            column.form.kind().plural()
        )))
    }

    /// Checks that the event is ordered with all other events for the index, so that it may affect all documents.
    fn verify(&mut self, record: &SinkRecord, name: &Arc<str>, index: Option<&Index>) -> Result<(), String> {
        if index.is_some_and(|index| index.meta.is_merged) {
            self.sources.mark_merged(name);
        }
        self.sources.verify(record, name, self.routing)
    }

    fn shared_index_error(&self, conflict: &Conflict<'_>, index: &Index, layout: &Layout) -> ConnectorError {
        let name = &index.name;
        ConnectorError::config(if matches!(conflict, Conflict::Connector) {
            format!(
                "index \"{name}\" belongs to connector \"{}\", so connector \"{}\" cannot write to it; choose another \
                 name with `{INDEX_FORMAT}`. To take the index over, stop the other connector, delete the index or \
                 remove `_meta.towpath` from its mapping, and restart the task",
                index.meta.connector, self.connector
            )
        } else {
            format!(
                "table \"{}\" would share index \"{name}\" with table \"{}\"; give them different names with \
                 `{INDEX_FORMAT}`, or set that key to a fixed name to merge them. If the table was renamed, or \
                 replaces the other one, delete the index and restart the task",
                layout.table.join("."),
                index.meta.table.join(".")
            )
        })
    }
}

fn add_source(sources: &mut Sources<Arc<str>>, layout: &Layout) {
    if let Some(envelope) = &layout.envelope {
        sources.add_envelope(&layout.index, envelope);
    }
}

fn reload_advice() -> String {
    format!("`{RELOAD}` is `false`; set it to `true` if the source has `auto.backfill`")
}

fn unprepared_error() -> ConnectorError {
    ConnectorError::bug("a change event's index was not prepared")
}

fn user_mapping_error(index: &Index, column: &Column) -> ConnectorError {
    let mapping = index
        .mapping(&column.name)
        .and_then(|mapping| mapping["type"].as_str());
    ConnectorError::config(format!(
        "field \"{}\" of index \"{}\" is mapped as `{}`, but the column has {}; correct the index template if there is \
         one, delete the index, restart the task and backfill the table",
        column.name,
        index.name,
        mapping.unwrap_or("object"),
        column.form.kind().plural()
    ))
}
