//! Tracks the search engine errors that currently stall bulks. They are reported in the task status, which would
//! otherwise look healthy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};

/// Stalls shorter than this are not reported.
const MIN_REPORTED_STALL: Duration = Duration::from_secs(2);
/// Stalls shorter than this do not affect the health verdict.
const MIN_FAILING_STALL: Duration = Duration::from_secs(5);

/// The current stalls of all of a task's bulks.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// The stalls by bulk number. A std mutex is enough, because it is never held across an await.
    state: Mutex<StallState>,
}

#[derive(Debug, Default)]
struct StallState {
    next: u64,
    by_bulk: BTreeMap<u64, (Instant, String)>,
}

impl Stalls {
    fn state(&self) -> MutexGuard<'_, StallState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the handle through which one in-flight bulk reports its stalls.
    pub(crate) fn for_bulk(self: &Arc<Self>) -> StallHandle {
        let mut state = self.state();
        state.next += 1;
        StallHandle {
            bulk: state.next,
            all: Arc::clone(self),
        }
    }

    /// Returns the error message of the oldest stalled bulk.
    pub(crate) fn first(&self) -> Option<String> {
        let state = self.state();
        state.by_bulk.values().next().map(|(_, message)| message.clone())
    }

    /// Like [`Self::first`], but ignores stalls that started only recently.
    pub(crate) fn lasting(&self) -> Option<String> {
        self.older_than(MIN_REPORTED_STALL)
    }

    /// Reports a lasting stall, which the runtime cannot see while `put` still has room to buffer records.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let message = format!(
            "the search engine is not accepting documents: {}",
            self.older_than(MIN_FAILING_STALL)?
        );
        let fix = "check the search engine and `connection.url`; the task retries";
        Some(Finding::new(
            FindingKind::Unavailable,
            Severity::Failing,
            message,
            fix,
        ))
    }

    fn older_than(&self, age: Duration) -> Option<String> {
        let state = self.state();
        let lasting = |(since, _): &&(Instant, String)| since.elapsed() >= age;
        state
            .by_bulk
            .values()
            .find(lasting)
            .map(|(_, message)| message.clone())
    }
}

/// A handle for reporting one bulk's stall. Dropping it clears the stall.
#[derive(Debug)]
pub(crate) struct StallHandle {
    bulk: u64,
    all: Arc<Stalls>,
}

impl StallHandle {
    pub(crate) fn set(&self, message: &str) {
        let mut state = self.all.state();
        let entry = state.by_bulk.entry(self.bulk);
        let (_, known) = entry.or_insert_with(|| (Instant::now(), String::new()));
        message.clone_into(known);
    }

    pub(crate) fn clear(&self) {
        self.all.state().by_bulk.remove(&self.bulk);
    }
}

impl Drop for StallHandle {
    fn drop(&mut self) {
        self.clear();
    }
}
