//! Timeouts and retries of requests.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::ApiError;

/// Applies to every request, because one that is rejected during a rebalance has no effect.
const AWAIT_REBALANCE: Retry = Retry {
    is_retriable: ApiError::is_rebalancing,
    interval: Duration::from_millis(100),
    limit: Duration::from_secs(30),
};

/// Applies only to requests that are safe to repeat after the loss of their worker. The limit is long enough for a
/// restart, and short enough to report a cluster without workers soon.
pub(crate) const AWAIT_WORKER: Retry = Retry {
    is_retriable: ApiError::lacks_worker,
    interval: Duration::from_millis(250),
    limit: Duration::from_secs(20),
};

/// How many timeouts a request gets for which the server takes several steps, such as checking two databases.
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

#[derive(Debug)]
pub(super) struct RetryPolicy {
    url: String,
    timeout: Duration,
}

impl RetryPolicy {
    pub(super) fn new(url: String, timeout: Duration) -> Self {
        Self { url, timeout }
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn for_long_request(&self) -> Self {
        Self::new(self.url.clone(), self.timeout.saturating_mul(LONG_REQUEST_STEPS))
    }

    /// Runs `attempt`, retrying while the cluster rebalances.
    pub(super) async fn run<T>(&self, attempt: impl AsyncFn() -> Result<T, ApiError>) -> Result<T, ApiError> {
        let attempts = timeout(self.timeout, AWAIT_REBALANCE.run(self.timeout, attempt));
        attempts.await.unwrap_or_else(|_| {
            Err(ApiError::TimedOut {
                url: self.url.clone(),
                after: self.timeout,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn retry_policy(seconds: u64) -> RetryPolicy {
        RetryPolicy::new("http://localhost:8083".into(), Duration::from_secs(seconds))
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
