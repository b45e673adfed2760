//! Sends requests to token services, and describes their failures without quoting a request or a response.

use std::time::Duration;

use reqwest::{Client, RequestBuilder, StatusCode, Url};
use towpath_connect::error::Chain;
use towpath_http_client::oauth::{self, TokenError, error_code};
use towpath_http_client::{FailureKind, Proxy, Tls, Verification};

use crate::LoginError;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn client(tls: &Tls, proxy: &Proxy, [connect, read]: [Duration; 2]) -> Result<Client, LoginError> {
    let builder =
        towpath_http_client::builder(tls, proxy).map_err(|error| LoginError::permanent(error.to_string()))?;
    let built = builder.connect_timeout(connect).timeout(connect + read).build();
    built.map_err(|cause| LoginError::permanent(format!("cannot create an HTTP client: {}", Chain(&cause))))
}

/// Returns the client for a cloud provider's service. The services without TLS are local to the machine, so requests to
/// them bypass the proxy.
pub(crate) fn cloud_client(url: &Url) -> Result<Client, LoginError> {
    let tls = Tls::read("", |_| None, Verification::Full)
        .map_err(|error| LoginError::permanent(error.to_string()))?;
    let proxy = match url.scheme() {
        "http" => Proxy::Direct,
        _ => Proxy::Environment,
    };
    client(&tls, &proxy, [CONNECT_TIMEOUT, READ_TIMEOUT])
}

/// Returns the origin of a service's URL, for messages. The rest of the URL is omitted, because it may contain a
/// secret.
pub(crate) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Returns the body of a successful response.
pub(crate) async fn send(url: &Url, request: RequestBuilder) -> Result<Vec<u8>, LoginError> {
    oauth::send(request).await.map_err(|error| failure(url, error))
}

pub(crate) fn failure(url: &Url, error: TokenError) -> LoginError {
    match error {
        TokenError::NoResponse(cause) => {
            let kind = FailureKind::from_error(&cause);
            let message = format!("{} {} ({})", origin(url), kind.description(), Chain(&cause));
            LoginError::new(message, kind.is_transient())
        }
        TokenError::Refused { status, body } => rejection(url, status, error_code(&body)),
        // Transient, because the response may be a maintenance page.
        TokenError::NoToken => LoginError::transient(format!("{} responded without a token", origin(url))),
    }
}

/// Describes an error response. Only 400, 401 and 403 mean that the credentials were rejected, because a proxy in front
/// of a restarting service can send any other status, including 404.
pub(crate) fn rejection(url: &Url, status: StatusCode, code: Option<&str>) -> LoginError {
    let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
    LoginError::new(
        format!("{} responded with {status}{code}", origin(url)),
        ![400, 401, 403].contains(&status.as_u16()),
    )
}
