//! Remembers the indexes and `NOT NULL` constraints that could not be built, and decides when to try them again.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_sql_target::retries::{RETRY_COST_FACTOR, RetrySchedule};

/// A failure is remembered only if its attempt took this long. Quicker attempts are simply repeated.
const SLOW_ATTEMPT: Duration = Duration::from_millis(200);

/// A table's number, and a description of its index or constraint.
pub(super) type Subject = (u64, String);
/// The reason of each slow failure, and the earliest time for another attempt.
type SlowFailures = HashMap<Subject, (String, Instant)>;

/// One connection's knowledge of failed builds.
///
/// The first connection does not repeat a build that recently failed after reading many rows, because all tables would
/// wait for it. A job delays no table, so it always tries.
#[derive(Debug, Default)]
pub(super) struct Builds {
    /// Shared by the first connection and its job.
    failures: Arc<Mutex<SlowFailures>>,
    /// When inspections next retry each visible table's missing indexes and constraints, by table number.
    schedules: HashMap<u64, RetrySchedule>,
    /// Whether the connection is doing a job's slow work.
    is_job: bool,
}

impl Builds {
    /// Returns the state for a job, whose failures this connection will see.
    pub(super) fn for_job(&self) -> Self {
        Self {
            failures: Arc::clone(&self.failures),
            schedules: HashMap::new(),
            is_job: true,
        }
    }

    /// Ends a job's slow work. From here on, the connection behaves like the first one.
    pub(super) fn end_job(&mut self) {
        self.is_job = false;
    }

    /// Whether this connection may rename indexes to free a name. That can lock another table's index, which a job must
    /// not do during its slow work.
    pub(super) fn may_rename_indexes(&self) -> bool {
        !self.is_job
    }

    pub(super) fn record_failure(&self, subject: Subject, start: Instant, reason: &str) {
        if start.elapsed() >= SLOW_ATTEMPT {
            let due = start + start.elapsed() * RETRY_COST_FACTOR;
            let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
            failures.insert(subject, (reason.to_owned(), due));
        }
    }

    /// Returns the reason of the last failure, unless this connection should make another attempt.
    pub(super) fn recent_failure(&self, subject: &Subject) -> Option<String> {
        if self.is_job {
            return None;
        }

        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|_, (_, due)| *due > Instant::now());
        failures.get(subject).map(|(reason, _)| reason.clone())
    }

    /// Removes all schedules. An inspection puts back those of the tables that are still incomplete.
    pub(super) fn take_schedules(&mut self) -> HashMap<u64, RetrySchedule> {
        std::mem::take(&mut self.schedules)
    }

    pub(super) fn keep_schedule(&mut self, number: u64, schedule: RetrySchedule) {
        self.schedules.insert(number, schedule);
    }

    pub(super) fn forget_schedule(&mut self, number: u64) {
        self.schedules.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jobs_slow_failure_is_repeated_only_by_jobs() {
        let first = Builds::default();
        let mut job = first.for_job();
        let subject = (1, "index".to_owned());

        job.record_failure(subject.clone(), Instant::now() - 10 * SLOW_ATTEMPT, "no");

        assert_eq!(first.recent_failure(&subject).as_deref(), Some("no"));
        assert_eq!(job.recent_failure(&subject), None);
        job.end_job();
        assert_eq!(job.recent_failure(&subject).as_deref(), Some("no"));
    }
}
