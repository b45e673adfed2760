//! Builds the `Authorization` header. For OAuth, it fetches a new token shortly before the current one expires.

use std::time::Duration;

use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use towpath_connect::Password;

use super::{RegistryError, read};
use crate::settings::{Login, OAuth};

#[derive(Debug)]
pub(super) struct Authorization {
    login: Login,
    /// The lock is held while a token is fetched, so concurrent requests share one fetch.
    token: Mutex<Option<Token>>,
}

#[derive(Debug)]
struct Token {
    header: Password,
    refresh_at: Instant,
}

/// The response of a token endpoint (RFC 6749, section 5.1).
#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    /// The lifetime in seconds. It should be a number, but some servers send a string.
    expires_in: Option<serde_json::Value>,
}

impl TokenResponse {
    /// Returns how long to use the token: until `buffer` before it expires, or for 80% of a lifetime that does not
    /// exceed `buffer`.
    fn used_for(&self, buffer: Duration) -> Duration {
        let seconds = self
            .expires_in
            .as_ref()
            .and_then(|given| given.as_u64().or_else(|| given.as_str()?.parse().ok()));
        let lifetime = Duration::from_secs(seconds.unwrap_or(60).min(86_400));
        match lifetime.checked_sub(buffer) {
            Some(left) if !left.is_zero() => left,
            _ => lifetime.mul_f64(0.8),
        }
    }
}

impl Authorization {
    pub(super) fn new(login: Login) -> Self {
        Self {
            login,
            token: Mutex::new(None),
        }
    }

    /// Returns the header for a request to the URL at index `url`.
    pub(super) async fn header(
        &self,
        url: usize,
        http: &reqwest::Client,
    ) -> Result<Option<HeaderValue>, RegistryError> {
        let header = match &self.login {
            Login::Urls(users) => users.get(url).cloned().flatten(),
            Login::Fixed(header) => Some(header.clone()),
            Login::OAuth(oauth) => Some(self.token(oauth, http).await?),
        };
        header.map(|header| sensitive(&header)).transpose()
    }

    /// Whether a rejected token can be replaced with a new one.
    pub(super) fn is_renewable(&self) -> bool {
        matches!(self.login, Login::OAuth(_))
    }

    /// Discards the cached token after the registry rejects it.
    pub(super) async fn forget(&self) {
        *self.token.lock().await = None;
    }

    async fn token(&self, oauth: &OAuth, http: &reqwest::Client) -> Result<Password, RegistryError> {
        let mut kept = self.token.lock().await;
        if let Some(token) = kept.as_ref().filter(|token| Instant::now() < token.refresh_at) {
            return Ok(token.header.clone());
        }
        let granted = fetch(oauth, http).await?;
        let header = Password::new(format!("Bearer {}", granted.access_token));
        *kept = Some(Token {
            header: header.clone(),
            refresh_at: Instant::now() + granted.used_for(oauth.expiry_buffer),
        });
        Ok(header)
    }
}

fn sensitive(header: &Password) -> Result<HeaderValue, RegistryError> {
    let mut value = HeaderValue::from_str(header.expose()).map_err(|_| {
        RegistryError::Unusable("login failed: the token contains invalid characters".to_owned())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

fn form(oauth: &OAuth) -> String {
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    if let Some(scope) = &oauth.scope {
        form.append_pair("scope", scope);
    }
    form.finish()
}

async fn fetch(oauth: &OAuth, http: &reqwest::Client) -> Result<TokenResponse, RegistryError> {
    let response = http
        .post(oauth.endpoint.clone())
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(AUTHORIZATION, sensitive(&oauth.client)?)
        .timeout(Duration::from_secs(30))
        .body(form(oauth))
        .send()
        .await
        .map_err(|error| RegistryError::from_reqwest(&oauth.endpoint, error))?;
    let status = response.status();
    let body = read(&oauth.endpoint, response).await?;
    if !status.is_success() {
        return Err(
            match RegistryError::from_response(&oauth.endpoint, status, &body) {
                RegistryError::Refused { detail, .. } => RegistryError::Unusable(format!(
                    "login failed: {} responded with {detail}",
                    oauth.endpoint
                )),
                unavailable => unavailable,
            },
        );
    }
    serde_json::from_slice(&body)
        .map_err(|_| RegistryError::Unusable(format!("login failed: {} returned no token", oauth.endpoint)))
}
