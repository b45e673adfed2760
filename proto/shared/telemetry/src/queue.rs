//! The queue of spans waiting for export. Adding never blocks. If the queue is full, spans are dropped and a warning is
//! logged, because a trace with missing spans looks like a lost record.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use opentelemetry::trace::Status;
use opentelemetry::{Array, Context, StringValue, Value};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanEvents, SpanProcessor};
use tokio::sync::Notify;

use crate::log_lines::masked;
use crate::settings::Batching;
use crate::spans::Spans;

/// The maximum size of a batch, regardless of its span count. Collectors reject gRPC messages over 4 MiB.
const BATCH_BYTES: usize = 1 << 20;

/// The process-wide queue for both `tracing` spans and record spans.
#[derive(Debug, Clone)]
pub(crate) struct Queue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limits: Batching,
    waiting: Mutex<Waiting>,
    batch_is_full: Notify,
    overflow: Once,
}

#[derive(Debug, Default)]
struct Waiting {
    full: VecDeque<Spans>,
    filling: Spans,
    /// The total number of spans in `full` and `filling`.
    spans: usize,
}

impl Queue {
    pub(crate) fn new(limits: Batching) -> Self {
        Self(Arc::new(Shared {
            limits,
            waiting: Mutex::default(),
            batch_is_full: Notify::new(),
            overflow: Once::new(),
        }))
    }

    /// Enqueues all of the spans, or drops all of them if the queue is full.
    pub(crate) fn add(&self, spans: &Spans) {
        let Batching { room, batch, .. } = self.0.limits;
        let mut waiting = self.waiting();
        if waiting.spans >= room {
            drop(waiting);
            self.0.overflow.call_once(|| {
                tracing::warn!(
                    room,
                    "the span queue is full, so spans are dropped and traces are incomplete: lower \
                     `tracing.sampling.ratio` or raise `OTEL_BSP_MAX_QUEUE_SIZE`"
                );
            });
            return;
        }
        waiting.spans += spans.count();
        waiting.filling.append(spans);
        if waiting.filling.count() >= batch.min(room) || waiting.filling.as_bytes().len() >= BATCH_BYTES {
            let next = Spans::with_capacity_like(&waiting.filling);
            let full = std::mem::replace(&mut waiting.filling, next);
            waiting.full.push_back(full);
            self.0.batch_is_full.notify_one();
        }
    }

    /// Waits until a batch is full or the export delay has elapsed.
    pub(crate) async fn wait_until_due(&self) {
        let _either = tokio::time::timeout(self.0.limits.delay, self.0.batch_is_full.notified()).await;
    }

    /// The number of queued batches, including a partial one.
    pub(crate) fn batches(&self) -> usize {
        let waiting = self.waiting();
        waiting.full.len() + usize::from(waiting.filling.count() > 0)
    }

    /// Removes the oldest batch, which may be partial.
    pub(crate) fn take(&self) -> Option<Spans> {
        let mut waiting = self.waiting();
        let full = waiting.full.pop_front();
        let batch = full.unwrap_or_else(|| std::mem::take(&mut waiting.filling));
        waiting.spans -= batch.count();
        (batch.count() > 0).then_some(batch)
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn mask(text: &mut StringValue) {
    *text = masked(text.as_str()).into_owned().into();
}

/// Receives `tracing` spans from the SDK, and masks secrets in them as in the log. Flush and shutdown do nothing,
/// because the queue lives as long as the process, not the tracer.
impl SpanProcessor for Queue {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        // Drop span events, because they are not masked and a library can add them to a span directly, bypassing the
        // export filter.
        span.events = SpanEvents::default();
        for attribute in &mut span.attributes {
            match &mut attribute.value {
                Value::String(text) => mask(text),
                Value::Array(Array::String(texts)) => texts.iter_mut().for_each(mask),
                _ => {}
            }
        }
        if let Status::Error { description } = &span.status {
            span.status = Status::error(masked(description).into_owned());
        }
        self.add(&Spans::from_sdk_span(span));
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
        Ok(())
    }
}
