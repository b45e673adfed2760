//! Tracks the search engine errors that currently stall bulks. They are reported in the task status, which would
//! otherwise look healthy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Stalls shorter than this are not reported.
const WORTH_TELLING: Duration = Duration::from_secs(2);

/// The current stalls of all of a task's bulks.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// Keyed by bulk number. This is a std mutex because it is held only for a map operation, never across an await.
    met: Mutex<Met>,
}

#[derive(Debug, Default)]
struct Met {
    next: u64,
    by_bulk: BTreeMap<u64, (Instant, String)>,
}

impl Obstacles {
    fn met(&self) -> MutexGuard<'_, Met> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the handle through which one in-flight bulk reports its stalls.
    pub(crate) fn of_bulk(self: &Arc<Self>) -> Obstacle {
        let mut met = self.met();
        met.next += 1;
        Obstacle {
            bulk: met.next,
            all: Arc::clone(self),
        }
    }

    /// Returns the error message of the oldest stalled bulk.
    pub(crate) fn first(&self) -> Option<String> {
        let met = self.met();
        met.by_bulk.values().next().map(|(_, words)| words.clone())
    }

    /// Like [`Self::first`], but ignores stalls that started only recently.
    pub(crate) fn lasting(&self) -> Option<String> {
        let met = self.met();
        let lasting = |(since, _): &&(Instant, String)| since.elapsed() >= WORTH_TELLING;
        met.by_bulk.values().find(lasting).map(|(_, words)| words.clone())
    }
}

/// A handle for reporting one bulk's stall. Dropping it clears the stall.
#[derive(Debug)]
pub(crate) struct Obstacle {
    bulk: u64,
    all: Arc<Obstacles>,
}

impl Obstacle {
    pub(crate) fn is(&self, words: &str) {
        let mut met = self.all.met();
        let entry = met.by_bulk.entry(self.bulk);
        let (_, known) = entry.or_insert_with(|| (Instant::now(), String::new()));
        words.clone_into(known);
    }

    pub(crate) fn is_over(&self) {
        self.all.met().by_bulk.remove(&self.bulk);
    }
}

impl Drop for Obstacle {
    fn drop(&mut self) {
        self.is_over();
    }
}
