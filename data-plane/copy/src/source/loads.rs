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
use super::{FULL_BYTES, Writer, tables};
use crate::cells::{self, MAX_ROW_BYTES};
use crate::messages::entry::Kind;
use crate::messages::{Change, Layout, LoadBegin, LoadEnd, LoadRows, Operation, Problem, Transaction};
use crate::references::reachable;
use crate::spill;

/// The number of loads at which no further family is prepared.
/// Many small tables can then share one snapshot and one wait for the log.
pub const MAX_LOADS: usize = 200;
/// The unsent bytes at which spools pause. It exceeds [`FULL_BYTES`], so that they drain faster than the log fills them.
const SPOOL_PAUSE_BYTES: usize = 2 * FULL_BYTES;

/// One attempt to load a table. The writer ignores calls for an attempt that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoadId {
    table: u64,
    run: u64,
    family: u64,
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
    /// `sees` decides by a transaction's ID or position. It is not asked about those after `position`, which the
    /// snapshot must not see.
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
enum Stage {
    /// The source is opening a snapshot. Nothing has been sent.
    Prepared,
    SendingRows,
    SendingChanges,
}

#[derive(Debug)]
pub(super) struct Load {
    id: LoadId,
    layout: Layout,
    stage: Stage,
}

#[derive(Debug)]
pub(super) struct Family {
    /// The number in the stream, which is 0 for a table without references.
    number: u64,
    /// The tables whose loads have not been aborted.
    members: BTreeSet<u64>,
    /// The tables whose cascades can reach a member.
    scope: BTreeSet<u64>,
    /// `None` until a load has begun.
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
    /// The tables whose loads a source without references should prepare, in the order of the reports.
    pub fn wanted_loads(&self) -> Vec<u64> {
        self.wanted_families().concat()
    }

    /// The families that the source should prepare, in the order of the reports.
    pub fn wanted_families(&self) -> Vec<Vec<u64>> {
        if !self.can_send_load_data() {
            return Vec::new();
        }
        let mut ready = Vec::new();
        for mut wanted in self.sinks.wanted(&self.batcher.ledger) {
            wanted.retain(|(table, _)| self.tables.streamed(*table).is_some());
            let busy = wanted
                .iter()
                .filter(|(table, is_due)| !is_due || self.loads.contains_key(table));
            let busy = HashSet::from_iter(busy.map(|(table, _)| *table));
            let families = self.group(&Vec::from_iter(wanted.iter().map(|(table, _)| *table)));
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

    /// Starts to keep the tables' changes. The source then opens one snapshot that sees every transaction that it has
    /// written before this call, and may write more meanwhile. Returns no loads if a table cannot be loaded now.
    pub fn prepare_family(&mut self, tables: &[u64]) -> Vec<LoadId> {
        let idle = tables.iter().filter(|table| !self.loads.contains_key(table));
        let definitions = Vec::from_iter(idle.filter_map(|&table| self.tables.streamed(table)));
        if self.is_in_transaction() || self.has_max_loads() || definitions.len() < tables.len() {
            return Vec::new();
        }
        self.family_count += 1;
        let (run, number) = (self.run(), self.family_count);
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
        let ids = Vec::from_iter(tables.iter().map(|&table| LoadId {
            table,
            run,
            family: number,
        }));
        for (&id, definition) in ids.iter().zip(definitions) {
            self.loads.insert(
                id.table,
                Load {
                    id,
                    layout: definition.layout(),
                    stage: Stage::Prepared,
                },
            );
        }
        ids
    }

    /// Adapts a prepared load's family to a snapshot that may or may not see some transactions. They must all have been
    /// written, directly after those that it certainly sees, and the [`Snapshot`] must count them as unseen.
    ///
    /// # Errors
    /// If the loads would not be exact. The source must then abort them.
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
        if let Some(load) = self.loads.get_mut(&id.table).filter(|load| load.id == id)
            && let Some(family) = self.families.get_mut(&id.family)
        {
            (load.stage, family.snapshot) = (Stage::SendingRows, Some(snapshot));
            let (layout, family) = (load.layout.clone(), family.number);
            self.send_begin(layout, estimated_rows, family);
        }
    }

    /// Whether the source may pass more rows of a load.
    pub fn has_load_room(&self) -> bool {
        self.can_send_load_data() && !self.is_full()
    }

    /// Sends `count` rows of the snapshot, in the table's layout. A row that is too large aborts the load.
    pub fn load_rows(&mut self, id: LoadId, count: u32, rows: Bytes) {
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
        let (count, rows) = self.families[&id.family].overlap.filter(id.table, count, rows);
        if count == 0 {
            return;
        }
        self.batcher.push(Kind::LoadRows(LoadRows {
            table: id.table,
            count,
            rows,
        }));
    }

    /// Notes that the snapshot has no more rows, so the source can close it. The writer completes the load.
    pub fn finish_load(&mut self, id: LoadId) {
        if let Some(load) = self.load_mut(id)
            && load.stage == Stage::SendingRows
        {
            load.stage = Stage::SendingChanges;
            self.complete_loads();
        }
    }

    /// Gives up a load, but not its family. The sinks show the problem, if there is one, and ask again.
    pub fn abort_load(&mut self, id: LoadId, problem: Option<Problem>) {
        if self.is_loading(id) {
            self.abort(id.table, problem);
        }
    }

    /// Whether the load has neither ended nor been aborted.
    pub fn is_loading(&self, id: LoadId) -> bool {
        self.loads.get(&id.table).is_some_and(|load| load.id == id)
    }

    /// Whether no further family can be prepared until a load ends.
    pub fn has_max_loads(&self) -> bool {
        self.loads.len() >= MAX_LOADS
    }

    pub fn has_loads(&self) -> bool {
        !self.loads.is_empty()
    }

    /// Each loading table, with the tables whose definitions decide what its spooled changes do.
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
            for number in Vec::from_iter(reached.map(|(number, _)| *number)) {
                self.spool_for(number, transaction, layout, change);
            }
        } else if let Some(load) = self.loads.get(&layout.table) {
            self.spool_for(load.id.family, transaction, layout, change);
        }
    }

    pub(super) fn abort(&mut self, table: u64, problem: Option<Problem>) {
        let Some(load) = self.loads.remove(&table) else {
            return;
        };
        // The rest of its family may be finished.
        self.loads_due_at = 0;
        if let Some(family) = self.families.get_mut(&load.id.family)
            && family.members.remove(&table)
            && family.members.is_empty()
        {
            self.families.remove(&load.id.family);
        }
        if load.stage == Stage::Prepared {
            if problem.is_none() {
                return;
            }
            self.send_begin(load.layout, 0, 0);
        }
        self.batcher.push(Kind::LoadEnd(LoadEnd {
            table,
            is_aborted: true,
            problem,
        }));
    }

    pub(super) fn abort_unneeded_loads(&mut self) {
        let unneeded = self.loading_tables(|load| match load.stage {
            Stage::Prepared => !self.sinks.may_want(load.id.table, &self.batcher.ledger),
            Stage::SendingRows | Stage::SendingChanges => {
                !self.sinks.may_receive(load.id.table, &self.batcher.ledger)
            }
        });
        for table in unneeded {
            self.abort(table, None);
        }
    }

    /// Sends the spooled changes of finished loads, and ends those that have caught up with the stream.
    pub(super) fn complete_loads(&mut self) {
        self.loads_due_at = 0;
        if self.loads.is_empty() || self.is_in_transaction() {
            return;
        }
        self.loads_due_at = u64::MAX;
        let finished = self.families.iter().filter(|(_, family)| {
            family
                .members
                .iter()
                .all(|table| self.loads[table].stage == Stage::SendingChanges)
        });
        for number in Vec::from_iter(finished.map(|(number, _)| *number)) {
            if let Err(error) = self.drain_spool(number) {
                self.abort_family(number, &error);
                continue;
            }
            let family = &self.families[&number];
            let end = family.snapshot.as_ref().map_or(0, |snapshot| snapshot.position);
            if family.spool.is_empty() && end <= self.position() {
                for &table in &family.members {
                    self.loads.remove(&table);
                    self.batcher.push(Kind::LoadEnd(LoadEnd {
                        table,
                        ..LoadEnd::default()
                    }));
                }
                self.families.remove(&number);
            } else {
                self.loads_due_at = self.loads_due_at.min(end);
            }
        }
    }

    /// Divides tables into families, and removes repeats.
    fn group(&self, tables: &[u64]) -> Vec<Vec<u64>> {
        let mut ungrouped = HashSet::from_iter(tables.iter().copied());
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
            Vec::from_iter(members.into_iter().filter(|table| ungrouped.remove(table)))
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
                // The first transactions were spooled before the snapshot was known.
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
        self.batcher.ledger.note_begin(layout.table);
        self.batcher.push(Kind::LoadBegin(LoadBegin {
            layout: Some(layout),
            estimated_rows,
            family,
        }));
    }

    fn can_send_load_data(&self) -> bool {
        !self.is_in_transaction() && self.batcher.ledger.unprocessed_bytes() < self.settings.load_window_bytes
    }

    fn load_mut(&mut self, id: LoadId) -> Option<&mut Load> {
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
