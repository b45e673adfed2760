//! The retry state of a record, including retries while a converter's lookup service is unavailable.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind, Result};
use tracing::{info, warn};

use crate::diagnostics::UnitMonitor;
use crate::errors::RecordFailure;
use crate::pipeline::ErrorPolicy;

/// The limit on consecutive lookups for one record. Several are needed if, for example, schemas reference other
/// schemas.
const MAX_LOOKUPS: u32 = 1_000;

/// When a record first failed, and how often it has failed since.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tries {
    first: Instant,
    failed: u32,
    answers: u32,
    /// Whether the outage of the lookup service has been logged.
    is_outage_logged: bool,
}

impl Tries {
    /// Creates the state for a record that has just failed for the first time.
    pub(super) fn begin() -> Self {
        Self {
            first: Instant::now(),
            failed: 1,
            answers: 0,
            is_outage_logged: false,
        }
    }

    /// Returns whether the record has failed only once, so that no lookup error has been reported for it yet.
    pub(super) fn is_first_failure(&self) -> bool {
        self.failed == 1
    }

    /// Counts another failure.
    pub(super) fn add(&mut self) {
        self.failed = self.failed.saturating_add(1);
    }

    /// Returns the delay before the next attempt, or `None` once `errors.retry.timeout` has expired.
    pub(super) fn next_wait(&self, policy: &ErrorPolicy) -> Option<Duration> {
        policy.next_retry(self.failed, self.first.elapsed())
    }

    /// Returns the delay before the record is converted again, after its converter's lookup has succeeded or failed. A
    /// failed lookup never causes a skip, regardless of `errors.tolerance`, because the record is not at fault.
    ///
    /// # Errors
    /// When the lookup failed permanently or the retries are exhausted. The task then fails.
    pub(super) fn after_lookup(
        &mut self,
        answer: Result<()>,
        failure: RecordFailure<'_>,
        policy: &ErrorPolicy,
        monitor: &UnitMonitor,
    ) -> Result<Duration> {
        let error = match answer {
            Ok(()) if self.answers < MAX_LOOKUPS => {
                self.answers += 1;
                if std::mem::take(&mut self.is_outage_logged) {
                    info!(
                        class = failure.class,
                        "the converter's lookup succeeded; the task is resuming"
                    );
                }
                return Ok(Duration::ZERO);
            }
            Ok(()) => ConnectorError::bug(format!(
                "the converter needs more than {MAX_LOOKUPS} lookups for one record"
            )),
            Err(error) => error,
        };

        if error.kind() != ErrorKind::Retriable {
            return Err(failure.to_lookup_error(error, ""));
        }
        let Some(wait) = self.next_wait(policy) else {
            let hint = ", and `errors.retry.timeout` has expired. Increase it (`-1` retries forever) to wait until \
                 the service is available";
            return Err(failure.to_lookup_error(error, hint));
        };

        if !std::mem::replace(&mut self.is_outage_logged, true) {
            // Log once per outage, not once per attempt.
            warn!(class = failure.class, error = %Chain(&error), "a converter's lookup in an external service failed; retrying");
        }
        let failure = RecordFailure {
            error: &error,
            ..failure
        };
        monitor.set_waiting(&failure.to_wait_reason());
        Ok(wait)
    }
}
