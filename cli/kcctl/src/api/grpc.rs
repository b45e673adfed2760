//! Sends requests to Towpath's gRPC API.

use std::time::Duration;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Response, Status};
use towpath_transport::Dialer;
use towpath_types::ErrorCode;

use super::error::root_cause;
use super::login::{Login, token_request};
use super::retry_policy::RetryPolicy;
pub(super) use super::traced::TracedChannel;
use super::{ApiError, CONNECT_TIMEOUT, USER_AGENT};
use crate::target::Target;

/// The message size limit. It is raised because a response that lists thousands of connectors exceeds gRPC's default.
pub(super) const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The generated client of a gRPC service.
pub(super) trait Client {
    fn from_channel(channel: TracedChannel) -> Self;
}

pub(crate) struct Grpc {
    /// One channel for each address.
    channels: Vec<TracedChannel>,
    login: Login,
    retry_policy: RetryPolicy,
}

impl Grpc {
    pub(super) async fn connect(target: &Target, retry_policy: RetryPolicy) -> Result<Self, ApiError> {
        let broken = |cause| ApiError::Connect {
            url: target.shown.clone(),
            cause,
        };
        let dialer = target.tls.clone().map(Dialer::to_server).unwrap_or_default();

        let mut channels = Vec::new();
        for url in target.urls() {
            let endpoint = dialer
                .endpoint(url.authority())
                .and_then(|endpoint| endpoint.user_agent(USER_AGENT))
                .map_err(|error| broken(root_cause(&error)))?
                .connect_timeout(CONNECT_TIMEOUT);
            let connect = async || {
                let connected = dialer.connect(&endpoint).await;
                connected.map_err(|error| broken(root_cause(&error)))
            };
            channels.push(TracedChannel(match target.urls().count() {
                1 => retry_policy.run(connect).await?,
                _ => dialer.connect_lazy(&endpoint),
            }));
        }

        Ok(Self {
            channels,
            login: Login::new(target),
            retry_policy,
        })
    }

    pub(super) fn url(&self) -> &str {
        self.retry_policy.url()
    }

    pub(super) fn timeout(&self) -> Duration {
        self.retry_policy.timeout()
    }

    /// Calls a method such as `ConnectorsClient::get`, retrying while the cluster rebalances.
    pub(super) async fn ask<C: Client, Q: Clone, A>(
        &self,
        method: impl AsyncFn(&mut C, Request<Q>) -> Result<Response<A>, Status>,
        message: Q,
    ) -> Result<A, ApiError> {
        let call = async |header: Option<&http::HeaderValue>| {
            let mut request = Request::new(message.clone());
            if let Some(value) = header.and_then(authorization) {
                request.metadata_mut().insert("authorization", value);
            }
            let channel = self.channels[self.retry_policy.current()].clone();
            method(&mut C::from_channel(channel), request)
                .await
                .map(Response::into_inner)
                .map_err(|status| self.refused(&status))
        };
        let attempts = self.retry_policy.run(async || self.login.send(&call).await);
        // Boxed to keep the futures of the commands small.
        Box::pin(attempts).await
    }

    /// Calls a method with a longer timeout, because the server takes several steps to answer it.
    pub(super) async fn ask_long<C: Client, Q: Clone, A>(
        &self,
        method: impl AsyncFn(&mut C, Request<Q>) -> Result<Response<A>, Status>,
        message: Q,
    ) -> Result<A, ApiError> {
        let client = Self {
            channels: self.channels.clone(),
            login: self.login.clone(),
            retry_policy: self.retry_policy.for_long_request(),
        };
        client.ask(method, message).await
    }

    pub(super) fn refused(&self, status: &Status) -> ApiError {
        let url = self.url().to_owned();
        if let Some(cause) = std::error::Error::source(status) {
            return ApiError::Lost {
                url,
                cause: root_cause(cause),
            };
        }
        if towpath_transport::is_not_grpc(status) {
            let what = "this is not a gRPC port; a REST URL starts with `http://` or `https://`".to_owned();
            return ApiError::UnexpectedResponse { url, what };
        }
        if let Some(error) = token_request(status.metadata().as_ref()) {
            return error;
        }
        // A REST port with a password file answers in plain HTTP, which tonic reports only in the message.
        if status
            .message()
            .ends_with("response with status: 401 Unauthorized")
        {
            return ApiError::Unauthorized;
        }

        let http_status = match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
            Code::Unauthenticated => 401,
            Code::PermissionDenied => 403,
            Code::NotFound => 404,
            Code::AlreadyExists | Code::Aborted => 409,
            Code::Unavailable | Code::ResourceExhausted => 503,
            _ => 500,
        };
        let code = status
            .metadata()
            .get(ErrorCode::HEADER)
            .and_then(|name| ErrorCode::from_name(name.to_str().ok()?));
        let fix = status.metadata().get(ErrorCode::FIX_HEADER);
        let error = ApiError::from_response(http_status, code, status.message())
            .with_fix_header(fix.map(MetadataValue::as_encoded_bytes));

        // A server answers a method that it lacks with a denial, unless the caller is an admin.
        if status.code() == Code::Unimplemented || error.has_code(ErrorCode::UnknownRoute) {
            let what = status.message().to_owned();
            return ApiError::NoSuchMethod { url, what };
        }
        error
    }

    pub(super) fn unexpected_response(&self, error: &serde_json::Error) -> ApiError {
        ApiError::UnexpectedResponse {
            url: self.url().to_owned(),
            what: error.to_string(),
        }
    }
}

fn authorization(header: &http::HeaderValue) -> Option<MetadataValue<Ascii>> {
    let mut value = MetadataValue::<Ascii>::try_from(header.as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Maps the error for an unknown method to `NeedsTowpath`.
pub(super) fn map_unsupported(error: ApiError, what: &'static str) -> ApiError {
    match error {
        ApiError::NoSuchMethod { url, .. } => ApiError::NeedsTowpath { url, what },
        other => other,
    }
}
