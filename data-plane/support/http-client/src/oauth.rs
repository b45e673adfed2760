//! The OAuth 2 client credentials grant (RFC 6749, section 4.4): fetches a token on demand, and caches it until shortly
//! before it expires.

use std::time::Duration;

use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use serde_json::Value as Json;
use tokio::sync::Mutex;
use tokio::time::Instant;
use towpath_connect::Password;

use crate::{Credentials, read_body};

/// The maximum size of a token response, which is far above any realistic one.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The error codes of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "unauthorized_client",
    "unsupported_grant_type",
];
const DAY: Duration = Duration::from_secs(86_400);

/// The HTTP request that fetches an access token.
#[derive(Clone, Debug)]
pub struct TokenRequest {
    pub url: Url,
    pub headers: HeaderMap,
    /// The form fields, which may include the client secret.
    pub form: Vec<(String, Password)>,
    /// The field of the JSON response that holds the token.
    pub token_field: String,
    /// Whether the response's `token_type` is the authentication scheme, instead of always `Bearer`.
    pub uses_token_type: bool,
    pub refresh: Refresh,
    /// The request timeout, or `None` to use the client's timeout.
    pub timeout: Option<Duration>,
}

/// When a cached token is replaced.
#[derive(Clone, Copy, Debug)]
pub enum Refresh {
    /// Refresh after 90% of the token's lifetime. A token without `expires_in` is kept until it is rejected.
    NearExpiry,
    /// Refresh this long before the token expires, or after 80% of its lifetime if the lifetime is too short for that.
    /// The lifetime is capped at a day, and is a minute if `expires_in` is missing.
    Ahead(Duration),
}

#[derive(Clone, Debug)]
pub struct Token {
    pub value: Password,
    /// The value of the `Authorization` header.
    pub header: HeaderValue,
    refresh_at: Option<Instant>,
}

/// The reason that no token was issued. Callers write the error message, so that it can name their own settings.
#[derive(Debug)]
pub enum TokenError {
    /// The token endpoint did not respond. The error omits the URL, which may contain a secret.
    NoResponse(reqwest::Error),
    Refused {
        status: StatusCode,
        body: Vec<u8>,
    },
    /// The response is not JSON, or has no usable token in [`TokenRequest::token_field`].
    NoToken,
}

/// Provides the current token of one client.
#[derive(Debug)]
pub struct TokenSource {
    request: TokenRequest,
    /// The cached token. The async mutex is held during a fetch, so concurrent callers share one fetch.
    cached: Mutex<Option<Token>>,
}

/// Returns the OAuth `error` code in a token endpoint's error response, if the code is one of `ERROR_CODES`. The code
/// is safe to log, whereas the rest of `body` may echo the client secret.
pub fn error_code(body: &[u8]) -> Option<&'static str> {
    let json: Json = serde_json::from_slice(body).ok()?;
    ERROR_CODES.into_iter().find(|code| json["error"] == *code)
}

/// Sends a request to a token service, and returns the status and the body of the response.
///
/// # Errors
/// [`TokenError::NoResponse`] if there is no complete response.
pub async fn exchange(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), TokenError> {
    let failed = |error: reqwest::Error| TokenError::NoResponse(error.without_url());
    let mut response = request.send().await.map_err(failed)?;
    let mut body = Vec::new();
    read_body(&mut response, &mut body, MAX_RESPONSE_BYTES)
        .await
        .map_err(failed)?;
    Ok((response.status(), body))
}

/// Like [`exchange`], but returns only the body of a successful response.
///
/// # Errors
/// Also [`TokenError::Refused`] for any other status.
pub async fn send(request: RequestBuilder) -> Result<Vec<u8>, TokenError> {
    match exchange(request).await? {
        (status, body) if status.is_success() => Ok(body),
        (status, body) => Err(TokenError::Refused { status, body }),
    }
}

impl TokenRequest {
    /// Creates the standard RFC 6749 request, with the client ID and secret in a Basic `Authorization` header.
    pub fn new(url: Url, client: &Credentials, scope: Option<&str>) -> Self {
        let form = [("grant_type", "client_credentials")]
            .into_iter()
            .chain(scope.map(|scope| ("scope", scope)));
        Self {
            url,
            headers: HeaderMap::from_iter([
                (ACCEPT, HeaderValue::from_static("application/json")),
                (AUTHORIZATION, client.basic_header()),
            ]),
            form: form
                .map(|(name, value)| (name.to_owned(), Password::new(value)))
                .collect(),
            token_field: "access_token".to_owned(),
            uses_token_type: false,
            refresh: Refresh::NearExpiry,
            timeout: Some(Duration::from_secs(30)),
        }
    }

    async fn fetch(&self, client: &Client) -> Result<Token, TokenError> {
        let form = self.form.iter().map(|(name, value)| (name, value.expose()));
        let mut request = client
            .post(self.url.clone())
            .form(&form.collect::<Vec<_>>())
            .headers(self.headers.clone());
        if let Some(timeout) = self.timeout {
            request = request.timeout(timeout);
        }
        self.parse_response(&send(request).await?)
            .ok_or(TokenError::NoToken)
    }

    fn parse_response(&self, body: &[u8]) -> Option<Token> {
        let json: Json = serde_json::from_slice(body).ok()?;
        let value = json[&self.token_field].as_str()?.trim_end();
        // Some servers issue `bearer` tokens, but accept only `Bearer`.
        let scheme = json["token_type"]
            .as_str()
            .filter(|scheme| {
                self.uses_token_type && !scheme.is_empty() && !scheme.eq_ignore_ascii_case("bearer")
            })
            .unwrap_or("Bearer");
        let mut header = HeaderValue::try_from(format!("{scheme} {value}")).ok()?;
        header.set_sensitive(true);
        // The lifetime should be a number, but some servers send a string.
        let seconds = &json["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let used_for = self.refresh.used_for(seconds.map(Duration::from_secs));
        Some(Token {
            value: Password::new(value),
            header,
            refresh_at: used_for.and_then(|used_for| Instant::now().checked_add(used_for)),
        })
    }
}

impl Refresh {
    fn used_for(self, lifetime: Option<Duration>) -> Option<Duration> {
        match self {
            Self::NearExpiry => lifetime.map(|lifetime| lifetime / 10 * 9),
            Self::Ahead(margin) => {
                let lifetime = lifetime.unwrap_or(Duration::from_secs(60)).min(DAY);
                Some(if lifetime > margin {
                    lifetime - margin
                } else {
                    lifetime / 10 * 8
                })
            }
        }
    }
}

impl TokenSource {
    pub fn new(request: TokenRequest) -> Self {
        Self {
            request,
            cached: Mutex::default(),
        }
    }

    pub fn request(&self) -> &TokenRequest {
        &self.request
    }

    /// Returns the cached token, or fetches one with `client` if there is none or it is due to be refreshed.
    ///
    /// # Errors
    /// If the fetch fails. It is not retried.
    pub async fn token(&self, client: &Client) -> Result<Token, TokenError> {
        let mut cached = self.cached.lock().await;
        if let Some(token) = &*cached
            && token.refresh_at.is_none_or(|at| Instant::now() < at)
        {
            return Ok(token.clone());
        }
        let token = self.request.fetch(client).await?;
        Ok(cached.insert(token).clone())
    }

    /// Discards the cached token, after a server has rejected it.
    pub async fn invalidate(&self) {
        *self.cached.lock().await = None;
    }
}
