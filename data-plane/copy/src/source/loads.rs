//! The writer's loads. A load sends the rows of one snapshot while the log keeps flowing, and then repeats the changes
//! that the snapshot did not see. This needs no key, and no state that outlives the run.
//!
//! The loads of tables that relay cascades to each other form a family, with one snapshot and one spool.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use super::draft::Owner;
use super::overlap::{Overlap, OverlapError};
use super::spool::Spool;
use super::{FULL_BYTES, LoadsDue, Writer, tables};
use crate::cells::{self, MAX_ROW_BYTES};
use crate::messages::entry::Kind;
use crate::messages::{Change, Layout, LoadBegin, LoadEnd, LoadRows, Operation, Problem, Scan, Transaction};
use crate::references::reachable;
use crate::spill;

/// The limit on concurrent loads, checked before each new family. It is high so that small tables can share a snapshot.
pub const MAX_LOADS: usize = 200;
/// The number of unsent bytes at which sending spooled changes pauses. It exceeds [`FULL_BYTES`], so that spools can
/// catch up with the log.
const SPOOL_PAUSE_BYTES: usize = 2 * FULL_BYTES;

/// One attempt to load a table. The writer ignores calls for an attempt that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoadId {
    pub(super) table: u64,
    pub(super) run: u64,
    pub(super) family: u64,
}

impl LoadId {
    pub fn table(self) -> u64 {
        self.table
    }
}

/// Which transactions the rows of a load include.
#[derive(Clone)]
pub struct Snapshot {
    position: u64,
    sees: Arc<dyn Fn(&Transaction) -> bool + Send + Sync>,
}

impl Snapshot {
    /// `sees` returns whether the snapshot includes a transaction. It is called only for transactions up to `position`;
    /// the snapshot must not include later ones.
    pub fn new(position: u64, sees: impl Fn(&Transaction) -> bool + Send + Sync + 'static) -> Self {
        Self {
            position,
            sees: Arc::new(sees),
        }
    }

    fn includes(&self, entry: &Kind) -> bool {
        matches!(entry, Kind::Transaction(transaction) if transaction.position <= self.position && (self.sees)(transaction))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The source is opening a snapshot. Nothing has been sent.
    Prepared,
    /// A scan's snapshot is open, but the stream has not reached its position. Nothing has been sent.
    AwaitingPosition(u64),
    SendingRows,
    SendingChanges,
}

#[derive(Debug)]
pub(super) struct Load {
    pub(super) id: LoadId,
    pub(super) layout: Layout,
    pub(super) stage: Stage,
    /// The entry that begins the load, if it is a scan.
    pub(super) scan: Option<Scan>,
    pub(super) may_repeat_keys: bool,
}

#[derive(Debug)]
pub(super) struct Family {
    /// The `family` value sent in the stream. 0 if no member has a foreign key.
    number: u64,
    /// The tables whose loads have not been aborted.
    members: BTreeSet<u64>,
    /// The tables whose cascades can reach a member.
    scope: BTreeSet<u64>,
    /// The snapshot that the members share. `None` before the first load begins.
    snapshot: Option<Snapshot>,
    spool: Spool,
    overlap: Overlap,
}

impl Family {
    fn has_seen(&self, entry: &Kind) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|snapshot| snapshot.includes(entry))
    }
}

impl Writer {
    /// The tables that the sinks want loaded. A source that sends cascades must use [`Self::wanted_families`] instead.
    pub fn wanted_loads(&self) -> Vec<u64> {
        self.wanted_families().concat()
    }

    /// The tables that the sinks want loaded, in groups that must each share a snapshot.
    pub fn wanted_families(&self) -> Vec<Vec<u64>> {
        if !self.can_send_load_data() {
            return Vec::new();
        }

        let mut ready = Vec::new();
        for mut wanted in self.sinks.wanted(&self.batcher.window, self.position()) {
            wanted.retain(|(table, _)| self.tables.streamed(*table).is_some());
            let busy = wanted
                .iter()
                .filter(|(table, is_due)| !is_due || self.loads.contains_key(table));
            let busy: HashSet<_> = busy.map(|(table, _)| *table).collect();
            let families = self.group(&wanted.iter().map(|(table, _)| *table).collect::<Vec<_>>());
            ready.extend(
                families
                    .into_iter()
                    .filter(|family| !family.iter().any(|table| busy.contains(table)))
                    .flatten(),
            );
        }

        self.group(&ready)
    }

    /// Prepares a family of one table.
    pub fn prepare_load(&mut self, table: u64) -> Option<LoadId> {
        self.prepare_family(&[table]).pop()
    }

    /// Starts spooling the tables' changes. The caller must then open one snapshot that includes every transaction
    /// written before this call, and may keep streaming meanwhile. Returns no loads if any of the tables cannot be
    /// loaded now.
    pub fn prepare_family(&mut self, tables: &[u64]) -> Vec<LoadId> {
        let idle = tables.iter().filter(|table| !self.loads.contains_key(table));
        let definitions: Vec<_> = idle.filter_map(|&table| self.tables.streamed(table)).collect();
        if self.is_in_transaction() || self.has_max_loads() || definitions.len() < tables.len() {
            return Vec::new();
        }

        self.family_count += 1;
        let run = self.run();
        let number = self.family_count;
        let has_references = definitions.iter().any(|table| !table.references.is_empty());
        let family = Family {
            number: if has_references { number } else { 0 },
            members: tables.iter().copied().collect(),
            scope: tables
                .iter()
                .flat_map(|&table| self.tables.with_relays(table))
                .collect(),
            snapshot: None,
            overlap: Overlap::default(),
            spool: Spool::new(self.settings.max_record_bytes),
        };
        self.families.insert(number, family);

        let ids: Vec<_> = tables
            .iter()
            .map(|&table| LoadId {
                table,
                run,
                family: number,
            })
            .collect();
        for (&id, definition) in ids.iter().zip(definitions) {
            self.loads.insert(
                id.table,
                Load {
                    id,
                    layout: definition.layout(),
                    stage: Stage::Prepared,
                    scan: None,
                    may_repeat_keys: false,
                },
            );
        }
        ids
    }

    /// Keeps a prepared load exact when its snapshot may or may not include the transactions that `is_uncertain`
    /// selects. Those transactions must already have been passed to the writer, must directly follow the transactions
    /// that are certainly included, and must count as unseen in the [`Snapshot`].
    ///
    /// # Errors
    /// If the family's loads would not be exact. The source must then abort them.
    pub fn resolve_overlap(
        &mut self,
        id: LoadId,
        is_uncertain: impl Fn(&Transaction) -> bool,
    ) -> Result<(), OverlapError> {
        if self.is_loading(id)
            && let Some(family) = self.families.get_mut(&id.family)
        {
            let mut old = std::mem::replace(&mut family.spool, Spool::new(self.settings.max_record_bytes));
            family.overlap = Overlap::extract(
                [&mut old, &mut family.spool],
                &self.tables,
                &family.scope,
                is_uncertain,
            )?;
        }
        Ok(())
    }

    /// Begins a prepared load, whose snapshot is open.
    pub fn begin_load(&mut self, id: LoadId, snapshot: Snapshot, estimated_rows: u64) {
        let Some(load) = self.loads.get_mut(&id.table).filter(|load| load.id == id) else {
            return;
        };
        if load.scan.is_some() {
            load.stage = Stage::AwaitingPosition(snapshot.position);
            self.complete_loads();
        } else if let Some(family) = self.families.get_mut(&id.family) {
            load.stage = Stage::SendingRows;
            family.snapshot = Some(snapshot);
            let layout = load.layout.clone();
            let family = family.number;
            self.send_begin(layout, estimated_rows, family);
        }
    }

    /// Whether the source may pass more rows of a load.
    pub fn has_load_room(&self) -> bool {
        self.can_send_load_data() && !self.is_full()
    }

    /// Sends `count` rows of the snapshot, in the table's layout. A row that is too large aborts the load.
    pub fn load_rows(&mut self, id: LoadId, count: u32, rows: Bytes) {
        self.scan_rows(id, count, rows, Bytes::new());
    }

    /// Like [`Self::load_rows`], with the cursor at which a later scan continues. There may be no rows.
    pub fn scan_rows(&mut self, id: LoadId, count: u32, rows: Bytes, cursor: Bytes) {
        let Some(table) = self.tables.get(id.table).filter(|_| self.is_loading(id)) else {
            return;
        };

        if rows.len() > MAX_ROW_BYTES {
            let layout = table.layout();
            let mut each = cells::rows(&rows, count, layout.columns.len());
            if let Err(error) = each.try_for_each(|row| tables::check_size(table, &layout, row)) {
                self.abort(id.table, Some(error.problem()));
                return;
            }
        }

        let (count, rows) = match self.families.get(&id.family) {
            Some(family) => family.overlap.filter(id.table, count, rows),
            None => (count, rows),
        };
        if count == 0 && cursor.is_empty() {
            return;
        }

        self.batcher.push(Kind::LoadRows(LoadRows {
            table: id.table,
            count,
            rows,
            scan: None,
            cursor,
            may_repeat_keys: self.loads[&id.table].may_repeat_keys,
        }));
    }

    /// Notes that the snapshot has no more rows, so the source can close it. The writer completes the load.
    pub fn finish_load(&mut self, id: LoadId) {
        if let Some(load) = self.load_mut(id)
            && load.stage == Stage::SendingRows
        {
            if load.scan.is_some() {
                return self.end_load(id.table);
            }
            load.stage = Stage::SendingChanges;
            self.complete_loads();
        }
    }

    /// Aborts one load; the rest of its family continues. The sinks report `problem`, if any, and request the load again.
    pub fn abort_load(&mut self, id: LoadId, problem: Option<Problem>) {
        if self.is_loading(id) {
            self.abort(id.table, problem);
        }
    }

    /// Aborts one load, which the sinks simply request again. They report `reason` if that discards rows.
    pub fn interrupt_load(&mut self, id: LoadId, reason: &str) {
        if self.is_loading(id) {
            self.interrupt(id.table, reason);
        }
    }

    /// Whether the load has neither ended nor been aborted.
    pub fn is_loading(&self, id: LoadId) -> bool {
        self.loads.get(&id.table).is_some_and(|load| load.id == id)
    }

    /// Whether [`MAX_LOADS`] is reached. If so, no further family can be prepared.
    pub fn has_max_loads(&self) -> bool {
        self.loads.len() >= MAX_LOADS
    }

    pub fn has_loads(&self) -> bool {
        !self.loads.is_empty()
    }

    /// Returns, for each loading table, the tables whose schema changes invalidate its load: the table itself, and the
    /// ancestors that pass cascades to it.
    pub(super) fn load_dependencies(&self) -> Vec<(u64, BTreeSet<u64>)> {
        self.loads
            .keys()
            .map(|&table| (table, self.tables.with_relays(table)))
            .collect()
    }

    pub(super) fn spool(&mut self, transaction: Owner, layout: &Layout, change: &Change) {
        if change.operation() == Operation::Cascade {
            let reached = self
                .families
                .iter()
                .filter(|(_, family)| family.number != 0 && family.scope.contains(&layout.table));
            for number in reached.map(|(number, _)| *number).collect::<Vec<_>>() {
                self.spool_for(number, transaction, layout, change);
            }
        } else if let Some(load) = self.loads.get(&layout.table) {
            self.spool_for(load.id.family, transaction, layout, change);
        }
    }

    pub(super) fn abort(&mut self, table: u64, problem: Option<Problem>) {
        self.end_early(table, problem, "");
    }

    pub(super) fn interrupt(&mut self, table: u64, reason: &str) {
        self.end_early(table, None, reason);
    }

    fn end_early(&mut self, table: u64, problem: Option<Problem>, reason: &str) {
        let Some(load) = self.loads.remove(&table) else {
            return;
        };

        // Recheck at the next commit: the rest of the family may have been waiting only for this load.
        self.loads_due = LoadsDue::AtNextCommit;
        if let Some(family) = self.families.get_mut(&load.id.family)
            && family.members.remove(&table)
            && family.members.is_empty()
        {
            self.families.remove(&load.id.family);
        }

        let is_pause = load.scan.is_some() && problem.is_none();
        if matches!(load.stage, Stage::Prepared | Stage::AwaitingPosition(_)) {
            if problem.is_none() {
                return;
            }
            match load.scan {
                Some(scan) => self.send_scan(table, scan),
                None => self.send_begin(load.layout, 0, 0),
            }
        }

        self.batcher.push(Kind::LoadEnd(LoadEnd {
            table,
            is_aborted: true,
            problem,
            reason: reason.to_owned(),
        }));
        if is_pause {
            self.batcher.seal_pause();
        }
    }

    pub(super) fn abort_unneeded_loads(&mut self) {
        let unneeded = self.loading_tables(|load| match load.stage {
            Stage::Prepared | Stage::AwaitingPosition(_) => {
                !self.sinks.may_want(load.id.table, &self.batcher.window)
            }
            Stage::SendingRows | Stage::SendingChanges => {
                !self.sinks.may_receive(load.id.table, &self.batcher.window)
            }
        });
        for table in unneeded {
            self.interrupt(table, "the sink was unavailable or made no progress for too long");
        }
    }

    /// Sends the spooled changes of finished loads, and ends those that have caught up with the stream.
    /// Also begins the scans that were waiting for the stream.
    pub(super) fn complete_loads(&mut self) {
        self.loads_due = LoadsDue::AtNextCommit;
        if self.loads.is_empty() || self.is_in_transaction() {
            return;
        }

        self.loads_due = LoadsDue::Never;
        self.begin_reached_scans();

        let finished = self.families.iter().filter(|(_, family)| {
            family
                .members
                .iter()
                .all(|table| self.loads[table].stage == Stage::SendingChanges)
        });
        for number in finished.map(|(number, _)| *number).collect::<Vec<_>>() {
            if let Err(error) = self.drain_spool(number) {
                self.abort_family(number, &error);
                continue;
            }

            let family = &self.families[&number];
            let end = family.snapshot.as_ref().map_or(0, |snapshot| snapshot.position);
            if family.spool.is_empty() && end <= self.position() {
                for table in family.members.clone() {
                    self.end_load(table);
                }
                self.families.remove(&number);
            } else {
                self.loads_due.bring_forward(end);
            }
        }
    }

    fn end_load(&mut self, table: u64) {
        self.loads.remove(&table);
        self.batcher.push(Kind::LoadEnd(LoadEnd {
            table,
            ..LoadEnd::default()
        }));
    }

    /// Divides tables into families, and removes duplicates.
    fn group(&self, tables: &[u64]) -> Vec<Vec<u64>> {
        let mut ungrouped: HashSet<_> = tables.iter().copied().collect();
        let mut links = HashMap::<u64, Vec<u64>>::default();
        for child in tables
            .iter()
            .filter_map(|&id| self.tables.get(id))
            .filter(|table| !table.references.is_empty())
        {
            for relay in self
                .tables
                .with_relays(child.id)
                .into_iter()
                .filter(|id| ungrouped.contains(id))
            {
                links.entry(child.id).or_default().push(relay);
                links.entry(relay).or_default().push(child.id);
            }
        }

        let families = tables.iter().map(|&first| {
            let members = reachable(first, |table| links.remove(&table).unwrap_or_default());
            members
                .into_iter()
                .filter(|table| ungrouped.remove(table))
                .collect::<Vec<_>>()
        });
        families.filter(|family| !family.is_empty()).collect()
    }

    fn spool_for(&mut self, number: u64, transaction: Owner, layout: &Layout, change: &Change) {
        if let Some(family) = self.families.get_mut(&number)
            && !family.has_seen(&transaction.entry(Vec::new()))
            && let Err(error) = family.spool.push(transaction, layout, change)
        {
            self.abort_family(number, &error);
        }
    }

    fn abort_family(&mut self, number: u64, error: &io::Error) {
        let problem = spill::problem("the changes made during its load", "source", error);
        for table in self.loading_tables(|load| load.id.family == number) {
            self.abort(table, Some(problem.clone()));
        }
    }

    fn drain_spool(&mut self, number: u64) -> io::Result<()> {
        while self.can_send_load_data()
            && self.batcher.unsent_bytes() < SPOOL_PAUSE_BYTES
            && let Some(family) = self
                .families
                .get_mut(&number)
                .filter(|family| !family.spool.is_empty())
        {
            let batch = family.spool.pop()?;
            for entry in batch.entries.into_iter().filter_map(|entry| entry.kind) {
                // Filter again, because some transactions were spooled before the snapshot was opened.
                if !family.has_seen(&entry)
                    && let Kind::Transaction(transaction) = entry
                {
                    for change in transaction.changes {
                        let layout = &batch.layouts[change.layout as usize];
                        let owner = Owner::Load {
                            table: layout.table,
                            family: family.number,
                        };
                        self.batcher.push_change(owner, layout, change);
                    }
                }
            }
        }

        Ok(())
    }

    fn send_begin(&mut self, layout: Layout, estimated_rows: u64, family: u64) {
        self.batcher.window.note_begin(layout.table);
        let knows_requests = self
            .sinks
            .requests(layout.table)
            .any(|(_, request)| request.mode.is_some());
        self.batcher.push(Kind::LoadBegin(LoadBegin {
            layout: Some(layout),
            estimated_rows,
            family,
            knows_requests,
        }));
    }

    fn can_send_load_data(&self) -> bool {
        !self.is_in_transaction() && self.batcher.window.has_room(self.settings.load_window_bytes)
    }

    pub(super) fn load_mut(&mut self, id: LoadId) -> Option<&mut Load> {
        self.loads.get_mut(&id.table).filter(|load| load.id == id)
    }

    fn loading_tables(&self, is_match: impl Fn(&Load) -> bool) -> Vec<u64> {
        self.loads
            .values()
            .filter(|load| is_match(load))
            .map(|load| load.id.table)
            .collect()
    }
}
