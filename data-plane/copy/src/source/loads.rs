//! The writer's loads. A load sends the rows of one snapshot while the log keeps flowing, and then repeats the changes
//! that the snapshot did not see. This needs no key, and no state that outlives the run.

use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::draft::Owner;
use super::spool::Spool;
use super::{FULL_BYTES, Writer, tables};
use crate::cells::{self, MAX_ROW_BYTES};
use crate::messages::entry::Kind;
use crate::messages::{Change, Layout, LoadBegin, LoadEnd, LoadRows, Problem, Transaction};

/// The most loads in progress. Many small tables can then share one snapshot and one wait for the log.
pub const MAX_LOADS: usize = 64;
/// The unsent bytes at which spools pause. It exceeds [`FULL_BYTES`], so that they drain faster than the log fills them.
const SPOOL_PAUSE_BYTES: usize = 2 * FULL_BYTES;

/// One attempt to load a table. The writer ignores calls for an attempt that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoadId {
    table: u64,
    run: u64,
    number: u64,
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

#[derive(Debug)]
enum Stage {
    /// The source is opening a snapshot. Nothing has been sent.
    Prepared,
    SendingRows(Snapshot),
    SendingChanges(Snapshot),
}

#[derive(Debug)]
pub(super) struct Load {
    id: LoadId,
    layout: Layout,
    stage: Stage,
    spool: Spool,
}

impl Load {
    fn snapshot(&self) -> Option<&Snapshot> {
        match &self.stage {
            Stage::Prepared => None,
            Stage::SendingRows(snapshot) | Stage::SendingChanges(snapshot) => Some(snapshot),
        }
    }

    /// The position that the stream must reach before the load ends. `None` until all rows have been sent.
    fn end_position(&self) -> Option<u64> {
        match &self.stage {
            Stage::Prepared | Stage::SendingRows(_) => None,
            Stage::SendingChanges(snapshot) => Some(snapshot.position),
        }
    }
}

impl Writer {
    /// The tables whose loads the source should prepare, in the order of the reports.
    pub fn wanted_loads(&self) -> Vec<u64> {
        if !self.can_send_load_data() {
            return Vec::new();
        }
        let wanted = self.sinks.wanted(&self.batcher.ledger);
        wanted
            .filter(|&table| !self.loads.contains_key(&table) && self.tables.streamed(table).is_some())
            .collect()
    }

    /// Starts to keep the table's changes. The source then opens a snapshot that sees every transaction that it has
    /// written before this call, and may write more meanwhile. Returns `None` if the table cannot be loaded now.
    pub fn prepare_load(&mut self, table: u64) -> Option<LoadId> {
        if self.is_in_transaction() || self.loads.len() >= MAX_LOADS || self.loads.contains_key(&table) {
            return None;
        }
        let layout = self.tables.streamed(table)?.layout();
        self.load_count += 1;
        let id = LoadId {
            table,
            run: self.run(),
            number: self.load_count,
        };
        let spool = Spool::new(self.settings.max_record_bytes);
        self.loads.insert(
            table,
            Load {
                id,
                layout,
                stage: Stage::Prepared,
                spool,
            },
        );
        Some(id)
    }

    /// Begins a prepared load, whose snapshot is open.
    pub fn begin_load(&mut self, id: LoadId, snapshot: Snapshot, estimated_rows: u64) {
        if let Some(load) = self.load_mut(id) {
            load.stage = Stage::SendingRows(snapshot);
            let layout = load.layout.clone();
            self.send_begin(layout, estimated_rows);
        }
    }

    /// Whether the source may pass more rows of a load.
    pub fn has_load_room(&self) -> bool {
        self.can_send_load_data() && !self.is_full()
    }

    /// Sends `count` rows of the snapshot, in the table's layout. A row that is too large aborts the load.
    pub fn load_rows(&mut self, id: LoadId, count: u32, rows: Bytes) {
        let Some(table) = self
            .tables
            .get(id.table)
            .filter(|_| count > 0 && self.is_loading(id))
        else {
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
        self.batcher.push(Kind::LoadRows(LoadRows {
            table: id.table,
            count,
            rows,
        }));
    }

    /// Notes that the snapshot has no more rows, so the source can close it. The writer completes the load.
    pub fn finish_load(&mut self, id: LoadId) {
        if let Some(load) = self.load_mut(id)
            && let Stage::SendingRows(snapshot) = &load.stage
        {
            load.stage = Stage::SendingChanges(snapshot.clone());
            self.complete_loads();
        }
    }

    /// Gives up a load. The sinks show the problem, if there is one, and ask again.
    pub fn abort_load(&mut self, id: LoadId, problem: Option<Problem>) {
        if self.is_loading(id) {
            self.abort(id.table, problem);
        }
    }

    /// Whether the load has neither ended nor been aborted.
    pub fn is_loading(&self, id: LoadId) -> bool {
        self.loads.get(&id.table).is_some_and(|load| load.id == id)
    }

    pub fn has_loads(&self) -> bool {
        !self.loads.is_empty()
    }

    pub(super) fn spool(&mut self, transaction: Owner, layout: &Layout, change: &Change) {
        if let Some(load) = self.loads.get_mut(&layout.table)
            && !load
                .snapshot()
                .is_some_and(|snapshot| snapshot.includes(&transaction.entry(Vec::new())))
            && let Err(error) = load.spool.push(transaction, layout, change)
        {
            self.abort(layout.table, Some(spool_problem(&error)));
        }
    }

    pub(super) fn abort(&mut self, table: u64, problem: Option<Problem>) {
        let Some(load) = self.loads.remove(&table) else {
            return;
        };
        if load.snapshot().is_none() {
            if problem.is_none() {
                return;
            }
            self.send_begin(load.layout, 0);
        }
        self.batcher.push(Kind::LoadEnd(LoadEnd {
            table,
            is_aborted: true,
            problem,
        }));
    }

    pub(super) fn abort_unneeded_loads(&mut self) {
        let unneeded = self.loading_tables(|load| match load.snapshot() {
            None => !self.sinks.may_want(load.id.table),
            Some(_) => !self.sinks.may_receive(load.id.table, &self.batcher.ledger),
        });
        for table in unneeded {
            self.abort(table, None);
        }
    }

    /// Sends the spooled changes of finished loads, and ends those that have caught up with the stream.
    pub(super) fn complete_loads(&mut self) {
        if self.loads.is_empty() || self.is_in_transaction() {
            return;
        }
        for table in self.loading_tables(|load| load.end_position().is_some()) {
            if let Err(error) = self.drain_spool(table) {
                self.abort(table, Some(spool_problem(&error)));
                continue;
            }
            let load = &self.loads[&table];
            if load.spool.is_empty() && load.end_position().is_some_and(|end| end <= self.position()) {
                self.loads.remove(&table);
                self.batcher.push(Kind::LoadEnd(LoadEnd {
                    table,
                    ..LoadEnd::default()
                }));
            }
        }
    }

    fn drain_spool(&mut self, table: u64) -> io::Result<()> {
        while self.can_send_load_data()
            && self.batcher.unsent_bytes() < SPOOL_PAUSE_BYTES
            && let Some(load) = self.loads.get_mut(&table).filter(|load| !load.spool.is_empty())
        {
            let batch = load.spool.pop()?;
            for entry in batch.entries.into_iter().filter_map(|entry| entry.kind) {
                // The first transactions were spooled before the snapshot was known.
                if !load.snapshot().is_some_and(|snapshot| snapshot.includes(&entry))
                    && let Kind::Transaction(transaction) = entry
                {
                    for change in transaction.changes {
                        self.batcher.push_change(
                            Owner::Load { table },
                            &batch.layouts[change.layout as usize],
                            change,
                        );
                    }
                }
            }
        }
        Ok(())
    }

    fn send_begin(&mut self, layout: Layout, estimated_rows: u64) {
        self.batcher.ledger.note_begin(layout.table);
        self.batcher.push(Kind::LoadBegin(LoadBegin {
            layout: Some(layout),
            estimated_rows,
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

fn spool_problem(error: &io::Error) -> Problem {
    Problem::new(
        format!(
            "the changes made during its load cannot be kept in {}: {error}",
            std::env::temp_dir().display()
        ),
        "set the source worker's `TMPDIR` to a writable directory with more free space",
    )
}
