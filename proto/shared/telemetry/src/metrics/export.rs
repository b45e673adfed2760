//! Pushes metrics to a collector, every minute unless `OTEL_METRIC_EXPORT_INTERVAL` says otherwise. An outage of the
//! collector is logged once. Counters are cumulative, so only the data points during the outage are lost.

#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use opentelemetry_proto::tonic::resource::v1::Resource;
use tokio::sync::mpsc;

use super::Samples;
use super::otlp::{Requests, Times};
use super::process::Process;
use crate::collector::Collector;
use crate::settings::Target;

const METHOD: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// The process-wide export settings for metrics.
static EXPORT: OnceLock<MetricExport> = OnceLock::new();

/// Where metrics are sent, and how often.
#[derive(Clone, Debug)]
pub(crate) struct MetricExport {
    target: Target,
    interval: Duration,
    resource: Resource,
}

/// Periodically sends the samples from `collect` to the collector configured in the environment, until `stopped`
/// completes. If no collector is configured, `collect` is never called. `collect` runs on a blocking thread, so it may
/// be slow.
pub async fn export(
    collect: impl Fn(&mut dyn Samples) + Send + Sync + 'static,
    stopped: impl Future<Output = ()>,
) {
    let exported = async {
        if let Some(export) = EXPORT.get() {
            export.run(Arc::new(collect)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! { () = exported => {}, () = stopped => {} }
}

type Collect = Arc<dyn Fn(&mut dyn Samples) + Send + Sync>;

impl MetricExport {
    pub(crate) fn new((target, interval): (Target, Duration), resource: Resource) -> Self {
        Self {
            target,
            interval,
            resource,
        }
    }

    /// Installs these settings for [`export`] to use.
    pub(crate) fn publish(self) {
        EXPORT.get_or_init(|| self);
    }

    /// Runs the export loop. Returns only if the settings cannot be used.
    async fn run(&self, collect: Collect) {
        let collector = match Collector::new(&self.target, METHOD) {
            Ok(collector) => collector,
            Err(error) => {
                tracing::error!(%error, "metrics are not exported");
                return;
            }
        };
        tracing::info!(collector = %self.target.url, "metrics are exported");

        let mut was_unavailable = false;
        loop {
            tokio::time::sleep(self.interval).await;
            let sent = self.send_all(&collector, Arc::clone(&collect)).await;

            let collector = collector.url();
            match &sent {
                Err(error) if !was_unavailable => {
                    tracing::warn!(%collector, error, "metrics cannot be exported; retrying at each interval");
                }
                Ok(()) if was_unavailable => tracing::info!(%collector, "metrics are exported again"),
                Ok(()) | Err(_) => {}
            }
            was_unavailable = sent.is_err();
        }
    }

    /// Sends the requests one at a time, so that they are not all in memory at once.
    async fn send_all(&self, collector: &Collector, collect: Collect) -> Result<(), String> {
        let (full, mut requests) = mpsc::channel(1);
        let resource = self.resource.clone();
        let times = times();
        let _ends_by_itself = tokio::task::spawn_blocking(move || {
            // After a failed send, the receiver is gone and the remaining requests are dropped.
            let mut out = Requests::new(resource, times, |request| drop(full.blocking_send(request)));
            collect(&mut out);
            out.finish();
        });

        while let Some(request) = requests.recv().await {
            collector.send(request).await?;
        }
        Ok(())
    }
}

/// Returns the timestamps for data points. Counters start at the process start time.
fn times() -> Times {
    let now = towpath_clock::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let nanos = |since_epoch: Duration| u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX);
    let began = Process::now().began_seconds;
    let began = began.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Times {
        began: nanos(began.unwrap_or(now)),
        now: nanos(now),
    }
}
