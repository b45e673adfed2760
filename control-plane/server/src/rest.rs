//! What all REST handlers share: reading and checking requests as Kafka Connect does, and building responses.

pub(crate) mod body;
mod media;
pub(crate) mod path;
pub(crate) mod query;
pub(crate) mod reply;

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, Method};
use towpath_transport::{Upload, UploadError};

use self::media::Declared;
use self::reply::RestError;
use crate::error::ApiError;

/// The maximum body size. A 1 MB configuration is unusual, and 10 MB indicates a mistake.
pub(crate) const MAX_BODY_BYTES: usize = 10 * 1024 * 1024;
/// How long a caller may take to send a body.
pub(crate) const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// Limits for reading and discarding an oversized body. A client that is still sending when the connection closes would
/// not see the response.
const MAX_THROWN_AWAY_BYTES: usize = 256 * 1024 * 1024;
const THROW_AWAY_DEADLINE: Duration = Duration::from_secs(10);

/// Drains the body of a rejected request, so that the client can finish sending and see the response.
pub(crate) async fn discard(headers: &HeaderMap, body: Body) {
    if !headers.contains_key(EXPECT) {
        throw_away(body.into_data_stream()).await;
    }
}

/// Rejects a body that is not declared as JSON. An operation without a body tolerates any `Content-Type` on an empty
/// request, because some clients always send one.
pub(crate) fn check_media(takes_body: bool, body: &[u8], headers: &HeaderMap) -> Result<(), RestError> {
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

pub(crate) async fn read_body(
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
        // Reject at once without draining the body, because a client that sent `Expect: 100-continue` has not sent it
        // yet.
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
