//! Proposes a session's commands, retrying until each is applied or rejected.

use std::sync::Arc;
use std::time::Duration;

use towpath_raft::{ClusterStore, StoreError};
use towpath_state::{Applied, ApplyError, Command, Origin, Outcome};
use towpath_types::Chain;

use super::directory::Directory;
use super::end::SessionEnd;
use super::live::LiveSession;
use crate::clock::{automatic_origin, now_ms};

/// Delay between retries. Retries continue for as long as the session lasts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Writes one worker's reports to the replicated log.
#[derive(Clone, Copy)]
pub(super) struct SessionLog<'a> {
    pub(super) store: &'a Arc<dyn ClusterStore>,
    pub(super) directory: &'a Directory,
    pub(super) session: &'a LiveSession,
}

/// The outcome of proposing a command.
pub(super) enum Written {
    Applied(Applied),
    /// The command changed nothing, for example because it came from a run that has ended.
    Outdated,
    /// The command exceeds the log's size limit, so a retry cannot succeed.
    TooLarge {
        bytes: usize,
        limit: usize,
    },
}

impl SessionLog<'_> {
    /// Proposes a command, with retries. Workers send each report only once, so none may be lost while the log is
    /// unavailable.
    pub(super) async fn write(&self, command: Command) -> Result<Written, SessionEnd> {
        self.write_from(command, automatic_origin()).await
    }

    pub(super) async fn write_from(
        &self,
        command: Command,
        mut origin: Origin,
    ) -> Result<Written, SessionEnd> {
        loop {
            origin.at_ms = now_ms();
            match self.store.propose_from(command.clone(), origin.clone()).await {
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
