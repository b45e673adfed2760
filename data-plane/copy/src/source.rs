//! The writer of the stream. A database's source gives it log events, catalogs, snapshots and the sinks' reports, and
//! takes records from it. It reads no clock, and its only I/O is to temporary files.

mod backlog;
mod batcher;
pub(crate) mod draft;
mod loads;
mod overlap;
mod pacing;
mod scans;
mod settings;
mod sinks;
mod spool;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::copy::CopyReport;
use towpath_connect::{ConnectRecord, ConnectorError, OffsetMap, Result, SourceRecord, Value};

use self::backlog::Backlog;
use self::batcher::Batcher;
use self::draft::Owner;
use self::loads::{Family, Load};
pub use self::loads::{LoadId, MAX_LOADS, Snapshot};
pub use self::overlap::OverlapError;
pub use self::scans::Scannable;
pub use self::settings::Settings;
use self::sinks::Sinks;
pub use self::tables::RowTooLarge;
use self::tables::Tables;
use crate::messages::entry::Kind;
use crate::messages::{Catalog, Change, Commit, Layout, Operation, PARTITION_REMOVED, Prune, Start, Table};

/// How often an idle source sends a commit, from which a sink knows its lag.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of unsent bytes at which the source should stop reading.
const FULL_BYTES: usize = 1 << 20;
/// The number of bytes after which a poll ends, even in the middle of a batch.
const MAX_POLL_BYTES: usize = 4 << 20;

/// A change of a table. Each row has one cell for each column of the layout.
#[derive(Clone, Debug)]
pub enum RowChange {
    Insert(Bytes),
    Update {
        old: Option<Bytes>,
        new: Bytes,
    },
    Delete(Bytes),
    /// An update of a row that a row condition may have excluded until now. A sink that lacks the row inserts it,
    /// unless it has unchanged cells.
    Upsert(Bytes),
    /// A delete of a row that a row condition may have excluded.
    DeleteIfExists(Bytes),
    Truncate,
    /// A parent row has changed. The cells are those of the reference's columns, and `new` is `None` for a delete.
    Cascade {
        reference: u32,
        old: Bytes,
        new: Option<Bytes>,
    },
}

impl From<RowChange> for Change {
    fn from(change: RowChange) -> Self {
        let may_lack_row = matches!(change, RowChange::Upsert(_) | RowChange::DeleteIfExists(_));
        let (operation, old, new, reference) = match change {
            RowChange::Insert(new) => (Operation::Insert, None, new, 0),
            RowChange::Update { old, new } => (Operation::Update, old, new, 0),
            RowChange::Upsert(new) => (Operation::Update, None, new, 0),
            RowChange::Delete(old) | RowChange::DeleteIfExists(old) => {
                (Operation::Delete, Some(old), Bytes::new(), 0)
            }
            RowChange::Truncate => (Operation::Truncate, None, Bytes::new(), 0),
            RowChange::Cascade { reference, old, new } => {
                (Operation::Cascade, Some(old), new.unwrap_or_default(), reference)
            }
        };
        Self {
            operation: operation.into(),
            layout: 0,
            old,
            new,
            reference,
            may_lack_row,
        }
    }
}

/// Writes the stream during one connection to a database's log. After reconnecting, create a new writer that starts at the
/// last source offset emitted by [`take_records`](Self::take_records).
#[derive(Debug)]
pub struct Writer {
    settings: Settings,
    start: Start,
    batcher: Batcher,
    tables: Tables,
    sinks: Sinks,
    transaction: Option<Owner>,
    deferral: Option<Deferral>,
    /// The `catalog_position` of the next commit.
    catalog_position: u64,
    /// See `Commit.is_backing_off`.
    is_backing_off: bool,
    /// The fingerprint of the source's history. It is sent as `Commit.lineage` when the position next advances.
    lineage: u64,
    /// The loads in progress, by table ID.
    loads: BTreeMap<u64, Load>,
    /// The groups of loads that share a snapshot, by `LoadId::family`.
    families: BTreeMap<u64, Family>,
    family_count: u64,
    loads_due: LoadsDue,
    /// When an idle commit is due, or `None` for at once.
    idle_at: Option<Instant>,
}

/// See [`Writer::defer_commit`].
#[derive(Clone, Copy, Debug, Default)]
struct Deferral {
    until: u64,
    /// The time of the last transaction whose commit was deferred.
    time: i64,
}

/// When a load can next end or a scan can begin. Commits before that point skip checking the loads. The variants are
/// ordered from earliest to latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LoadsDue {
    AtNextCommit,
    AtPosition(u64),
    /// No load is waiting for the stream.
    Never,
}

impl LoadsDue {
    fn is_reached(self, position: u64) -> bool {
        self <= Self::AtPosition(position)
    }

    /// Makes the check due at `position`, unless it is due earlier.
    fn bring_forward(&mut self, position: u64) {
        *self = Self::AtPosition(position).min(*self);
    }
}

impl Writer {
    /// Starts a run. The source must then send a complete catalog.
    pub fn new(settings: Settings, run: u64, start: Start) -> Self {
        let mut batcher = Batcher::new(settings.max_record_bytes, run, start.position);
        batcher.push(Kind::Start(start.clone()));
        Self {
            settings,
            start,
            batcher,
            tables: Tables::default(),
            sinks: Sinks::default(),
            transaction: None,
            deferral: None,
            catalog_position: 0,
            is_backing_off: false,
            lineage: 0,
            loads: BTreeMap::new(),
            families: BTreeMap::new(),
            family_count: 0,
            loads_due: LoadsDue::AtNextCommit,
            idle_at: None,
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn run(&self) -> u64 {
        self.batcher.run()
    }

    /// The latest position in the source's log, set by a commit or by [`Self::advance`].
    pub fn position(&self) -> u64 {
        self.batcher.last_commit().position
    }

    /// Whether a transaction is open, or its commit is deferred.
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some() || self.deferral.is_some()
    }

    /// The position that the log must reach before the next commit. See [`Self::defer_commit`].
    pub fn deferred_until(&self) -> Option<u64> {
        self.deferral.map(|deferral| deferral.until)
    }

    /// The definition that was last sent.
    pub fn table(&self, id: u64) -> Option<&Table> {
        self.tables.get(id)
    }

    /// The definitions that were last sent, by ID.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter()
    }

    /// Begins the transaction that commits at `position`.
    ///
    /// # Errors
    /// If a transaction is open, or a sink would skip this one because the stream has already passed its position.
    pub fn begin(&mut self, position: u64, id: u64) -> Result<()> {
        if self.transaction.is_some() || position <= self.position() {
            return Err(ConnectorError::bug(format!(
                "transaction {id} at position {position} does not directly follow the commit at position {}",
                self.position()
            )));
        }
        self.transaction = Some(Owner::Transaction { position, id });
        if self.deferral.is_none() {
            self.batcher.begin();
        }
        Ok(())
    }

    /// Adds a change to the open transaction. Changes of tables that are not copied are skipped.
    /// If the table is withheld or has another generation, row changes are skipped too, because a load will supply the
    /// rows. Cascades into such a table are still sent, because they can reach other tables.
    ///
    /// # Errors
    /// If a row is too large. The source must give the table a new generation before it commits.
    ///
    /// # Panics
    /// If no transaction is open.
    pub fn change(&mut self, layout: &Layout, change: RowChange) -> Result<(), RowTooLarge> {
        let transaction = self.transaction.expect("a change is part of a transaction");
        let is_sent = |table: &&Table| {
            matches!(change, RowChange::Cascade { .. })
                || (table.withheld.is_none() && table.generation == layout.generation)
        };
        let Some(table) = self.tables.get(layout.table).filter(is_sent) else {
            self.skip(layout.table);
            return Ok(());
        };
        let change = Change::from(change);
        for row in change.old.iter().chain([&change.new]) {
            tables::check_size(table, layout, row)?;
        }
        self.spool(transaction, layout, &change);
        self.batcher.push_change(transaction, layout, change);
        Ok(())
    }

    /// Notes that the open transaction changes a copied table, although no change is sent. A sink then shows the rest of
    /// the transaction only together with the table's next load.
    pub fn skip(&mut self, table: u64) {
        if let Some(Owner::Transaction { position, id }) = self.transaction
            && self.tables.get(table).is_some()
        {
            self.batcher.push_skipped(position, id, table);
        }
    }

    /// Like [`Self::skip`], for a table whose changes are not logged, so that any transaction may have changed it.
    pub fn skip_unlogged(&mut self, table: u64) {
        if self.sinks.may_show(table) {
            self.skip(table);
        }
    }

    /// Sends no commit until the log has reached `position`, so that the open transaction and those up to that position
    /// take effect together. Call it if a change has values that were read at that later position.
    pub fn defer_commit(&mut self, position: u64) {
        if self.deferral.is_none() {
            self.batcher.split();
        }
        let deferral = self.deferral.get_or_insert_default();
        deferral.until = deferral.until.max(position);
    }

    /// Ends the open transaction. `time` is in microseconds since 1970.
    pub fn commit(&mut self, position: u64, time: i64) {
        let position = match self.transaction.take() {
            Some(Owner::Transaction { position: own, .. }) => position.max(own),
            Some(Owner::Load { .. }) | None => position,
        };
        self.advance(position, time);
    }

    /// Notes that the log has no other transaction up to `position`. Ignored inside a transaction.
    pub fn advance(&mut self, position: u64, mut time: i64) {
        if self.transaction.is_some() {
            return;
        }
        if let Some(deferral) = &mut self.deferral {
            time = time.max(deferral.time);
            deferral.time = time;
            if position < deferral.until {
                return;
            }
            // A sink can recognize deferred transactions only by a batch without a commit.
            self.batcher.split();
            self.deferral = None;
        }

        let last = self.batcher.last_commit();
        self.batcher.commit(Commit {
            position: position.max(last.position),
            time: time.max(last.time),
            catalog_position: self.catalog_position,
            is_backing_off: self.is_backing_off,
            lineage: if position > last.position || last.lineage == 0 {
                self.lineage
            } else {
                last.lineage
            },
        });
        if self.loads_due.is_reached(self.position()) {
            self.complete_loads();
        }
    }

    /// Sets the history fingerprint (`Commit.lineage`) for later positions. The first call also applies to the start position.
    pub fn set_lineage(&mut self, lineage: u64) {
        if std::mem::replace(&mut self.lineage, lineage) == 0 {
            self.advance(0, 0);
        }
    }

    /// Ends the batch at the last commit, so that sinks see that commit.
    /// During a replay, call this before changing the lineage.
    pub fn seal(&mut self) {
        self.batcher.seal_committed();
    }

    /// Notes that the effects of all schema changes up to `position` have been written.
    pub fn set_catalog_position(&mut self, position: u64) {
        self.catalog_position = self.catalog_position.max(position);
        self.advance(0, 0);
    }

    /// Sets `Commit.is_backing_off` for the following commits.
    pub fn set_backing_off(&mut self, is_backing_off: bool) {
        self.is_backing_off = is_backing_off;
    }

    /// Sends changes to the list of tables, and aborts the affected loads. If a transaction is open, the catalog takes
    /// effect when that transaction commits.
    pub fn catalog(&mut self, mut catalog: Catalog) {
        // Never let the position go back: a sink would treat the catalog as outdated, and reload the changed tables.
        catalog.position = catalog.position.max(self.position()).max(self.tables.position());
        // Start a new batch, because a sink may apply a catalog before the rest of its batch, and the catalog must not
        // overtake earlier entries.
        self.batcher.seal_earlier_entries();
        self.tables.keep_new_foldings(&mut catalog.foldings);
        let is_rewritten = |table: &&Table| {
            self.table(table.id)
                .is_some_and(|old| old.generation != table.generation)
        };
        let rewritten = Vec::from_iter(catalog.tables.iter().filter(is_rewritten).map(|table| table.id));
        let before = self.load_dependencies();
        let affected = self.tables.apply(&catalog);
        for (table, dependencies) in [before, self.load_dependencies()].concat() {
            if affected.iter().any(|id| dependencies.contains(id)) {
                self.interrupt(table, "its definition has changed, or a resync was requested");
            }
        }
        for table in affected {
            self.batcher.set_caption(table, self.tables.get(table));
        }
        self.batcher.push(Kind::Catalog(catalog));
        self.sinks.find_unknown(&self.tables);
        for table in rewritten {
            self.skip(table);
        }
    }

    /// Deletes the rows of a dropped partition. Aborts any load of the table, because its snapshot may contain the rows.
    pub fn prune(&mut self, prune: Prune) {
        self.interrupt(prune.table, PARTITION_REMOVED);
        self.batcher.push(Kind::Prune(prune));
    }

    /// Whether the source must stop reading and take records. This bounds the memory, also inside a transaction.
    pub fn is_full(&self) -> bool {
        self.batcher.unsent_bytes() >= FULL_BYTES
    }

    /// Whether there are records to take, other than an idle commit. While a load's sinks are behind, a partly filled
    /// record waits for that commit.
    pub fn has_output(&self) -> bool {
        self.batcher.has_output()
    }

    /// Makes the next [`take_records`](Self::take_records) send a commit, even if the source is idle.
    pub fn flush(&mut self) {
        self.idle_at = None;
    }

    /// Returns the records of one poll. Only the record with the writer's latest commit gets a source offset, built by
    /// `offset`. That offset must not reflect the open transaction.
    pub fn take_records(
        &mut self,
        now: Instant,
        offset: impl FnOnce(Commit) -> OffsetMap,
    ) -> Vec<SourceRecord> {
        if self.batcher.has_output() {
            self.batcher.seal_committed();
        } else if self.idle_at.is_none_or(|due| now >= due) {
            self.batcher.seal_idle();
        }

        let mut records = Vec::new();
        let mut bytes = 0;
        let mut last_commit = None;
        while bytes < MAX_POLL_BYTES
            && let Some((value, commit)) = self.batcher.pop()
        {
            bytes += value.len();
            last_commit = commit.map(|commit| (records.len(), commit)).or(last_commit);
            records.push(self.source_record(value));
            self.idle_at = Some(now + IDLE_INTERVAL);
        }

        if let Some((index, commit)) = last_commit.filter(|_| !self.batcher.has_unsent_commit()) {
            records[index].source_offset = Some(offset(commit));
        }

        self.complete_loads();
        records
    }

    /// Accepts the latest report of each running sink. Call it in every poll, even if `reports` is empty.
    pub fn observe(&mut self, reports: &[CopyReport], now: Instant) {
        self.sinks.update(reports, self.batcher.run(), &self.tables, now);
        let processed = self.sinks.pace(&self.batcher.window, now);
        self.batcher.window.has_live_tables = self.sinks.has_live_tables();
        let is_progressing = self.batcher.window.release(processed, now);
        self.sinks.note_progress(is_progressing, now);

        let backlog = &mut self.batcher.window.backlog;
        if self.sinks.may_load() {
            backlog.update(processed, self.sinks.fastest(), now);
        } else {
            *backlog = Backlog::default();
        }

        self.abort_unneeded_loads();
        self.complete_loads();
    }

    /// If a sink cannot read the current run, returns the lowest run number for [`Self::restart`].
    /// `None` inside a transaction.
    pub fn wanted_run(&self) -> Option<u64> {
        self.sinks.wanted_run().filter(|_| !self.is_in_transaction())
    }

    /// Starts a new run at the same position and with the same tables. All loads end.
    ///
    /// # Panics
    /// Inside a transaction, or unless `run` is higher than the current one.
    pub fn restart(&mut self, run: u64) {
        assert!(
            !self.is_in_transaction() && run > self.run(),
            "a higher run starts between transactions"
        );
        self.loads.clear();
        self.families.clear();
        self.sinks = Sinks::default();
        self.start.position = self.position();
        self.batcher.restart(run);
        self.batcher.push(Kind::Start(self.start.clone()));
        let catalog = self.tables.restart();
        self.catalog(catalog);
    }

    /// Returns the tables that a sink has but the source does not copy. The source then sends each of them as dropped
    /// or as released.
    pub fn unknown_tables(&self) -> Vec<u64> {
        self.sinks.unknown().collect()
    }

    fn source_record(&self, value: Bytes) -> SourceRecord {
        let record = ConnectRecord::of_value(Arc::clone(&self.settings.topic), None, Value::Bytes(value));
        SourceRecord {
            record: ConnectRecord {
                partition: Some(0),
                ..record
            },
            source_partition: Some(Arc::clone(&self.settings.partition)),
            source_offset: None,
        }
    }
}
