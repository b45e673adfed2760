//! Routes REST requests. A request is checked in the same order as in Kafka Connect (path, method, media types, body),
//! and is then passed to its operation's handler, on this node or on the leader.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::header::HOST;
use http::{HeaderMap, Method, Request};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tower::Service as _;

use crate::api::{self, Call, Executor};
use crate::app::{Node, REQUEST_DEADLINE};
use crate::error::ApiError;
use crate::forward::{Forward, to_leader};
use crate::hop::{REST_PREFIX, SCHEME};
use crate::rest::body::without_comments;
use crate::rest::query::Query;
use crate::rest::reply::{self, RestError};
use crate::rest::{check_media, read_body};
use crate::traces;

/// Maximum number of concurrent requests. Further ones are rejected with 503.
const MAX_REQUESTS: usize = 1_024;

/// The header that names the worker that proxied a request.
const WORKER: &str = "towpath-worker";

#[derive(Debug, Clone)]
struct RestApi {
    node: Arc<Node>,
    forward: Forward,
    slots: Arc<Semaphore>,
}

pub(crate) fn router(node: Arc<Node>, forward: Forward) -> Router {
    Router::new().fallback(handle).with_state(RestApi {
        node,
        forward,
        slots: Arc::new(Semaphore::new(MAX_REQUESTS)),
    })
}

/// The routes of the REST port: the REST API, and the gRPC services that it lacks.
pub(crate) fn with_grpc(rest: Router, grpc: Router) -> Router {
    rest.layer(from_fn_with_state(grpc, divert_grpc))
}

/// The routes of the gRPC port: the gRPC services with leader forwarding, and the routes of the REST port for requests
/// that nodes and workers relay.
pub(crate) fn grpc_port(services: Router, rest: Router, forward: Forward) -> Router {
    let services = services.layer(from_fn_with_state(forward, to_leader));
    let rest = with_grpc(rest, services.clone());
    services.nest(REST_PREFIX, rest)
}

async fn divert_grpc(State(mut grpc): State<Router>, request: Request<Body>, next: Next) -> Response {
    if !api::is_grpc_on_rest_port(request.uri().path(), request.headers()) {
        return next.run(request).await;
    }
    let Ok(response) = grpc.call(request).await;
    response
}

async fn handle(State(rest): State<RestApi>, request: Request<Body>) -> Response {
    let operation = traces::request_span(&request, api::route_label(request.uri().path()));
    let response = operation.run(respond(&rest, request)).await;
    operation.answered(response.status());
    response
}

async fn respond(rest: &RestApi, request: Request<Body>) -> Response {
    let begun = Instant::now();
    let request_id = uuid::Uuid::new_v4().simple().to_string();
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let answer = rest.answer(request, &request_id).await;
    let mut response = answer.unwrap_or_else(|error| error.logged(&request_id));
    reply::mark(&mut response, &request_id);
    let status = response.status().as_u16();
    let elapsed_ms = begun.elapsed().as_millis();
    tracing::debug!(%method, path, status, elapsed_ms, request_id, "request answered");
    response
}

impl RestApi {
    async fn answer(&self, request: Request<Body>, request_id: &str) -> Result<Response, RestError> {
        let (head, body) = request.into_parts();
        let matched = api::find_rest(head.uri.path())?;
        if head.method == Method::OPTIONS {
            return Ok(reply::options(&matched.methods()));
        }

        let found = matched.operation(&head.method);
        let (operation, route) = found.ok_or_else(|| RestError::NoSuchMethod(matched.methods()))?;
        let app = self.node.app_for(&head.headers, &head.extensions)?;
        // The guard parsed the path independently. Fail closed if it authorized a different route.
        if app.permit().asked.route != Some(route.id) {
            return Err(RestError::NoSuchPath);
        }

        // Treat a strict route as a `POST`, because the body of a `DELETE` would otherwise not be read.
        let method = if route.is_strict {
            &Method::POST
        } else {
            &head.method
        };
        let body = read_body(method, &head.headers, body, route.max_body_bytes).await?;
        let body = without_comments(body)?;
        if route.is_strict {
            route.reject_undeclared(&Query::parse(head.uri.query()), &body)?;
        }
        // Acquire the slot after reading the body, so that a slow client does not hold one.
        let _slot = self.slots.try_acquire().map_err(|_| ApiError::Overloaded)?;
        check_media(route.body.is_some(), &body, &head.headers)?;

        let here = || async {
            let call = Call {
                app: app.clone(),
                name: matched.name.clone(),
                task: matched.task,
                number: matched.number,
                path: head.uri.path().to_owned(),
                query: Query::parse(head.uri.query()),
                base_url: base_url(&head.headers, &head.uri),
                worker: head
                    .headers
                    .get(WORKER)
                    .and_then(|name| Some(name.to_str().ok()?.to_owned())),
                body: body.clone(),
                operations: api::operations(),
            };
            let answer = tokio::time::timeout(REQUEST_DEADLINE, (route.handler)(call)).await;
            let answer = answer.unwrap_or(Err(ApiError::TimedOut.into()));
            answer.unwrap_or_else(|error| error.logged(request_id))
        };

        match operation.executor {
            Executor::Receiver => return Ok(here().await),
            Executor::LeaderIfReplicating => app.check_replication().await?,
            Executor::Leader => {}
        }
        Ok(self.forward.rest(&head, &body, here).await?)
    }
}

fn base_url(headers: &HeaderMap, uri: &http::Uri) -> String {
    let header = headers.get(HOST).and_then(|host| host.to_str().ok());
    let authority = uri.authority().map(http::uri::Authority::as_str);
    let scheme = headers.get(SCHEME).and_then(|scheme| scheme.to_str().ok());
    format!(
        "{}://{}",
        scheme.unwrap_or("http"),
        header.or(authority).unwrap_or("localhost")
    )
}
