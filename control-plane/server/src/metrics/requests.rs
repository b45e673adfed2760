//! Request metrics by operation and status. To bound label cardinality, an unknown path is labelled `unknown`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use tokio::time::Instant;
use tonic::Code;
use towpath_telemetry::metrics::{Histogram, Kind, Samples, number};

use crate::api;
use crate::hop::REST_PREFIX;

const UNKNOWN: &str = "unknown";
const API: &str = "api";
const OPERATION: &str = "operation";
const STATUS: &str = "status";

/// The request metrics of one API.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// A std mutex: held only briefly, never across an await.
    operations: Mutex<BTreeMap<String, Answered>>,
}

#[derive(Debug, Default)]
struct Answered {
    took: Histogram,
    by_status: BTreeMap<String, u64>,
}

/// Returns the operation and status labels of a request, or `None` if it is not counted.
type Describe = fn(&Asked, &Response<Body>) -> Option<(String, String)>;

#[derive(Debug)]
pub(super) struct Asked {
    method: http::Method,
    path: String,
}

impl Requests {
    fn add(&self, operation: String, status: String, took: Duration) {
        let mut operations = self.operations.lock().unwrap_or_else(PoisonError::into_inner);
        let answered = operations.entry(operation).or_default();
        answered.took.add(took);
        *answered.by_status.entry(status).or_default() += 1;
    }
}

/// Wraps `services` so that their requests are counted.
pub(super) fn counted(services: Router, requests: Arc<Requests>, describe: Describe) -> Router {
    services.layer(from_fn_with_state((requests, describe), count))
}

async fn count(
    State((requests, describe)): State<(Arc<Requests>, Describe)>,
    request: Request,
    next: Next,
) -> Response {
    let began = Instant::now();
    let asked = Asked {
        method: request.method().clone(),
        path: request.uri().path().to_owned(),
    };
    let response = next.run(request).await;
    if let Some((operation, status)) = describe(&asked, &response) {
        requests.add(operation, status, began.elapsed());
    }
    response
}

/// Labels a REST request with its method and its documented route pattern.
pub(super) fn rest_labels(asked: &Asked, response: &Response<Body>) -> Option<(String, String)> {
    let status = response.status();
    let route = api::route_label(&asked.path).filter(|_| status != StatusCode::METHOD_NOT_ALLOWED);
    let operation = route.map(|route| format!("{} {route}", asked.method));
    Some((
        operation.unwrap_or_else(|| UNKNOWN.to_owned()),
        status.as_str().to_owned(),
    ))
}

/// Labels a gRPC request with its service and method. A stream is counted when it opens.
pub(super) fn grpc_labels(asked: &Asked, response: &Response<Body>) -> Option<(String, String)> {
    // Skip a forwarded REST request, because the forwarding node has already counted it.
    if asked.path.starts_with(REST_PREFIX) {
        return None;
    }
    let code = code_of(response.headers());
    let method = asked
        .path
        .trim_start_matches('/')
        .trim_start_matches("towpath.v1.");
    let operation = match code {
        Code::Unimplemented => UNKNOWN.to_owned(),
        _ => method.to_owned(),
    };
    Some((operation, format!("{code:?}")))
}

/// Reads the gRPC status from the headers. A failed unary call has no body, so its trailers are sent as headers.
fn code_of(headers: &HeaderMap) -> Code {
    let status = headers.get("grpc-status");
    status.map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()))
}

/// Writes the request metrics of all APIs.
pub(super) fn write(out: &mut dyn Samples, apis: &[(&'static str, &Requests)]) {
    let each = |see: &mut dyn FnMut(&'static str, &str, &Answered)| {
        for (api, requests) in apis {
            let operations = requests.operations.lock().unwrap_or_else(PoisonError::into_inner);
            for (operation, answered) in &*operations {
                see(api, operation, answered);
            }
        }
    };

    out.family("towpath_requests_total", Kind::Counter, "Requests to this node");
    each(&mut |api, operation, answered| {
        for (status, count) in &answered.by_status {
            let labels = [
                (API, Cow::Borrowed(api)),
                (OPERATION, Cow::Borrowed(operation)),
                (STATUS, Cow::Borrowed(status)),
            ];
            out.sample(&labels, number(*count));
        }
    });

    out.family(
        "towpath_request_duration_seconds",
        Kind::Histogram,
        "How long requests to this node took",
    );
    each(&mut |api, operation, answered| {
        let labels = [(API, Cow::Borrowed(api)), (OPERATION, Cow::Borrowed(operation))];
        out.histogram(&labels, &answered.took.counts());
    });
}
