//! Record tracing: samples records and creates spans for their processing steps.
//!
//! The spans do not use the `tracing` crate, because their times are only known afterwards and untraced records must
//! cost nothing.

mod client;
pub(crate) mod headers;
pub(crate) mod outbox;
mod request;
mod sampling;
mod writes;

use std::sync::Arc;
use std::time::SystemTime;

use towpath_clock::now;
use towpath_config::validation::{SAMPLING_RATIO, TRACING};
use towpath_connect::source::Position;
use towpath_connect::{ConfigMap, Headers, Topic};
use towpath_kafka_api::ClientIdentity;
use towpath_plugin_catalog::stages::Stage;
use towpath_telemetry::RecordTraces;
use towpath_telemetry::spans::{Attribute, CommonAttributes, Failure, Span, SpanKind, Spans, TraceContext};
use towpath_types::{ConnectorName, TaskNumber, UnitId};

pub(crate) use headers::HeaderReader;
use sampling::Sampling;
pub(crate) use writes::Writes;

/// OpenTelemetry's default limit on the links of a span.
const MAX_LINKS: usize = 128;

/// The tracing state of one task.
pub(crate) struct TaskTraces {
    exporter: Arc<RecordTraces>,
    connector: ConnectorName,
    /// The attributes of every top-level span.
    task_attributes: CommonAttributes,
    /// The attributes of the spans of produced records (`send`) or consumed records (`process`).
    message_attributes: CommonAttributes,
    sampling: Sampling,
    /// Spans that are buffered until [`Self::export`].
    spans: Spans,
}

/// The start and end time of a span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    pub(crate) from: SystemTime,
    pub(crate) to: SystemTime,
}

impl Period {
    /// Returns the period from `from` until now.
    pub(crate) fn since(from: SystemTime) -> Self {
        Self { from, to: now() }
    }

    /// Returns a period of zero length.
    pub(crate) fn at(time: SystemTime) -> Self {
        Self { from: time, to: time }
    }
}

/// The time that one record spent in a pipeline's stages.
#[derive(Clone, Copy, Debug, Default)]
pub struct StageTimes {
    pub(crate) transforms: Option<Period>,
    pub(crate) converters: Option<Period>,
}

/// The failure of a transform or converter. It omits the error message, which can quote the record.
pub(crate) struct StageFailure {
    is_in_transform: bool,
    message: String,
}

impl StageFailure {
    pub(crate) fn new(failure: &crate::pipeline::Failure) -> Self {
        Self {
            is_in_transform: failure.stage == Stage::Transformation,
            message: format!("{} in {}", failure.stage.name(), failure.class),
        }
    }

    pub(crate) fn to_span_failure(&self) -> Failure<'_> {
        Failure {
            kind: "not_processed",
            message: &self.message,
        }
    }
}

impl TaskTraces {
    /// Returns `None` if there is no exporter or the connector has disabled tracing.
    pub(crate) fn new(
        exporter: Option<&Arc<RecordTraces>>,
        unit: &UnitId,
        config: &ConfigMap,
    ) -> Option<Self> {
        let exporter = exporter?;
        let text = |key| config.get(key).map(str::trim);
        if is_disabled(config) {
            return None;
        }

        let ratio = text(SAMPLING_RATIO).and_then(|text| text.parse().ok());
        let connector = unit.connector_name();
        let task = unit.task_number().map_or(0, TaskNumber::get);
        let task_attributes = CommonAttributes::NONE.with(&[
            ("towpath.connector", Attribute::Text(connector.as_str())),
            ("towpath.task", Attribute::Number(task.into())),
        ]);

        Some(Self {
            exporter: Arc::clone(exporter),
            connector: connector.clone(),
            message_attributes: CommonAttributes::default(),
            task_attributes,
            sampling: Sampling::new(ratio.unwrap_or(exporter.ratio)),
            spans: Spans::default(),
        })
    }

    /// Sets the Kafka client and its operation, `send` or `process`. Must be called before such a span is recorded.
    pub(crate) fn set_client(&mut self, operation: &str, client: &ClientIdentity) {
        self.message_attributes = client::message_attributes(&self.task_attributes, operation, client);
    }

    /// If the next record is not sampled, counts it and returns `true`. This is the fast path for records without
    /// headers. If it returns `false`, the caller must call [`Self::begin_trace`] for the record.
    #[inline]
    pub(crate) fn skips_next(&mut self) -> bool {
        self.sampling.skips_next()
    }

    /// Returns the context of a source record's first span, or `None` if the record is not traced. A record that
    /// already has a trace context keeps it, along with its sampling decision.
    pub(crate) fn begin_trace(&mut self, headers: &Headers) -> Option<TraceContext> {
        match headers::from_source_headers(headers) {
            Some(context) => context.is_sampled().then(|| context.child()),
            None => self.sampling.takes_next().then(TraceContext::root),
        }
    }

    /// Records the span of a `poll`.
    pub(crate) fn poll(&mut self, context: &TraceContext, period: Period) {
        self.spans.push(&Span {
            common: &self.task_attributes,
            ..span(context, &["poll ", self.connector.as_str()], period)
        });
    }

    /// Records the span of a `put`.
    pub(crate) fn put(&mut self, parent: &TraceContext, period: Period) {
        self.spans.push(&Span {
            kind: SpanKind::Client,
            common: &self.task_attributes,
            ..span(&parent.child(), &["put ", self.connector.as_str()], period)
        });
    }

    /// Records the span of a successful or failed write to Kafka.
    pub(crate) fn send(
        &mut self,
        message: &Message,
        position: Option<Position>,
        to: SystemTime,
        failure: Option<Failure<'_>>,
    ) {
        self.message(("send ", SpanKind::Producer), message, position, to, failure);
    }

    /// Records the span of a consumed record, from when it was read until the task accepted it.
    pub(crate) fn process(&mut self, consumed: &Consumed, to: SystemTime, failure: Option<Failure<'_>>) {
        let position = Some(Position {
            partition: consumed.partition,
            offset: consumed.offset,
        });
        self.message(
            ("process ", SpanKind::Consumer),
            &consumed.message,
            position,
            to,
            failure,
        );
    }

    fn message(
        &mut self,
        (prefix, kind): (&str, SpanKind),
        message: &Message,
        position: Option<Position>,
        to: SystemTime,
        failure: Option<Failure<'_>>,
    ) {
        let partition = position.map(|position| position.partition.to_string());
        let mut attributes = Vec::with_capacity(4);
        attributes.push(("messaging.destination.name", Attribute::Text(&message.topic)));
        if let Some(partition) = &partition {
            attributes.push(("messaging.destination.partition.id", Attribute::Text(partition)));
        }
        // With `acks=0`, the offset is unknown.
        if let Some(Position {
            offset: offset @ 0.., ..
        }) = position
        {
            attributes.push(("messaging.kafka.offset", Attribute::Number(offset)));
        }
        if message.is_tombstone {
            attributes.push(("messaging.kafka.message.tombstone", Attribute::Flag(true)));
        }

        let from = message.since;
        self.spans.push(&Span {
            kind,
            common: &self.message_attributes,
            attributes: &attributes,
            failure,
            ..span(&message.context, &[prefix, &message.topic], Period { from, to })
        });
    }

    /// Records an internal child span.
    pub(crate) fn child_span(&mut self, parent: &TraceContext, name: &str, period: Period) {
        self.spans.push(&span(&parent.child(), &[name], period));
    }

    /// Records the spans of a record's transforms and converters. A stage that failed gets a span even if it was not
    /// timed, which is the case for stages in a JVM.
    pub(crate) fn stages(&mut self, parent: &TraceContext, times: StageTimes, failed: Option<&StageFailure>) {
        for (name, period, is_transform) in [
            ("transform", times.transforms, true),
            ("convert", times.converters, false),
        ] {
            let failed = failed.filter(|failed| failed.is_in_transform == is_transform);
            if let Some(period) = period.or_else(|| failed.map(|_| Period::at(now()))) {
                self.spans.push(&Span {
                    failure: failed.map(StageFailure::to_span_failure),
                    ..span(&parent.child(), &[name], period)
                });
            }
        }
    }

    /// Starts a separate trace for a batch of `records` records, linked to the spans of the sampled ones.
    pub(crate) fn batch(&mut self, period: Period, records: usize, links: &[TraceContext]) -> TraceContext {
        let context = TraceContext::root();
        let records = Attribute::Number(i64::try_from(records).unwrap_or(i64::MAX));
        self.spans.push(&Span {
            common: &self.task_attributes,
            attributes: &[("messaging.batch.message_count", records)],
            links,
            ..span(&context, &["batch ", self.connector.as_str()], period)
        });
        context
    }

    /// Records and immediately exports the span of an offset commit that started at `from`, linked to the spans in
    /// `records`.
    pub(crate) fn committed(&mut self, from: SystemTime, records: &mut Vec<TraceContext>) {
        if records.is_empty() {
            return;
        }
        let name = ["commit ", self.connector.as_str()];
        self.spans.push(&Span {
            common: &self.task_attributes,
            links: records,
            ..span(&TraceContext::root(), &name, Period::since(from))
        });
        records.clear();
        self.export();
    }

    /// Exports the buffered spans. Called after each record, so that the buffer stays small and no span is held back
    /// while the task waits.
    pub(crate) fn export(&mut self) {
        (self.exporter.export)(&self.spans);
        self.spans.clear();
    }
}

/// A traced record that is being produced or consumed.
pub(crate) struct Message {
    pub(crate) context: TraceContext,
    pub(crate) topic: Topic,
    pub(crate) since: SystemTime,
    pub(crate) is_tombstone: bool,
}

/// A record that was read from Kafka.
pub(crate) struct Consumed {
    pub(crate) message: Message,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

fn span<'a>(context: &'a TraceContext, name: &'a [&'a str], period: Period) -> Span<'a> {
    Span {
        context,
        name,
        kind: SpanKind::Internal,
        from: period.from,
        to: period.to,
        common: CommonAttributes::NONE,
        attributes: &[],
        links: &[],
        failure: None,
    }
}

/// Adds a context to the links of a batch or commit span, unless the limit has been reached.
pub(crate) fn add_link(links: &mut Vec<TraceContext>, context: &TraceContext) {
    if links.len() < MAX_LINKS {
        links.push(context.clone());
    }
}

/// Whether a connector has opted out of tracing.
fn is_disabled(connector: &ConfigMap) -> bool {
    let value = connector.get(TRACING);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}
