//! The worker's metrics, under the names that Kafka Connect dashboards query. `docs/reference/metrics.md` lists which exist and
//! which do not.

mod clients;
mod copies;
mod limits;
mod mbeans;
mod membership;
mod names;
mod plugins;
mod process;
mod tasks;
#[cfg(test)]
mod tests;
mod verdicts;
mod workers;

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_kafka_api::KafkaClients;
use towpath_runtime::diagnostics::Diagnostics;
use towpath_runtime::limits::Limits;
use towpath_telemetry::metrics::{Kind, Samples};
use towpath_transport::Tls;

pub use copies::write_disk_full;
pub(crate) use membership::Membership;
pub(crate) use names::Names;
#[cfg(test)]
pub(crate) use tests::test_metrics;
pub(crate) use verdicts::Verdicts;
use workers::Worker;

/// The sources of the worker's metrics.
#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) worker_id: Arc<str>,
    pub(crate) began: Instant,
    pub(crate) diagnostics: Arc<Diagnostics>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) clients: Arc<dyn KafkaClients>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) verdicts: Arc<Verdicts>,
    pub(crate) registered: watch::Receiver<bool>,
    /// Why Kafka is unavailable, if it is.
    pub(crate) kafka_error: watch::Receiver<Option<String>>,
    /// The Kafka cluster id, set after Kafka's first response.
    pub(crate) kafka_cluster_id: Arc<OnceLock<String>>,
    /// The TLS configuration of the connections to the control plane.
    pub(crate) tls: Option<Tls>,
}

impl Metrics {
    /// Writes all current metrics. This takes several milliseconds for a thousand tasks, so call it on a thread that
    /// may block.
    pub(crate) fn write(&self, names: Names, out: &mut dyn Samples) {
        let mut units = self.diagnostics.activities();
        units.sort_unstable_by(|one, other| one.unit.cmp(&other.unit));
        self.verdicts.mark_failed(&mut units);
        self.verdicts.write(out);

        let tasks = units
            .iter()
            .filter(|unit| unit.unit.task_number().is_some())
            .count();
        tasks::write_connectors(out, names, &units);
        tasks::write_tasks(out, names, tasks::rows(&units));
        limits::write_limits(out, &self.limits, &units);
        copies::write_rows(out, &self.diagnostics, &units);
        if let Some(usage) = self.clients.local_usage() {
            copies::write_local_log(out, usage);
        }

        let worker = Worker {
            id: &self.worker_id,
            snapshot: self.membership.now(),
            connector_starts: self.diagnostics.connector_starts(),
            task_starts: self.diagnostics.task_starts(),
            seconds: self.began.elapsed().as_secs_f64(),
            connectors: units.len() - tasks,
            tasks,
        };
        workers::write_worker(out, names, worker, &units);

        clients::write_clients(out, names, &self.clients.statistics());
        plugins::write_plugins(out, &towpath_plugin_host::plugin_metrics());

        let mut samples = towpath_plugin_host::mbean_samples();
        let native = units.iter().filter_map(|unit| unit.meter.source_metrics());
        samples.extend(
            native
                .flat_map(|metrics| metrics.mbeans())
                .flat_map(mbeans::samples_of),
        );
        mbeans::write_mbeans(out, &samples);

        process::write_process(out, names, self);
        self.write_health(out);
    }

    /// Also exports the metrics to a collector, if the environment configures one.
    pub(crate) async fn export(self, stop: CancellationToken) {
        let collect = move |out: &mut dyn Samples| self.write(Names::default(), out);
        towpath_telemetry::metrics::export(collect, stop.cancelled()).await;
    }

    fn write_health(&self, out: &mut dyn Samples) {
        let states = [
            (
                "towpath_worker_registered",
                *self.registered.borrow(),
                "1 while this worker is registered with the control plane",
            ),
            (
                "towpath_worker_kafka_usable",
                self.kafka_error.borrow().is_none(),
                "0 while Kafka cannot be used",
            ),
        ];
        for (name, is_so, help) in states {
            out.family(name, Kind::Gauge, help);
            out.sample(&[], f64::from(u8::from(is_so)));
        }
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics")
            .field("worker_id", &self.worker_id)
            .finish_non_exhaustive()
    }
}
