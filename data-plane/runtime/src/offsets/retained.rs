//! Source offsets that Kafka has acknowledged, but that a task could not commit before it ended, for example because the
//! control plane was down. Committing them later keeps the next run from sending those records again.
//!
//! They are committed under the epoch of the run that produced them. The control plane refuses that epoch once the task has
//! been released or assigned to another worker, so they cannot overwrite another run's progress or a user's change of offsets.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use towpath_connect::ErrorKind;
use towpath_connect::error::Chain;
use tracing::{info, warn};

use super::topics::retry_backoff;
use super::{OffsetCommit, OffsetStore};

/// The number of failed commits after which the offsets are dropped. Waiting for a control plane session does not
/// count.
const MAX_ATTEMPTS: u32 = 10;

/// The uncommitted offsets that one run of a task left behind. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RetainedOffsets(Arc<Mutex<Option<OffsetCommit>>>);

impl RetainedOffsets {
    /// Whether there is nothing left to commit.
    pub fn is_empty(&self) -> bool {
        self.lock().is_none()
    }

    pub(crate) fn retain(&self, commit: OffsetCommit) {
        *self.lock() = Some(commit);
    }

    /// Commits the offsets, retrying until they are accepted or refused. If the future is dropped, they stay retained.
    pub async fn commit(&self, store: &dyn OffsetStore) {
        let Some(commit) = self.lock().clone() else { return };

        let mut backoff = retry_backoff();
        let outcome = loop {
            match store.commit(commit.clone()).await {
                Err(error)
                    if error.kind() == ErrorKind::Retriable && backoff.attempts() + 1 < MAX_ATTEMPTS =>
                {
                    tokio::time::sleep(backoff.next_wait()).await;
                }
                outcome => break outcome,
            }
        };
        *self.lock() = None;

        let connector = commit.unit.connector_name();
        let task = commit.unit.task_number().map(towpath_types::TaskNumber::get);
        match outcome {
            Ok(()) => info!(%connector, task, "committed the offsets that the task had left uncommitted"),
            Err(error) => warn!(
                %connector,
                task,
                error = %Chain(&error),
                "dropped the offsets that the task had left uncommitted; records since its last commit may be sent again"
            ),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<OffsetCommit>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
