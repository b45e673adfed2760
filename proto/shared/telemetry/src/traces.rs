//! Starts and shuts down tracing for a process. `tracing` spans and record spans share one queue and one collector.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::{KeyValue, global};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::bridge::SpanSampler;
use crate::collector::{ExporterError, to_otlp_resource};
use crate::exporter::Exporter;
use crate::metrics::MetricExport;
use crate::queue::Queue;
use crate::settings::{Sampling, Settings, VariableError};
use crate::spans::Spans;
use crate::subscriber;

/// The name of the OpenTelemetry instrumentation scope.
pub(crate) const SCOPE: &str = "towpath";

/// The error from setting up tracing.
#[derive(Debug, thiserror::Error)]
pub enum TracesError {
    #[error("traces cannot be set up")]
    Variable(#[from] VariableError),
    #[error("traces cannot be set up")]
    Exporter(#[from] ExporterError),
    #[error("the thread that exports traces cannot be started")]
    Thread(#[source] std::io::Error),
}

/// Identifies the process in its traces, unless the environment overrides it.
#[derive(Debug, Clone)]
pub struct Program {
    pub name: &'static str,
    pub version: &'static str,
    /// Distinguishes this process from others with the same name.
    pub instance: Option<String>,
}

/// The tracing state of this process. Nothing is exported and no connection is opened unless the environment configures
/// a collector.
#[derive(Debug)]
pub struct Traces {
    exporting: Option<Exporting>,
    ignored: Vec<VariableError>,
}

#[derive(Debug)]
struct Exporting {
    end: oneshot::Sender<()>,
    /// The exporter task, which returns whether the last spans were delivered.
    exporter: JoinHandle<bool>,
    runtime: Runtime,
}

/// The process-wide destination for record spans.
static RECORDS: OnceLock<Arc<RecordTraces>> = OnceLock::new();

impl Traces {
    /// Starts tracing from the `OTEL_*` variables, which also configure the metrics [`export`](crate::metrics::export).
    /// Call this once at startup, after [`init_subscriber`](crate::init_subscriber) if the program has a log.
    ///
    /// # Errors
    /// If an endpoint, credentials or a certificate are invalid. The error names the variable. Other invalid variables
    /// are ignored with a warning.
    pub fn start(program: &Program) -> Result<Self, TracesError> {
        Self::start_with(program, Settings::from_env()?)
    }

    fn start_with(program: &Program, settings: Settings) -> Result<Self, TracesError> {
        if settings.propagates {
            global::set_text_map_propagator(TraceContextPropagator::new());
        }
        for error in &settings.ignored {
            tracing::warn!(%error, "ignoring an invalid environment variable");
        }

        let resource = resource(program, &settings);
        if let Some(metrics) = settings.metrics {
            MetricExport::new(metrics, to_otlp_resource(&resource)).publish();
        }

        let Some(target) = &settings.target else {
            return Ok(Self {
                exporting: None,
                ignored: settings.ignored,
            });
        };

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("traces")
            .enable_all()
            .build()
            .map_err(TracesError::Thread)?;
        let exporter = {
            let _inside = runtime.enter();
            Exporter::new(target, &to_otlp_resource(&resource))?
        };

        let queue = Queue::new(settings.batching);
        let (end, ended) = oneshot::channel();
        let exporter = runtime.spawn(exporter.run(queue.clone(), ended));

        global::set_tracer_provider(provider(settings.sampling, queue.clone()));
        subscriber::init_if_absent();

        let is_always_off = !settings.sampling.follows_parent && settings.sampling.ratio <= 0.0;
        if settings.propagates && !is_always_off {
            let records = RecordTraces {
                export: Box::new(move |spans| queue.add(spans)),
                ratio: settings.sampling.record_ratio,
            };
            RECORDS.get_or_init(|| Arc::new(records));
        }

        tracing::info!(collector = %target.url, "traces are exported");
        let exporting = Some(Exporting {
            end,
            exporter,
            runtime,
        });
        Ok(Self {
            exporting,
            ignored: settings.ignored,
        })
    }

    /// Returns the environment variables that were ignored as invalid, so that a program without a log can print them.
    /// Empty if traces are not exported, because the variables then have no effect.
    pub fn ignored(&self) -> &[VariableError] {
        if self.exporting.is_some() {
            &self.ignored
        } else {
            &[]
        }
    }

    /// Flushes the remaining spans, waiting at most `deadline`. Spans that end later are dropped. Must be called
    /// outside a Tokio runtime.
    ///
    /// Returns whether the spans were delivered, as far as is known.
    pub fn end(self, deadline: Duration) -> bool {
        let Some(Exporting {
            end,
            exporter,
            runtime,
        }) = self.exporting
        else {
            return true;
        };
        drop(end);
        let sent = runtime.block_on(async { tokio::time::timeout(deadline, exporter).await });
        runtime.shutdown_background();
        matches!(sent, Ok(Ok(true)))
    }
}

/// The destination and sampling ratio for record spans.
pub struct RecordTraces {
    /// Exports spans without blocking. It does not sample: the caller decides which records are traced.
    pub export: Box<dyn Fn(&Spans) + Send + Sync>,
    /// The share of source records that start a trace, from 0 to 1, unless a connector overrides it.
    pub ratio: f64,
}

impl fmt::Debug for RecordTraces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordTraces")
            .field("ratio", &self.ratio)
            .finish_non_exhaustive()
    }
}

/// Returns the destination for record spans. `None` if traces are not exported, propagation is disabled, or the sampler
/// is always off.
pub fn record_traces() -> Option<Arc<RecordTraces>> {
    RECORDS.get().cloned()
}

/// Returns a tracer provider that adds its spans to `queue`.
pub(crate) fn provider(sampling: Sampling, queue: Queue) -> SdkTracerProvider {
    SdkTracerProvider::builder()
        .with_sampler(SpanSampler::new(sampling))
        .with_span_processor(queue)
        .build()
}

fn resource(program: &Program, settings: &Settings) -> Resource {
    let instance = program.instance.clone();
    let own = [
        KeyValue::new("service.name", program.name),
        KeyValue::new("service.version", program.version),
    ];
    let named = settings.attributes.iter().cloned();
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(own)
        .with_attributes(instance.map(|instance| KeyValue::new("service.instance.id", instance)))
        .with_attributes(named.map(|(key, value)| KeyValue::new(key, value)))
        .build()
}

#[cfg(test)]
mod tests;
