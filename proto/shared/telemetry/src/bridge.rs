//! Connects `tracing` spans to OpenTelemetry through `tracing-opentelemetry`, and decides which spans are exported and
//! which trace they join.

use std::sync::{Arc, OnceLock};

use opentelemetry::global::{self, BoxedSpan};
use opentelemetry::trace::{Link, SpanBuilder, SpanKind, TraceContextExt as _, TraceId, Tracer};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingResult, ShouldSample};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Span};
use tracing_subscriber::layer::{self, Filter};
use tracing_subscriber::{Layer, Registry};

use crate::settings::Sampling;
use crate::traces::SCOPE;

/// The target of command spans. The log does not show these spans.
pub(crate) const COMMAND_TARGET: &str = "towpath_telemetry::command";

/// Crates whose spans are never exported. The exporter itself uses the networking crates, so exporting their spans
/// would create a feedback loop. openraft has spans for every heartbeat, and the database drivers' spans hold
/// statements, which may contain secrets.
const EXCLUDED_CRATES: [&str; 11] = [
    "h2",
    "hyper",
    "hyper_util",
    "mysql_async",
    "openraft",
    "reqwest",
    "rustls",
    "tokio",
    "tokio_postgres",
    "tonic",
    "tower",
];

/// Whether a callsite is a span that is exported. Events are not exported; they belong to the log.
pub(crate) fn is_exported(callsite: &Metadata<'_>) -> bool {
    if !callsite.is_span() || *callsite.level() > Level::INFO {
        return false;
    }
    let name_of_crate = callsite.target().split("::").next().unwrap_or_default();
    // Exclude the `unit` span, which labels log lines for as long as a task runs and so would be an endless trace.
    let is_unit = callsite.name() == "unit" && name_of_crate.starts_with("towpath_");
    !is_unit && !EXCLUDED_CRATES.contains(&name_of_crate)
}

/// Returns the layer that exports spans. It adds no attributes of its own.
pub(crate) fn layer(
    tracer: impl Tracer<Span: Send + Sync> + Send + Sync + 'static,
) -> impl Layer<Registry> + Send + Sync {
    tracing_opentelemetry::layer()
        .with_tracer(DetachingTracer(tracer))
        .with_location(false)
        .with_target(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_filter(ExportFilter)
}

/// Opens a command span. Returns a disabled span if the subscriber lacks [`layer`], because it would appear in the log.
pub(crate) fn command_span(name: &str, kind: &str) -> Span {
    if tracing::dispatcher::get_default(tracing::Dispatch::is::<ExportFilter>) {
        tracing::info_span!(target: COMMAND_TARGET, "command", otel.name = name, otel.kind = kind)
    } else {
        Span::none()
    }
}

struct ExportFilter;

impl Filter<Registry> for ExportFilter {
    fn enabled(&self, callsite: &Metadata<'_>, _: &layer::Context<'_, Registry>) -> bool {
        is_exported(callsite)
    }

    fn callsite_enabled(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    /// Rejects events, although `enabled` has already done so. The result of `enabled` is kept in a thread-local, which
    /// is reset if evaluating the event's fields logs something or opens a span.
    fn event_enabled(&self, _: &Event<'_>, _: &layer::Context<'_, Registry>) -> bool {
        false
    }
}

/// A marker in the OpenTelemetry context of a command span, inherited by its descendants. Holds the trace ID once the
/// command span has ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandEnd(pub(crate) Arc<OnceLock<TraceId>>);

/// Starts spans with the global tracer provider, which is installed after the subscriber.
pub(crate) struct GlobalTracer;

impl Tracer for GlobalTracer {
    type Span = BoxedSpan;

    fn build_with_context(&self, span: SpanBuilder, parent: &Context) -> BoxedSpan {
        global::tracer(SCOPE).build_with_context(span, parent)
    }
}

/// Starts a new trace for a span whose command has ended. Otherwise a span that outlives its command, such as a
/// plugin's background loop, would add children to the command's trace forever.
struct DetachingTracer<T>(T);

impl<T: Tracer> Tracer for DetachingTracer<T> {
    type Span = T::Span;

    fn build_with_context(&self, span: SpanBuilder, parent: &Context) -> T::Span {
        let ended = parent.get::<CommandEnd>().and_then(|end| end.0.get());
        if ended == Some(&parent.span().span_context().trace_id()) {
            self.0.build_with_context(span, &Context::new())
        } else {
            self.0.build_with_context(span, parent)
        }
    }
}

/// Samples spans that belong to no command at `record_ratio`, because plugins open such spans for each batch or record.
#[derive(Debug, Clone)]
pub(crate) struct SpanSampler {
    commands: Sampler,
    others: Sampler,
}

impl SpanSampler {
    pub(crate) fn new(sampling: Sampling) -> Self {
        let sampler = |ratio| {
            let roots = Sampler::TraceIdRatioBased(ratio);
            if sampling.follows_parent {
                Sampler::ParentBased(Box::new(roots))
            } else {
                roots
            }
        };
        Self {
            commands: sampler(sampling.ratio),
            others: sampler(sampling.record_ratio),
        }
    }
}

impl ShouldSample for SpanSampler {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        let is_command = parent.is_some_and(|parent| parent.get::<CommandEnd>().is_some());
        let sampler = if is_command { &self.commands } else { &self.others };
        sampler.should_sample(parent, trace, name, kind, attributes, links)
    }
}
