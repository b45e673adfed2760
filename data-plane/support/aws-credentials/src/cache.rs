//! Caches AWS credentials, and renews them before they expire.

use std::fmt::Display;
use std::time::Duration;

use reqsign_aws_v4::Credential;
use reqsign_core::SigningCredential;
use reqsign_core::time::Timestamp;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long to cache credentials without an expiry time, since the file that they came from may be replaced.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Temporary credentials are renewed this long before they expire, so that a short outage of their source goes unnoticed.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// The retry interval while renewals fail or return credentials that are about to expire.
const RENEWAL_PAUSE: Duration = Duration::from_secs(15);
/// Credentials with less time left are renewed on every use, because they could expire before a server checks them.
const MIN_LIFETIME: Duration = Duration::from_secs(30);

/// The latest credentials of one identity.
#[derive(Debug, Default)]
pub struct Cache(Mutex<Option<Cached>>);

#[derive(Debug)]
struct Cached {
    credential: Credential,
    /// Until this instant the credential is reused without a refresh, unless it expires first.
    fresh_until: Instant,
}

impl Cache {
    /// Makes the next [`Self::get`] fetch the credentials.
    pub async fn clear(&self) {
        *self.0.lock().await = None;
    }

    /// Returns the cached credentials, and awaits `fetch` first if they are due for renewal.
    ///
    /// # Errors
    /// If `fetch` fails and there are no previous credentials that are still valid.
    pub async fn get<E: Display>(
        &self,
        fetch: impl Future<Output = Result<Credential, E>>,
    ) -> Result<Credential, E> {
        let mut latest = self.0.lock().await;
        if let Some(cached) = latest.as_ref().filter(|cached| !cached.needs_renewal()) {
            return Ok(cached.credential.clone());
        }

        let (credential, lifetime) = match fetch.await {
            Ok(found) if found.expires_in.is_none() => (found, MAX_AGE),
            Ok(found) => (found, RENEWAL_PAUSE),
            Err(error) => {
                let Some(old) = latest
                    .take()
                    .filter(|old| old.credential.is_valid_at(Timestamp::now()))
                else {
                    return Err(error);
                };
                tracing::warn!(%error, "the AWS credentials were not renewed; using the previous ones");
                (old.credential, RENEWAL_PAUSE)
            }
        };

        *latest = Some(Cached {
            credential: credential.clone(),
            fresh_until: Instant::now() + lifetime,
        });
        Ok(credential)
    }
}

impl Cached {
    fn needs_renewal(&self) -> bool {
        let now = Timestamp::now();
        let is_fresh = Instant::now() < self.fresh_until;
        match self.credential.expires_in {
            Some(end) => end <= now + MIN_LIFETIME || (!is_fresh && end <= now + RENEWAL_MARGIN),
            None => !is_fresh,
        }
    }
}
