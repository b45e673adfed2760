//! Builds HTTP responses. All errors have the same JSON shape, whatever their source.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{ALLOW, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::{HeaderName, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;
use towpath_types::{Chain, ErrorCode};

use super::body::BodyError;
use super::media::JSON;
use super::path::PathDecodeError;
use crate::error::ApiError;
use crate::hop::NOT_LEADER_HEADER;

const REQUEST_ID: &str = "x-request-id";

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ErrorMessage<'a> {
    error_code: u16,
    message: &'a str,
}

/// Any error that a REST request can end in.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Path(#[from] PathDecodeError),
    #[error("HTTP 404 Not Found")]
    NoSuchPath,
    /// The path does not support the request's method. Holds the supported methods.
    #[error("HTTP 405 Method Not Allowed")]
    NoSuchMethod(Vec<&'static str>),
    #[error("HTTP 406 Not Acceptable")]
    NotAcceptable,
    #[error("HTTP 413 Request Entity Too Large: a body may have {0} bytes")]
    TooLarge(usize),
    #[error("HTTP 415 Unsupported Media Type")]
    UnsupportedMediaType,
    #[error("The request body could not be received: send it again")]
    Interrupted,
}

impl RestError {
    fn status(&self) -> StatusCode {
        match self {
            Self::Api(error) => error.status(),
            Self::Body(_) | Self::Path(_) | Self::Interrupted => StatusCode::BAD_REQUEST,
            Self::NoSuchPath => StatusCode::NOT_FOUND,
            Self::NoSuchMethod(_) => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        }
    }

    fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Api(error) => error.error_code(),
            Self::NoSuchPath => Some(ErrorCode::UnknownRoute),
            _ => None,
        }
    }

    /// Logs the error with its causes and converts it to a response. The request ID links the response to the log
    /// entry.
    pub(crate) fn logged(self, request_id: &str) -> Response {
        if let Self::Api(error) = &self {
            error.log(request_id);
        }
        self.into_response()
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let status = self.status();
        let message = self.to_string();
        let mut response = json(
            status,
            &ErrorMessage {
                error_code: status.as_u16(),
                message: &message,
            },
        );

        if let Some(code) = self.error_code() {
            set(
                &mut response,
                HeaderName::from_static(ErrorCode::HEADER),
                code.as_str(),
            );
        }
        if let Self::Api(error) = &self
            && let Some(fix) = error.fix_header()
        {
            set(
                &mut response,
                HeaderName::from_static(ErrorCode::FIX_HEADER),
                &fix,
            );
        }
        if let Self::NoSuchMethod(methods) = &self {
            set(&mut response, ALLOW, &methods.join(","));
        }
        if let Self::Api(error) = &self
            && let Some(pause) = error.retry_after()
        {
            set(&mut response, RETRY_AFTER, &pause.as_secs().to_string());
        }
        if let Self::Api(error) = &self
            && error.is_not_leader()
        {
            set(&mut response, HeaderName::from_static(NOT_LEADER_HEADER), "1");
        }
        response
    }
}

pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    match serde_json::to_vec(body) {
        Ok(bytes) => raw_json(status, bytes),
        Err(error) => {
            tracing::error!(error = %Chain(&error), "an answer could not be written as JSON");
            empty(StatusCode::INTERNAL_SERVER_ERROR)
        }
    }
}

/// Responds with a body that is already JSON.
pub(crate) fn raw_json(status: StatusCode, body: impl Into<Body>) -> Response {
    with_type(status, body, JSON)
}

pub(crate) fn ok(body: &impl Serialize) -> Response {
    json(StatusCode::OK, body)
}

/// Responds with 201 and the `Location` of a new connector.
pub(crate) fn created(location: &str, body: &impl Serialize) -> Response {
    let mut response = json(StatusCode::CREATED, body);
    set(&mut response, LOCATION, location);
    response
}

pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Responds to `OPTIONS` with the route's methods.
pub(crate) fn options(methods: &[&str]) -> Response {
    let mut response = with_type(StatusCode::OK, methods.join(", "), "text/plain");
    set(&mut response, ALLOW, &methods.join(","));
    response
}

pub(crate) fn mark(response: &mut Response, request_id: &str) {
    set(response, HeaderName::from_static(REQUEST_ID), request_id);
}

fn with_type(status: StatusCode, body: impl Into<Body>, content_type: &'static str) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn set(response: &mut Response, name: HeaderName, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) => {
            response.headers_mut().insert(name, value);
        }
        Err(_) => tracing::warn!(header = %name, "omitted a response header with an invalid value"),
    }
}
