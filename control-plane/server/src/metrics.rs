//! A control plane node's metrics, served at `/metrics` on its REST port. Each node reports its own view; followers
//! omit the metrics that only the leader knows.

mod requests;
mod store;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use tokio_util::sync::CancellationToken;
use towpath_raft::{ClusterStore, Reads as _, StoreMetrics};
use towpath_state::{ClusterState, Connector, Unit};
use towpath_telemetry::metrics::process::Process;
use towpath_telemetry::metrics::{Kind, Samples, length, number};
use towpath_telemetry::prometheus;
use towpath_transport::Tls;
use towpath_types::UnitState;

use crate::sessions::Directory;
use requests::Requests;
use store::Counters;
pub(crate) use store::MeteredStore;

const STATE: &str = "state";

/// A function that writes metrics, and may block.
pub type MetricsWriter = Arc<WriteMetrics>;
type WriteMetrics = dyn Fn(&mut dyn Samples) + Send + Sync;

/// The sources of the node's metrics.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    counters: Arc<Counters>,
    rest: Arc<Requests>,
    grpc: Arc<Requests>,
    tls: Option<Tls>,
    /// The metrics of a worker in this process that has no port of its own.
    worker: Arc<OnceLock<Weak<WriteMetrics>>>,
}

impl Metrics {
    pub(crate) fn new(store: &Arc<MeteredStore>, directory: Arc<Directory>, tls: Option<Tls>) -> Self {
        Self {
            counters: store.counters(),
            store: Arc::clone(store) as _,
            directory,
            rest: Arc::default(),
            grpc: Arc::default(),
            tls,
            worker: Arc::default(),
        }
    }

    /// Wraps the REST API to count its requests, and adds the `/metrics` route.
    pub(crate) fn instrument_rest(&self, api: Router) -> Router {
        let counted = requests::counted(api, Arc::clone(&self.rest), requests::rest_labels);
        let shown = Router::new()
            .route("/metrics", get(show))
            .with_state(self.clone());
        shown.fallback_service(counted)
    }

    /// Wraps the gRPC services to count their requests.
    pub(crate) fn instrument_grpc(&self, services: Router) -> Router {
        requests::counted(services, Arc::clone(&self.grpc), requests::grpc_labels)
    }

    /// Also exports the metrics to an OpenTelemetry collector, if the environment configures one.
    pub(crate) async fn export(self, stop: CancellationToken) {
        // Omit the metrics of this process's worker, because the worker exports them itself.
        let collect = move |out: &mut dyn Samples| {
            self.write(out);
            self.write_process(out);
        };
        towpath_telemetry::metrics::export(collect, stop.cancelled()).await;
    }

    pub(crate) fn include_worker(&self, worker: &MetricsWriter) {
        self.worker.get_or_init(|| Arc::downgrade(worker));
    }

    /// Writes what `/metrics` serves. A worker's metrics include those of the process.
    pub(crate) fn write_served(&self, out: &mut dyn Samples) {
        self.write(out);
        match self.worker.get().and_then(Weak::upgrade) {
            Some(worker) => worker(out),
            None => self.write_process(out),
        }
    }

    fn write_process(&self, out: &mut dyn Samples) {
        Process::now().write(out);
        if let Some(expires) = self.tls.as_ref().and_then(Tls::expires) {
            let name = "towpath_certificate_expiry_timestamp_seconds";
            let help = "When the TLS certificate of this process expires, since the Unix epoch";
            gauge(out, name, help, number(expires));
        }
    }

    fn write(&self, out: &mut dyn Samples) {
        let now = self.store.metrics().borrow().clone();
        write_node(out, &now);

        let members = self.store.members();
        let voters = members.iter().filter(|member| member.has_vote).count();
        // An in-memory store lists no members, and counts as one node.
        let members = members.len().max(1);
        let voters = voters.max(1);
        gauge(out, "towpath_members", "Control plane nodes", length(members));
        let help = "Nodes that count toward the quorum";
        gauge(out, "towpath_voting_members", help, length(voters));
        let protocol = self.store.read_local(ClusterState::protocol);
        let help = "The cluster's protocol, which rises when an upgrade is complete";
        gauge(out, "towpath_cluster_protocol", help, protocol.get().into());

        let units = self.store.read_local(Units::from_state);
        units.write(out);
        self.store
            .read_local(|state| crate::runs::write_metrics(out, state, crate::clock::now_ms()));
        self.store
            .read_local(|state| crate::verifications::write_metrics(out, state));

        if now.is_leader() {
            self.write_workers(out);
            self.store
                .read_local(|state| crate::health::write_metrics(out, state, &self.directory));
            self.store
                .read_local(|state| crate::pipeline_status::write_metrics(out, state, &self.directory));
            let placement = &self.directory.placement;
            placement.write_metrics(out, self.store.read_local(|state| placement.worker_loads(state)));
        }

        self.directory.tenants.write_metrics(&*self.store, out);
        self.counters.write(out);
        requests::write(out, &[("rest", &self.rest), ("grpc", &self.grpc)]);
    }

    /// Writes the worker counts. Only the leader knows which workers are connected.
    fn write_workers(&self, out: &mut dyn Samples) {
        let live = self.directory.live_workers();
        let mut workers = BTreeMap::from([("live", 0), ("silent", 0), ("draining", 0)]);
        self.store.read_local(|state| {
            for (id, worker) in state.workers() {
                let state = match (live.contains(id), worker.draining) {
                    (false, _) => "silent",
                    (true, true) => "draining",
                    (true, false) => "live",
                };
                *workers.entry(state).or_default() += 1;
            }
        });
        out.family(
            "towpath_workers",
            Kind::Gauge,
            "Registered workers by state; reported only by the leader",
        );
        for (state, count) in workers {
            out.sample(&[(STATE, Cow::Borrowed(state))], length(count));
        }
    }
}

async fn show(State(metrics): State<Metrics>) -> Response {
    render(move |out| metrics.write_served(out)).await
}

/// Returns the response of `/metrics`. It is not streamed, because the text of a node and a few tasks is small.
pub(crate) async fn render(write: impl FnOnce(&mut dyn Samples) + Send + 'static) -> Response {
    let rendered = tokio::task::spawn_blocking(move || {
        let mut all = String::new();
        let mut text = prometheus::Text::new(|piece: String| all.push_str(&piece));
        write(&mut text);
        text.finish();
        all
    });
    match rendered.await {
        Ok(all) => ([(CONTENT_TYPE, prometheus::CONTENT_TYPE)], all).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn gauge(out: &mut dyn Samples, name: &str, help: &str, value: f64) {
    out.family(name, Kind::Gauge, help);
    out.sample(&[], value);
}

fn write_node(out: &mut dyn Samples, now: &StoreMetrics) {
    let flag = |is_set: bool| f64::from(u8::from(is_set));
    let last = now.last_log_index.unwrap_or(0);
    let applied = now.applied_index.unwrap_or(0);
    let kept = last.saturating_sub(now.purged_index.unwrap_or(0));

    let help = "1 on the leader";
    gauge(out, "towpath_leads", help, flag(now.is_leader()));
    let help = "0 while this node knows no leader";
    gauge(out, "towpath_has_leader", help, flag(now.leader.is_some()));
    gauge(out, "towpath_term", "The current Raft term", number(now.term));
    let help = "The index of the last entry in this node's Raft log";
    gauge(out, "towpath_log_last_index", help, number(last));
    let help = "The index of the last entry that this node has applied";
    gauge(out, "towpath_log_applied_index", help, number(applied));
    let help = "Entries retained in this node's Raft log";
    gauge(out, "towpath_log_entries", help, number(kept));
}

/// Counts of connectors and tasks by state.
#[derive(Debug, Default)]
struct Units {
    connectors: BTreeMap<&'static str, usize>,
    tasks: BTreeMap<&'static str, usize>,
}

impl Units {
    fn from_state(state: &ClusterState) -> Self {
        let none = || UnitState::ALL.iter().map(|state| (state.as_str(), 0)).collect();
        let mut units = Self {
            connectors: none(),
            tasks: none(),
        };
        let connectors = state.list().filter_map(|name| state.connector(name.as_str()));
        for Connector { unit, tasks, .. } in connectors {
            *units.connectors.entry(state_of(unit)).or_default() += 1;
            for task in tasks {
                *units.tasks.entry(state_of(&task.unit)).or_default() += 1;
            }
        }
        units
    }

    fn write(&self, out: &mut dyn Samples) {
        for (name, help, counts) in [
            (
                "towpath_connectors",
                "Connectors by the state of their instance",
                &self.connectors,
            ),
            ("towpath_tasks", "Tasks of all connectors by state", &self.tasks),
        ] {
            out.family(name, Kind::Gauge, help);
            for (state, count) in counts {
                out.sample(&[(STATE, Cow::Owned(state.to_ascii_lowercase()))], length(*count));
            }
        }
    }
}

fn state_of(unit: &Unit) -> &'static str {
    let status = unit.status.as_ref();
    status
        .map_or(UnitState::Unassigned, |status| status.state)
        .as_str()
}
