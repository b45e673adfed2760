//! Ordered copies on the leader: the latest report of each sink, which is kept only in memory, and which source may
//! receive it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;
use towpath_state::{ClusterState, Connector, Reporter};
use towpath_types::{ConnectorKind, ConnectorName, Epoch, UnitId, copy};
use towpath_wire::convert::required_unit;
use towpath_wire::v1;
use towpath_wire::v1::reported_table::{Load, State};

use crate::tenants::TenantSet;

pub(crate) type Named<'a> = (&'a ConnectorName, &'a Connector);
type BySink = BTreeMap<ConnectorName, Arc<SinkReport>>;

#[derive(Debug, Default)]
pub(crate) struct CopyReports(watch::Sender<BySink>);

#[derive(Debug)]
pub(crate) struct SinkReport {
    unit: UnitId,
    epoch: Epoch,
    reporter: Reporter,
    pub(crate) progress: v1::CopyProgress,
    pub(crate) tables: Arc<[v1::ReportedTable]>,
    /// When the sink last processed a record, or began or ended an activity.
    pub(crate) advanced_at: Instant,
}

impl CopyReports {
    /// Ignores the message unless its task is assigned to the reporter in this epoch.
    pub(crate) fn note(&self, state: &ClusterState, reporter: &Reporter, message: v1::SinkCopyReport) {
        let epoch = Epoch(message.epoch);
        let Some(unit) = required_unit(message.unit)
            .ok()
            .filter(|unit| is_assigned(state, unit, epoch, reporter))
        else {
            return;
        };
        self.0.send_modify(|reports| {
            let sink = unit.connector_name().clone();
            let previous = reports
                .remove(&sink)
                .filter(|previous| previous.is_current(state));
            if previous.is_none() {
                reports.retain(|_, other| other.is_current(state));
            }
            let tables = match message.tables {
                Some(list) => Some(Arc::from(list.tables)),
                None => previous.as_ref().map(|previous| Arc::clone(&previous.tables)),
            };
            if let Some((progress, tables)) = message.progress.zip(tables) {
                let unmoved = previous.filter(|previous| previous.progress == progress);
                let advanced_at = unmoved.map_or_else(Instant::now, |previous| previous.advanced_at);
                let reporter = reporter.clone();
                reports.insert(
                    sink,
                    Arc::new(SinkReport {
                        unit,
                        epoch,
                        reporter,
                        progress,
                        tables,
                        advanced_at,
                    }),
                );
            }
        });
    }

    pub(crate) fn get(&self, state: &ClusterState, sink: &str) -> Option<Arc<SinkReport>> {
        self.0
            .borrow()
            .get(sink)
            .filter(|report| report.is_current(state))
            .cloned()
    }

    /// The receiver also has reports that are not [current](SinkReport::is_current).
    pub(crate) fn subscribe(&self) -> watch::Receiver<BySink> {
        self.0.subscribe()
    }

    pub(crate) fn clear(&self) {
        self.0.send_replace(BySink::new());
    }
}

impl SinkReport {
    pub(crate) fn is_current(&self, state: &ClusterState) -> bool {
        is_assigned(state, &self.unit, self.epoch, &self.reporter)
    }

    pub(crate) fn has_all_tables(&self) -> bool {
        self.progress.has_catalog && !self.progress.wants_start
    }

    /// Whether the copy stays incomplete until its source runs.
    pub(crate) fn needs_source(&self) -> bool {
        !self.has_all_tables() || self.loading().any(|table| table.load() != Load::Unspecified)
    }

    pub(crate) fn loading(&self) -> impl Iterator<Item = &v1::ReportedTable> {
        self.tables.iter().filter(|table| table.state() == State::Loading)
    }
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

pub(crate) fn topic_of(sink: &Connector) -> &str {
    sink.config.get("topics").unwrap_or_default().trim()
}

pub(crate) fn connectors(state: &ClusterState) -> impl Iterator<Item = Named<'_>> {
    state
        .list()
        .filter_map(|name| Some((name, state.connector(name.as_str())?)))
}
