//! The reasons for which the guard denies a request, and the corresponding responses.

use std::path::PathBuf;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::json;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use towpath_rest::TOKEN_FILE_HEADER;
use towpath_transport::BasicLogin;
use towpath_types::ErrorCode;

use super::roles::Role;

/// The action of a request for a route or method that the server lacks.
pub(crate) const UNKNOWN_ACTION: &str = "unknown";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Denial {
    #[error(
        "Authentication is required: send a user name and password, a bearer token or a client certificate"
    )]
    NoCredentials,
    #[error("Authentication is required: send the first line of {} as a bearer token", .0.display())]
    NeedsToken(PathBuf),
    /// The password is wrong. `user` is set only if that user exists, because an unknown name may be a mistyped
    /// password and must not be logged.
    #[error("The user name or password is wrong")]
    WrongPassword { user: Option<String> },
    #[error("The bearer token is not accepted: {0}")]
    Token(&'static str),
    #[error("The credentials of user \"{user}\" have expired: ask an administrator for new ones")]
    Expired { user: String },
    #[error("The session has ended: log in again")]
    SessionEnded,
    #[error("The client certificate belongs to no user with `certificate: true` in the access file")]
    UnknownCertificate,
    #[error("Only a {0} may do this: it needs a client certificate whose common name starts with `{0}:`")]
    NotA(&'static str),
    #[error(
        "The certificate is for `{subject}`, not for worker \"{worker}\": change `worker.id`, or issue a certificate for `worker:{worker}`"
    )]
    OtherWorker { subject: String, worker: String },
    #[error("User \"{user}\" is not allowed to do this: `{action}` needs the role {role}{scope}")]
    Role {
        user: String,
        action: &'static str,
        role: Role,
        scope: String,
    },
    #[error(
        "User \"{user}\" has no role: they are in too many groups for the identity provider to list them in the token (group overage). Have it list only the groups assigned to the application, or use app roles with `groups_claim: roles`"
    )]
    GroupOverage { user: String },
    #[error("Too many requests: the limit is {limit} {unit}; try again")]
    TooMany { limit: u32, unit: &'static str },
    #[error("The credentials cannot be checked right now: {0}; try again")]
    Unchecked(&'static str),
    #[error(
        "A node has no access file, but node {0} requires logins: restart every node with `--access-file`, or every node without it"
    )]
    LacksAccessFile(u64),
}

impl Denial {
    pub(super) fn codes(&self) -> (StatusCode, Code) {
        match self {
            Self::NoCredentials
            | Self::NeedsToken(_)
            | Self::WrongPassword { .. }
            | Self::Token(_)
            | Self::Expired { .. }
            | Self::SessionEnded
            | Self::UnknownCertificate => (StatusCode::UNAUTHORIZED, Code::Unauthenticated),
            Self::NotA(_) | Self::OtherWorker { .. } | Self::Role { .. } | Self::GroupOverage { .. } => {
                (StatusCode::FORBIDDEN, Code::PermissionDenied)
            }
            Self::TooMany { .. } => (StatusCode::TOO_MANY_REQUESTS, Code::ResourceExhausted),
            Self::Unchecked(_) | Self::LacksAccessFile(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable)
            }
        }
    }

    pub(super) fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Role {
                action: UNKNOWN_ACTION,
                ..
            } => Some(ErrorCode::UnknownRoute),
            Self::Role { .. } => Some(ErrorCode::MissingRole),
            _ => None,
        }
    }

    /// Returns what a client can act on, for either protocol.
    fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if let Some(code) = self.error_code() {
            headers.insert(ErrorCode::HEADER, HeaderValue::from_static(code.as_str()));
        }
        if let Self::NeedsToken(file) = self {
            let path = percent_encode(file.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
            let value = HeaderValue::try_from(path.to_string()).expect("the text is printable ASCII");
            headers.insert(TOKEN_FILE_HEADER, value);
        }
        headers
    }

    pub(super) fn to_grpc(&self) -> Status {
        Status::with_metadata(
            self.codes().1,
            self.to_string(),
            MetadataMap::from_headers(self.headers()),
        )
    }

    pub(super) fn to_rest(&self) -> Response {
        let (status, _) = self.codes();
        let body = json!({"error_code": status.as_u16(), "message": self.to_string()});
        let mut response = (status, self.headers(), Json(body)).into_response();

        let headers = response.headers_mut();
        if status == StatusCode::UNAUTHORIZED {
            // Omit the Basic challenge when no password is expected, because a browser would cover the web UI's login
            // form with its own dialog.
            if !matches!(self, Self::SessionEnded | Self::NeedsToken(_)) {
                headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(BasicLogin::CHALLENGE));
            }
            headers.append(
                WWW_AUTHENTICATE,
                HeaderValue::from_static("Bearer realm=\"towpath\""),
            );
        } else if status != StatusCode::FORBIDDEN {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
