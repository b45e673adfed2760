//! The client span for a request that a sink sends to write traced records.

use std::sync::Arc;
use std::time::SystemTime;

use towpath_config::secrets::masked;
use towpath_connect::trace::ClientSpan;
use towpath_telemetry::RecordTraces;
use towpath_telemetry::spans::{Attribute, CommonAttributes, Failure, Span, SpanKind, Spans, TraceContext};

use super::headers::{TRACEPARENT, TRACESTATE};
use super::{Period, span};

pub(super) struct RequestSpan {
    pub(super) exporter: Arc<RecordTraces>,
    pub(super) context: TraceContext,
    pub(super) links: Vec<TraceContext>,
    pub(super) name: String,
    pub(super) attributes: CommonAttributes,
    pub(super) since: SystemTime,
    pub(super) is_ended: bool,
}

impl RequestSpan {
    fn export(&mut self, error_type: Option<&str>) {
        self.is_ended = true;
        let mut spans = Spans::default();
        spans.push(&Span {
            kind: SpanKind::Client,
            common: &self.attributes,
            links: &self.links,
            failure: error_type.map(|kind| Failure { kind, message: "" }),
            ..span(&self.context, &[self.name.as_str()], Period::since(self.since))
        });
        (self.exporter.export)(&spans);
    }
}

impl ClientSpan for RequestSpan {
    fn headers(&self) -> Vec<(&'static str, String)> {
        let parent = self.context.traceparent().into_iter().map(char::from);
        let mut headers = vec![(TRACEPARENT, parent.collect())];
        headers.extend(
            self.context
                .tracestate()
                .map(|state| (TRACESTATE, state.to_owned())),
        );
        headers
    }

    fn set_text(&mut self, name: &str, value: &str) {
        self.attributes = self.attributes.with(&[(name, Attribute::Text(&masked(value)))]);
    }

    fn set_number(&mut self, name: &str, value: i64) {
        self.attributes = self.attributes.with(&[(name, Attribute::Number(value))]);
    }

    fn end(mut self: Box<Self>, error_type: Option<&str>) {
        self.export(error_type);
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        if !self.is_ended {
            self.export(Some("cancelled"));
        }
    }
}
