//! Makes one authenticated request attempt. `sender` decides how to handle the outcome.

use std::sync::Arc;

use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, Method};
use towpath_connect::error::Chain;
use towpath_connect::trace::BatchTrace;
use towpath_connector_kit::SettingError;
use towpath_http_client::{Credentials, FailureKind, RequestTrace};

use crate::client::{self, Response, header_value};
use crate::message::Target;
use crate::oauth::OAuth;
use crate::settings::{Values, credential, split};

pub(crate) struct Endpoint {
    client: Client,
    headers: HeaderMap,
    oauth: Option<OAuth>,
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) target: Target,
    pub(crate) body: Bytes,
    pub(crate) trace: Option<Arc<dyn BatchTrace>>,
    /// The number of earlier attempts.
    pub(crate) retries: u32,
}

pub(crate) enum RequestError {
    Status(Response),
    NoResponse(reqwest::Error),
    /// The connection broke, and a probe request without records got no response either. Holds the probe's error.
    ProbeFailed(reqwest::Error),
    NoToken(String),
}

impl RequestError {
    pub(crate) fn response(&self) -> Option<&Response> {
        match self {
            Self::Status(response) => Some(response),
            Self::NoResponse(_) | Self::ProbeFailed(_) | Self::NoToken(_) => None,
        }
    }

    pub(crate) fn is_handshake_rejected(&self) -> bool {
        matches!(self, Self::NoResponse(cause) | Self::ProbeFailed(cause)
            if FailureKind::from_error(cause) == FailureKind::HandshakeRejected)
    }

    /// Whether other records would fail in the same way, so that `errors.tolerance` must not skip this request.
    pub(crate) fn breaks_pipeline(&self, target: &Target) -> bool {
        match self {
            Self::Status(response) => match response.status.as_u16() {
                // Authentication errors are record-specific if the record supplies headers, which may hold credentials.
                401 | 403 => target.headers.is_empty(),
                404 | 405 | 410 => !target.has_record_url,
                300..=399 | 407 | 408 | 415 | 429 | 501..=505 => true,
                _ => false,
            },
            // Only a failure to connect affects all records. If the request was sent, its own record may be the reason
            // why no response came.
            Self::NoResponse(cause) => cause.is_connect(),
            Self::ProbeFailed(_) | Self::NoToken(_) => true,
        }
    }

    /// Whether a bad record and an outage can both cause this.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.response()
            .is_none_or(|response| response.status.is_server_error())
    }

    /// Describes the failure for logs and statuses. Omits the URL path and the response body, which often echoes the
    /// record.
    pub(crate) fn describe(&self, request: &Request) -> String {
        let server = request.target.url.origin().ascii_serialization();
        match self {
            Self::Status(Response { status, .. }) if status.is_redirection() => format!(
                "{server} answered {status}; configure the final URL, since only 307 and 308 within one server are followed"
            ),
            Self::Status(Response { status, .. }) => format!("{server} answered {status}"),
            Self::NoResponse(cause) | Self::ProbeFailed(cause) if self.is_handshake_rejected() => format!(
                "{server} rejected the TLS handshake; check the client certificate in the key store: {}",
                Chain(cause)
            ),
            Self::NoResponse(cause) => format!("{server} did not answer: {}", Chain(cause)),
            Self::ProbeFailed(cause) => format!(
                "{server} closed the connection and did not answer `OPTIONS /` either; it may be down or reject the \
                 client certificate: {}",
                Chain(cause)
            ),
            Self::NoToken(reason) => {
                format!("could not get an OAuth2 token: {reason}; check the `oauth2.*` keys")
            }
        }
    }
}

impl Endpoint {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let mut headers = configured_headers(values)?;
        let scheme = values
            .text(values.flavour.pick("auth.type", "http.authorization.type"))
            .to_lowercase();
        if let Some(value) = authorization(&scheme, values)? {
            headers.insert(AUTHORIZATION, value);
        }
        let oauth = (scheme == "oauth2").then(|| OAuth::read(values)).transpose()?;
        Ok(Self {
            client: client::build(values)?,
            headers,
            oauth,
        })
    }

    pub(crate) async fn send(&self, request: &Request) -> Result<Response, RequestError> {
        let mut response = self.exchange(request).await?;
        if let Some(oauth) = &self.oauth
            && oauth.renews_token_after(response.status)
        {
            // Get a new token and resend, because a token can be revoked before it expires. This does not count as a
            // retry.
            oauth.forget_token().await;
            response = self.exchange(request).await?;
        }
        if response.status.is_success() {
            Ok(response)
        } else {
            Err(RequestError::Status(response))
        }
    }

    /// Makes the final attempt, after which the records may be skipped. If an HTTPS connection breaks, the records are
    /// blamed only if the server responds, with any status, to a request without them. The reason is that with TLS 1.3
    /// a server rejects a client certificate while the client is already writing, and the failed write hides the
    /// server's alert.
    pub(crate) async fn send_last(&self, request: &Request) -> Result<Response, RequestError> {
        let outcome = self.send(request).await;
        let url = &request.target.url;
        if url.scheme() == "https"
            && matches!(&outcome, Err(RequestError::NoResponse(cause))
                if FailureKind::from_error(cause) == FailureKind::Interrupted)
        {
            let probe = self
                .client
                .request(Method::OPTIONS, url.origin().ascii_serialization());
            client::exchange(probe, None)
                .await
                .map_err(RequestError::ProbeFailed)?;
        }
        outcome
    }

    async fn exchange(&self, request: &Request) -> Result<Response, RequestError> {
        let Request { target, body, .. } = request;
        let trace = request.trace.as_deref().map(|records| RequestTrace {
            records,
            resend_count: request.retries,
        });
        let mut headers = self.headers.clone();
        headers.extend(target.headers.clone());
        if let Some(oauth) = &self.oauth {
            headers.insert(
                AUTHORIZATION,
                oauth
                    .authorization(&self.client)
                    .await
                    .map_err(RequestError::NoToken)?,
            );
        }
        let request = self.client.request(target.method.clone(), target.url.clone());
        client::exchange(request.headers(headers).body(body.clone()), trace)
            .await
            .map_err(RequestError::NoResponse)
    }
}

fn configured_headers(values: &Values<'_>) -> Result<HeaderMap, SettingError> {
    const ADDITIONAL: &str = "http.headers.additional";
    const TYPE: &str = "http.headers.content.type";
    let mut headers = client::headers(ADDITIONAL, values.list(ADDITIONAL))?;
    for key in ["headers", "sensitive.headers"] {
        headers.extend(client::headers(key, &split(values, key, "header.separator"))?);
    }
    let implied = values
        .is("request.body.format", "json")
        .then_some("application/json");
    if let Some(content_type) = values.optional(TYPE).or(implied) {
        headers
            .entry(CONTENT_TYPE)
            .or_insert(header_value(TYPE, content_type)?);
    }
    Ok(headers)
}

fn authorization(scheme: &str, values: &Values<'_>) -> Result<Option<HeaderValue>, SettingError> {
    let header =
        |key, make: &dyn Fn(&str) -> String| header_value(key, &make(credential(values, key)?)).map(Some);
    match scheme {
        "basic" => {
            let user = credential(values, "connection.user")?;
            Ok(Some(
                Credentials::new(user, values.text("connection.password")).basic_header(),
            ))
        }
        "bearer" => header("bearer.token", &|token| format!("Bearer {token}")),
        "static" => header("http.headers.authorization", &str::to_owned),
        _ => Ok(None),
    }
}
