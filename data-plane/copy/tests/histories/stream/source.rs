//! A source of the tables 1 and 2. Each poll goes through a reader, and is checked against the rules of every stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport};
use towpath_connect::{OffsetMap, Value};
use towpath_copy::cells::Cells;
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{Batch, Catalog, Change, LoadRows, ScanKind, Table};
use towpath_copy::record::{Read, Reader};
use towpath_copy::source::{RowChange, Settings, Writer};

use super::sample;

pub(super) const RUN: u64 = u64::MAX - 100;
pub(super) const WINDOW_BYTES: usize = 4000;
pub(super) const SCAN_MIN_BYTES: u64 = 1000;

pub(super) struct Source {
    pub(super) writer: Writer,
    pub(super) now: Instant,
    pub(super) last_value: Bytes,
    /// The position in the last source offset.
    pub(super) offset: Option<u64>,
    /// Whether a commit is deferred, so that several transactions may span batches together.
    pub(super) defers_commits: bool,
    max_record_bytes: usize,
    reader: Reader,
    /// The positions of the transactions since the last commit, if the last batch had none.
    uncommitted: Option<BTreeSet<u64>>,
}

impl Source {
    /// The start and the catalog have been polled, at position 100.
    pub(super) fn new(max_record_bytes: usize) -> Self {
        let settings = Settings {
            topic: "shop.ordered".into(),
            partition: Arc::default(),
            max_record_bytes,
            load_window_bytes: WINDOW_BYTES,
            scan_min_bytes: SCAN_MIN_BYTES,
            scan_max_time: Duration::from_mins(1),
        };
        let mut source = Self {
            writer: Writer::new(settings, RUN, sample::start()),
            now: Instant::now(),
            last_value: Bytes::new(),
            offset: None,
            defers_commits: false,
            max_record_bytes,
            reader: Reader::default(),
            uncommitted: None,
        };
        let tables = vec![sample::table(1), sample::table(2)];
        source.writer.catalog(Catalog {
            tables,
            is_complete: true,
            ..Catalog::default()
        });
        source.poll();
        source
    }

    /// A transaction's position is the next one, and is also its ID.
    pub(super) fn begin(&mut self) {
        let position = self.writer.position() + 1;
        self.writer.begin(position, position).unwrap();
    }

    pub(super) fn insert(&mut self, table: u64, note: &str) {
        let change = RowChange::Insert(sample::row(&["1", note]));
        self.writer
            .change(&sample::table(table).layout(), change)
            .unwrap();
    }

    pub(super) fn commit(&mut self) {
        self.writer.commit(self.writer.position() + 1, 1);
    }

    pub(super) fn transaction(&mut self, table: u64, notes: &[&str]) {
        self.begin();
        notes.iter().for_each(|note| self.insert(table, note));
        self.commit();
    }

    pub(super) fn define(&mut self, table: Table) {
        self.writer.catalog(Catalog {
            tables: vec![table],
            ..Catalog::default()
        });
    }

    /// The report of a sink that has processed every polled record.
    pub(super) fn report(&self, id: u64, load: LoadState) -> CopyReport {
        CopyReport {
            run: self.reader.cursor().run,
            sequence: self.reader.cursor().sequence,
            tables: [TableReport {
                id,
                load,
                ..TableReport::default()
            }]
            .into(),
            ..CopyReport::default()
        }
    }

    pub(super) fn observe(&mut self, id: u64, load: LoadState) {
        self.writer.observe(&[self.report(id, load)], self.now);
    }

    pub(super) fn poll(&mut self) -> Vec<Batch> {
        let latest = self.writer.position();
        let mut batches = Vec::new();
        for polled in self.writer.take_records(self.now, |commit| {
            assert_eq!(commit.position, latest);
            OffsetMap::new()
        }) {
            let Value::Bytes(value) = polled.record.value else {
                panic!("a value is bytes")
            };
            assert!(
                value.len() <= self.max_record_bytes,
                "a record has {} bytes",
                value.len()
            );
            self.last_value = value.clone();
            let batch = match self.reader.read(value).unwrap() {
                Read::Fragment => None,
                Read::Batch(batch) => Some(batch),
                other @ (Read::Ignored | Read::Gap) => panic!("the sequence is broken: {other:?}"),
            };
            if polled.source_offset.is_some() {
                self.offset = batch.as_ref().and_then(|batch| Some(batch.commit?.position));
                assert_eq!(self.offset, Some(latest), "only the last commit has an offset");
            }
            batches.extend(batch.inspect(|batch| self.check_grouping(batch)));
        }
        batches
    }

    /// Polls, and describes each entry, or each of its changes.
    pub(super) fn events(&mut self) -> Vec<String> {
        self.poll().iter().flat_map(describe).collect()
    }

    fn check_grouping(&mut self, batch: &Batch) {
        let is_split = self.uncommitted.is_some() || batch.commit.is_none();
        let mut positions = self.uncommitted.take().unwrap_or_default();
        for entry in &batch.entries {
            if let Some(Kind::Transaction(transaction)) = &entry.kind {
                positions.insert(transaction.position);
            }
        }
        assert!(
            !is_split || self.defers_commits || positions.len() <= 1,
            "several batches share {positions:?}"
        );
        match batch.commit {
            Some(commit) => assert!(positions.iter().all(|position| *position <= commit.position)),
            None => self.uncommitted = Some(positions),
        }
    }
}

pub(super) fn describe(batch: &Batch) -> Vec<String> {
    let changes = |owner: &str, changes: &[Change]| {
        Vec::from_iter(changes.iter().map(|change| {
            let note = Cells::new(&change.new).last().unwrap().value().unwrap();
            let table = batch.layouts[change.layout as usize].table;
            format!("{owner}: t{table} {}", str::from_utf8(note).unwrap())
        }))
    };
    let events = batch
        .entries
        .iter()
        .flat_map(|entry| match entry.kind.as_ref().unwrap() {
            Kind::Start(start) => vec![format!("start at {}", start.position)],
            Kind::Catalog(catalog) => vec![format!(
                "catalog of {} at {}",
                catalog.tables.len(),
                catalog.position
            )],
            Kind::Transaction(transaction) => {
                changes(&transaction.position.to_string(), &transaction.changes)
            }
            Kind::Prune(_) => vec!["prune".into()],
            Kind::LoadBegin(_) => vec!["begin".into()],
            Kind::LoadRows(LoadRows { scan: Some(scan), .. }) => vec![match scan.kind() {
                ScanKind::Unspecified => format!("scan at {}", scan.position),
                ScanKind::Offer => "offer".into(),
                ScanKind::Refusal => "refusal".into(),
            }],
            Kind::LoadRows(_) => vec!["rows".into()],
            Kind::LoadChanges(load) => changes("load", &load.changes),
            Kind::LoadEnd(end) => vec![match (end.is_aborted, &end.problem) {
                (false, _) => "end".into(),
                (true, None) => "abort".into(),
                (true, Some(problem)) => format!("abort: {}", problem.reason),
            }],
        });
    events.collect()
}
