//! Proposes a session's changes, retrying until each is applied or rejected.

use std::sync::Arc;
use std::time::Duration;

use towpath_raft::{ClusterStore, StoreError};
use towpath_state::{Applied, ApplyError, Change, Outcome};
use towpath_types::Chain;

use super::directory::Directory;
use super::end::SessionEnd;
use super::live::LiveSession;
use crate::clock::automatic_origin;

/// Delay between retries. Retries continue for as long as the session lasts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Writes one worker's reports to the replicated log.
#[derive(Clone, Copy)]
pub(super) struct SessionLog<'a> {
    pub(super) store: &'a Arc<dyn ClusterStore>,
    pub(super) directory: &'a Directory,
    pub(super) session: &'a LiveSession,
}

/// The outcome of proposing a change.
pub(super) enum Written {
    Applied(Applied),
    /// The change had no effect, for example because it came from a run that has ended.
    Outdated,
    /// The change exceeds the log's size limit, so a retry cannot succeed.
    TooLarge {
        bytes: usize,
        limit: usize,
    },
}

impl SessionLog<'_> {
    /// Proposes a change, with retries. Workers send each report only once, so none may be lost while the log is
    /// unavailable.
    pub(super) async fn write(&self, change: Change) -> Result<Written, SessionEnd> {
        loop {
            match self.store.propose_from(change.clone(), automatic_origin()).await {
                Ok(outcome) => return self.judge(outcome),
                Err(error @ StoreError::TooLarge { bytes, limit }) => {
                    let worker = &self.session.reporter.worker;
                    tracing::warn!(%worker, error = %Chain(&error), "dropping a worker report that exceeds the size limit");
                    return Ok(Written::TooLarge { bytes, limit });
                }
                Err(error) => {
                    let worker = &self.session.reporter.worker;
                    tracing::warn!(%worker, error = %Chain(&error), "could not write a worker report; retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    pub(super) fn judge(&self, outcome: Outcome) -> Result<Written, SessionEnd> {
        match outcome {
            Ok(applied) => Ok(Written::Applied(applied)),
            Err(ApplyError::SessionOver { .. }) => Err(SessionEnd::Over),
            Err(refusal) => {
                tracing::debug!(worker = %self.session.reporter.worker, reason = %refusal, "ignoring a rejected worker report");
                Ok(Written::Outdated)
            }
        }
    }
}
