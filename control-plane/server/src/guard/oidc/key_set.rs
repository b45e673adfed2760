//! The signing keys of an OpenID Connect provider (its JWKS): fetched, cached and refreshed.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::Url;
use reqwest::redirect::{Action, Attempt, Policy};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use towpath_types::{Chain, SettingError};

use super::client::{self, is_https, is_local_http};
use crate::guard::denial::Denial;
use crate::guard::jwt::{Jwk, Jwt};

/// How long keys are cached. They are then fetched again, so that a withdrawn key stops being accepted.
const FRESH: Duration = Duration::from_secs(300);
/// How long keys are still accepted while the provider is down.
const USABLE: Duration = Duration::from_secs(3_600);
/// Minimum time between two fetches, regardless of the tokens that arrive.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum requests that wait for the next fetch. Anyone can send an unknown key ID, so such requests must not exhaust
/// the server.
const MAX_WAITING: usize = 64;
const MAX_REDIRECTS: usize = 5;

pub(super) struct KeySet {
    url: Url,
    client: reqwest::Client,
    /// The cached keys and when they were fetched. A std mutex: never held across an await.
    keys: Mutex<Option<(Instant, Arc<[Jwk]>)>>,
    /// The time of the last fetch attempt. Locked during a fetch, so that only one runs at a time.
    attempted: tokio::sync::Mutex<Option<Instant>>,
    waiting: Semaphore,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

impl KeySet {
    pub(super) fn new(url: &str, ca_file: Option<PathBuf>) -> Result<Self, SettingError> {
        let url = client::secure_url("oidc.jwks_url", url)?;
        let client = client::build(&url, ca_file, Policy::custom(follow_if_safe))?;
        Ok(Self {
            url,
            client,
            keys: Mutex::default(),
            attempted: tokio::sync::Mutex::default(),
            waiting: Semaphore::new(MAX_WAITING),
        })
    }

    /// Verifies that the provider signed the token, and returns its claims.
    pub(super) async fn verify(&self, jwt: &Jwt<'_>) -> Result<Value, Denial> {
        if let Some(claims) = self.keys(FRESH).and_then(|keys| jwt.verify(&keys)) {
            return Ok(claims);
        }
        // Fetch the keys again, because the provider may have rotated them, possibly even after the last fetch.
        if let Some(next_fetch) = self.refresh().await
            && self.keys(USABLE).is_some_and(|keys| jwt.names_unknown_key(&keys))
        {
            let busy = Denial::Unchecked("too many tokens with unknown keys are waiting to be checked");
            let _turn = self.waiting.try_acquire().map_err(|_| busy)?;
            tokio::time::sleep_until(next_fetch).await;
            self.refresh().await;
        }
        let keys = self.keys(USABLE).ok_or(Denial::Unchecked(
            "the keys at `oidc.jwks_url` cannot be fetched (the node's log has the details)",
        ))?;
        jwt.verify(&keys).ok_or(Denial::Token(
            "it is not signed with a key from `oidc.jwks_url` and a supported algorithm",
        ))
    }

    fn keys(&self, max_age: Duration) -> Option<Arc<[Jwk]>> {
        let (fetched, keys) = self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        (fetched.elapsed() < max_age).then_some(keys)
    }

    /// Fetches the keys. If the last attempt is too recent, returns the time at which the next one is allowed instead.
    async fn refresh(&self) -> Option<Instant> {
        let mut attempted = self.attempted.lock().await;
        if let Some(last) = attempted.filter(|last| last.elapsed() < MIN_FETCH_INTERVAL) {
            return Some(last + MIN_FETCH_INTERVAL);
        }
        // Record the attempt before fetching too, in case the request is cancelled while the provider hangs.
        *attempted = Some(Instant::now());
        match self.fetch().await {
            Ok(keys) => {
                *self.keys.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some((Instant::now(), keys.into()));
            }
            Err(error) => {
                tracing::warn!(error = %Chain(&*error), "the keys at `oidc.jwks_url` cannot be fetched");
            }
        }
        *attempted = Some(Instant::now());
        None
    }

    async fn fetch(&self) -> Result<Vec<Jwk>, tower::BoxError> {
        let response = self.client.get(self.url.clone()).send().await?;
        let body = client::read_body(response.error_for_status()?).await?;
        let entries = serde_json::from_slice::<Jwks>(&body)?.keys;
        Ok(entries.into_iter().filter_map(parse_key).collect())
    }
}

/// Parses a JWK. An unsupported entry is skipped (RFC 7517, section 5), and a null field counts as missing.
fn parse_key(mut entry: Value) -> Option<Jwk> {
    entry.as_object_mut()?.retain(|_, member| !member.is_null());
    serde_json::from_value(entry).ok()
}

/// Whether a redirect may be followed. Keys must never be fetched over a network without TLS.
pub(super) fn is_safe_redirect(previous: &[Url], next: &Url) -> bool {
    is_https(next) || (is_local_http(next) && previous.iter().all(is_local_http))
}

fn follow_if_safe(attempt: Attempt<'_>) -> Action {
    if attempt.previous().len() > MAX_REDIRECTS {
        attempt.error("there are too many redirects")
    } else if is_safe_redirect(attempt.previous(), attempt.url()) {
        attempt.follow()
    } else {
        attempt.error("a redirect leads to a URL without https")
    }
}
