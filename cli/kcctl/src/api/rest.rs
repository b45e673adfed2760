//! Sends requests to the Kafka Connect REST API. Works with any server that implements it.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use towpath_telemetry::Operation;
use towpath_types::ErrorCode;

use super::error::root_cause;
use super::login::{Login, token_request};
use super::retry_policy::RetryPolicy;
use super::same_port::SamePortGrpc;
use super::{ApiError, CONNECT_TIMEOUT, USER_AGENT, late_body};
use crate::target::Target;

/// The characters to percent-encode in a path: all except the unreserved characters of RFC 3986.
pub(super) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

const REFUSED_PATH: &str = "the server refused the request itself (HTTP 400): plain Kafka Connect takes no `/`, `%` or `\\` in a name";

pub(crate) struct Rest {
    client: Client,
    login: Login,
    retry_policy: RetryPolicy,
    pub(super) grpc: Box<SamePortGrpc>,
}

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Vec<u8>,
}

#[derive(Deserialize)]
struct ErrorBody {
    #[serde(default)]
    message: Option<String>,
}

impl Rest {
    pub(super) fn url(&self) -> &str {
        self.retry_policy.url()
    }

    pub(super) fn new(target: &Target, retry_policy: RetryPolicy) -> Result<Self, ApiError> {
        let tls = match &target.tls {
            Some(tls) => tls.client_config(),
            None => towpath_tls_roots::default_client_config(),
        };
        // Ignore proxy settings: like the Java kcctl, always connect to the cluster directly.
        let client = Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT);
        let client = client.build().map_err(|error| ApiError::Connect {
            url: target.shown.clone(),
            cause: root_cause(&error),
        })?;
        Ok(Self {
            client,
            login: Login::new(target),
            grpc: Box::new(SamePortGrpc::new(target, retry_policy.clone())),
            retry_policy,
        })
    }

    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Answer, ApiError> {
        let attempts = self
            .retry_policy
            .run(async || self.attempt(method.clone(), path, body).await);
        // Boxed to keep the futures of the commands small.
        Box::pin(attempts).await
    }

    /// Sends a request for which the server takes several steps, and parses the response.
    pub(super) async fn send_long<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiError> {
        self.parse(&self.await_long(method, path, body).await?.body)
    }

    pub(super) async fn await_long(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Answer, ApiError> {
        let policy = self.retry_policy.for_long_request();
        Box::pin(policy.run(async || self.attempt(method.clone(), path, body).await)).await
    }

    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer, ApiError> {
        self.login
            .send(async |authorization| self.exchange(method.clone(), path, body, authorization).await)
            .await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        authorization: Option<&HeaderValue>,
    ) -> Result<Answer, ApiError> {
        let url = format!("{}{path}", self.url());
        let operation = Operation::http_client(&method, ("url.full", url.clone()));
        let mut headers = HeaderMap::new();
        operation.write_to(&mut headers);
        let mut request = self.client.request(method, url).headers(headers);
        if let Some(authorization) = authorization {
            request = request.header(http::header::AUTHORIZATION, authorization);
        }
        if let Some(body) = body {
            let text = serde_json::to_vec(body).expect("JSON has a text");
            request = request
                .header(CONTENT_TYPE, "application/json")
                .body(late_body::body(text));
        }

        let response = request.send().await.map_err(|error| {
            let broken = self.broken(&error);
            operation.failed("not_answered".to_owned(), broken.to_string());
            broken
        })?;
        let status = response.status();
        operation.answered(status);
        if let Some(error) = token_request(response.headers()) {
            return Err(error);
        }
        let code = response
            .headers()
            .get(ErrorCode::HEADER)
            .and_then(|name| ErrorCode::from_name(name.to_str().ok()?));
        let fix = response.headers().get(ErrorCode::FIX_HEADER).cloned();

        let body = response
            .bytes()
            .await
            .map_err(|error| self.broken(&error))?
            .to_vec();
        if status.is_success() {
            Ok(Answer { status, body })
        } else {
            let error = self.refused(status, code, &body);
            Err(error.with_fix_header(fix.as_ref().map(HeaderValue::as_bytes)))
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let answer = self.send(Method::GET, path, None).await?;
        self.parse(&answer.body)
    }

    pub(super) async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, ApiError> {
        let answer = self.send(Method::POST, path, Some(body)).await?;
        self.parse(&answer.body)
    }

    /// Maps a 404 for an unknown route to `NeedsTowpath`. A 404 for an unknown connector is returned unchanged.
    pub(super) fn map_unsupported(&self, error: ApiError, what: &'static str) -> ApiError {
        match error {
            ApiError::Refused {
                status: 404,
                code: Some(ErrorCode::UnknownRoute),
                ..
            } => {
                let url = self.url().to_owned();
                ApiError::NeedsTowpath { url, what }
            }
            other => other,
        }
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ApiError> {
        serde_json::from_slice(body).map_err(|error| ApiError::UnexpectedResponse {
            url: self.retry_policy.url().to_owned(),
            what: error.to_string(),
        })
    }

    fn refused(&self, status: StatusCode, code: Option<ErrorCode>, body: &[u8]) -> ApiError {
        match serde_json::from_slice(body) {
            Ok(ErrorBody { message }) => {
                ApiError::from_response(status.as_u16(), code, message.as_deref().unwrap_or("no message"))
            }
            // Connect's authentication answers in plain text, not JSON.
            Err(_) if status == StatusCode::UNAUTHORIZED => ApiError::Unauthorized,
            // Jetty rejects some paths itself and answers with an HTML page.
            Err(_) if status == StatusCode::BAD_REQUEST => ApiError::refused(400, REFUSED_PATH),
            Err(_) => ApiError::UnexpectedResponse {
                url: self.retry_policy.url().to_owned(),
                what: format!("HTTP {status}"),
            },
        }
    }

    fn broken(&self, error: &reqwest::Error) -> ApiError {
        let url = self.retry_policy.url().to_owned();
        let cause = root_cause(error);
        if error.is_connect() {
            ApiError::Connect { url, cause }
        } else {
            ApiError::Lost { url, cause }
        }
    }
}

pub(super) fn connector_path(name: &str, rest: &str) -> String {
    format!("/connectors/{}{rest}", utf8_percent_encode(name, ENCODED))
}
