//! Spans for commands, following OpenTelemetry's HTTP and RPC conventions, and propagation of their context between
//! processes. These spans do not depend on the log level. Without an exporter no span is recorded, but an incoming
//! trace context is still propagated to outgoing calls.

use std::future::Future;

use http::{HeaderMap, Method, StatusCode};
use opentelemetry::trace::{
    FutureExt as _, SpanContext, SpanKind, Status, TraceContextExt as _, Tracer as _,
};
use opentelemetry::{Context, KeyValue, Value, global};
use opentelemetry_http::{HeaderExtractor, HeaderInjector};

use crate::traces::SCOPE;

const GRPC_STATUS: &str = "grpc-status";
/// The gRPC status names, indexed by code.
const GRPC_CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
/// The codes that mark a server span as failed. For a client span, every code except `OK` is an error.
const GRPC_SERVER_ERRORS: [&str; 6] = [
    "UNKNOWN",
    "DEADLINE_EXCEEDED",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
];

/// A span for part of a command's work. It ends when this value is dropped.
#[derive(Debug, Default)]
pub struct Operation {
    context: Context,
    is_client: bool,
}

impl Operation {
    /// Starts an internal span as a child of the current operation, if there is one.
    pub fn begin(name: impl Into<std::borrow::Cow<'static, str>>, attributes: Vec<KeyValue>) -> Self {
        Self::within(&Context::current(), (name.into(), SpanKind::Internal), attributes)
    }

    fn within(
        parent: &Context,
        (name, kind): (std::borrow::Cow<'static, str>, SpanKind),
        attributes: Vec<KeyValue>,
    ) -> Self {
        let tracer = global::tracer(SCOPE);
        let is_client = kind == SpanKind::Client;
        let span = tracer
            .span_builder(name)
            .with_kind(kind)
            .with_attributes(attributes);
        Self {
            context: parent.with_span(span.start_with_context(&tracer, parent)),
            is_client,
        }
    }

    /// Starts the span for a program's whole run, within the trace that `traceparent` and `tracestate` identify.
    pub fn for_program(name: String, (traceparent, tracestate): (Option<String>, Option<String>)) -> Self {
        let carried = PropagatedContext {
            traceparent: traceparent.unwrap_or_default(),
            tracestate: tracestate.unwrap_or_default(),
        };
        let parent = carried.context().map_or_else(Context::new, |parent| {
            Context::new().with_remote_span_context(parent)
        });
        Self::within(&parent, (name.into(), SpanKind::Internal), Vec::new())
    }

    /// Starts a span for an outgoing HTTP request. `key` is `url.full`, for a URL without credentials, or `url.path`.
    pub fn http_client(method: &Method, (key, url): (&'static str, String)) -> Self {
        let attributes = vec![
            KeyValue::new("http.request.method", method.to_string()),
            KeyValue::new(key, url),
        ];
        let name = method.to_string().into();
        Self::within(&Context::current(), (name, SpanKind::Client), attributes)
    }

    /// Starts a span for an incoming HTTP request. `route` is the route pattern that the path matched.
    pub fn http_server(headers: &HeaderMap, method: &Method, (path, route): (&str, Option<String>)) -> Self {
        // Any other method is a client mistake and could be an arbitrary string.
        let is_known =
            ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"].contains(&method.as_str());
        let (method, named) = if is_known {
            (method.as_str(), method.as_str())
        } else {
            ("_OTHER", "HTTP")
        };
        let mut attributes = vec![
            KeyValue::new("http.request.method", method.to_owned()),
            KeyValue::new("url.path", path.to_owned()),
            KeyValue::new("url.scheme", "http"),
        ];
        let name = match route {
            Some(route) => {
                let name = format!("{named} {route}");
                attributes.push(KeyValue::new("http.route", route));
                name
            }
            None => named.to_owned(),
        };
        Self::within(&caller(headers), (name.into(), SpanKind::Server), attributes)
    }

    /// Starts a span for an outgoing gRPC call. `path` is `/package.Service/Method`.
    pub fn rpc_client(path: &str) -> Self {
        Self::rpc(&Context::current(), SpanKind::Client, path)
    }

    /// Starts a span for an incoming gRPC call.
    pub fn rpc_server(headers: &HeaderMap, path: &str) -> Self {
        Self::rpc(&caller(headers), SpanKind::Server, path)
    }

    fn rpc(parent: &Context, kind: SpanKind, path: &str) -> Self {
        let method = path.trim_start_matches('/').to_owned();
        let attributes = vec![
            KeyValue::new("rpc.system.name", "grpc"),
            KeyValue::new("rpc.method", method.clone()),
        ];
        Self::within(parent, (method.into(), kind), attributes)
    }

    /// Returns the context needed to continue this trace elsewhere, or `None` if the operation is not traced.
    pub fn span_context(&self) -> Option<SpanContext> {
        let context = self.context.span().span_context().clone();
        context.is_valid().then_some(context)
    }

    /// Injects the trace context into `headers`, so that the recipient can continue the trace.
    pub fn write_to(&self, headers: &mut HeaderMap) {
        if self.context.span().span_context().is_valid() {
            global::get_text_map_propagator(|propagator| {
                propagator.inject_context(&self.context, &mut HeaderInjector(headers));
            });
        }
    }

    /// Runs a future within this operation. Spans started and lines logged by the future belong to the operation.
    pub async fn run<F: Future>(&self, part: F) -> F::Output {
        if self.context.has_active_span() {
            part.with_context(self.context.clone()).await
        } else {
            part.await
        }
    }

    pub fn set(&self, key: &'static str, value: impl Into<Value>) {
        self.context.span().set_attribute(KeyValue::new(key, value));
    }

    /// Marks the operation as failed. `kind` should be a low-cardinality value.
    pub fn failed(&self, kind: String, message: String) {
        self.set("error.type", kind);
        self.context.span().set_status(Status::error(message));
    }

    /// Records the status of the HTTP response.
    pub fn answered(&self, status: StatusCode) {
        self.set("http.response.status_code", i64::from(status.as_u16()));
        if status.is_server_error() || (self.is_client && status.is_client_error()) {
            self.failed(status.as_u16().to_string(), String::new());
        }
    }

    /// Records the gRPC status from the response headers. Errors are sent in the headers and success in the trailers,
    /// so a missing status means `OK`.
    pub fn rpc_answered(&self, headers: &HeaderMap) {
        let status = headers
            .get(GRPC_STATUS)
            .and_then(|status| status.to_str().ok()?.parse().ok());
        let code = GRPC_CODES
            .get(status.unwrap_or(0_usize))
            .copied()
            .unwrap_or("UNKNOWN");
        self.set("rpc.response.status_code", code);
        if GRPC_SERVER_ERRORS.contains(&code) || (self.is_client && code != GRPC_CODES[0]) {
            self.failed(code.to_owned(), String::new());
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.context.span().end();
    }
}

fn caller(headers: &HeaderMap) -> Context {
    global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &HeaderExtractor(headers))
    })
}

/// A trace context as W3C header values, for messages that have no headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PropagatedContext {
    pub traceparent: String,
    pub tracestate: String,
}

impl PropagatedContext {
    /// Serializes a span context. Returns `None` if propagation is disabled.
    pub fn from_span_context(context: &SpanContext) -> Option<Self> {
        let mut headers = HeaderMap::new();
        let context = Context::new().with_remote_span_context(context.clone());
        global::get_text_map_propagator(|propagator| {
            propagator.inject_context(&context, &mut HeaderInjector(&mut headers));
        });
        let text = |name| Some(headers.get(name)?.to_str().ok()?.to_owned());
        Some(Self {
            traceparent: text("traceparent")?,
            tracestate: text("tracestate").unwrap_or_default(),
        })
    }

    /// Parses the span context. Returns `None` if it is invalid or propagation is disabled.
    pub fn context(&self) -> Option<SpanContext> {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("traceparent", &self.traceparent),
            ("tracestate", &self.tracestate),
        ] {
            if !value.is_empty() {
                headers.insert(name, value.parse().ok()?);
            }
        }
        let context = caller(&headers).span().span_context().clone();
        context.is_valid().then_some(context)
    }
}

#[cfg(test)]
mod tests;
