//! The `tracing` spans of commands, following OpenTelemetry's HTTP and RPC conventions, and propagation of their
//! context between processes. Without an exporter no span is opened, but an incoming trace context is still propagated
//! to outgoing calls.

use std::future::poll_fn;
use std::pin::pin;

use http::{HeaderMap, Method, StatusCode};
use opentelemetry::trace::{FutureExt as _, SpanContext, Status, TraceContextExt as _};
use opentelemetry::{Context, Value, global};
use opentelemetry_http::{HeaderExtractor, HeaderInjector};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::bridge::{CommandEnd, command_span};

/// The span kinds, as `tracing-opentelemetry` spells them.
const INTERNAL: &str = "internal";
const CLIENT: &str = "client";
const SERVER: &str = "server";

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
#[derive(Debug)]
pub struct Operation {
    span: Span,
    /// The context of `span`, or of its parent if spans are not exported.
    context: Context,
    is_client: bool,
}

/// An operation that is not traced.
impl Default for Operation {
    fn default() -> Self {
        Self {
            span: Span::none(),
            context: Context::new(),
            is_client: false,
        }
    }
}

impl Operation {
    /// Starts an internal span as a child of the current span, if there is one.
    pub fn begin(name: &str) -> Self {
        Self::within(Context::current(), name, INTERNAL)
    }

    /// Starts an internal span as a child of a span in another process.
    pub fn continuing(parent: SpanContext, name: &str) -> Self {
        Self::within(Context::new().with_remote_span_context(parent), name, INTERNAL)
    }

    fn within(parent: Context, name: &str, kind: &str) -> Self {
        let span = command_span(name, kind);
        let is_exported =
            !span.is_none() && span.set_parent(parent.with_value(CommandEnd::default())).is_ok();
        Self {
            context: if is_exported { span.context() } else { parent },
            span,
            is_client: kind == CLIENT,
        }
    }

    /// Starts the span for a program's whole run, within the trace that `traceparent` and `tracestate` identify.
    pub fn for_program(name: &str, (traceparent, tracestate): (Option<String>, Option<String>)) -> Self {
        let carried = PropagatedContext {
            traceparent: traceparent.unwrap_or_default(),
            tracestate: tracestate.unwrap_or_default(),
        };
        match carried.context() {
            Some(parent) => Self::continuing(parent, name),
            None => Self::within(Context::new(), name, INTERNAL),
        }
    }

    /// Starts a span for an outgoing HTTP request. `key` is `url.full`, for a URL without credentials, or `url.path`.
    pub fn http_client(method: &Method, (key, url): (&'static str, String)) -> Self {
        let operation = Self::within(Context::current(), method.as_str(), CLIENT);
        operation.set("http.request.method", method.to_string());
        operation.set(key, url);
        operation
    }

    /// Starts a span for an incoming HTTP request. `route` is the route pattern that the path matched.
    pub fn http_server(headers: &HeaderMap, method: &Method, path: &str, route: Option<String>) -> Self {
        // Recognize only the standard methods, because any other method is a client's mistake and could be an arbitrary
        // string.
        let is_known =
            ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"].contains(&method.as_str());
        let (method, named) = if is_known {
            (method.as_str(), method.as_str())
        } else {
            ("_OTHER", "HTTP")
        };
        let name = route
            .as_ref()
            .map_or_else(|| named.to_owned(), |route| format!("{named} {route}"));
        let operation = Self::within(caller(headers), &name, SERVER);
        operation.set("http.request.method", method.to_owned());
        operation.set("url.path", path.to_owned());
        operation.set("url.scheme", "http");
        if let Some(route) = route {
            operation.set("http.route", route);
        }
        operation
    }

    /// Starts a span for an outgoing gRPC call. `path` is `/package.Service/Method`.
    pub fn rpc_client(path: &str) -> Self {
        Self::rpc(Context::current(), CLIENT, path)
    }

    /// Starts a span for an incoming gRPC call.
    pub fn rpc_server(headers: &HeaderMap, path: &str) -> Self {
        Self::rpc(caller(headers), SERVER, path)
    }

    fn rpc(parent: Context, kind: &str, path: &str) -> Self {
        let method = path.trim_start_matches('/');
        let operation = Self::within(parent, method, kind);
        operation.set("rpc.system.name", "grpc");
        operation.set("rpc.method", method.to_owned());
        operation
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
        let mut part = pin!(part);
        poll_fn(|task| self.in_scope(|| part.as_mut().poll(task))).await
    }

    /// Like [`Operation::run`], but leaves `Span::current()` unchanged. The log hides command spans, so a task spawned
    /// with `in_current_span` within `run` would lose the fields of the enclosing spans in its log lines.
    pub async fn run_as_parent<F: Future>(&self, part: F) -> F::Output {
        part.with_context(self.context.clone()).await
    }

    /// Runs a function within this operation, like [`Operation::run`].
    pub fn in_scope<T>(&self, part: impl FnOnce() -> T) -> T {
        // Attach the context only if there is no exported span, because entering an exported span already attaches it.
        let is_only_propagated = self.span.is_none() && self.context.has_active_span();
        let _attached = is_only_propagated.then(|| self.context.clone().attach());
        self.span.in_scope(part)
    }

    pub fn set(&self, key: &'static str, value: impl Into<Value>) {
        self.span.set_attribute(key, value);
    }

    /// Marks the operation as failed. `kind` should be a low-cardinality value.
    pub fn failed(&self, kind: String, message: String) {
        self.set("error.type", kind);
        self.set_error(message);
    }

    /// Marks the operation as failed, without an error type.
    pub fn set_error(&self, message: String) {
        self.span.set_status(Status::error(message));
    }

    /// Ends the span; later calls have no effect. Ends the OpenTelemetry span directly, because the `tracing` span
    /// stays open while it has a child or a clone, which a plugin or a connection pool may keep indefinitely.
    pub fn end(&self) {
        let context = self.span.context();
        if let Some(CommandEnd(end)) = context.get() {
            end.get_or_init(|| context.span().span_context().trace_id());
            context.span().end();
        }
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
        self.end();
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
