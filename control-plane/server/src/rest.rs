//! The Kafka Connect REST API. A request's raw path is matched against the table in [`routes`]. The request is then
//! checked in the same order as in Kafka Connect (path, method, media types, body) and passed to one operation of the
//! application layer.

mod body;
#[cfg(test)]
mod description;
mod diagnostics;
mod entities;
mod events;
mod history;
mod load;
mod logs;
mod media;
mod operations;
mod overview;
mod page;
mod path;
mod query;
mod records;
mod reply;
pub(crate) mod routes;
mod security;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CONTENT_LENGTH, EXPECT, HOST};
use http::request::Parts;
use http::{HeaderMap, Method, Request};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use towpath_transport::{Upload, UploadError};

use self::media::Declared;
use self::operations::Call;
use self::query::Query;
use self::reply::RestError;
use self::routes::Operation;
use crate::app::{Node, REQUEST_DEADLINE};
use crate::error::ApiError;
use crate::forward::Forward;
use crate::guard::{Audit, Permit};
use crate::hop::SCHEME;
use crate::traces;

/// The maximum body size. A 1 MB configuration is unusual, and 10 MB indicates a mistake.
pub(crate) const MAX_BODY_BYTES: usize = 10 * 1024 * 1024;
/// How long a caller may take to send a body.
pub(crate) const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// Maximum number of concurrent requests. Further ones are rejected with 503.
const MAX_REQUESTS: usize = 1_024;
/// Limits for reading and discarding an oversized body. A client that is still sending when the connection closes would
/// not see the response.
const MAX_THROWN_AWAY_BYTES: usize = 256 * 1024 * 1024;
const THROW_AWAY_DEADLINE: Duration = Duration::from_secs(10);
const REQUEST_ID: &str = "x-request-id";
/// The header that names the worker that proxied a request.
const WORKER: &str = "towpath-worker";

#[derive(Debug, Clone)]
struct RestApi {
    node: Arc<Node>,
    forward: Forward,
    audit: Arc<Audit>,
    slots: Arc<Semaphore>,
}

pub(crate) fn router(node: Arc<Node>, forward: Forward, audit: Arc<Audit>) -> Router {
    Router::new().fallback(handle).with_state(RestApi {
        node,
        forward,
        audit,
        slots: Arc::new(Semaphore::new(MAX_REQUESTS)),
    })
}

/// Returns the route pattern that matches a path, with Kafka Connect's placeholder names.
pub(crate) fn route_of(path: &str) -> Option<String> {
    let segments = path::segments(path).ok()?;
    let (route, _) = routes::find(&segments)?;
    let pattern = route.pattern;
    Some(pattern.replace("/connectors/{name}", "/connectors/{connector}"))
}

/// Returns a request's operation and the name in its path.
pub(crate) fn operation_of(method: &Method, path: &str) -> Option<(Operation, String)> {
    let (route, parameters) = routes::find(&path::segments(path).ok()?)?;
    Some((route.operation(method)?, parameters.name))
}

/// Reads the body of `POST /connectors`. Returns the connector name in it, and the body.
pub(crate) async fn name_to_create(head: &Parts, body: Body) -> Result<(Option<String>, Bytes), Response> {
    let bytes = read_body(&head.method, &head.headers, body, MAX_BODY_BYTES)
        .await
        .map_err(RestError::into_response)?;
    check_media(true, &bytes, &head.headers).map_err(RestError::into_response)?;
    let request = body::create_request(&bytes).map_err(|error| RestError::from(error).into_response())?;
    Ok((Some(request.name), bytes))
}

/// Drains the body of a rejected request, so that the client can finish sending and see the response.
pub(crate) async fn discard(headers: &HeaderMap, body: Body) {
    if !headers.contains_key(EXPECT) {
        throw_away(body.into_data_stream()).await;
    }
}

async fn handle(State(api): State<RestApi>, request: Request<Body>) -> Response {
    let operation = traces::request_span(&request);
    let response = operation.run(respond(&api, request)).await;
    operation.answered(response.status());
    response
}

async fn respond(api: &RestApi, request: Request<Body>) -> Response {
    let begun = Instant::now();
    let request_id = uuid::Uuid::new_v4().simple().to_string();
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let answer = api.answer(request, &request_id).await;
    let mut response = answer.unwrap_or_else(|error| error.logged(&request_id));
    reply::mark(&mut response, &request_id);
    let (status, elapsed_ms) = (response.status().as_u16(), begun.elapsed().as_millis());
    tracing::debug!(%method, path, status, elapsed_ms, request_id, "request answered");
    response
}

impl RestApi {
    async fn answer(&self, request: Request<Body>, request_id: &str) -> Result<Response, RestError> {
        let (head, body) = request.into_parts();
        let segments = path::segments(head.uri.path())?;
        let (route, parameters) = routes::find(&segments).ok_or(RestError::NoSuchPath)?;
        if head.method == Method::OPTIONS {
            return Ok(reply::options(route));
        }
        let operation = route
            .operation(&head.method)
            .ok_or(RestError::NoSuchMethod(route))?;
        // The guard parsed the path independently. Fail closed if it authorized a different operation.
        if !head
            .extensions
            .get::<Arc<Permit>>()
            .is_some_and(|permit| permit.is_for(operation))
        {
            return Err(RestError::NoSuchPath);
        }
        let limit = if operation == Operation::IssueCertificate {
            security::MAX_JOIN_REQUEST_BYTES
        } else {
            MAX_BODY_BYTES
        };
        let body = read_body(&head.method, &head.headers, body, limit).await?;
        // Acquire the slot after reading the body, so that a slow client does not hold one.
        let _slot = self.slots.try_acquire().map_err(|_| ApiError::Overloaded)?;
        check_media(operation.has_body(), &body, &head.headers)?;
        let app = self.node.app_for(&head.headers, &head.extensions)?;
        let here = || async {
            let call = Call {
                app: &app,
                parameters: parameters.clone(),
                path: head.uri.path(),
                query: Query::parse(head.uri.query()),
                audit: &self.audit,
                base_url: base_url(&head.headers, &head.uri),
                worker: head
                    .headers
                    .get(WORKER)
                    .and_then(|name| Some(name.to_str().ok()?.to_owned())),
                body: body.clone(),
            };
            let answer = tokio::time::timeout(REQUEST_DEADLINE, operations::run(operation, call)).await;
            let answer = answer.unwrap_or(Err(ApiError::TimedOut.into()));
            answer.unwrap_or_else(|error| error.logged(request_id))
        };
        if operation == Operation::Health {
            app.check_replication().await?;
        }
        if operation.is_local() {
            return Ok(here().await);
        }
        Ok(self.forward.rest(&head, &body, here).await?)
    }
}

/// Rejects a body that is not declared as JSON. An operation without a body tolerates any `Content-Type` on an empty
/// request, because some clients always send one.
fn check_media(takes_body: bool, body: &[u8], headers: &HeaderMap) -> Result<(), RestError> {
    let is_refused = match media::declared(headers) {
        Declared::Json => false,
        Declared::Other => takes_body || !body.is_empty(),
        Declared::Nothing => !body.is_empty(),
    };
    if is_refused {
        return Err(RestError::UnsupportedMediaType);
    }
    if media::accepts_json(headers) {
        Ok(())
    } else {
        Err(RestError::NotAcceptable)
    }
}

async fn read_body(
    method: &Method,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<Bytes, RestError> {
    if ![Method::POST, Method::PUT, Method::PATCH].contains(method) {
        return Ok(Bytes::new());
    }
    let declared = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    let is_too_long = declared.is_some_and(|length| length > limit as u64);
    if is_too_long && headers.contains_key(EXPECT) {
        // A client that sent `Expect: 100-continue` has not sent the body yet.
        return Err(RestError::TooLarge(limit));
    }
    let mut chunks = body.into_data_stream();
    let read = if is_too_long {
        Err(RestError::TooLarge(limit))
    } else {
        let read = tokio::time::timeout(BODY_DEADLINE, collect(&mut chunks, limit));
        read.await.map_err(|_| RestError::Interrupted)?
    };
    if matches!(read, Err(RestError::TooLarge(_))) {
        throw_away(chunks).await;
    }
    read
}

async fn throw_away(mut chunks: BodyDataStream) {
    let mut bytes = 0;
    let all = async {
        while let Some(Ok(chunk)) = chunks.next().await {
            bytes += chunk.len();
            if bytes > MAX_THROWN_AWAY_BYTES {
                return;
            }
        }
    };
    if tokio::time::timeout(THROW_AWAY_DEADLINE, all).await.is_err() {
        tracing::debug!("timed out draining the body of a rejected request");
    }
}

async fn collect(chunks: &mut BodyDataStream, limit: usize) -> Result<Bytes, RestError> {
    let mut upload = Upload::new(limit);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| RestError::Interrupted)?;
        upload.push(&chunk).map_err(|error| match error {
            UploadError::TooLarge => RestError::TooLarge(limit),
            UploadError::NoRoom => ApiError::Overloaded.into(),
        })?;
    }
    Ok(upload.finish())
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
