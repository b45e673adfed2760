//! Sends a request in a client span that follows OpenTelemetry's conventions for HTTP, and propagates its context.

use reqwest::header::HeaderValue;
use reqwest::{Request, RequestBuilder, Response};
use towpath_connect::trace::{BatchTrace, ClientSpan};

use crate::FailureKind;

/// The traced records in a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestTrace<'a> {
    pub records: &'a dyn BatchTrace,
    /// The number of earlier attempts.
    pub resend_count: u32,
}

/// Sends a request. With a `trace`, the request gets a span that ends when the response headers arrive. The span's
/// trace headers are added too, unless the request already has a `traceparent`.
///
/// # Errors
/// If the request gets no response.
pub async fn send(builder: RequestBuilder, trace: Option<RequestTrace<'_>>) -> reqwest::Result<Response> {
    let Some(trace) = trace else {
        return builder.send().await;
    };

    let (client, request) = builder.build_split();
    let mut request = request?;
    let mut span = start_span(&request, trace);
    let headers = request.headers_mut();
    if !headers.contains_key("traceparent") {
        for (name, value) in span.headers() {
            if let Ok(value) = HeaderValue::try_from(value) {
                headers.entry(name).or_insert(value);
            }
        }
    }

    let outcome = client.execute(request).await;
    match &outcome {
        Ok(response) => {
            let status = response.status();
            span.set_number("http.response.status_code", status.as_u16().into());
            // A redirect that was not followed is an error too, because the records were not written.
            span.end((!status.is_success()).then_some(status.as_str()));
        }
        Err(error) => span.end(Some(error_type(error))),
    }
    outcome
}

fn start_span(request: &Request, trace: RequestTrace<'_>) -> Box<dyn ClientSpan> {
    let method = request.method().as_str();
    let url = request.url();
    let mut span = trace.records.client_span(method);
    span.set_text("http.request.method", method);
    if let Some(host) = url.host_str() {
        span.set_text("server.address", host.trim_matches(['[', ']']));
    }
    if let Some(port) = url.port_or_known_default() {
        span.set_number("server.port", port.into());
    }

    // Record only the origin, because the path and query can contain a secret or record data.
    let origin = url.origin().ascii_serialization();
    span.set_text("url.full", &format!("{origin}/REDACTED"));
    if trace.resend_count > 0 {
        span.set_number("http.request.resend_count", trace.resend_count.into());
    }
    span
}

fn error_type(error: &reqwest::Error) -> &'static str {
    match FailureKind::from_error(error) {
        FailureKind::Untrusted | FailureKind::HandshakeRejected | FailureKind::NotTls => "tls",
        FailureKind::InvalidRequest => "invalid_request",
        FailureKind::NotConnected => "not_connected",
        FailureKind::TimedOut => "timeout",
        FailureKind::Interrupted => "interrupted",
    }
}
