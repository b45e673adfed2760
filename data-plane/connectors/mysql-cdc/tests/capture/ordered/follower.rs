//! Runs an ordered source, and takes the place of its sink with tables in memory. Unlike a sink, it panics if a change
//! does not fit its rows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use prost::Message as _;
use tokio::time::{Instant, sleep};
use towpath_connect::copy::{CopyReport, CopyReports, LoadState, TableReport, TableState};
use towpath_connect::{
    ErrorKind, Finding, OffsetMap, OffsetReader, Result, SourceTask, SourceTaskContext, Value,
};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{
    Batch, Catalog, Change, Commit, Folding, Layout, LoadRequest, LoadRows, Operation, Problem, ScanKind,
    ScanRequest, Start, Table,
};
use towpath_copy::record::{Read, Reader};
use towpath_copy::verify::{self, RowConsumer};
use towpath_testkit::cdc::POLL;

use crate::support::{DEADLINE, Database, connector};

/// By column ID.
type Row = BTreeMap<u32, Option<String>>;

struct Lines(Vec<String>);

impl RowConsumer for Lines {
    fn take(&mut self, cells: &[Option<&[u8]>]) {
        self.0.push(
            Vec::from_iter(
                cells
                    .iter()
                    .map(|cell| str::from_utf8(cell.unwrap_or(b"-")).unwrap()),
            )
            .join(" "),
        );
    }
}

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
    /// The cascades that were addressed to the table. They are not applied.
    pub(crate) cascades: Vec<Change>,
    /// Why the last load was aborted.
    pub(crate) problem: Option<Problem>,
    /// The next scan, once an offer has arrived.
    pub(crate) request: Option<ScanRequest>,
    pub(crate) offers: u32,
}

#[derive(Default)]
pub(crate) struct Follower {
    task: Option<Box<dyn SourceTask>>,
    runtime: Arc<Runtime>,
    reader: Reader,
    uncommitted: Vec<Batch>,
    pub(crate) commit: Commit,
    pub(crate) replicas: BTreeMap<u64, Replica>,
    /// For each dropped table, the tables that earlier catalogs had announced and that remained.
    pub(crate) dropped: BTreeMap<u64, Vec<u64>>,
    pub(crate) foldings: Vec<Folding>,
    pub(crate) start: Start,
    pub(crate) offset: Option<OffsetMap>,
    /// The scheduled run of the next task.
    pub(crate) run: Option<u64>,
    pub(crate) accepts_scans: bool,
    /// Includes the changes that a loading table skips.
    pub(crate) received_changes: usize,
    /// The size that is reported for every table.
    pub(crate) loaded_rows: u64,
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

        self.runtime = Arc::new(Runtime {
            offset: self.offset.clone(),
            ..Runtime::default()
        });
        let run = self.run;
        let context = SourceTaskContext::new("shop", 0, self.runtime.clone())
            .with_copy_reports(self.runtime.clone())
            .with_current_run(move || run);
        self.task
            .insert(connector(database.flavor).new_task())
            .start(context, &database.config)
            .await
            .unwrap();
    }

    /// Does what `kcctl resync` does.
    pub(crate) async fn resync(&mut self, database: &mut Database, tables: &[&str]) {
        let tables = Vec::from_iter(tables.iter().map(|name| format!("{}.{name}", database.name)));
        let signals = serde_json::json!([{"type": "resync", "data": {"request": self.start.request + 1, "tables": tables}}]);
        self.offset = self
            .offset
            .take()
            .map(|offset| offset.with("towpath_signals", signals.to_string().as_str()));
        let altered = [(Some(OffsetMap::new().with("server", "db")), self.offset.clone())];
        connector(database.flavor)
            .alter_offsets(&database.config, &altered)
            .await
            .unwrap();
        self.restart(database).await;
    }

    pub(crate) fn finding(&mut self, words: &str) -> Option<Finding> {
        self.task()
            .findings()
            .into_iter()
            .find(|finding| finding.message.contains(words))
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
        let end: u64 = database
            .sql("SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)")
            .await[0]
            .parse()
            .unwrap();
        let report = |follower: &Self| follower.runtime.latest().remove(0);
        self.until(|follower| report(follower).run > 0 && follower.commit.catalog_position >= end)
            .await;
    }

    /// Also waits for the loads.
    pub(crate) async fn catch_up(&mut self, database: &mut Database) {
        self.read_log(database).await;
        let is_done = |one: &Replica| one.load == LoadState::None || one.table.withheld.is_some();
        self.until(|follower| follower.replicas.values().all(is_done))
            .await;
    }

    /// Compares the tables with what a verification reads.
    pub(crate) async fn assert_equal(&mut self, database: &mut Database) {
        self.catch_up(database).await;
        let connector = connector(database.flavor);
        let reader = verify::Reader::open(connector.copy(), &database.config)
            .await
            .unwrap();
        let mut reader = reader.and_then(verify::Reader::into_source).unwrap();
        assert_eq!(reader.tables().await.unwrap().len(), self.replicas.len());
        reader.begin().await.unwrap();
        for replica in self.replicas.values() {
            assert_eq!(replica.table.withheld, None);
            let mut lines = Lines(Vec::new());
            reader.open(&replica.table).await.unwrap();
            reader.read(usize::MAX, &mut lines).await.unwrap();
            lines.0.sort();
            assert_eq!(replica.lines(), lines.0, "{:?}", replica.table.name);
        }
        reader.close().await;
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
            let tables = self.replicas.iter().map(|(&id, one)| TableReport {
                id,
                load: one.load,
                load_request: LoadRequest {
                    mode: self.accepts_scans.then_some(0),
                    scan: one.request.clone(),
                }
                .encode_to_vec(),
                loaded_rows: self.loaded_rows,
                refresh: one.table.refresh,
                state: TableState::Live,
                ..TableReport::default()
            });
            *self.runtime.report.lock().unwrap() = CopyReport {
                run: self.reader.cursor().run,
                sequence: self.reader.cursor().sequence,
                commit_time: self.commit.time,
                position: self.commit.position,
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
    }

    fn by_id(&mut self, id: u64) -> &mut Replica {
        self.replicas.get_mut(&id).unwrap()
    }

    fn apply(&mut self, entry: Kind, layouts: &[Layout]) {
        match entry {
            Kind::Catalog(catalog) => self.define(catalog),
            Kind::Transaction(transaction) if transaction.position > self.commit.position => {
                self.change(&transaction.changes, layouts, LoadState::None);
            }
            Kind::Start(_) | Kind::Prune(_) | Kind::Transaction(_) => {}
            Kind::LoadBegin(begin) => {
                let replica = self.by_id(begin.layout.unwrap().table);
                (replica.load, replica.rows) = (LoadState::Receiving, Vec::new());
            }
            Kind::LoadRows(chunk) => self.by_id(chunk.table).take_rows(chunk),
            Kind::LoadChanges(load) => self.change(&load.changes, layouts, LoadState::Receiving),
            Kind::LoadEnd(end) => {
                let replica = self.by_id(end.table);
                replica.load = if end.is_aborted {
                    LoadState::Wanted
                } else {
                    LoadState::None
                };
                replica.problem = end.problem;
                replica.loads += u32::from(!end.is_aborted);
            }
        }
    }

    fn define(&mut self, catalog: Catalog) {
        self.replicas
            .retain(|id, _| !catalog.dropped.contains(id) && !catalog.released.contains(id));
        for id in catalog.dropped {
            let remaining = Vec::from_iter(self.replicas.keys().copied());
            self.dropped.entry(id).or_insert(remaining);
        }
        self.foldings.extend(catalog.foldings);
        for table in catalog.tables {
            let replica = self.replicas.entry(table.id).or_default();
            if (table.generation, table.refresh) != (replica.table.generation, replica.table.refresh) {
                replica.load = LoadState::Wanted;
                replica.request = None;
            }
            replica.table = table;
            let rows = std::mem::take(&mut replica.rows).into_iter();
            replica.rows = rows
                .map(|row| replica.overlay(row, &Layout::default(), &[]))
                .collect();
        }
    }

    fn change(&mut self, changes: &[Change], layouts: &[Layout], state: LoadState) {
        self.received_changes += changes.len();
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
    pub(crate) fn request_scan(&mut self, request: ScanRequest) {
        self.request = Some(request);
        self.load = LoadState::Wanted;
    }

    fn take_rows(&mut self, chunk: LoadRows) {
        let layout = self.table.layout();
        for cells in cells::rows(&chunk.rows, chunk.count, layout.columns.len()) {
            self.rows.push(self.overlay(Row::new(), &layout, cells));
        }
        match chunk.scan.map(|scan| scan.kind()) {
            Some(ScanKind::Offer) => {
                self.offers += 1;
                self.rows.clear();
                self.request_scan(ScanRequest::default());
            }
            Some(ScanKind::Refusal) => self.request = None,
            Some(ScanKind::Unspecified) => self.load = LoadState::Receiving,
            None => {
                if let Some(request) = &mut self.request {
                    request.cursor = chunk.cursor;
                }
            }
        }
    }

    /// The sorted rows, with `-` for null.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |row: &Row| {
            Vec::from_iter(
                self.table
                    .columns
                    .iter()
                    .map(|column| row[&column.id].as_deref().unwrap_or("-")),
            )
            .join(" ")
        };
        let mut lines: Vec<_> = self.rows.iter().map(line).collect();
        lines.sort();
        lines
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
        let streamed = self.table.columns.iter();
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
            Operation::Cascade => return self.cascades.push(change.clone()),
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
                let index = self.rows.iter().position(is_match);
                self.rows
                    .swap_remove(index.unwrap_or_else(|| panic!("{:?} lacks {old:?}", self.table.name)))
            }
        };
        if change.operation() != Operation::Delete {
            self.rows.push(self.overlay(before, layout, &change.new));
        }
    }
}
