//! What the writer knows about its sinks: their latest reports, and the loads that they have not processed yet.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport};

use super::tables::Tables;
use crate::messages::Batch;
use crate::messages::entry::Kind;

/// How long loads continue without any report. A change of leader interrupts the reports for seconds.
const REPORT_TIMEOUT: Duration = Duration::from_mins(2);
/// How long loads keep their snapshots while a sink reports no progress. It may be building another table's indexes.
const PROGRESS_TIMEOUT: Duration = Duration::from_hours(1);
/// How long a slow sink may hold the window while another loading sink waits for it.
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Where the loads are in the run. Each place is the `sequence` that a sink reports after a batch.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The place of each table's last `LoadBegin`.
    begins: HashMap<u64, u64>,
    /// The place and the size of each unprocessed entry of load data.
    unprocessed: VecDeque<(u64, usize)>,
    unprocessed_bytes: usize,
    /// The place of the last load data that has left the window. A sink before it is lagging.
    settled: u64,
}

impl Ledger {
    /// Notes a `LoadBegin` that has no place yet, and that no report can have passed.
    pub(super) fn note_begin(&mut self, table: u64) {
        self.begins.insert(table, u64::MAX);
    }

    pub(super) fn note_sealed(&mut self, batch: &Batch, place: u64) {
        for kind in batch.entries.iter().filter_map(|entry| entry.kind.as_ref()) {
            match kind {
                Kind::LoadBegin(begin) => self
                    .begins
                    .extend(begin.layout.iter().map(|layout| (layout.table, place))),
                Kind::LoadRows(_) | Kind::LoadChanges(_) => {
                    let bytes = kind.encoded_len();
                    self.unprocessed.push_back((place, bytes));
                    self.unprocessed_bytes += bytes;
                }
                Kind::Start(_)
                | Kind::Catalog(_)
                | Kind::Transaction(_)
                | Kind::Prune(_)
                | Kind::LoadEnd(_) => {}
            }
        }
    }

    pub(super) fn unprocessed_bytes(&self) -> usize {
        self.unprocessed_bytes
    }

    /// Forgets the data up to `processed`. Returns false if there is data and all of it remains.
    pub(super) fn settle(&mut self, processed: u64) -> bool {
        let before = self.unprocessed_bytes;
        while let Some((place, bytes)) = self.unprocessed.pop_front_if(|(place, _)| *place <= processed) {
            self.unprocessed_bytes -= bytes;
            self.settled = place;
        }
        before == 0 || self.unprocessed_bytes < before
    }

    fn last_begin(&self, table: u64) -> u64 {
        self.begins.get(&table).copied().unwrap_or(0)
    }
}

/// A report on the current run. Its tables are scanned only when they change, not in every poll.
#[derive(Debug, Default)]
struct Sink {
    sequence: u64,
    tables: Arc<[TableReport]>,
    wanted: Vec<u64>,
    receiving: Vec<u64>,
}

impl Sink {
    fn from_report(report: &CopyReport) -> Self {
        let with = |state| {
            report
                .tables
                .iter()
                .filter(move |table| table.load == state)
                .map(|table| table.id)
        };
        Self {
            sequence: report.sequence,
            tables: Arc::clone(&report.tables),
            wanted: with(LoadState::Wanted).collect(),
            receiving: with(LoadState::Receiving).collect(),
        }
    }

    fn is_loading(&self) -> bool {
        !self.wanted.is_empty() || !self.receiving.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct Sinks {
    /// The sinks that are reading the current run.
    readers: Vec<Sink>,
    unknown: BTreeSet<u64>,
    wanted_run: Option<u64>,
    silent_since: Option<Instant>,
    stalled_since: Option<Instant>,
    /// A place that only some of the loading sinks have reached, and since when.
    lead: Option<(u64, Instant)>,
    has_timed_out: bool,
}

impl Sinks {
    pub(super) fn update(&mut self, reports: &[CopyReport], run: u64, tables: &Tables, now: Instant) {
        let lost = reports
            .iter()
            .filter(|report| report.run > run || (report.run == run && report.wants_start));
        self.wanted_run = lost.filter_map(|report| report.run.checked_add(1)).max();

        let current = reports
            .iter()
            .filter(|report| report.run == run && !report.wants_start);
        let count = current.clone().count();
        let mut has_changed = count != self.readers.len();
        self.readers.resize_with(count, Sink::default);
        for (sink, report) in self.readers.iter_mut().zip(current) {
            sink.sequence = report.sequence;
            if !Arc::ptr_eq(&sink.tables, &report.tables) {
                *sink = Sink::from_report(report);
                has_changed = true;
            }
        }
        if has_changed {
            self.find_unknown(tables);
        }
        self.silent_since = (count == 0).then_some(self.silent_since.unwrap_or(now));
    }

    pub(super) fn note_progress(&mut self, is_progressing: bool, now: Instant) {
        self.stalled_since = (!is_progressing).then_some(self.stalled_since.unwrap_or(now));
        self.has_timed_out = self
            .silent_since
            .is_some_and(|since| now >= since + REPORT_TIMEOUT)
            || self
                .stalled_since
                .is_some_and(|since| now >= since + PROGRESS_TIMEOUT);
    }

    pub(super) fn find_unknown(&mut self, tables: &Tables) {
        let reported = self.readers.iter().flat_map(|sink| sink.tables.iter());
        self.unknown = reported
            .map(|table| table.id)
            .filter(|&id| tables.is_unknown(id))
            .collect();
    }

    pub(super) fn unknown(&self) -> impl Iterator<Item = u64> {
        self.unknown.iter().copied()
    }

    pub(super) fn wanted_run(&self) -> Option<u64> {
        self.wanted_run
    }

    /// Returns the place up to which load data leaves the window: that of the slowest loading sink, unless it is lagging
    /// or has kept another one waiting. A lagging sink still finds its rows in the topic.
    pub(super) fn pace(&mut self, ledger: &Ledger, now: Instant) -> u64 {
        let loading = self
            .readers
            .iter()
            .filter(|sink| sink.is_loading())
            .map(|sink| sink.sequence);
        let lead = self.lead.take();
        let Some(fastest) = loading.clone().max() else {
            return self.readers.iter().map(|sink| sink.sequence).max().unwrap_or(0);
        };
        let slowest = loading
            .filter(|place| *place >= ledger.settled)
            .min()
            .unwrap_or(fastest);
        let (place, since) = lead
            .filter(|(place, _)| slowest < *place && *place <= fastest)
            .unwrap_or((fastest, now));
        if now >= since + OVERTAKE_TIMEOUT {
            return place;
        }
        self.lead = Some((place, since));
        slowest
    }

    /// For each sink that is not lagging, the tables that it wants, and whether it has passed their last load's beginning.
    pub(super) fn wanted(&self, ledger: &Ledger) -> impl Iterator<Item = Vec<(u64, bool)>> {
        let readers = self
            .readers
            .iter()
            .filter(move |sink| !self.has_timed_out && sink.sequence >= ledger.settled);
        readers.map(move |sink| {
            sink.wanted
                .iter()
                .map(|&table| (table, sink.sequence >= ledger.last_begin(table)))
                .collect()
        })
    }

    /// Whether a load that has not begun may still find a receiver. A lagging sink asks again when it has caught up.
    pub(super) fn may_want(&self, table: u64, ledger: &Ledger) -> bool {
        self.may_have(|sink| sink.sequence >= ledger.settled && sink.wanted.contains(&table))
    }

    /// Whether a sink receives the table's last load, or has yet to decide.
    pub(super) fn may_receive(&self, table: u64, ledger: &Ledger) -> bool {
        self.may_have(|sink| sink.sequence < ledger.last_begin(table) || sink.receiving.contains(&table))
    }

    fn may_have(&self, is_match: impl Fn(&Sink) -> bool) -> bool {
        !self.has_timed_out && (self.readers.is_empty() || self.readers.iter().any(is_match))
    }
}
