//! Timeouts and retries of requests, and the address that they are sent to.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::ApiError;
use crate::target::Target;

/// Retries during a rebalance. It applies to every request, because a request that is rejected during a rebalance has
/// no effect.
const AWAIT_REBALANCE: Retry = Retry {
    is_retriable: ApiError::is_rebalancing,
    interval: Duration::from_millis(100),
    limit: Duration::from_secs(30),
};

/// Retries while no worker is available. It applies only to requests that are safe to repeat after the loss of their
/// worker. The limit is long enough for a restart, and short enough to report a cluster without workers soon.
pub(crate) const AWAIT_WORKER: Retry = Retry {
    is_retriable: ApiError::lacks_worker,
    interval: Duration::from_millis(250),
    limit: Duration::from_secs(20),
};

/// How long a retry that starts just before the timeout may take. Canceling it would leave its outcome unknown.
const MIN_ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// The timeout multiplier for a request that takes the server several steps, such as checking two databases.
const LONG_REQUEST_STEPS: u32 = 5;

/// Which errors are retried, how often and for how long.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retry {
    is_retriable: fn(&ApiError) -> bool,
    interval: Duration,
    limit: Duration,
}

impl Retry {
    /// Repeats `attempt` while its error is retriable. No attempt starts after the limit or after `timeout`.
    pub(crate) async fn run<T>(
        self,
        timeout: Duration,
        attempt: impl AsyncFn() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let deadline = Instant::now() + self.limit.min(timeout);
        loop {
            match attempt().await {
                Err(error) if (self.is_retriable)(&error) && Instant::now() + self.interval < deadline => {
                    sleep(self.interval).await;
                }
                result => return result,
            }
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct RetryPolicy {
    /// The cluster's base URLs, without trailing slashes.
    urls: Vec<String>,
    /// The index of the URL in use, shared by all clones.
    current: Arc<AtomicUsize>,
    timeout: Duration,
}

impl RetryPolicy {
    pub(super) fn new(target: &Target, timeout: Duration) -> Self {
        let urls = target.urls().map(|url| url.as_str().trim_end_matches('/'));
        Self {
            urls: urls.map(str::to_owned).collect(),
            current: Arc::default(),
            timeout,
        }
    }

    pub(super) fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    pub(super) fn select(&self, index: usize) {
        self.current.store(index % self.urls.len(), Relaxed);
    }

    pub(super) fn url(&self) -> &str {
        &self.urls[self.current()]
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn for_long_request(&self) -> Self {
        Self {
            timeout: self.timeout.saturating_mul(LONG_REQUEST_STEPS),
            ..self.clone()
        }
    }

    /// Runs `attempt`, retrying while the cluster rebalances. If the node is unavailable, later requests go to the next
    /// address. This request is not repeated there, because it may already have been applied.
    pub(super) async fn run<T>(&self, attempt: impl AsyncFn() -> Result<T, ApiError>) -> Result<T, ApiError> {
        let used = self.current();
        let began = Instant::now();
        let timed_attempt = async || {
            let remaining = self.timeout.saturating_sub(began.elapsed());
            let limit = remaining.max(MIN_ATTEMPT_TIME).min(self.timeout);
            timeout(limit, attempt()).await.unwrap_or_else(|_| {
                Err(ApiError::TimedOut {
                    url: self.urls[used].clone(),
                    after: self.timeout,
                })
            })
        };
        let mut result = AWAIT_REBALANCE.run(self.timeout, timed_attempt).await;
        if let Err(ApiError::Connect { url, .. } | ApiError::Lost { url, .. }) = &mut result {
            // Report the address that this request used, because a concurrent request may have selected another one
            // meanwhile.
            url.clone_from(&self.urls[used]);
        }
        if result.as_ref().is_err_and(ApiError::is_node_unavailable) && self.current() == used {
            self.select(used + 1);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn retry_policy(seconds: u64) -> RetryPolicy {
        RetryPolicy::new(
            &Target::parse("http://localhost:8083").unwrap(),
            Duration::from_secs(seconds),
        )
    }

    fn rebalance() -> ApiError {
        ApiError::refused(
            409,
            "Cannot complete request because of a conflicting operation (e.g. worker rebalance)",
        )
    }

    #[tokio::test(start_paused = true)]
    async fn rebalance_error_is_retried_for_at_most_thirty_seconds() {
        let attempts = Cell::new(0);
        let result = retry_policy(90)
            .run(async || -> Result<(), ApiError> {
                attempts.set(attempts.get() + 1);
                Err(rebalance())
            })
            .await;
        assert!(matches!(result, Err(ApiError::Refused { status: 409, .. })));
        assert_eq!(attempts.get(), 300, "one each 100 ms");
    }

    #[tokio::test(start_paused = true)]
    async fn retry_succeeds_after_the_rebalance_ends() {
        let attempts = Cell::new(0);
        let attempt = async || {
            attempts.set(attempts.get() + 1);
            if attempts.get() < 4 {
                Err(rebalance())
            } else {
                Ok(attempts.get())
            }
        };
        assert_eq!(retry_policy(90).run(attempt).await.unwrap(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_that_starts_just_before_the_timeout_gets_its_answer() {
        let attempt = async || -> Result<(), ApiError> {
            sleep(Duration::from_millis(600)).await;
            Err(rebalance())
        };
        let result = retry_policy(1).run(attempt).await;
        assert!(matches!(result, Err(ApiError::Refused { status: 409, .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_request_times_out() {
        let result = retry_policy(2)
            .run(async || std::future::pending::<Result<(), ApiError>>().await)
            .await;
        assert_eq!(
            result.unwrap_err().to_string(),
            "http://localhost:8083 did not answer within 2s"
        );
    }
}
