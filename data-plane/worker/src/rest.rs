//! Serves the REST API on the worker's `listeners`, where Kafka Connect's users, load balancers and probes expect it.
//! Requests are proxied to the control plane, except for health and metrics. That includes the gRPC calls that a node
//! serves on its REST port.

use std::io;
use std::net::TcpListener as StdTcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TRANSFER_ENCODING, UPGRADE};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::json;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use towpath_config::worker_config::{Listener, Scheme};
use towpath_connect::error::Chain;
use towpath_transport::{Connection, Protection, Upload, UploadError, all_interfaces};
use tracing::{debug, info, warn};

use crate::admin;
use crate::metrics::Metrics;
use crate::security::WorkerSecurity;

/// The path prefix of the REST API on a control plane node's gRPC port.
const REST_PREFIX: &str = "/towpath.v1.Rest";
/// The header that passes the client's address to the control plane.
const CALLER: HeaderName = HeaderName::from_static("towpath-caller");
/// The header that passes the client's URL scheme, for links in responses.
const SCHEME: HeaderName = HeaderName::from_static("towpath-scheme");
/// The header that passes the id of the proxying worker, because log levels are per worker.
const WORKER: HeaderName = HeaderName::from_static("towpath-worker");
/// The maximum body size, which is the same as the control plane's.
const MAX_BODY_BYTES: usize = 10 * 1024 * 1024;
const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// The maximum number of concurrently proxied requests. Further ones get 503.
const MAX_REQUESTS: usize = 64;
/// How long a request waits for a control plane connection. It is longer than a leader election.
const CONTROL_PLANE_TIMEOUT: Duration = Duration::from_secs(5);

/// The channel to the control plane node that this worker has a session with, if any.
pub(crate) type ControlPlane = watch::Receiver<Option<Channel>>;

#[derive(Clone)]
struct Proxy {
    worker_id: Arc<str>,
    control_plane: ControlPlane,
    slots: Arc<Semaphore>,
}

/// An address in `listeners` could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("the worker cannot listen at {address}, which `listeners` names")]
pub struct ListenError {
    address: String,
    #[source]
    source: io::Error,
}

/// Binds the listeners. A port that is in use is skipped, because a control plane on the same host may be serving it.
/// If the listener needs TLS or authentication, a port in use is an error, since the other process may require neither.
///
/// # Errors
/// If an address is not local, or binding the port is not permitted.
pub(crate) fn bind(
    listeners: &[Listener],
    security: &WorkerSecurity,
) -> Result<Vec<(StdTcpListener, Protection)>, ListenError> {
    let mut bound = Vec::new();
    for listener in listeners {
        let protection = security.protection(listener.scheme);
        let scheme = if listener.scheme == Scheme::Https {
            "https"
        } else {
            "http"
        };

        let host = listener.host.as_str();
        let opened = if host.is_empty() {
            admin::bind((all_interfaces(), listener.port))
        } else {
            admin::bind((host, listener.port))
        };

        let address = || format!("{scheme}://{host}:{}", listener.port);
        match opened {
            Ok(opened) => {
                let at = opened.local_addr().map(|at| at.to_string()).unwrap_or_default();
                info!(address = at, "the REST API is served here, too");
                bound.push((opened, protection));
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && protection.is_open() => warn!(
                address = address(),
                "another process listens here already, possibly this host's control plane; the worker continues without \
                 this port. To use another port, set `listeners`"
            ),
            Err(source) => {
                let address = address();
                return Err(ListenError { address, source });
            }
        }
    }
    Ok(bound)
}

pub(crate) fn router(control_plane: ControlPlane, metrics: Metrics) -> Router {
    let proxy = Proxy {
        worker_id: Arc::clone(&metrics.worker_id),
        control_plane,
        slots: Arc::new(Semaphore::new(MAX_REQUESTS)),
    };
    admin::router(metrics).fallback_service(axum::routing::any(forward).with_state(proxy))
}

async fn forward(
    State(proxy): State<Proxy>,
    Extension(caller): Extension<Connection>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let refused = |status, message| error_response(&head, status, message);
    let busy = || refused(StatusCode::SERVICE_UNAVAILABLE, "Too many requests; try again");

    let body = match timeout(BODY_DEADLINE, receive(body)).await {
        Ok(Some(Ok(body))) => body,
        Ok(Some(Err(UploadError::NoRoom))) => return busy(),
        _ => {
            let what = "The request body could not be received, or is longer than 10 MB";
            return refused(StatusCode::PAYLOAD_TOO_LARGE, what);
        }
    };
    let Ok(_slot) = proxy.slots.try_acquire() else {
        return busy();
    };

    let deadline = Instant::now() + CONTROL_PLANE_TIMEOUT;
    let mut control_plane = proxy.control_plane.clone();
    loop {
        let Some(channel) = connected(&mut control_plane, deadline).await else {
            let what = "The control plane does not answer this worker; try again";
            return refused(StatusCode::SERVICE_UNAVAILABLE, what);
        };
        let Some(request) = for_control_plane(&head, &body, &caller, &proxy.worker_id) else {
            return refused(StatusCode::URI_TOO_LONG, "The path is too long");
        };

        let sent = tokio::select! {
            sent = channel.oneshot(request) => sent,
            // Retry a read-only request as soon as there is a new session, because the previous leader may be frozen or
            // cut off.
            Ok(()) = await_new_session(proxy.control_plane.clone()), if head.method.is_safe() => continue,
        };
        let error = match sent {
            Ok(response) => return response.map(Body::new),
            Err(error) => error,
        };
        debug!(error = %Chain(&error), "the control plane connection was lost");

        // Only read-only requests are safe to retry.
        if !head.method.is_safe() {
            let what = "The control plane connection was lost; check whether the request was applied, then try again";
            return refused(StatusCode::SERVICE_UNAVAILABLE, what);
        }
        // Wait for the session to connect to another node.
        if !matches!(timeout_at(deadline, control_plane.changed()).await, Ok(Ok(()))) {
            return refused(
                StatusCode::SERVICE_UNAVAILABLE,
                "The control plane connection was lost; try again",
            );
        }
    }
}

/// Reads the request body. Returns `None` if the client aborts it.
async fn receive(body: Body) -> Option<Result<Bytes, UploadError>> {
    let mut chunks = body.into_data_stream();
    let mut upload = Upload::new(MAX_BODY_BYTES);
    while let Some(chunk) = chunks.next().await {
        if let Err(error) = upload.push(&chunk.ok()?) {
            return Some(Err(error));
        }
    }
    Some(Ok(upload.finish()))
}

async fn connected(control_plane: &mut ControlPlane, deadline: Instant) -> Option<Channel> {
    let found = timeout_at(deadline, control_plane.wait_for(Option::is_some)).await;
    found.ok()?.ok()?.clone()
}

/// Waits until the worker has a new session.
async fn await_new_session(mut control_plane: ControlPlane) -> Result<(), watch::error::RecvError> {
    control_plane.mark_unchanged();
    control_plane.changed().await?;
    control_plane.wait_for(Option::is_some).await.map(drop)
}

/// Builds an error response in the protocol of the request.
fn error_response(head: &Parts, status: StatusCode, message: &str) -> Response {
    let content_type = head.headers.get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        let code = if status.is_server_error() {
            Code::Unavailable
        } else {
            Code::InvalidArgument
        };
        return Status::new(code, message).into_http();
    }
    let body = json!({ "error_code": status.as_u16(), "message": message });
    (status, Json(body)).into_response()
}

/// Builds the proxied request. Returns `None` if the path is too long.
fn for_control_plane(
    head: &Parts,
    body: &Bytes,
    caller: &Connection,
    worker_id: &str,
) -> Option<Request<tonic::body::Body>> {
    let mut request = Request::new(tonic::body::Body::new(Body::from(body.clone())));
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = proxied_path(&head.uri).parse().ok()?;

    let headers = request.headers_mut();
    let sent = head.headers.iter().filter(|(name, _)| is_forwarded(name));
    headers.extend(sent.map(|(name, value)| (name.clone(), value.clone())));
    // Responses may contain links, which must use the host name that the client used.
    if let Some(authority) = head.uri.authority()
        && !headers.contains_key(HOST)
    {
        headers.insert(HOST, HeaderValue::from_str(authority.as_str()).ok()?);
    }

    if caller.is_tls {
        headers.insert(SCHEME, HeaderValue::from_static("https"));
    }
    let caller = caller.address.to_string();
    headers.insert(CALLER, HeaderValue::from_str(&caller).ok()?);
    if let Ok(worker) = HeaderValue::from_str(worker_id) {
        headers.insert(WORKER, worker);
    }

    Some(request)
}

/// Returns the path on the control plane, where the root has no trailing slash.
fn proxied_path(uri: &Uri) -> String {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let path = if uri.path() == "/" {
        path.trim_start_matches('/')
    } else {
        path
    };
    format!("{REST_PREFIX}{path}")
}

/// Whether a header is forwarded. Hop-by-hop headers and Towpath's internal headers are not.
fn is_forwarded(name: &HeaderName) -> bool {
    ![CONNECTION, TRANSFER_ENCODING, UPGRADE, CONTENT_LENGTH].contains(name)
        && *name != "keep-alive"
        && !name.as_str().starts_with("towpath-")
}
