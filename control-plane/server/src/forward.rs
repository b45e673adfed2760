//! Any node takes any request. What only the leader can answer is sent on to it, REST and gRPC alike, over the leader's gRPC
//! port; the caller does not notice. A request is sent on once: a node that gets one from another node and does not lead says
//! so, and the first node looks for the leader again, as long as nothing was done.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::transport::Channel;
use tower::Service as _;
use towpath_raft::{ClusterStore, Leader, Role, StoreMetrics};
use towpath_telemetry::Operation;
use towpath_transport::Dialer;

use crate::app::{ApiError, Chain};
use crate::{grpc, leader};

/// Where a node offers its REST API to the others, on its gRPC port.
pub(crate) const REST_PREFIX: &str = "/towpath.v1.Rest";
/// Marks a request that another node has sent on. The guard removes it from anyone else's request.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("towpath-forwarded");
/// Marks the answer of a node that did nothing, because it does not lead: a header, or metadata of gRPC.
pub(crate) const NOT_LED: &str = "towpath-not-led";
/// Services whose requests the leader answers.
const LED: &[&str] = &[
    "/towpath.v1.Connectors/",
    "/towpath.v1.Plugins/",
    "/towpath.v1.Cluster/",
    "/towpath.v1.Events/",
    "/towpath.v1.History/",
    "/towpath.v1.Members/",
    "/towpath.v1.Monitoring/",
    "/towpath.v1.Records/",
    "/towpath.v1.Workers/",
];
/// gRPC requests that are answered at the same time. Others are refused as UNAVAILABLE.
const MAX_GRPC_REQUESTS: usize = 4_096;
/// A leader that does not accept a connection within this time counts as gone.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a request waits for a leader: longer than an election takes.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a request that was sent on to a node waits for it to lead.
const ELECTED: Duration = Duration::from_secs(2);
/// Between two attempts to reach a leader, while no other leader is known.
const PAUSE: Duration = Duration::from_millis(50);
/// Interval and time-out of keep-alives: a leader that is cut off is noticed after two of these at the latest.
const KEEPALIVE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Forward {
    store: Arc<dyn ClusterStore>,
    dialer: Dialer,
    /// For gRPC requests in progress.
    slots: Arc<Semaphore>,
    /// The last leader that was connected to. A std mutex: never held across an await.
    connected: Arc<Mutex<Option<(String, Channel)>>>,
}

/// Among the extensions of an answer that another node gave.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ByLeader;

/// Who answers.
enum Answering {
    /// This node.
    Here,
    There(Channel),
}

/// What became of a request.
enum Sent {
    Answered(Response),
    /// It did not reach the other node.
    Not,
    /// Nobody knows whether it was carried out.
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

    /// Answers a request of the REST API: with `here` if this node leads, else with the leader's answer.
    pub(crate) async fn rest<F: Future<Output = Response>>(
        &self,
        head: &Parts,
        body: &Bytes,
        here: impl Fn() -> F,
    ) -> Result<Response, ApiError> {
        let path = nested(&head.uri);
        self.relay((head, &path, body), here).await
    }

    /// `here` is called again as long as it answers that this node does not lead.
    async fn relay<F: Future<Output = Response>>(
        &self,
        (head, path, body): (&Parts, &str, &Bytes),
        here: impl Fn() -> F,
    ) -> Result<Response, ApiError> {
        if head.headers.contains_key(FORWARDED) {
            self.lead_here().await?;
            return Ok(here().await);
        }
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut answer = match self.answering(deadline).await? {
                Answering::Here => here().await,
                Answering::There(channel) => match send(channel, request(head, path, body)?).await {
                    Sent::Answered(response) => response,
                    Sent::Not if self.turn(deadline).await => continue,
                    Sent::Not => return Err(leader::unreachable(&*self.store)),
                    Sent::Lost if may_be_repeated(&head.method) && self.turn(deadline).await => continue,
                    Sent::Lost => return Err(ApiError::LeaderLost),
                },
            };
            let is_led = answer.headers_mut().remove(NOT_LED).is_none();
            if is_led || !self.turn(deadline).await {
                return Ok(answer);
            }
        }
    }

    /// A pause before the leader is looked for again. False when there is no time left.
    async fn turn(&self, deadline: Instant) -> bool {
        *self.lock() = None;
        let mut metrics = self.store.metrics();
        metrics.mark_unchanged();
        tokio::select! {
            _changed = metrics.changed() => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
        Instant::now() < deadline
    }

    /// Waits a moment if need be: the other nodes may learn of an election before the new leader itself.
    async fn lead_here(&self) -> Result<(), ApiError> {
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
        if tokio::time::timeout(ELECTED, leads).await.unwrap_or(false) {
            return Ok(());
        }
        Err(leader::elsewhere(&*self.store))
    }

    /// Waits until there is a leader that can be reached.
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
                return Ok(Answering::There(channel));
            }
            if Instant::now() >= deadline {
                return Err(leader::unreachable(&*self.store));
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { return Ok(Answering::Here) },
                () = tokio::time::sleep(PAUSE) => {}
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
            .tcp_nodelay(true)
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

/// A path of the REST API as the other nodes serve it. The root has no slash of its own there.
fn nested(uri: &Uri) -> String {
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
    let ready = std::future::poll_fn(|context| channel.poll_ready(context)).await;
    let sent = match ready {
        Ok(()) => channel.call(request).await,
        Err(error) => Err(error),
    };
    match sent {
        Ok(mut response) => {
            response.extensions_mut().insert(ByLeader);
            if is_rest {
                operation.answered(response.status());
            } else {
                operation.rpc_answered(response.headers());
            }
            Sent::Answered(response.map(Body::new))
        }
        Err(error) => {
            operation.failed("not_answered".to_owned(), error.to_string());
            tracing::debug!(path, error = %Chain(&error), "the leader went away");
            if was_not_connected(&error) {
                Sent::Not
            } else {
                Sent::Lost
            }
        }
    }
}

fn request(head: &Parts, path: &str, body: &Bytes) -> Result<Request<tonic::body::Body>, ApiError> {
    let mut request = Request::new(tonic::body::Body::new(Body::from(body.clone())));
    *request.method_mut() = head.method.clone();
    // The prefix may make the path longer than a URI may be.
    *request.uri_mut() = path.parse::<Uri>().map_err(ApiError::NotForwardable)?;
    let headers = request.headers_mut();
    headers.extend(
        head.headers
            .iter()
            .filter(|(name, _)| travels(name))
            .map(|(name, value)| (name.clone(), value.clone())),
    );
    // Answers may contain links, which have to name this node as the caller knows it.
    if let Some(authority) = head.uri.authority()
        && !headers.contains_key(HOST)
    {
        let host = HeaderValue::from_str(authority.as_str());
        headers.insert(HOST, host.expect("an authority holds what a header may hold"));
    }
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    Ok(request)
}

/// False for headers that are about a single connection.
fn travels(name: &HeaderName) -> bool {
    ![CONNECTION, TRANSFER_ENCODING, UPGRADE, CONTENT_LENGTH].contains(name) && *name != "keep-alive"
}

/// Whether the request may be sent twice. A second DELETE or POST would get another answer than the first, and a second PUT
/// could undo somebody else's change.
fn may_be_repeated(method: &Method) -> bool {
    method.is_safe()
}

/// Whether the other node has not seen the request.
fn was_not_connected(error: &tonic::transport::Error) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// The gRPC services, with forwarding to the leader, and the REST API for the other nodes.
pub(crate) fn routes(services: Router, rest: Router, forward: Forward) -> Router {
    services
        .layer(axum::middleware::from_fn_with_state(forward, to_leader))
        .nest(REST_PREFIX, rest)
}

async fn to_leader(State(forward): State<Forward>, request: Request<Body>, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    if !LED.iter().any(|service| path.starts_with(service)) {
        return next.run(request).await;
    }
    let operation = Operation::rpc_server(request.headers(), &path);
    let answer = operation.run(led(forward, request, next)).await;
    operation.rpc_answered(answer.headers());
    answer
}

/// The leader's answer, whoever leads.
async fn led(forward: Forward, request: Request<Body>, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let (head, body) = request.into_parts();
    let body = match grpc::read_body(body).await {
        Ok(body) => body,
        Err(status) => return status.into_http(),
    };
    // Only now, so that a slow client holds none.
    let Ok(_slot) = forward.slots.try_acquire() else {
        return grpc::to_status(ApiError::Overloaded).into_http();
    };
    let here = || {
        let request = Request::from_parts(head.clone(), Body::from(body.clone()));
        next.clone().run(request)
    };
    match forward.relay((&head, &path, &body), here).await {
        Ok(answer) => answer,
        Err(error) => grpc::to_status(error).into_http(),
    }
}
