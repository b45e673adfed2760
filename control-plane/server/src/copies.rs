//! Ordered copies on the leader: the latest report of each sink, which is kept only in memory, and which source may
//! receive it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_rest::backfill::SIGNALS;
use towpath_state::{ClusterState, Connector, Reporter};
use towpath_types::{ConnectorKind, ConnectorName, Epoch, Revision, UnitId, copy};
use towpath_wire::convert::required_unit;
use towpath_wire::v1;
use towpath_wire::v1::reported_table::{Load, State};

use crate::tenants::TenantSet;

/// A sink that reads nothing for this long is paused or has an outage.
const MAX_LOAD_GAP: Duration = Duration::from_mins(1);

pub(crate) type Named<'a> = (&'a ConnectorName, &'a Connector);
type BySink = BTreeMap<ConnectorName, Arc<SinkReport>>;

#[derive(Debug, Default)]
pub(crate) struct CopyReports {
    latest: watch::Sender<BySink>,
    /// The last resync that each sink has finished. It is kept after the sink's report is gone, so that moving or
    /// stopping the task does not hide an unfinished resync. A std mutex: never held across an await.
    finished_resyncs: Mutex<BTreeMap<ConnectorName, u64>>,
    /// The tables of each sink's last report that had any, so that a failed sink can still list them. A std mutex: never
    /// held across an await.
    last_tables: Mutex<BTreeMap<ConnectorName, Arc<[v1::ReportedTable]>>>,
}

#[derive(Debug)]
pub(crate) struct SinkReport {
    unit: UnitId,
    epoch: Epoch,
    reporter: Reporter,
    pub(crate) progress: v1::CopyProgress,
    pub(crate) tables: Arc<[v1::ReportedTable]>,
    /// When the sink last processed a record, or began or ended an activity.
    pub(crate) advanced_at: Instant,
    /// The configuration that the source's task had when the sink first reported this run.
    source_revision: Option<Revision>,
    /// The start of each load, by the ID of the table that is receiving rows.
    pub(crate) loads: BTreeMap<u64, LoadStart>,
}

/// The point at which the leader first saw a load. The load's rate is measured from there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadStart {
    at: Instant,
    first_rows: u64,
    last_rows: u64,
}

impl LoadStart {
    /// Keeps the start in `earlier`, or starts measuring now if the load has restarted or had no rows yet.
    pub(crate) fn new(earlier: Option<Self>, rows: u64) -> Self {
        let earlier = earlier.filter(|earlier| (1..=rows).contains(&earlier.last_rows));
        let (at, first_rows) = earlier.map_or((Instant::now(), rows), |start| (start.at, start.first_rows));
        Self {
            at,
            first_rows,
            last_rows: rows,
        }
    }

    pub(crate) fn remaining_ms(self, rows: u64, estimated_rows: u64) -> Option<u64> {
        let done = rows.checked_sub(self.first_rows)?;
        let left = estimated_rows.checked_sub(rows)?;
        let remaining = (self.at.elapsed().as_millis() * u128::from(left)).checked_div(done.into())?;
        remaining.try_into().ok()
    }
}

impl CopyReports {
    /// Stores a sink's report. Ignores the message unless its task is assigned to the reporter in this epoch.
    pub(crate) fn note(&self, state: &ClusterState, reporter: &Reporter, message: v1::SinkCopyReport) {
        let epoch = Epoch(message.epoch);
        let Some(unit) = required_unit(message.unit)
            .ok()
            .filter(|unit| is_assigned(state, unit, epoch, reporter))
        else {
            return;
        };

        self.latest.send_modify(|reports| {
            let sink = unit.connector_name().clone();
            let previous = reports
                .remove(&sink)
                .filter(|previous| previous.is_current(state));
            if previous.is_none() {
                reports.retain(|_, other| other.is_current(state));
            }

            let tables: Option<Arc<[v1::ReportedTable]>> = match message.tables {
                Some(list) => Some(Arc::from(list.tables)),
                None => previous.as_ref().map(|previous| Arc::clone(&previous.tables)),
            };
            if let Some((progress, tables)) = message.progress.zip(tables) {
                let source_revision = match previous.as_ref().filter(|old| old.progress.run == progress.run) {
                    Some(previous) => previous.source_revision,
                    None => named_source(state, &sink).and_then(|(_, source)| source.tasks_made_from),
                };

                // Restart the rate measurement after a gap. A load continues across outages, which must not count
                // towards its rate.
                let uninterrupted = previous.as_ref().filter(|old| {
                    old.progress.run == progress.run && old.advanced_at.elapsed() < MAX_LOAD_GAP
                });
                let load = |table: &v1::ReportedTable| {
                    let earlier = uninterrupted.and_then(|old| old.loads.get(&table.id));
                    (table.id, LoadStart::new(earlier.copied(), table.loaded_rows))
                };
                let receiving = tables.iter().filter(|table| shown_load(table) == Load::Receiving);
                let loads = receiving.map(load).collect();

                let unmoved = previous.filter(|previous| previous.progress == progress);
                let advanced_at = unmoved.map_or_else(Instant::now, |previous| previous.advanced_at);
                let reporter = reporter.clone();
                let report = SinkReport {
                    unit,
                    epoch,
                    reporter,
                    progress,
                    tables,
                    advanced_at,
                    source_revision,
                    loads,
                };

                self.note_resync(&sink, &report);
                if !report.tables.is_empty() {
                    self.last_tables()
                        .insert(sink.clone(), Arc::clone(&report.tables));
                }
                reports.insert(sink, Arc::new(report));
            }
        });
    }

    pub(crate) fn get(&self, state: &ClusterState, sink: &str) -> Option<Arc<SinkReport>> {
        self.latest
            .borrow()
            .get(sink)
            .filter(|report| report.is_current(state))
            .cloned()
    }

    /// Subscribes to the reports, including those that are not [current](SinkReport::is_current).
    pub(crate) fn subscribe(&self) -> watch::Receiver<BySink> {
        self.latest.subscribe()
    }

    pub(crate) fn clear(&self) {
        self.latest.send_replace(BySink::new());
        self.finished_resyncs().clear();
        self.last_tables().clear();
    }

    /// Returns the names of the tables that the sink last reported to this leader, sorted.
    pub(crate) fn last_table_names(&self, sink: &str) -> Vec<String> {
        let tables = self.last_tables().get(sink).cloned().unwrap_or_default();
        let mut names: Vec<_> = tables.iter().map(|table| table.name.clone()).collect();
        names.sort();
        names
    }

    /// Returns the last resync that the sink has finished, or `None` if the sink has not reported tables to this
    /// leader.
    pub(crate) fn finished_resync(&self, sink: &str) -> Option<u64> {
        self.finished_resyncs().get(sink).copied()
    }

    pub(crate) fn forget(&self, sink: &str) {
        self.finished_resyncs().remove(sink);
        self.last_tables().remove(sink);
    }

    fn note_resync(&self, sink: &ConnectorName, report: &SinkReport) {
        // An empty target has no wrong rows, so its first load does not count as a resync.
        if report.tables.is_empty() {
            return self.forget(sink.as_str());
        }

        let mut all = self.finished_resyncs();
        let request = report.progress.request;
        let finished = all.entry(sink.clone()).or_insert(request);
        if request < *finished || (report.has_all_tables() && report.loading().next().is_none()) {
            *finished = request;
        }
    }

    fn last_tables(&self) -> MutexGuard<'_, BTreeMap<ConnectorName, Arc<[v1::ReportedTable]>>> {
        self.last_tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finished_resyncs(&self) -> MutexGuard<'_, BTreeMap<ConnectorName, u64>> {
        self.finished_resyncs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl SinkReport {
    pub(crate) fn is_current(&self, state: &ClusterState) -> bool {
        is_assigned(state, &self.unit, self.epoch, &self.reporter)
    }

    pub(crate) fn has_all_tables(&self) -> bool {
        self.progress.has_catalog && !self.progress.wants_start
    }

    /// Like [`Self::has_all_tables`], but false if either connector's configuration has changed since the report.
    pub(crate) fn knows_tables(&self, state: &ClusterState) -> bool {
        let sink = self.unit.connector_name();
        let is_unchanged = |((_, source), reported): (Named<'_>, Revision)| {
            reported >= source.only_limits_changed_since.unwrap_or(source.config_revision)
        };
        self.has_all_tables()
            && state
                .connector(sink.as_str())
                .is_some_and(Connector::has_current_tasks)
            && named_source(state, sink)
                .zip(self.source_revision)
                .is_none_or(is_unchanged)
    }

    /// Whether all tables are live, and the sink has seen the source's last restart and resync.
    pub(crate) fn is_complete(&self, state: &ClusterState) -> bool {
        let is_followed = |source: Named<'_>| {
            let offset = current_offset(state, source);
            source.1.backfill.is_none()
                && self.progress.request >= resync_in(&offset)
                && Some(self.progress.run) >= offset["run"].as_u64()
        };
        self.knows_tables(state)
            && self.tables.iter().all(|table| table.state() == State::Live)
            && named_source(state, self.unit.connector_name()).is_none_or(is_followed)
    }

    pub(crate) fn source_time_ms(&self) -> Option<i64> {
        Some(self.progress.commit_time / 1000).filter(|time| *time > 0)
    }

    /// The source's time as of which readers see the copy. If no table is live, as with `copy.lockstep`, the sink's
    /// position runs ahead of its tables, so this is when the last of them fell behind.
    pub(crate) fn visible_time_ms(&self) -> Option<i64> {
        let has_live_table = self.tables.iter().any(|table| table.state() == State::Live);
        let times = self.tables.iter().map(|table| table.behind_since / 1000);
        let behind_since = times.max().filter(|time| *time > 0 && !has_live_table);
        behind_since.or_else(|| self.source_time_ms())
    }

    /// Whether the copy stays incomplete until its source runs.
    pub(crate) fn needs_source(&self) -> bool {
        !self.has_all_tables() || self.loading().any(|table| table.load() != Load::Unspecified)
    }

    pub(crate) fn loading(&self) -> impl Iterator<Item = &v1::ReportedTable> {
        self.tables.iter().filter(|table| table.state() == State::Loading)
    }
}

/// Returns the load state that clients see. Between two of its scans, a load is shown as still receiving.
pub(crate) fn shown_load(table: &v1::ReportedTable) -> Load {
    if table.load() == Load::Wanted && table.is_resumed {
        Load::Receiving
    } else {
        table.load()
    }
}

fn named_source<'a>(state: &'a ClusterState, sink: &ConnectorName) -> Option<Named<'a>> {
    let name = source_name(state.connector(sink.as_str())?)?;
    Some((state.connector_info(name)?.name, state.connector(name)?))
}

fn is_assigned(state: &ClusterState, unit: &UnitId, epoch: Epoch, reporter: &Reporter) -> bool {
    state.owner_of(unit) == Some(&reporter.worker)
        && state.unit(unit).is_some_and(|unit| unit.epoch == epoch)
        && state
            .workers()
            .get(&reporter.worker)
            .is_some_and(|worker| worker.session == reporter.session)
}

/// Returns the `copy.source` of an ordered copy's sink, or `None` for any other connector.
pub(crate) fn source_name(sink: &Connector) -> Option<&str> {
    let is_sink = sink.kind == ConnectorKind::Sink && sink.config.is_ordered_copy();
    is_sink.then(|| sink.config.get(copy::SOURCE).unwrap_or_default().trim())
}

/// Returns the source that a sink names, if it [feeds] the sink.
pub(crate) fn source_of<'a>(
    state: &'a ClusterState,
    tenants: &TenantSet,
    sink: Named<'_>,
) -> Option<Named<'a>> {
    let name = source_name(sink.1)?;
    let source = (state.connector_info(name)?.name, state.connector(name)?);
    feeds(tenants, source, sink).then_some(source)
}

pub(crate) fn sinks_of<'a>(
    state: &'a ClusterState,
    tenants: &TenantSet,
    source: Named<'_>,
) -> Vec<&'a ConnectorName> {
    let sinks = connectors(state)
        .filter(|sink| source_name(sink.1) == Some(source.0.as_str()) && feeds(tenants, source, *sink));
    sinks.map(|(name, _)| name).collect()
}

/// Whether `source` writes the stream that `sink` reads, within one tenant. Only then may the sink make it load tables.
pub(crate) fn feeds(
    tenants: &TenantSet,
    (source_name, source): Named<'_>,
    (sink_name, sink): Named<'_>,
) -> bool {
    let tenant = |name: &ConnectorName| tenants.owner_of(name.as_str()).map(|tenant| &tenant.name);
    source.kind == ConnectorKind::Source
        && source.config.is_ordered_copy()
        && source
            .config
            .get("topic.prefix")
            .is_some_and(|prefix| copy::topic(prefix) == topic_of(sink))
        && tenant(source_name) == tenant(sink_name)
}

/// Returns the ID of the source's last resync, or 0. The offset is the only record of a request, so resetting it
/// withdraws the request.
pub(crate) fn last_resync(state: &ClusterState, source: Named<'_>) -> u64 {
    resync_in(&current_offset(state, source))
}

fn parse(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_default()
}

fn current_offset(state: &ClusterState, (name, source): Named<'_>) -> Value {
    let prefix = source.config.get("topic.prefix").map(str::trim);
    let current = state
        .offsets(name.as_str())
        .find(|(partition, _)| parse(partition.as_str())["server"].as_str() == prefix);
    current.map_or(Value::Null, |(_, offset)| parse(offset.as_str()))
}

fn resync_in(offset: &Value) -> u64 {
    let signals = offset[SIGNALS].as_str().map_or(Value::Null, parse);
    let waiting = signals
        .as_array()
        .into_iter()
        .flatten()
        .map(|signal| &signal["data"]);
    waiting
        .chain([offset])
        .filter_map(|fields| fields["request"].as_u64())
        .max()
        .unwrap_or(0)
}

pub(crate) fn topic_of(sink: &Connector) -> &str {
    sink.config.get("topics").unwrap_or_default().trim()
}

pub(crate) fn connectors(state: &ClusterState) -> impl Iterator<Item = Named<'_>> {
    state
        .list()
        .filter_map(|name| Some((name, state.connector(name.as_str())?)))
}
