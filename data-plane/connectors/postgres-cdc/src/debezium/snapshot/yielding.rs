//! Ends a snapshot that blocks another session, because all later users of the table would queue behind that session.
//! Usually a [`Guard`] does that. A snapshot without one yields only while its task is paused or blocked.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedMappedMutexGuard, OwnedMutexGuard};
use tokio::task::JoinSet;
use tokio::time::sleep;
use towpath_cdc::snapshot::Progress;
use towpath_postgres_wire::{Connection, Guard};
use tracing::Instrument;

use super::{Snapshot, TableRead};
use crate::server::database::joined;
use crate::server::monitor::Monitor;
use crate::settings::Settings;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The time between reads from which the task counts as paused or blocked. A shorter time is ordinary backpressure.
const MAX_READ_PAUSE: Duration = Duration::from_secs(3);
/// How long DDL may wait for the snapshot: long enough to finish a small table instead of yielding.
const MAX_DDL_WAIT: Duration = Duration::from_secs(1);
const MAX_YIELDS: u32 = 3;

/// Counts the yields at one point of a snapshot. A table without a key starts over each time, and might never finish.
#[derive(Default)]
pub(crate) struct Yields {
    progress: Progress,
    count: u32,
}

impl Yields {
    pub(super) fn note_yield(&mut self, progress: Progress) {
        self.count = if progress == self.progress {
            self.count + 1
        } else {
            1
        };
        self.progress = progress;
    }

    /// Resets the count after a long pause, because DDL is then not the reason for the lack of progress.
    pub(super) fn note_pause(&mut self, pause: Duration) {
        if pause >= MAX_READ_PAUSE {
            self.count = 0;
        }
    }

    pub(super) async fn guard(
        &self,
        settings: &Settings,
        tables: &[TableRead],
        scans: &mut [Connection],
    ) -> Option<Guard> {
        if settings.locks_tables {
            return None;
        }
        if self.count >= MAX_YIELDS {
            tracing::warn!(
                "the snapshot yielded {MAX_YIELDS} times without progress, so DDL now waits for it; pause the \
                 connector to let a migration run"
            );
            return None;
        }

        // Yield to index builds only if every table can be resumed, because a build is not worth reading a table's rows
        // again.
        let index_window = if tables.iter().all(|table| table.key.is_some()) {
            Guard::INDEX_WINDOW
        } else {
            Duration::ZERO
        };
        Some(Guard::start(&settings.connection, scans, MAX_DDL_WAIT, index_window).await)
    }
}

pub(crate) struct YieldingSnapshot {
    snapshot: Arc<Mutex<Option<Snapshot>>>,
    _watcher: JoinSet<()>,
}

impl YieldingSnapshot {
    pub(crate) fn new(snapshot: Snapshot, monitor: &Arc<Monitor>) -> Self {
        let waiters = format!(
            "SELECT FROM pg_catalog.pg_locks WHERE CASE WHEN NOT granted AND locktype = 'relation' \
             THEN pg_catalog.pg_blocking_pids(pid) && '{{{}}}' END",
            joined(snapshot.processes.iter().map(u32::to_string))
        );
        let snapshot = Arc::new(Mutex::new(Some(snapshot)));
        let mut watcher = JoinSet::new();
        watcher.spawn(watch(Arc::clone(&snapshot), Arc::clone(monitor), waiters).in_current_span());
        Self {
            snapshot,
            _watcher: watcher,
        }
    }

    /// Returns `None` if the snapshot has yielded. The task then resumes from the progress of its last read.
    pub(crate) async fn lock(&self) -> Option<OwnedMappedMutexGuard<Option<Snapshot>, Snapshot>> {
        let snapshot =
            OwnedMutexGuard::try_map(Arc::clone(&self.snapshot).lock_owned().await, Option::as_mut);
        snapshot.ok().filter(|snapshot| !snapshot.has_yielded)
    }

    pub(crate) async fn close(self) {
        if let Some(snapshot) = self.snapshot.lock().await.take() {
            snapshot.close().await;
        }
    }
}

async fn watch(shared: Arc<Mutex<Option<Snapshot>>>, monitor: Arc<Monitor>, waiters: String) {
    let is_idle = |snapshot: &mut Snapshot| snapshot.read_at.elapsed() >= MAX_READ_PAUSE;
    loop {
        sleep(WATCH_INTERVAL).await;
        let needs_check = shared.lock().await.as_mut().is_some_and(is_idle);
        if needs_check
            && matches!(monitor.query(&waiters).await, Ok(Some(_)))
            && let Some(snapshot) = shared.lock().await.take_if(is_idle)
        {
            tracing::info!(
                "closing the snapshot until the task reads again, because it blocks another session"
            );
            return snapshot.close().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_add_up_until_the_snapshot_progresses_or_pauses() {
        let later: Progress = serde_json::from_str(r#"{"done": [1], "left": {}}"#).unwrap();
        let mut yields = Yields::default();
        for progress in [Progress::default(), later] {
            for count in 1..=MAX_YIELDS {
                yields.note_pause(WATCH_INTERVAL);
                yields.note_yield(progress.clone());
                assert_eq!(yields.count, count);
            }
        }
        yields.note_pause(MAX_READ_PAUSE);
        assert_eq!(yields.count, 0);
    }
}
