//! Shares one request among all tasks that poll an object, and keeps the last values while the API server is
//! unavailable.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::{ConnectorError, ErrorKind, Result};

use crate::object::{Data, ObjectName};

/// How long a response is reused. This limits the requests for an object, however many tasks refer to it.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);
/// An object that is not requested for this long is evicted.
const EVICT_AFTER: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Cache {
    /// The entries, each with the time of its last use.
    entries: Mutex<HashMap<ObjectName, (Instant, SharedEntry)>>,
}

/// A cache entry. It is locked during a request, so that concurrent callers wait for the same response.
type SharedEntry = Arc<Mutex<Entry>>;

#[derive(Default)]
struct Entry {
    /// The outcome of the last request, and when that request ended.
    last: Option<(Instant, Result<Arc<Data>>)>,
    is_outage_logged: bool,
    missing_keys: HashSet<String>,
}

impl Cache {
    /// Returns the object's data, from `fetch` unless the last response is recent.
    pub(crate) fn get(&self, object: &ObjectName, fetch: impl FnOnce() -> Result<Data>) -> Result<Arc<Data>> {
        let entry = self.entry(object);
        let mut entry = lock(&entry);
        let current = match entry.last.take() {
            Some((time, outcome)) if time.elapsed() < MAX_AGE => (time, outcome),
            last => {
                let outcome = entry.merge(last.and_then(|(_, outcome)| outcome.ok()), fetch());
                (Instant::now(), outcome)
            }
        };
        match &entry.last.insert(current).1 {
            Ok(data) => Ok(Arc::clone(data)),
            Err(error) => Err(ConnectorError::new(error.kind(), error.message())),
        }
    }

    /// Records that the object lacks `key`. Returns whether this is the first time.
    pub(crate) fn mark_missing(&self, object: &ObjectName, key: &str) -> bool {
        lock(&self.entry(object)).missing_keys.insert(key.to_owned())
    }

    fn entry(&self, object: &ObjectName) -> SharedEntry {
        let now = Instant::now();
        let mut entries = lock(&self.entries);
        if !entries.contains_key(object) {
            entries.retain(|_, (used, _)| now.duration_since(*used) < EVICT_AFTER);
        }
        let (used, entry) = entries
            .entry(object.clone())
            .or_insert_with(|| (now, Arc::default()));
        *used = now;
        Arc::clone(entry)
    }
}

impl Entry {
    /// Returns the fetched data, or the `old` data after a transient error. Other errors are returned, so that revoking
    /// access or deleting the object takes effect.
    fn merge(&mut self, old: Option<Arc<Data>>, fetched: Result<Data>) -> Result<Arc<Data>> {
        match (fetched, old) {
            (Err(error), Some(old)) if error.kind() == ErrorKind::Retriable => {
                if !std::mem::replace(&mut self.is_outage_logged, true) {
                    tracing::warn!(%error, "the Kubernetes API is unavailable; the last values stay in use");
                }
                Ok(old)
            }
            (fetched, _) => {
                self.is_outage_logged = false;
                fetched.map(Arc::new)
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
