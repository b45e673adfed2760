//! Sends queued spans to a collector. If the collector is unavailable, the outage is logged once and the spans are
//! dropped, so that nothing blocks.

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::ScopeSpans;
use prost::Message;
use tokio::sync::oneshot;

use crate::collector::{Collector, ExporterError};
use crate::queue::Queue;
use crate::settings::Target;
use crate::spans::Spans;
use crate::traces::SCOPE;

const METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// OTLP's `ExportTraceServiceRequest`, for spans that are already encoded.
#[derive(Clone, Message)]
struct Request {
    #[prost(message, optional, tag = "1")]
    resource_spans: Option<ResourceSpans>,
}

#[derive(Clone, Message)]
struct ResourceSpans {
    /// An encoded `Resource`.
    #[prost(bytes = "bytes", tag = "1")]
    resource: Bytes,
    /// An encoded `ScopeSpans`.
    #[prost(bytes = "bytes", tag = "2")]
    scope_spans: Bytes,
}

#[derive(Debug)]
pub(crate) struct Exporter {
    collector: Collector,
    resource: Bytes,
    /// The encoded fields of `ScopeSpans` other than the spans.
    scope: Vec<u8>,
    is_unavailable: bool,
}

impl Exporter {
    /// Creates the exporter without connecting. Must be called inside a Tokio runtime.
    pub(crate) fn new(target: &Target, resource: &Resource) -> Result<Self, ExporterError> {
        let scope = ScopeSpans {
            scope: Some(InstrumentationScope {
                name: SCOPE.to_owned(),
                ..InstrumentationScope::default()
            }),
            ..ScopeSpans::default()
        };
        Ok(Self {
            collector: Collector::new(target, METHOD)?,
            resource: resource.encode_to_vec().into(),
            scope: scope.encode_to_vec(),
            is_unavailable: false,
        })
    }

    /// Exports spans until `ended` fires, then flushes the queue. Returns whether the last batch was delivered.
    pub(crate) async fn run(mut self, queue: Queue, mut ended: oneshot::Receiver<()>) -> bool {
        loop {
            let is_last = tokio::select! {
                () = queue.wait_until_due() => false,
                _ = &mut ended => true,
            };
            // Send only the batches queued so far. Spans that arrive in the meantime wait for the next round.
            for spans in std::iter::from_fn(|| queue.take()).take(queue.batches()) {
                self.send(spans).await;
            }
            if is_last {
                return !self.is_unavailable;
            }
        }
    }

    pub(crate) async fn send(&mut self, spans: Spans) {
        let (spans, mut scope_spans) = (spans.count(), spans.into_bytes());
        // Protobuf fields may be in any order, and appending the scope avoids copying the spans.
        scope_spans.extend_from_slice(&self.scope);

        let resource_spans = Some(ResourceSpans {
            resource: self.resource.clone(),
            scope_spans: scope_spans.into(),
        });
        let sent = self.collector.send(Request { resource_spans }).await;

        let collector = self.collector.url();
        match &sent {
            Err(error) if !self.is_unavailable => {
                tracing::warn!(%collector, error, spans, "traces cannot be exported; dropping spans until export succeeds");
            }
            Ok(()) if self.is_unavailable => tracing::info!(%collector, "traces are exported again"),
            Ok(()) | Err(_) => {}
        }
        self.is_unavailable = sent.is_err();
    }
}
