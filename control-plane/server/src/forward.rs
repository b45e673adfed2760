//! Forwards REST and gRPC requests to the leader's gRPC port, so that any node can accept any request. A request is
//! never forwarded twice. If the target is no longer the leader, it rejects the request without effect, and the
//! forwarding node looks for the leader again.

mod grpc_body;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Uri};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;
use tower::Service as _;
use towpath_raft::{ClusterStore, Leader, Role, StoreMetrics};
use towpath_telemetry::Operation;
use towpath_transport::Dialer;
use towpath_types::{Chain, NodeId};

use self::grpc_body::GrpcBody;
use crate::app::REQUEST_DEADLINE;
use crate::error::ApiError;
use crate::hop::{ByLeader, FORWARDED, NOT_LEADER_HEADER, REST_PREFIX};
use crate::{api, grpc, leader};

/// Maximum number of concurrent gRPC requests. Further ones are rejected with UNAVAILABLE.
const MAX_GRPC_REQUESTS: usize = 4_096;
/// A leader that does not accept a connection within this time is considered unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a request waits for a leader. Longer than an election takes.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a forwarded request waits for the receiving node to become the leader.
const ELECTION_GRACE: Duration = Duration::from_secs(2);
/// Delay between attempts to reach the leader, unless a new leader becomes known.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Keepalive interval and timeout. An unreachable leader is detected within twice this time.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// How long a forwarded request waits for a response. The leader's own timeout is shorter. Keepalive cannot replace
/// this timeout, because a request that is queued while its connection closes stays queued until the channel is used
/// again.
const RESPONSE_TIMEOUT: Duration = REQUEST_DEADLINE.saturating_add(LEADER_WAIT_TIMEOUT);

#[derive(Debug, Clone)]
pub(crate) struct Forward {
    store: Arc<dyn ClusterStore>,
    dialer: Dialer,
    /// Limits concurrent gRPC requests.
    slots: Arc<Semaphore>,
    /// The cached connection to the leader, with its address. A std mutex: never held across an await.
    connected: Arc<Mutex<Option<(String, Channel)>>>,
}

/// The node that handles a request.
enum Answering {
    /// This node.
    Here,
    There(NodeId, Channel),
}

/// The outcome of forwarding a request.
enum Sent {
    Answered(Response),
    /// The request did not reach the other node.
    NotDelivered,
    /// The connection failed after the request was sent, so it is unknown whether the request was executed.
    Lost,
}

impl Forward {
    pub(crate) fn new(store: Arc<dyn ClusterStore>, dialer: Dialer) -> Self {
        Self {
            store,
            dialer,
            slots: Arc::new(Semaphore::new(MAX_GRPC_REQUESTS)),
            connected: Arc::default(),
        }
    }

    /// Handles a REST request: calls `here` if this node is the leader, and forwards the request otherwise.
    pub(crate) async fn rest<F: Future<Output = Response>>(
        &self,
        head: &Parts,
        body: &Bytes,
        here: impl Fn() -> F,
    ) -> Result<Response, ApiError> {
        let path = forwarding_path(&head.uri);
        self.relay(head, &path, body, here).await
    }

    /// Handles a request locally or forwards it. Retries until the deadline while the response says that the node is
    /// not the leader.
    async fn relay<F: Future<Output = Response>>(
        &self,
        head: &Parts,
        path: &str,
        body: &Bytes,
        here: impl Fn() -> F,
    ) -> Result<Response, ApiError> {
        if head.headers.contains_key(FORWARDED) {
            self.await_leadership().await?;
            return Ok(here().await);
        }

        let deadline = Instant::now() + LEADER_WAIT_TIMEOUT;
        loop {
            let mut answer = match self.answering(deadline).await? {
                Answering::Here => here().await,
                Answering::There(leader, channel) => {
                    match self.send_to(leader, channel, request(head, path, body)?).await {
                        Sent::Answered(response) => response,
                        Sent::NotDelivered if self.pause_before_retry(deadline).await => continue,
                        Sent::NotDelivered => return Err(leader::unreachable(&*self.store)),
                        // Retry only safe methods. A repeated DELETE or POST would get a different response, and a repeated
                        // PUT could undo another client's change.
                        Sent::Lost if head.method.is_safe() && self.pause_before_retry(deadline).await => {
                            continue;
                        }
                        Sent::Lost => return Err(ApiError::LeaderLost),
                    }
                }
            };
            let is_led = answer.headers_mut().remove(NOT_LEADER_HEADER).is_none();
            if is_led || !self.pause_before_retry(deadline).await {
                return Ok(answer);
            }
        }
    }

    /// Forwards a request. A read is abandoned as soon as another node is the leader, because the old leader may be
    /// frozen or cut off. A write waits for its outcome, because a leader that is handing over still reports it.
    async fn send_to(&self, leader: NodeId, channel: Channel, request: Request<tonic::body::Body>) -> Sent {
        let is_read = request.method().is_safe();
        let mut metrics = self.store.metrics();
        let is_replaced = |now: &StoreMetrics| now.leader.as_ref().is_some_and(|known| known.node != leader);
        let replaced = async { metrics.wait_for(is_replaced).await.is_ok() };

        tokio::select! {
            sent = send(channel, request) => sent,
            true = replaced, if is_read => Sent::Lost,
        }
    }

    /// Drops the cached connection and pauses before the next attempt. Returns false if the deadline has passed.
    async fn pause_before_retry(&self, deadline: Instant) -> bool {
        *self.lock() = None;
        let mut metrics = self.store.metrics();
        metrics.mark_unchanged();
        tokio::select! {
            _changed = metrics.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
        Instant::now() < deadline
    }

    /// Checks that this node is the leader. Waits briefly, because other nodes may learn an election's result before
    /// the winner does.
    async fn await_leadership(&self) -> Result<(), ApiError> {
        let mut metrics = self.store.metrics();
        let node = metrics.borrow().node;
        let is_settled = |now: &StoreMetrics| {
            matches!(now.role, Role::Leader | Role::Stopped)
                || now.leader.as_ref().is_some_and(|leader| leader.node != node)
        };
        let leads = async {
            let settled = metrics.wait_for(is_settled).await;
            settled.is_ok_and(|now| matches!(now.role, Role::Leader | Role::Stopped))
        };
        if tokio::time::timeout(ELECTION_GRACE, leads).await.unwrap_or(false) {
            return Ok(());
        }
        Err(leader::elsewhere(&*self.store))
    }

    /// Waits until a leader is reachable.
    async fn answering(&self, deadline: Instant) -> Result<Answering, ApiError> {
        let mut metrics = self.store.metrics();
        loop {
            let StoreMetrics { role, leader, .. } = metrics.borrow_and_update().clone();
            if role == Role::Leader || role == Role::Stopped {
                return Ok(Answering::Here);
            }
            if let Some(leader) = &leader
                && let Some(channel) = self.connect(leader).await
            {
                return Ok(Answering::There(leader.node, channel));
            }
            if Instant::now() >= deadline {
                return Err(leader::unreachable(&*self.store));
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { return Ok(Answering::Here) },
                () = tokio::time::sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn connect(&self, leader: &Leader) -> Option<Channel> {
        let address = &leader.api_address;
        if let Some((connected, channel)) = &*self.lock()
            && connected == address
        {
            return Some(channel.clone());
        }

        let endpoint = self.dialer.endpoint(address).ok()?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        match self.dialer.connect(&endpoint).await {
            Ok(channel) => {
                *self.lock() = Some((address.clone(), channel.clone()));
                Some(channel)
            }
            Err(error) => {
                tracing::debug!(%address, error = %Chain(&error), "the leader cannot be reached");
                None
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<(String, Channel)>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Prefixes a REST path for forwarding. The root path has no trailing slash under the prefix.
fn forwarding_path(uri: &Uri) -> String {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let path = if uri.path() == "/" {
        path.trim_start_matches('/')
    } else {
        path
    };
    format!("{REST_PREFIX}{path}")
}

async fn send(mut channel: Channel, mut request: Request<tonic::body::Body>) -> Sent {
    let path = request.uri().path().to_owned();
    let is_rest = path.starts_with(REST_PREFIX);
    let operation = if is_rest {
        Operation::http_client(request.method(), ("url.path", path.clone()))
    } else {
        Operation::rpc_client(&path)
    };
    operation.write_to(request.headers_mut());

    let call = async {
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request).await
    };
    let Ok(sent) = tokio::time::timeout(RESPONSE_TIMEOUT, call).await else {
        operation.failed("not_answered".to_owned(), "the request timed out".to_owned());
        return Sent::Lost;
    };

    match sent {
        Ok(mut response) => {
            response.extensions_mut().insert(ByLeader);
            if is_rest {
                operation.answered(response.status());
                Sent::Answered(response.map(Body::new))
            } else {
                operation.rpc_answered(response.headers());
                Sent::Answered(response.map(|body| Body::new(GrpcBody(body))))
            }
        }
        Err(error) => {
            operation.failed("not_answered".to_owned(), error.to_string());
            tracing::debug!(path, error = %Chain(&error), "lost the connection to the leader");
            if was_not_connected(&error) {
                Sent::NotDelivered
            } else {
                Sent::Lost
            }
        }
    }
}

fn request(head: &Parts, path: &str, body: &Bytes) -> Result<Request<tonic::body::Body>, ApiError> {
    let mut request = Request::new(tonic::body::Body::new(Body::from(body.clone())));
    *request.method_mut() = head.method.clone();
    // The prefix may push the path over the maximum URI length.
    *request.uri_mut() = path.parse::<Uri>().map_err(ApiError::NotForwardable)?;
    let headers = request.headers_mut();
    headers.extend(
        head.headers
            .iter()
            .filter(|(name, _)| is_forwardable(name))
            .map(|(name, value)| (name.clone(), value.clone())),
    );
    // Responses may contain links, which must use the host name that the caller used.
    if let Some(authority) = head.uri.authority()
        && !headers.contains_key(HOST)
    {
        let host = HeaderValue::from_str(authority.as_str());
        headers.insert(HOST, host.expect("an authority holds what a header may hold"));
    }
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    Ok(request)
}

/// Whether a header is forwarded. Hop-by-hop headers are not.
fn is_forwardable(name: &HeaderName) -> bool {
    ![CONNECTION, TRANSFER_ENCODING, UPGRADE, CONTENT_LENGTH].contains(name) && *name != "keep-alive"
}

/// Whether the connection attempt failed, so that the other node never saw the request.
fn was_not_connected(error: &tonic::transport::Error) -> bool {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |&error| error.source())
        .any(<dyn std::error::Error>::is::<tonic::ConnectError>)
}

/// Middleware that handles a gRPC request on the leader, if its method requires that.
pub(crate) async fn to_leader(
    State(forward): State<Forward>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    if !api::is_for_leader(&path) {
        return next.run(request).await;
    }
    let operation = Operation::rpc_server(request.headers(), &path);
    let answer = operation.run(handle_on_leader(forward, request, next)).await;
    operation.rpc_answered(answer.headers());
    answer
}

/// Handles a gRPC request on the leader, whether that is this node or another.
async fn handle_on_leader(forward: Forward, request: Request<Body>, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let (head, body) = request.into_parts();
    let body = match grpc::read_body(body).await {
        Ok(body) => body,
        Err(status) => return status.into_http(),
    };

    // Acquire the slot after reading the body, so that a slow client does not hold one.
    let Ok(_slot) = forward.slots.try_acquire() else {
        return Status::from(ApiError::Overloaded).into_http();
    };

    let here = || {
        let request = Request::from_parts(head.clone(), Body::from(body.clone()));
        let answer = tokio::time::timeout(REQUEST_DEADLINE, next.clone().run(request));
        async {
            answer
                .await
                .unwrap_or_else(|_| Status::from(ApiError::TimedOut).into_http())
        }
    };
    match forward.relay(&head, &path, &body, here).await {
        Ok(answer) => answer,
        Err(error) => Status::from(error).into_http(),
    }
}
