//! The retry policy: whether and when a failed request is retried.

use std::ops::RangeInclusive;
use std::time::Duration;

use reqwest::StatusCode;
use towpath_connector_kit::{Backoff, SettingError};

use crate::client::Response;
use crate::settings::Values;

/// The upper limit for exponential backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The upper limit for `Retry-After`, so that a wrong clock or a typo on the server cannot stall a task for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
const MIN_PROBE_WAIT: Duration = Duration::from_millis(100);

pub(crate) struct RetryPolicy {
    max_retries: i64,
    backoff: Duration,
    is_exponential: bool,
    statuses: Statuses,
}

/// A set of HTTP status codes, parsed from a list such as `404-408,429,500-`.
pub(crate) struct Statuses(Vec<RangeInclusive<u16>>);

impl Statuses {
    pub(crate) fn parse(key: &str, text: &str) -> Result<Self, SettingError> {
        let ranges: Option<_> = text.split_terminator(',').map(status_range).collect();
        ranges.map(Self).ok_or_else(|| {
            SettingError::new(key, "must list statuses and ranges, such as `404-408,429,500-`")
        })
    }

    pub(crate) fn contains(&self, status: StatusCode) -> bool {
        self.0.iter().any(|range| range.contains(&status.as_u16()))
    }
}

impl RetryPolicy {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        const STATUSES: &str = "retry.on.status.codes";
        Ok(Self {
            max_retries: values.long("max.retries"),
            backoff: values.duration_ms("retry.backoff.ms"),
            is_exponential: values.is("retry.backoff.policy", "exponential_with_jitter"),
            statuses: Statuses::parse(STATUSES, values.text(STATUSES))?,
        })
    }

    pub(crate) fn is_exhausted(&self, retries: u32) -> bool {
        i64::from(retries) >= self.max_retries
    }

    /// The delay between the attempts that tell an outage from a bad record.
    pub(crate) fn probe_wait(&self) -> Duration {
        self.backoff.max(MIN_PROBE_WAIT)
    }

    /// Returns the delay before the next attempt, or `None` if the request must not be retried.
    pub(crate) fn wait(&self, retries: u32, response: Option<&Response>) -> Option<Duration> {
        let is_listed = |response: &Response| self.statuses.contains(response.status);
        if self.is_exhausted(retries) || !response.is_none_or(is_listed) {
            return None;
        }
        let mut wait = self.backoff;
        if self.is_exponential {
            wait = wait.max(Backoff::new(wait, MAX_BACKOFF).wait_after(retries + 1));
        }
        Some(
            wait.max(
                response
                    .and_then(|response| response.retry_after)
                    .unwrap_or_default(),
            ),
        )
    }
}

/// Reads a `Retry-After` header: seconds or a date.
pub(crate) fn after(header: &str) -> Option<Duration> {
    let wait = match header.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(header)
            .ok()?
            .duration_since(towpath_clock::now())
            .ok()?,
    };
    Some(wait.min(MAX_RETRY_AFTER))
}

fn status_range(text: &str) -> Option<RangeInclusive<u16>> {
    let status = |text: &str| {
        text.trim()
            .parse()
            .ok()
            .filter(|status| (100..=999).contains(status))
    };
    let range = match text.trim().split_once('-') {
        None => status(text)?..=status(text)?,
        Some((first, "")) => status(first)?..=999,
        Some((first, last)) => status(first)?..=status(last)?,
    };
    (!range.is_empty()).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_accepts_seconds_or_a_date_and_is_capped() {
        assert_eq!(after("120"), Some(Duration::from_secs(120)));
        assert_eq!(after("Fri, 31 Dec 9999 23:59:59 GMT"), Some(MAX_RETRY_AFTER));
        assert_eq!(after("Sat, 01 Jan 2000 00:00:00 GMT"), None);
        assert_eq!(after("soon"), None);
    }

    #[test]
    fn the_backoff_doubles_up_to_a_minute() {
        let policy = RetryPolicy {
            max_retries: 100,
            backoff: Duration::from_secs(3),
            is_exponential: true,
            statuses: Statuses(Vec::new()),
        };
        for (retries, seconds) in [(0, 3..=6), (2, 12..=24), (99, 30..=60)] {
            assert!(seconds.contains(&policy.wait(retries, None).unwrap().as_secs()));
        }
    }
}
