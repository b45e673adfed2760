//! The `errors.*` keys of a connector.

use std::time::Duration;

use towpath_backoff::{Backoff, Jitter};
use towpath_connect::{ConfigMap, ConnectorError};

use crate::errors::Tolerance;

/// The initial delay before a record is retried, as in Kafka Connect.
const FIRST_RETRY: Duration = Duration::from_millis(300);
/// Default of `errors.retry.delay.max.ms`.
const DEFAULT_MAX_DELAY: Duration = Duration::from_secs(60);

/// What to do about records that cannot be processed.
#[derive(Clone, Copy, Debug)]
pub struct ErrorPolicy {
    /// `errors.tolerance`.
    pub tolerance: Tolerance,
    /// `errors.retry.timeout`. Zero disables retries, and `None` retries forever.
    pub retry_timeout: Option<Duration>,
    /// `errors.retry.delay.max.ms`.
    pub retry_delay_max: Duration,
    /// `errors.log.enable`.
    pub log: bool,
    /// `errors.log.include.messages`.
    pub log_details: bool,
}

impl ErrorPolicy {
    /// Reads the keys of a validated configuration.
    pub fn from_config(config: &ConfigMap) -> Self {
        let number = |key: &str| config.get(key).and_then(|text| text.trim().parse::<i64>().ok());
        let retry_timeout = match number("errors.retry.timeout").unwrap_or(0) {
            -1 => None,
            millis => Some(Duration::from_millis(u64::try_from(millis).unwrap_or(0))),
        };
        let retry_delay_max = match number("errors.retry.delay.max.ms") {
            None => DEFAULT_MAX_DELAY,
            Some(millis) => Duration::from_millis(u64::try_from(millis).unwrap_or(0)),
        };

        let tolerance = match config.get("errors.tolerance").map(str::trim) {
            Some("all") => Tolerance::All,
            _ => Tolerance::None,
        };
        let flag = |key: &str| {
            let text = config.get(key);
            text.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
        };

        Self {
            tolerance,
            retry_timeout,
            retry_delay_max,
            log: flag("errors.log.enable"),
            log_details: flag("errors.log.include.messages"),
        }
    }

    /// Returns the tolerance that applies to the error of a converter or transform.
    pub fn tolerance_for(&self, error: &ConnectorError) -> Tolerance {
        if error.is_outage() {
            Tolerance::None
        } else {
            self.tolerance
        }
    }

    /// Returns whether retries are enabled, in which case each record must be kept until it has been processed.
    pub fn retries(&self) -> bool {
        self.retry_timeout != Some(Duration::ZERO)
    }

    /// Returns the delay before retry number `attempt` (starting at 1), or `None` once the timeout has expired.
    /// `elapsed` is the time since the first attempt.
    pub(crate) fn next_retry(&self, attempt: u32, elapsed: Duration) -> Option<Duration> {
        let left = match self.retry_timeout {
            None => Duration::MAX,
            Some(timeout) => timeout.checked_sub(elapsed).filter(|left| !left.is_zero())?,
        };
        let backoff = Backoff::new(FIRST_RETRY, self.retry_delay_max).with_jitter(Jitter::FullAboveMax);
        Some(backoff.wait_after(attempt.saturating_sub(1)).min(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(entries: &[(&str, &str)]) -> ErrorPolicy {
        ErrorPolicy::from_config(&entries.iter().copied().collect())
    }

    #[test]
    fn default_error_policy_has_no_tolerance_and_no_retries() {
        let policy = policy(&[]);
        assert_eq!(
            (policy.tolerance, policy.retries(), policy.log),
            (Tolerance::None, false, false)
        );
        assert_eq!(policy.next_retry(1, Duration::ZERO), None);
    }

    #[test]
    fn retry_backoff_doubles_until_the_timeout_as_in_kafka_connect() {
        let policy = policy(&[
            ("errors.retry.timeout", "6000"),
            ("errors.retry.delay.max.ms", "5000"),
        ]);
        let mut elapsed = Duration::ZERO;
        let mut waits = Vec::new();
        for attempt in 1.. {
            let Some(wait) = policy.next_retry(attempt, elapsed) else {
                break;
            };
            waits.push(wait.as_millis());
            elapsed += wait;
        }
        assert_eq!(waits[..4], [300, 600, 1200, 2400]);
        assert_eq!(
            waits.iter().sum::<u128>(),
            6000,
            "never past the deadline: {waits:?}"
        );
    }

    #[test]
    fn retry_timeout_of_minus_one_retries_forever() {
        let policy = policy(&[
            ("errors.retry.timeout", "-1"),
            ("errors.retry.delay.max.ms", "1000"),
        ]);
        assert!(
            policy
                .next_retry(1000, Duration::from_secs(100_000))
                .is_some_and(|wait| wait.as_secs() <= 1)
        );
    }
}
