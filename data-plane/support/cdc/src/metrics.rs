//! A connector's metrics, with the names of Debezium's snapshot and streaming MBeans. The task counts in plain fields, and
//! copies them here once per batch.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::metrics::{
    CaptureStatus, CapturedTable, MBean, SnapshotProgress, SourceMetrics, SourceProgress,
};
use towpath_connector_kit::SettingError;

use crate::status::Status;

/// The key for additional labels.
pub(crate) const TAGS_KEY: &str = "custom.metric.tags";
/// The maximum number of tables whose row counts are exported individually, as for a Java plugin.
const MAX_TABLE_SERIES: usize = 1000;

/// The totals since the task started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventCounts {
    /// The rows of snapshots.
    pub read: u64,
    /// The events of the log that were not filtered.
    pub streamed: u64,
    pub created: u64,
    pub updated: u64,
    pub deleted: u64,
    /// The logical messages, which applications write to the log.
    pub messages: u64,
    /// The changes of tables that are not captured, and skipped operations.
    pub filtered: u64,
    /// The updates that `skip.messages.without.change` dropped.
    pub unchanged: u64,
    /// The changes that could not be converted and were skipped.
    pub erroneous: u64,
    /// The rows of snapshots that could not be converted and were skipped.
    pub erroneous_rows: u64,
    pub transactions: u64,
}

#[derive(Debug)]
pub struct Metrics {
    domain: String,
    server: String,
    tags: BTreeMap<String, String>,
    /// A std mutex: locked a few times per batch, never across an await.
    state: Mutex<State>,
    /// The status. It has its own lock, because every scrape clones `state`.
    status: Mutex<Status>,
}

#[derive(Clone, Debug, Default)]
struct State {
    events: EventCounts,
    last_read: Option<Instant>,
    last_streamed: Option<Instant>,
    /// The time between the commit of the last streamed event and its processing.
    behind_ms: Option<i64>,
    is_connected: bool,
    lag_bytes: Option<u64>,
    retained_bytes: Option<u64>,
    snapshot: Option<Snapshot>,
    /// See [`Metrics::set_pending_reads`].
    pending_reads: Option<SnapshotProgress>,
}

#[derive(Clone, Debug)]
struct Snapshot {
    began: Instant,
    ended: Option<Instant>,
    is_aborted: bool,
    progress: SnapshotProgress,
    /// The name and the number of rows read of each table that remained to be read when the snapshot last started or
    /// resumed.
    tables: Vec<(String, u64)>,
}

/// Parses `custom.metric.tags`, a list of `name=value`.
pub(crate) fn parse_tags(text: &str) -> Result<BTreeMap<String, String>, SettingError> {
    let tag = |entry: &str| match entry
        .split_once('=')
        .map(|(name, value)| (name.trim(), value.trim()))
    {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(SettingError::new(
            TAGS_KEY,
            format!("has the entry `{entry}`; use `name=value,name=value`"),
        )),
    };
    text.split(',')
        .filter(|entry| !entry.trim().is_empty())
        .map(tag)
        .collect()
}

impl Metrics {
    /// `plugin` is the connector's name in Debezium's metrics, such as `postgres`, and `server` is `topic.prefix`.
    pub fn new(plugin: &str, server: &str, tags: &BTreeMap<String, String>) -> Self {
        Self {
            domain: format!("debezium.{plugin}"),
            server: server.to_owned(),
            tags: tags.clone(),
            state: Mutex::default(),
            status: Mutex::default(),
        }
    }

    /// Publishes the totals after a batch. `commit_ms` is the commit time of the last event, since the Unix epoch.
    pub fn set_events(&self, events: EventCounts, commit_ms: i64) {
        self.status()
            .note_log(events.streamed + events.filtered + events.transactions, commit_ms);
        let mut state = self.state();
        if events.read != state.events.read {
            state.last_read = Some(Instant::now());
        }
        if events.streamed != state.events.streamed {
            state.last_streamed = Some(Instant::now());
            state.behind_ms = Some(towpath_clock::now_ms().saturating_sub(commit_ms).max(0));
        }
        state.events = events;
    }

    /// Updates the lag from an event that may produce no record. `None` means that the server has nothing more to send.
    pub fn set_log_time(&self, commit_ms: Option<i64>) {
        let behind = commit_ms.map_or(0, |time| towpath_clock::now_ms().saturating_sub(time).max(0));
        self.state().behind_ms = Some(behind);
    }

    /// Sets how long the task has waited for the server, which sends a message every `keepalive` even when it is idle.
    pub fn set_silence(&self, silence: Duration, keepalive: Duration) {
        self.status().note_silence(silence, keepalive);
    }

    /// Sets whether the task is reading the log.
    pub fn set_connected(&self, is_connected: bool) {
        self.state().is_connected = is_connected;
    }

    /// Sets the bytes of log after the confirmed position, and those that the database retains. `None` means unknown.
    pub fn set_backlog(&self, lag_bytes: Option<u64>, retained_bytes: Option<u64>) {
        let mut state = self.state();
        state.lag_bytes = lag_bytes;
        state.retained_bytes = retained_bytes;
    }

    /// Notes that a snapshot starts or resumes with these tables, after `tables_done` others.
    pub fn start_snapshot(&self, tables: Vec<String>, tables_done: usize, estimated_rows: u64) {
        let mut state = self.state();
        let running = state
            .snapshot
            .as_ref()
            .filter(|snapshot| snapshot.ended.is_none());
        state.snapshot = Some(Snapshot {
            began: running.map_or_else(Instant::now, |snapshot| snapshot.began),
            ended: None,
            is_aborted: false,
            progress: SnapshotProgress {
                tables_done: count(tables_done),
                tables: count(tables_done + tables.len()),
                rows_done: 0,
                estimated_rows,
            },
            tables: tables.into_iter().map(|name| (name, 0)).collect(),
        });
    }

    /// Publishes the rows read of each table, in the order of [`Self::start_snapshot`].
    pub fn advance_snapshot(&self, tables_done: usize, rows: &[u64]) {
        if let Some(snapshot) = &mut self.state().snapshot {
            snapshot.progress.tables_done = count(tables_done);
            snapshot.progress.rows_done = rows.iter().sum();
            for ((_, shown), rows) in snapshot.tables.iter_mut().zip(rows) {
                *shown = *rows;
            }
        }
    }

    pub fn complete_snapshot(&self) {
        if let Some(snapshot) = &mut self.state().snapshot {
            snapshot.ended = Some(Instant::now());
        }
    }

    /// Sets the progress to report while no initial or blocking snapshot runs. Debezium's MBeans do not show it.
    pub(crate) fn set_pending_reads(&self, progress: Option<SnapshotProgress>) {
        self.state().pending_reads = progress;
    }

    /// Notes that a blocking snapshot was abandoned, possibly before it could start.
    pub(crate) fn abort_snapshot(&self) {
        let now = Instant::now();
        let mut state = self.state();
        let running = state.snapshot.take().filter(|snapshot| snapshot.ended.is_none());
        let (began, progress, tables) = running
            .map_or((now, SnapshotProgress::default(), Vec::new()), |running| {
                (running.began, running.progress, running.tables)
            });
        state.snapshot = Some(Snapshot {
            began,
            ended: Some(now),
            is_aborted: true,
            progress,
            tables,
        });
    }

    /// Publishes the names of all captured tables.
    pub fn set_tables(&self, names: impl IntoIterator<Item = String>) {
        self.status().captured = Some(names.into_iter().collect());
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.state().is_connected
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mbean(&self, context: &str, attributes: &[(&'static str, f64)]) -> MBean {
        let own = [
            ("type", "connector-metrics"),
            ("context", context),
            ("server", &self.server),
        ];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        MBean {
            domain: self.domain.clone(),
            properties: own.into_iter().chain(self.tags.clone()).collect(),
            attributes: attributes
                .iter()
                .map(|&(name, value)| (name, None, value))
                .collect(),
        }
    }

    fn snapshot_mbean(&self, state: State) -> MBean {
        let snapshot = state.snapshot.as_ref();
        let progress = snapshot.map(|snapshot| snapshot.progress).unwrap_or_default();
        let duration = snapshot.map(|snapshot| snapshot.ended.unwrap_or_else(Instant::now) - snapshot.began);
        let has_ended = snapshot.map(|snapshot| snapshot.ended.is_some());
        let is_aborted = snapshot.is_some_and(|snapshot| snapshot.is_aborted);

        let attributes = [
            ("TotalNumberOfEventsSeen", number(state.events.read)),
            ("TotalNumberOfReadEventsSeen", number(state.events.read)),
            ("TotalNumberOfCreateEventsSeen", 0.0),
            ("TotalNumberOfUpdateEventsSeen", 0.0),
            ("TotalNumberOfDeleteEventsSeen", 0.0),
            ("NumberOfEventsFiltered", 0.0),
            ("NumberOfErroneousEvents", number(state.events.erroneous_rows)),
            ("MilliSecondsSinceLastEvent", millis_since(state.last_read)),
            ("TotalTableCount", number(progress.tables)),
            (
                "RemainingTableCount",
                number(progress.tables.saturating_sub(progress.tables_done)),
            ),
            ("SnapshotRunning", f64::from(has_ended == Some(false))),
            (
                "SnapshotCompleted",
                f64::from(has_ended == Some(true) && !is_aborted),
            ),
            (
                "SnapshotSkipped",
                f64::from(snapshot.is_none() && state.is_connected),
            ),
            // An interrupted snapshot resumes, so it counts as running.
            ("SnapshotAborted", f64::from(is_aborted)),
            ("SnapshotPaused", 0.0),
            ("SnapshotPausedDurationInSeconds", 0.0),
            (
                "SnapshotDurationInSeconds",
                number(duration.unwrap_or_default().as_secs()),
            ),
        ];

        let mut mbean = self.mbean("snapshot", &attributes);
        let tables = state.snapshot.into_iter().flat_map(|snapshot| snapshot.tables);
        let scanned = tables.map(|(name, rows)| ("RowsScanned", Some(name), number(rows)));
        mbean.attributes.extend(scanned.take(MAX_TABLE_SERIES));
        mbean
    }

    fn streaming_mbean(&self, state: &State) -> MBean {
        let events = state.events;
        let attributes = [
            ("Connected", f64::from(state.is_connected)),
            ("TotalNumberOfEventsSeen", number(events.streamed)),
            ("TotalNumberOfCreateEventsSeen", number(events.created)),
            ("TotalNumberOfUpdateEventsSeen", number(events.updated)),
            ("TotalNumberOfDeleteEventsSeen", number(events.deleted)),
            ("TotalNumberOfReadEventsSeen", 0.0),
            ("TotalNumberOfLogicalMessageEventsSeen", number(events.messages)),
            ("NumberOfEventsFiltered", number(events.filtered)),
            ("NumberOfUnchangedEventsSkipped", number(events.unchanged)),
            ("NumberOfErroneousEvents", number(events.erroneous)),
            ("NumberOfCommittedTransactions", number(events.transactions)),
            ("MilliSecondsSinceLastEvent", millis_since(state.last_streamed)),
            (
                "MilliSecondsBehindSource",
                state
                    .behind_ms
                    .map_or(NO_EVENT, |millis| number(millis.unsigned_abs())),
            ),
        ];
        self.mbean("streaming", &attributes)
    }
}

impl SourceMetrics for Metrics {
    fn mbeans(&self) -> Vec<MBean> {
        let state = self.state().clone();
        vec![self.streaming_mbean(&state), self.snapshot_mbean(state)]
    }

    fn capture_status(&self) -> Option<CaptureStatus> {
        Some(self.status().summary())
    }

    fn captured_tables(&self) -> Vec<CapturedTable> {
        let snapshot = self.state().snapshot.clone();
        let rows = snapshot.into_iter().flat_map(|snapshot| snapshot.tables);
        self.status().tables(&rows.collect())
    }

    fn progress(&self) -> SourceProgress {
        let state = self.state();
        let running = state
            .snapshot
            .as_ref()
            .filter(|snapshot| snapshot.ended.is_none());
        SourceProgress {
            lag_bytes: state.lag_bytes,
            retained_bytes: state.retained_bytes,
            snapshot: running.map(|snapshot| snapshot.progress).or(state.pending_reads),
        }
    }
}

/// The value that Debezium reports for the time since the last event when there has been no event yet.
const NO_EVENT: f64 = -1.0;

fn millis_since(event: Option<Instant>) -> f64 {
    event.map_or(NO_EVENT, |at| (at.elapsed().as_secs_f64() * 1000.0).floor())
}

pub(crate) fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floating-point numbers")]
fn number(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_become_properties_of_both_mbeans() {
        let metrics = Metrics::new("postgres", "shop", &parse_tags(" env = prod,team=a").unwrap());
        for (mbean, context) in metrics.mbeans().into_iter().zip(["streaming", "snapshot"]) {
            let properties: Vec<_> = mbean
                .properties
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            assert_eq!(
                format!("{}:{}", mbean.domain, properties.join(",")),
                format!(
                    "debezium.postgres:context={context},env=prod,server=shop,team=a,type=connector-metrics"
                )
            );
        }
        for text in ["env", "env=", "=prod"] {
            assert_eq!(parse_tags(text).unwrap_err().key, TAGS_KEY, "{text}");
        }
    }

    #[test]
    fn resumed_snapshot_progress_includes_previously_completed_tables() {
        let metrics = Metrics::new("postgres", "shop", &BTreeMap::new());
        metrics.start_snapshot(vec!["public.b".to_owned(), "public.c".to_owned()], 1, 50);
        metrics.advance_snapshot(2, &[30, 4]);
        let expected = SnapshotProgress {
            tables_done: 2,
            tables: 3,
            rows_done: 34,
            estimated_rows: 50,
        };
        assert_eq!(metrics.progress().snapshot, Some(expected));
        metrics.complete_snapshot();
        assert_eq!(metrics.progress().snapshot, None);
        let attributes = metrics.mbeans().remove(1).attributes;
        assert!(attributes.contains(&("RowsScanned", Some("public.c".to_owned()), 4.0)));
        assert!(attributes.contains(&("SnapshotCompleted", None, 1.0)));
    }
}
