//! Runs an ordered source, and takes the place of its sink with tables in memory. Unlike a sink, it panics if a change
//! does not fit its rows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use prost::Message;
use tokio::time::{Instant, sleep};
use towpath_connect::copy::{CopyReport, CopyReports, LoadState, TableReport, TableState};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ErrorKind, OffsetMap, OffsetReader, Result, SourceTask, SourceTaskContext, Value};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Catalog, Change, Commit, Layout, LoadMode, LoadRequest, LoadRows, Operation, Scan, ScanKind,
    ScanRequest, Start, Table,
};
use towpath_copy::record::{Read, Reader};
use towpath_postgres_wire::Lsn;
use towpath_testkit::cdc::POLL;

use crate::support::{DEADLINE, Database, connector};

/// By column ID.
type Row = BTreeMap<u32, Option<String>>;

#[derive(Default)]
struct Runtime {
    offset: Option<OffsetMap>,
    report: Mutex<CopyReport>,
}

#[async_trait]
impl OffsetReader for Runtime {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![self.offset.clone()])
    }
}

#[async_trait]
impl CopyReports for Runtime {
    fn latest(&self) -> Vec<CopyReport> {
        vec![self.report.lock().unwrap().clone()]
    }

    async fn changed(&self) {
        std::future::pending::<()>().await;
    }
}

#[derive(Default)]
pub(crate) struct Replica {
    pub(crate) table: Table,
    pub(crate) rows: Vec<Row>,
    pub(crate) load: LoadState,
    /// The completed loads.
    pub(crate) loads: u32,
    pub(crate) prunes: Vec<String>,
    /// The next scan. A replica has no journal, so it skips the changes during its scans.
    pub(crate) request: Option<ScanRequest>,
    pub(crate) refusals: u32,
    /// The transactions that may have changed the table without sending its changes.
    pub(crate) skips: u32,
    /// Why the source last ended a load early, if it said so.
    pub(crate) interruption: String,
}

#[derive(Default)]
pub(crate) struct Follower {
    task: Option<Box<dyn SourceTask>>,
    runtime: Arc<Runtime>,
    reader: Reader,
    pub(crate) uncommitted: Vec<Batch>,
    commit: Commit,
    pub(crate) replicas: BTreeMap<u64, Replica>,
    pub(crate) dropped: Vec<u64>,
    pub(crate) start: Start,
    pub(crate) offset: Option<OffsetMap>,
    /// The scheduled run of the next task.
    pub(crate) run: Option<u64>,
    /// `None` imitates a sink that knows no scans.
    pub(crate) mode: Option<LoadMode>,
    /// If present, collects the [`Replica::lines`] of all tables after each commit.
    pub(crate) states: Option<Vec<Vec<Vec<String>>>>,
}

impl Follower {
    pub(crate) async fn start(database: &mut Database) -> Self {
        database.set(&[("copy.ordered", "true"), ("copy.catalog.interval.ms", "20")]);
        let mut follower = Self::default();
        follower.restart(database).await;
        follower
    }

    pub(crate) fn kill(&mut self) {
        self.task = None;
    }

    /// Starts a task at `self.offset`.
    pub(crate) async fn restart(&mut self, database: &mut Database) {
        self.kill();
        database.wait_for_release().await;
        self.runtime = Arc::new(Runtime {
            offset: self.offset.clone(),
            ..Runtime::default()
        });
        let run = self.run;
        let context = SourceTaskContext::new("shop", 0, self.runtime.clone())
            .with_copy_reports(self.runtime.clone())
            .with_current_run(move || run);
        self.task
            .insert(connector().new_task())
            .start(context, &database.config)
            .await
            .unwrap();
    }

    pub(crate) fn task(&mut self) -> &mut dyn SourceTask {
        self.task.as_deref_mut().unwrap()
    }

    pub(crate) fn replica(&mut self, name: &str) -> &mut Replica {
        self.replicas
            .values_mut()
            .find(|one| one.table.name.as_ref().unwrap().name == name)
            .unwrap()
    }

    pub(crate) async fn until(&mut self, is_reached: impl Fn(&mut Self) -> bool) {
        let (deadline, mut last_error) = (Instant::now() + DEADLINE, None);
        while !is_reached(self) {
            assert!(
                Instant::now() < deadline,
                "{last_error:?} {:?} {:?}",
                self.runtime.latest(),
                self.task().findings()
            );
            if let Err(error) = self.poll().await {
                assert_eq!(error.kind(), ErrorKind::Retriable, "{error:?}");
                last_error = Some(error);
                sleep(POLL).await;
            }
        }
    }

    /// Waits for all changes and definitions so far.
    pub(crate) async fn read_log(&mut self, database: &mut Database) {
        let end: Lsn = database.sql("SELECT pg_current_wal_insert_lsn()").await[0]
            .parse()
            .unwrap();
        let report = |follower: &Self| follower.runtime.latest().remove(0);
        self.until(|follower| report(follower).run > 0 && follower.commit.catalog_position >= end.0)
            .await;
    }

    /// Also waits for the loads.
    pub(crate) async fn catch_up(&mut self, database: &mut Database) {
        self.read_log(database).await;
        let is_done = |one: &Replica| one.load == LoadState::None || one.table.withheld.is_some();
        self.until(|follower| follower.replicas.values().all(is_done))
            .await;
    }

    pub(crate) async fn assert_equal(&mut self, database: &mut Database) {
        self.catch_up(database).await;
        for replica in self.replicas.values() {
            assert_eq!(replica.table.withheld, None);
            let streamed = replica
                .table
                .columns
                .iter()
                .filter(|column| column.expression.is_empty());
            let cells =
                streamed.map(|column| format!("COALESCE({}::text, '-')", quote_identifier(&column.name)));
            let name = replica.table.name.as_ref().unwrap();
            let mut rows = database
                .sql(&format!(
                    "SELECT concat_ws(' ', {}) FROM {name}",
                    Vec::from_iter(cells).join(", ")
                ))
                .await;
            rows.sort();
            assert_eq!(replica.lines(), rows, "{name}");
        }
    }

    pub(crate) async fn poll(&mut self) -> Result<()> {
        for record in self.task().poll(POLL).await? {
            let Value::Bytes(value) = record.record.value else {
                panic!("a record has no bytes")
            };
            match self.reader.read(value).unwrap() {
                Read::Batch(batch) => self.receive(batch),
                Read::Fragment => {}
                other => panic!("{other:?}"),
            }
            self.offset = record.source_offset.or(self.offset.take());
            let tables = self.replicas.iter().map(|(&id, replica)| TableReport {
                id,
                load: replica.load,
                load_request: LoadRequest {
                    mode: self.mode.map(Into::into),
                    scan: replica.request.clone(),
                }
                .encode_to_vec(),
                state: TableState::Live,
                ..TableReport::default()
            });
            *self.runtime.report.lock().unwrap() = CopyReport {
                run: self.reader.cursor().run,
                sequence: self.reader.cursor().sequence,
                commit_time: self.commit.time,
                has_catalog: true,
                tables: tables.collect(),
                ..CopyReport::default()
            };
        }
        self.offset = self
            .task()
            .take_offset()
            .map(|(_, offset)| offset)
            .or(self.offset.take());
        Ok(())
    }

    fn receive(&mut self, batch: Batch) {
        if let Some(Kind::Start(start)) = batch.entries.first().and_then(|entry| entry.kind.as_ref()) {
            let is_continuous = start.log == self.start.log && start.position <= self.commit.position;
            for replica in self
                .replicas
                .values_mut()
                .filter(|one| !is_continuous || one.load == LoadState::Receiving)
            {
                replica.load = LoadState::Wanted;
            }
            self.commit.position *= u64::from(is_continuous);
            (self.start, self.uncommitted, self.commit.catalog_position) = (start.clone(), Vec::new(), 0);
        }
        let commit = batch.commit;
        self.uncommitted.push(batch);
        let Some(commit) = commit else { return };
        for batch in std::mem::take(&mut self.uncommitted) {
            for entry in batch.entries {
                self.apply(entry.kind.unwrap(), &batch.layouts);
            }
        }
        self.commit = Commit {
            position: commit.position.max(self.commit.position),
            ..commit
        };
        if let Some(states) = &mut self.states {
            states.push(self.replicas.values().map(Replica::lines).collect());
        }
    }

    fn by_id(&mut self, id: u64) -> &mut Replica {
        self.replicas.get_mut(&id).unwrap()
    }

    fn apply(&mut self, entry: Kind, layouts: &[Layout]) {
        match entry {
            Kind::Catalog(catalog) => self.define(catalog),
            Kind::Transaction(transaction) if transaction.position > self.commit.position => {
                for id in &transaction.skipped_tables {
                    self.by_id(*id).skips += 1;
                }
                self.change(&transaction.changes, layouts, LoadState::None);
            }
            Kind::Start(_) | Kind::Transaction(_) => {}
            Kind::Prune(prune) => self.by_id(prune.table).prunes.push(prune.predicate),
            Kind::LoadBegin(begin) => {
                let replica = self.by_id(begin.layout.unwrap().table);
                (replica.load, replica.rows) = (LoadState::Receiving, Vec::new());
            }
            Kind::LoadRows(LoadRows {
                table,
                scan: Some(scan),
                ..
            }) => self.by_id(table).note_scan(&scan),
            Kind::LoadRows(chunk) => {
                let replica = self.by_id(chunk.table);
                if let Some(request) = &mut replica.request {
                    request.cursor = chunk.cursor;
                }
                let layout = replica.table.layout();
                for cells in cells::rows(&chunk.rows, chunk.count, layout.columns.len()) {
                    replica.rows.push(replica.overlay(Row::new(), &layout, cells));
                }
            }
            Kind::LoadChanges(load) => self.change(&load.changes, layouts, LoadState::Receiving),
            Kind::LoadEnd(end) => {
                let replica = self.by_id(end.table);
                replica.load = if end.is_aborted {
                    LoadState::Wanted
                } else {
                    LoadState::None
                };
                replica.loads += u32::from(!end.is_aborted);
                replica.interruption = end.problem.map_or(end.reason, |problem| problem.reason);
            }
        }
    }

    fn define(&mut self, catalog: Catalog) {
        assert!(
            catalog.position >= self.commit.position,
            "a sink would ignore the catalog"
        );
        self.replicas
            .retain(|id, _| !catalog.dropped.contains(id) && !catalog.released.contains(id));
        self.dropped.extend(catalog.dropped);
        for table in catalog.tables {
            let replica = self.replicas.entry(table.id).or_default();
            if (table.generation, table.refresh) != (replica.table.generation, replica.table.refresh) {
                replica.load = LoadState::Wanted;
            }
            replica.table = table;
            let rows = std::mem::take(&mut replica.rows).into_iter();
            replica.rows = rows
                .map(|row| replica.overlay(row, &Layout::default(), &[]))
                .collect();
        }
    }

    fn change(&mut self, changes: &[Change], layouts: &[Layout], state: LoadState) {
        for change in changes {
            let layout = &layouts[change.layout as usize];
            let replica = self.by_id(layout.table);
            if replica.load == state {
                replica.change(change, layout);
            }
        }
    }
}

impl Replica {
    /// The sorted rows, with `-` for null.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line =
            |row: &Row| Vec::from_iter(row.values().map(|cell| cell.as_deref().unwrap_or("-"))).join(" ");
        let mut lines: Vec<_> = self.rows.iter().map(line).collect();
        lines.sort();
        lines
    }

    fn note_scan(&mut self, scan: &Scan) {
        match scan.kind() {
            ScanKind::Unspecified => {
                assert_eq!(scan.request, self.request);
                self.load = LoadState::Receiving;
            }
            ScanKind::Offer => {
                self.request = Some(ScanRequest::default());
                self.rows.clear();
            }
            ScanKind::Refusal => {
                self.request = None;
                self.refusals += 1;
            }
        }
    }

    /// Writes cells over a row, and gives it the definition's columns.
    fn overlay(&self, mut row: Row, layout: &Layout, cells: &[u8]) -> Row {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        for (id, cell) in layout.columns.iter().zip(Cells::new(cells)) {
            match cell {
                Cell::Null => row.insert(*id, None),
                Cell::Value(value) => row.insert(*id, Some(text(value))),
                Cell::Unchanged => None,
            };
        }
        let streamed = self
            .table
            .columns
            .iter()
            .filter(|column| column.expression.is_empty());
        streamed
            .map(|column| {
                (
                    column.id,
                    row.remove(&column.id)
                        .unwrap_or_else(|| column.fill.as_deref().map(text)),
                )
            })
            .collect()
    }

    fn change(&mut self, change: &Change, layout: &Layout) {
        let before = match change.operation() {
            Operation::Truncate => return self.rows.clear(),
            Operation::Insert => Row::new(),
            _ => {
                let (old, key) = (
                    self.overlay(Row::new(), layout, change.old.as_ref().unwrap_or(&change.new)),
                    &self.table.key,
                );
                let is_match = |row: &Row| {
                    if key.is_empty() {
                        *row == old
                    } else {
                        key.iter().all(|id| row[id] == old[id])
                    }
                };
                match self.rows.iter().position(is_match) {
                    Some(index) => self.rows.swap_remove(index),
                    None if !change.may_lack_row => panic!("{:?} lacks {old:?}", self.table.name),
                    None if Cells::new(&change.new).any(|cell| cell == Cell::Unchanged) => return,
                    None => Row::new(),
                }
            }
        };
        if change.operation() != Operation::Delete {
            self.rows.push(self.overlay(before, layout, &change.new));
        }
    }
}
