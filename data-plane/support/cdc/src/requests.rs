//! The snapshots that were requested while the connector streams.
//!
//! A signal is part of every offset from its arrival until it has been carried out, so a restart cannot lose it.

mod actions;
mod blocking;
mod channels;
mod chunk;
mod cursor;
mod gaps;
mod incremental;
mod offset;
mod unread;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_connect::{OffsetMap, Result};

use self::channels::Channels;
pub use self::chunk::{Chunk, ChunkBuffer, ChunkReader, ChunkRows, null_in_key, too_many_ties};
pub use self::cursor::Cursor;
use self::gaps::Gaps;
pub(crate) use self::gaps::unfinished_reloads;
pub use self::incremental::Unreadable;
use self::offset::OffsetFields;
pub use self::offset::SIGNALS;
pub(crate) use self::offset::{UNREAD, portable_topic_position};
use self::unread::UnreadTables;
use crate::auto_backfill::{BackfillCounts, Extent, Withheld};
use crate::metrics::count;
use crate::signals::topic::{Delivery, TopicPosition};
use crate::signals::{Signal, SignalSettings};
use crate::status::Reads;
use crate::verify::Repairs;
use crate::{CommonSettings, Emitter, TableId};

/// The work that a connector has to do besides streaming, in the public fields, and the reasons why copies are
/// incomplete meanwhile.
///
/// Call [`Self::refresh`] after changing a field.
#[derive(Debug, Default)]
pub struct Requests {
    /// The signals that have not been carried out.
    pub signals: Vec<Signal>,
    /// The tables of the incremental snapshot. The first one is being read.
    pub queue: Vec<Collection>,
    pub cursor: Cursor,
    pub is_paused: bool,
    /// The id of the last signal that added to `queue`.
    pub correlation_id: Option<String>,
    pub blocking: Vec<Blocking>,
    /// Repairs precede the other reads, and are not part of the offset.
    pub repairs: Repairs,
    /// See [`Self::take_restart`].
    pub(crate) is_restarted: bool,

    channels: Channels,
    pub(crate) withheld: Withheld,
    pub(crate) unread: UnreadTables,
    pub(crate) gaps: Gaps,

    // `refresh` updates these from the fields above.
    pub(crate) backfills: BackfillCounts,
    pub(crate) reads: Arc<Reads>,
    fields: OffsetFields,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Collection {
    #[serde(rename = "incremental_snapshot_collections_id")]
    pub name: String,
    #[serde(rename = "incremental_snapshot_collections_additional_condition")]
    pub condition: Option<String>,
    #[serde(rename = "incremental_snapshot_collections_surrogate_key")]
    pub surrogate_key: Option<String>,
    #[serde(rename = "incremental_snapshot_collections_correlation_id")]
    pub correlation_id: Option<String>,
    /// Set if `auto.backfill` queued the read. Debezium and earlier releases ignore it, and read the whole table.
    #[serde(
        rename = "towpath_automatic",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub automatic: Option<Extent>,
    /// Whether `name` is an entry of a signal that matched no table. Such an entry is only reported. It is not stored,
    /// because Debezium fails on an offset with a name that it cannot parse.
    #[serde(skip)]
    pub is_unmatched: bool,
}

impl Collection {
    fn covers_table(&self) -> bool {
        let has_condition = self
            .condition
            .as_ref()
            .is_some_and(|condition| !condition.trim().is_empty());
        !has_condition && self.automatic != Some(Extent::OneRow)
    }

    /// Whether Debezium can parse the table's name. Quoting the name would not help, because Debezium stores it again
    /// without quotes.
    fn has_name_that_debezium_parses(&self) -> bool {
        let is_special = |letter: char| letter.is_whitespace() || "\"'`".contains(letter);
        self.name
            .split('.')
            .all(|part| !part.is_empty() && !part.contains(is_special))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Blocking {
    pub tables: Vec<String>,
    /// The statements that replace the default `SELECT`, by table.
    pub statements: BTreeMap<String, String>,
    /// The connector's own record of what has been read.
    pub progress: serde_json::Value,
    /// The attempts that have failed since `progress` last changed.
    #[serde(default)]
    pub failures: u32,
}

impl Blocking {
    fn whole_tables(&self) -> impl Iterator<Item = &String> {
        self.tables
            .iter()
            .filter(|table| !self.statements.contains_key(*table))
    }
}

impl Requests {
    /// # Errors
    /// `Config` if a field is malformed.
    pub fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let mut requests = offset::decode(offset)?;
        requests.refresh();
        Ok(requests)
    }

    /// The names of the withheld tables in a stored offset.
    pub fn withheld_in(offset: &OffsetMap) -> Vec<String> {
        offset::withheld_names(offset)
    }

    pub fn has_work(&self) -> bool {
        let is_waiting = self.is_paused || self.cursor.awaits_retry();
        let is_idle = self.signals.is_empty() && self.blocking.is_empty() && self.repairs.is_empty();
        !(is_idle && (self.queue.is_empty() || is_waiting))
    }

    /// Like [`Self::has_work`], but also true during the delay before a failed read is retried, and until the signal
    /// topic has been read.
    pub fn has_pending_reads(&self) -> bool {
        self.has_work() || self.channels.awaits_topic() || !(self.is_paused || self.queue.is_empty())
    }

    pub fn receive(&mut self, signals: Vec<Signal>) {
        if !signals.is_empty() {
            self.signals.extend(signals);
            self.refresh();
        }
    }

    /// Receives the signals in `signal.file`, unless it was read within `signal.poll.interval.ms`.
    pub async fn poll_file(&mut self, settings: &SignalSettings) {
        let signals = self.channels.poll_file(settings).await;
        self.receive(signals);
    }

    pub(crate) fn note_topic_opened(&mut self) {
        self.channels.note_topic_opened();
    }

    /// Receives signals from the signal topic. They enter the offset together with the position after them.
    pub(crate) fn receive_from_topic(&mut self, delivery: Delivery) {
        if let Some(signals) = self.channels.accept(delivery) {
            self.signals.extend(signals);
            self.refresh();
        }
    }

    /// Restores the position in the signal topic, and returns it.
    pub(crate) fn restore_topic_position(&mut self, stored: &OffsetMap) -> Result<Option<TopicPosition>> {
        let position = offset::topic_position(stored)?;
        self.channels.restore_topic_position(position.clone());
        self.refresh();
        Ok(position)
    }

    /// The names of the tables in `queue`.
    pub fn names(&self) -> Vec<String> {
        self.queue
            .iter()
            .map(|collection| collection.name.clone())
            .collect()
    }

    /// Remembers tables whose existing rows are missing from the topics, until a snapshot has read them.
    pub fn add_unread(&mut self, tables: &[TableId]) {
        self.unread.add(tables);
        self.refresh();
    }

    /// Like [`Self::add_unread`], but reports a new loss. A table stays unread after its gap was acknowledged or
    /// verified, so a further loss must be reported as a new occurrence of the gap.
    pub fn add_missed(&mut self, tables: &[TableId]) {
        self.unread.add_missed(tables);
        self.refresh();
    }

    pub fn is_unread(&self, table: &TableId) -> bool {
        self.unread.names().contains(&table.to_string())
    }

    /// If `auto.backfill` is unset, queues a backfill of an unread table, which replaces its other reads. Does nothing if
    /// the snapshot settings exclude any of its rows. The table is reported until a read succeeds, so the user may cancel
    /// this one.
    pub fn backfill_unread(&mut self, table: &TableId, settings: &CommonSettings, reason: &str) {
        let name = table.to_string();
        if settings.watch_interval.is_none() || !self.is_unread(table) || !settings.snapshot.reads_all(&name)
        {
            return;
        }

        tracing::info!(table = name, reason, "the table is backfilled automatically");
        self.remove_reads(|read| read.name == name);
        self.queue.push(Collection {
            automatic: None,
            ..Collection::automatic(&name, Extent::Table)
        });
        self.refresh();
    }

    /// Forgets the unread tables whose names `is_obsolete` accepts.
    pub(crate) fn remove_unread(&mut self, is_obsolete: &dyn Fn(&str) -> bool) {
        if self.unread.remove(is_obsolete) {
            self.refresh();
        }
    }

    /// Notes that the initial snapshot is being repeated. Copies may hold earlier records, so they are wrong until it
    /// is complete.
    pub fn mark_snapshot_repeated(&mut self) {
        self.gaps.set_snapshot_repeated(true);
        self.refresh();
    }

    /// See [`Self::mark_snapshot_repeated`].
    pub fn is_snapshot_repeated(&self) -> bool {
        self.gaps.is_snapshot_repeated()
    }

    /// Reports that a task without an offset does not continue where the earlier records of its topics end, and sends no
    /// truncate events. Settings that never deliver the missed changes give no report.
    pub fn report_discontinuity(&mut self, settings: &CommonSettings) {
        self.gaps.report_discontinuity(settings);
    }

    /// Reports that the task has skipped the log after `position`, without truncate events to compensate.
    pub fn report_lost_changes(&mut self, position: String) {
        self.gaps.report_lost_changes(position);
    }

    /// Like [`Self::report_lost_changes`], with another message.
    pub fn report_loss_after(&mut self, position: String, message: String) {
        self.gaps.report_loss_after(position, message);
    }

    /// Reports a truncation at this log position that has no event, because `skipped.operations` is unset.
    pub fn report_truncation(&mut self, table: String, position: String) {
        self.gaps.report_truncation(table, position);
    }

    /// Reports that a table may lose rows without a record, for which a backfill sends no deletes.
    pub fn report_stale_rows(&mut self, table: String, occurrence: String) {
        self.gaps.report_stale_rows(table, occurrence);
    }

    /// Reports tables that still needed a reload when `auto.backfill` was turned off.
    pub fn report_abandoned_reloads(&mut self, tables: Vec<String>) {
        self.gaps.report_abandoned_reloads(tables);
    }

    pub(crate) fn complete_snapshot(&mut self) {
        self.unread.clear();
        self.gaps.set_snapshot_repeated(false);
        self.refresh();
    }

    /// The tables that a queued or running snapshot reads completely.
    pub(crate) fn tables_being_read(&self) -> BTreeSet<&String> {
        let queued = self
            .queue
            .iter()
            .filter(|read| !self.is_paused && read.covers_table())
            .map(|read| &read.name);
        queued
            .chain(self.blocking.iter().flat_map(Blocking::whole_tables))
            .collect()
    }

    /// Serializes the offset's fields, so that [`Self::store`] only has to share them.
    pub fn refresh(&mut self) {
        self.fields = OffsetFields::encode(self);
        self.withheld.note_queue(&self.queue);
        self.backfills.note_queue(&self.queue);
        self.reads = Arc::new(self.to_reads());
    }

    fn to_reads(&self) -> Reads {
        // Iterate in reverse, so that the read in progress replaces any later read of the same table.
        let queued = self.queue.iter().enumerate().rev();
        let queued = queued
            .filter(|(_, read)| !read.is_unmatched && read.automatic != Some(Extent::OneRow))
            .map(|(index, read)| {
                (
                    read.name.clone(),
                    if index == 0 { count(self.cursor.rows) } else { 0 },
                )
            });
        let blocking = self.blocking.iter().flat_map(|request| &request.tables);
        let withheld = self.withheld.reasons();

        Reads {
            is_pending: !(self.signals.is_empty() && self.queue.is_empty() && self.blocking.is_empty()),
            rows: blocking.map(|name| (name.clone(), 0)).chain(queued).collect(),
            withheld: withheld
                .map(|(name, reason)| (name.clone(), reason.clone()))
                .collect(),
        }
    }

    /// The approximate size of the offset's fields as JSON.
    pub fn stored_bytes(&self) -> usize {
        self.fields.bytes()
    }

    /// Restores the requests and the emitter's transaction from a stored offset.
    ///
    /// # Errors
    /// `Config` if a field is malformed.
    pub fn restore(emitter: &mut Emitter, stored: Option<&OffsetMap>) -> Result<Self> {
        let Some(stored) = stored else {
            return Ok(Self::default());
        };
        if let Some(transactions) = &mut emitter.transactions {
            transactions.restore(stored);
        }
        Self::from_offset(stored)
    }

    /// Adds the emitter's transaction, the hidden columns and the requests to the offset of a log position.
    #[inline]
    pub fn store(&self, emitter: &Emitter, mut offset: OffsetMap) -> OffsetMap {
        if let Some(transactions) = &emitter.transactions {
            transactions.store(&mut offset);
        }
        emitter.hidden.store(&mut offset);
        self.store_fields(&mut offset);
        offset
    }

    #[inline]
    pub(crate) fn store_fields(&self, offset: &mut OffsetMap) {
        self.fields.store(offset);
    }
}
