//! What the writer knows about its sinks: their latest reports, and the loads that they have not processed yet.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use prost::Message as _;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};

use super::backlog::Backlog;
use super::pacing::Pacing;
use super::tables::Tables;
use crate::messages::entry::Kind;
use crate::messages::{Batch, LoadRequest};

/// How long loads continue without any report. A change of leader interrupts the reports for several seconds.
const REPORT_TIMEOUT: Duration = Duration::from_mins(2);
/// How long loads keep their snapshots while a sink reports no progress. The sink may be busy building indexes.
const PROGRESS_TIMEOUT: Duration = Duration::from_hours(1);
/// How long the slowest loading sink may keep a faster one waiting, before loads continue at the faster sink's pace.
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// An entry of load data that no report covers yet.
#[derive(Debug)]
struct Unprocessed {
    sequence: u64,
    bytes: usize,
    sent_at: Option<Instant>,
    /// The window's bytes when the entry was sent, including its own.
    in_flight_bytes: usize,
}

/// Flow control for loads. Tracks the load data that was sent, and releases it as the sinks' reported `sequence` advances.
#[derive(Debug, Default)]
pub(super) struct LoadWindow {
    /// The sequence of each table's last *begin*: a `LoadBegin` or any `Scan`.
    begins: HashMap<u64, u64>,
    /// The number of begins for each table. It determines which sink's request is served next, so that sinks take
    /// turns.
    begin_counts: HashMap<u64, usize>,
    /// The sequences of the unprocessed offers and pauses of scans.
    pauses: Vec<u64>,
    unprocessed: VecDeque<Unprocessed>,
    unprocessed_bytes: usize,
    /// The sequence of the last data released from the window. A sink that has not reached it is *lagging*.
    released: u64,
    pacing: Pacing,
    pub(super) backlog: Backlog,
    /// Whether the run has had a transaction.
    has_changes: bool,
    pub(super) has_live_tables: bool,
    /// The time of the last [`Self::release`], which every poll calls.
    now: Option<Instant>,
}

impl LoadWindow {
    /// Records a begin whose sequence is not assigned yet. It is stored as `u64::MAX`, so that no sink appears to have
    /// read it.
    pub(super) fn note_begin(&mut self, table: u64) {
        self.begins.insert(table, u64::MAX);
        *self.begin_counts.entry(table).or_default() += 1;
    }

    pub(super) fn note_pause(&mut self, sequence: u64) {
        self.pauses.push(sequence);
    }

    pub(super) fn paused_scans(&self) -> usize {
        self.pauses.len()
    }

    pub(super) fn note_sealed(&mut self, batch: &Batch, sequence: u64) {
        for kind in batch.entries.iter().filter_map(|entry| entry.kind.as_ref()) {
            match kind {
                Kind::LoadBegin(begin) => self
                    .begins
                    .extend(begin.layout.iter().map(|layout| (layout.table, sequence))),
                Kind::LoadRows(rows) if rows.scan.is_some() => {
                    self.begins.insert(rows.table, sequence);
                }
                Kind::LoadRows(_) | Kind::LoadChanges(_) => {
                    let bytes = kind.encoded_len();
                    self.unprocessed_bytes += bytes;
                    self.unprocessed.push_back(Unprocessed {
                        sequence,
                        bytes,
                        sent_at: self.now,
                        in_flight_bytes: self.unprocessed_bytes,
                    });
                }
                Kind::Transaction(_) => {
                    self.has_changes = true;
                    self.backlog.push(sequence, || kind.encoded_len());
                }
                Kind::Start(_) | Kind::Catalog(_) | Kind::Prune(_) | Kind::LoadEnd(_) => {}
            }
        }
    }

    /// Whether more load data may be sent. The window is `max_bytes`, or less if live changes would wait too long.
    pub(super) fn has_room(&self, max_bytes: usize) -> bool {
        let bytes = self.unprocessed_bytes.saturating_sub(self.backlog.load_share());
        let delays_changes = self.is_paced() && bytes >= self.pacing.window_bytes();
        bytes < max_bytes && !delays_changes
    }

    /// Releases the data up to sequence `processed`.
    /// Returns `false` if the window is stalled: it has data, and none was released.
    pub(super) fn release(&mut self, processed: u64, now: Instant) -> bool {
        self.now = Some(now);
        self.pauses.retain(|sequence| *sequence > processed);
        let before = self.unprocessed_bytes;
        let mut sample = None;
        while let Some(entry) = self.unprocessed.pop_front_if(|entry| entry.sequence <= processed) {
            self.unprocessed_bytes -= entry.bytes;
            self.released = entry.sequence;
            sample = entry.sent_at.map(|sent_at| (entry.in_flight_bytes, sent_at));
        }
        if let Some((bytes, sent_at)) = sample.filter(|_| self.is_paced()) {
            self.pacing.measure(bytes, sent_at, now);
        }
        before == 0 || self.unprocessed_bytes < before
    }

    /// Whether loads are paced. They are if the run has had changes and a table is live, because a long queue could
    /// then make that table stale.
    fn is_paced(&self) -> bool {
        self.has_changes && self.has_live_tables
    }

    pub(super) fn last_begin(&self, table: u64) -> u64 {
        self.begins.get(&table).copied().unwrap_or(0)
    }
}

/// One sink's latest report. `wanted` and `receiving` are cached, so that a poll need not scan all tables.
#[derive(Debug, Default)]
pub(super) struct Sink {
    sequence: u64,
    tables: Arc<[TableReport]>,
    wanted: Vec<u64>,
    /// The request for each wanted table. An older sink's requests have no `mode`.
    requests: HashMap<u64, LoadRequest>,
    receiving: Vec<u64>,
    /// The parked tables of which readers see no outdated rows, because they were never published.
    unpublished: HashSet<u64>,
    has_live_tables: bool,
    has_loading_tables: bool,
}

impl Sink {
    fn from_report(report: &CopyReport) -> Self {
        let with = |state| report.tables.iter().filter(move |table| table.load == state);
        let request =
            |table: &TableReport| LoadRequest::decode(table.load_request.as_slice()).unwrap_or_default();
        let is_unpublished =
            |table: &&TableReport| table.state == TableState::Parked && table.behind_since == 0;
        Self {
            sequence: report.sequence,
            unpublished: report
                .tables
                .iter()
                .filter(is_unpublished)
                .map(|table| table.id)
                .collect(),
            tables: Arc::clone(&report.tables),
            has_live_tables: report.tables.iter().any(|table| table.state == TableState::Live),
            has_loading_tables: report
                .tables
                .iter()
                .any(|table| table.state == TableState::Loading),
            wanted: with(LoadState::Wanted).map(|table| table.id).collect(),
            requests: with(LoadState::Wanted)
                .map(|table| (table.id, request(table)))
                .collect(),
            receiving: with(LoadState::Receiving).map(|table| table.id).collect(),
        }
    }

    /// Whether the sink has read a wanted table's last begin, and the stream has reached the position that it requests.
    fn is_due(&self, table: u64, window: &LoadWindow, position: u64) -> bool {
        let scan = self.requests[&table].scan.as_ref();
        self.sequence >= window.last_begin(table) && scan.is_none_or(|scan| scan.position <= position)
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
    /// A sequence that the fastest loading sink has reached but the slowest has not, and when that was first seen.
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

    pub(super) fn has_live_tables(&self) -> bool {
        self.readers.iter().any(|sink| sink.has_live_tables)
    }

    /// Whether a responsive sink has a table that is not live yet. A load can be between two scans, or be catching up.
    pub(super) fn may_load(&self) -> bool {
        !self.has_timed_out
            && self
                .readers
                .iter()
                .any(|sink| sink.is_loading() || sink.has_loading_tables)
    }

    /// Whether any sink's readers may see a table that the source withholds.
    pub(super) fn may_show(&self, table: u64) -> bool {
        self.readers.is_empty() || self.readers.iter().any(|sink| !sink.unpublished.contains(&table))
    }

    /// The highest sequence that a sink has processed.
    pub(super) fn fastest(&self) -> u64 {
        self.readers.iter().map(|sink| sink.sequence).max().unwrap_or(0)
    }

    pub(super) fn wanted_run(&self) -> Option<u64> {
        self.wanted_run
    }

    /// Returns the sequence up to which the window can be released, normally that of the slowest loading sink.
    /// A sink that is lagging or exceeds [`OVERTAKE_TIMEOUT`] is not waited for; it can still read its rows from the topic.
    pub(super) fn pace(&mut self, window: &LoadWindow, now: Instant) -> u64 {
        let loading = self
            .readers
            .iter()
            .filter(|sink| sink.is_loading())
            .map(|sink| sink.sequence);
        let lead = self.lead.take();
        let Some(fastest) = loading.clone().max() else {
            return self.fastest();
        };
        let slowest = loading
            .filter(|sequence| *sequence >= window.released)
            .min()
            .unwrap_or(fastest);
        let (sequence, since) = lead
            .filter(|(sequence, _)| slowest < *sequence && *sequence <= fastest)
            .unwrap_or((fastest, now));
        if now >= since + OVERTAKE_TIMEOUT {
            return sequence;
        }
        self.lead = Some((sequence, since));
        slowest
    }

    /// The tables that each non-lagging sink wants loaded.
    /// Each table's flag says whether its request [is due](Sink::is_due).
    pub(super) fn wanted(
        &self,
        window: &LoadWindow,
        position: u64,
    ) -> impl Iterator<Item = Vec<(u64, bool)>> {
        let readers = self
            .readers
            .iter()
            .filter(move |sink| !self.has_timed_out && sink.sequence >= window.released);
        readers.map(move |sink| {
            sink.wanted
                .iter()
                .map(|&table| (table, sink.is_due(table, window, position)))
                .collect()
        })
    }

    /// The sinks that want a table, and their requests.
    pub(super) fn requests(&self, table: u64) -> impl Iterator<Item = (&Sink, &LoadRequest)> {
        self.readers
            .iter()
            .filter_map(move |sink| Some((sink, sink.requests.get(&table)?)))
    }

    /// Picks one of a table's due requests. The sinks take turns, because a scan serves only the sinks that are waiting
    /// at its starting cursor.
    pub(super) fn next_request(
        &self,
        table: u64,
        window: &LoadWindow,
        position: u64,
    ) -> Option<&LoadRequest> {
        let is_due = |sink: &Sink| sink.sequence >= window.released && sink.is_due(table, window, position);
        let due: Vec<_> = self.requests(table).filter(|(sink, _)| is_due(sink)).collect();
        let turn = window.begin_counts.get(&table).copied().unwrap_or(0);
        Some(due[turn.checked_rem(due.len())?].1)
    }

    /// Whether any sink may still want a load of `table`. Ignores lagging sinks, which ask again after catching up.
    pub(super) fn may_want(&self, table: u64, window: &LoadWindow) -> bool {
        self.may_have(|sink| sink.sequence >= window.released && sink.wanted.contains(&table))
    }

    /// Whether any sink is receiving the table's latest load, or has not read its begin yet.
    pub(super) fn may_receive(&self, table: u64, window: &LoadWindow) -> bool {
        self.may_have(|sink| sink.sequence < window.last_begin(table) || sink.receiving.contains(&table))
    }

    fn may_have(&self, is_match: impl Fn(&Sink) -> bool) -> bool {
        !self.has_timed_out && (self.readers.is_empty() || self.readers.iter().any(is_match))
    }
}
