//! Limits the retries of a batch.

use tokio::time::Instant;

use super::settings::SinkSettings;

/// The failed attempts at one batch that count against `max.retries`.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    count: u32,
    first: Option<Instant>,
}

impl Retries {
    /// Whether another retry is allowed. Retries continue until `max.retries` is reached and `max.retries` ×
    /// `retry.backoff.ms` has elapsed, because users size both to cover an outage and the runtime may retry sooner.
    pub(crate) fn are_left(&self, settings: &SinkSettings) -> bool {
        let period = settings.retry_backoff.saturating_mul(settings.max_retries);
        self.count < settings.max_retries || self.first.is_some_and(|first| first.elapsed() < period)
    }

    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Starts the period of the retries again.
    pub(crate) fn extend_period(&mut self) {
        self.first = Some(Instant::now());
    }

    pub(crate) fn add(&mut self) {
        self.count = self.count.saturating_add(1);
        self.first.get_or_insert_with(Instant::now);
    }
}
