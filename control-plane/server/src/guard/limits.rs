//! Per-client limits on the request rate and on concurrent requests.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::denial::Denial;
use crate::security::Security;

/// The default rate limit with an access file. Without an access file, there are no default limits.
const DEFAULT_PER_SECOND: u32 = 1_000;
/// The default concurrency limit per client: a quarter of the REST API's total limit.
const DEFAULT_CONCURRENT: u32 = 256;
/// The number of tracked clients at which those without an in-flight request are evicted.
const MAX_CLIENTS: usize = 20_000;

/// A token bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    per_second: f64,
    capacity: f64,
    tokens: f64,
    filled: Instant,
}

#[derive(Debug)]
pub(super) struct Limits {
    per_second: Option<u32>,
    concurrent: Option<u32>,
    /// A std mutex: never held across an await.
    clients: Mutex<HashMap<String, Usage>>,
}

#[derive(Debug)]
struct Usage {
    bucket: Bucket,
    in_progress: u32,
}

/// Counts one in-flight request until it is dropped.
pub(crate) struct Slot<'a> {
    limits: &'a Limits,
    client: String,
}

impl Bucket {
    pub(super) fn new(per_second: u32, capacity: u32) -> Self {
        Self {
            per_second: per_second.into(),
            capacity: capacity.into(),
            tokens: capacity.into(),
            filled: Instant::now(),
        }
    }

    pub(super) fn take(&mut self) -> bool {
        let now = Instant::now();
        self.tokens = self
            .capacity
            .min(self.tokens + (now - self.filled).as_secs_f64() * self.per_second);
        self.filled = now;
        let has_one = self.tokens >= 1.0;
        if has_one {
            self.tokens -= 1.0;
        }
        has_one
    }
}

impl Limits {
    pub(super) fn new(security: &Security) -> Self {
        let limit = |set: Option<NonZeroU32>, default| {
            set.map(NonZeroU32::get)
                .or(security.access_file.is_some().then_some(default))
        };
        Self {
            per_second: limit(security.max_requests_per_second, DEFAULT_PER_SECOND),
            concurrent: limit(security.max_concurrent_requests, DEFAULT_CONCURRENT),
            clients: Mutex::default(),
        }
    }

    /// Admits a request if the client is within its limits. Returns `None` if no limits are configured.
    pub(super) fn enter(&self, client: impl FnOnce() -> String) -> Result<Option<Slot<'_>>, Denial> {
        if self.per_second.is_none() && self.concurrent.is_none() {
            return Ok(None);
        }

        let client = client();
        let rate = self.per_second.unwrap_or(u32::MAX);
        let mut clients = self.lock();
        if clients.len() >= MAX_CLIENTS {
            clients.retain(|_, usage| usage.in_progress > 0);
        }
        let usage = clients.entry(client.clone()).or_insert_with(|| Usage {
            bucket: Bucket::new(rate, rate),
            in_progress: 0,
        });

        if let Some(limit) = self.concurrent.filter(|limit| usage.in_progress >= *limit) {
            return Err(Denial::TooMany {
                limit,
                unit: "at a time",
            });
        }
        if !usage.bucket.take() {
            return Err(Denial::TooMany {
                limit: rate,
                unit: "per second",
            });
        }

        usage.in_progress += 1;
        Ok(Some(Slot { limits: self, client }))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Usage>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        if let Some(usage) = self.limits.lock().get_mut(&self.client) {
            usage.in_progress -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_limits_apply_per_client_and_refill_over_time() {
        let limits = Limits::new(&Security {
            max_requests_per_second: NonZeroU32::new(2),
            max_concurrent_requests: NonZeroU32::new(1),
            ..Security::default()
        });
        let enter = |client: &str| limits.enter(|| client.to_owned());
        let first = enter("a").unwrap();
        assert!(matches!(enter("a"), Err(Denial::TooMany { limit: 1, .. })));
        drop(first);
        assert!(enter("a").is_ok());
        assert!(matches!(enter("a"), Err(Denial::TooMany { limit: 2, .. })));
        assert!(enter("b").is_ok());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!((0..9).filter(|_| enter("a").is_ok()).count(), 2);
    }
}
