//! Passes a verification's requests to the task loops: to commit now, and to send rows again. A loop looks for them
//! once per batch.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use towpath_connect::verify::Repair;
use towpath_connect::{ConnectorError, Result, SourceTask};
use towpath_types::{ConnectorName, UnitState};

use super::Diagnostics;

/// How long a task uses short polls after a commit request, because another request is likely to follow.
const SHORT_POLLS_FOR: Duration = Duration::from_secs(3);
const SHORT_POLL: Duration = Duration::from_millis(100);
/// The maximum number of repairs queued for one task. A verification sends one repair at a time, but a leader may
/// resend it.
const MAX_REPAIRS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct TaskRequests {
    /// A std mutex: never held across an await.
    pending: Mutex<Pending>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    has_commit: bool,
    last_commit_at: Option<Instant>,
    repairs: Vec<(Repair, oneshot::Sender<Result<()>>)>,
}

impl Diagnostics {
    /// Asks a connector's tasks on this worker to commit after their current poll.
    pub fn request_commit(&self, connector: &ConnectorName) {
        for monitor in self.monitors(connector) {
            monitor.requests.request_commit();
        }
    }

    /// Passes a repair to a source's first task on this worker, after its current poll. Dropping the future withdraws
    /// the repair, unless the task already has it.
    ///
    /// # Errors
    /// If no task is running here, or the task rejects the repair.
    pub async fn repair(&self, connector: &ConnectorName, repair: Repair) -> Result<()> {
        let outcome = self.queue_repair(connector, repair)?.await;
        outcome.unwrap_or_else(|_| Err(not_running(UnitState::Unassigned)))
    }

    fn queue_repair(
        &self,
        connector: &ConnectorName,
        repair: Repair,
    ) -> Result<oneshot::Receiver<Result<()>>> {
        let monitors = self.monitors(connector).into_iter();
        let monitor = monitors
            .filter(|monitor| monitor.unit().task_number().is_some())
            .min_by_key(|monitor| monitor.unit().task_number())
            .ok_or_else(|| not_running(UnitState::Unassigned))?;
        let state = monitor.unit_state();
        if state != UnitState::Running {
            return Err(not_running(state));
        }

        let mut pending = monitor.requests.lock();
        pending.repairs.retain(|(_, answer)| !answer.is_closed());
        if pending.repairs.len() >= MAX_REPAIRS {
            return Err(ConnectorError::retriable(
                "the source task has not taken its earlier repairs yet; try again later",
            ));
        }

        let (answer, outcome) = oneshot::channel();
        pending.repairs.push((repair, answer));
        monitor.requests.arrived.notify_one();
        Ok(outcome)
    }
}

impl TaskRequests {
    pub(super) fn request_commit(&self) {
        let mut pending = self.lock();
        pending.has_commit = true;
        pending.last_commit_at = Some(Instant::now());
        self.arrived.notify_one();
    }

    /// Returns whether a commit was requested since the last call.
    pub(crate) fn take_commit(&self) -> bool {
        std::mem::take(&mut self.lock().has_commit)
    }

    /// Returns how long the next poll may wait, given that it usually waits for `usual`.
    pub(crate) fn poll_wait(&self, usual: Duration) -> Duration {
        match self.lock().last_commit_at {
            Some(at) if at.elapsed() < SHORT_POLLS_FOR => usual.min(SHORT_POLL),
            Some(_) | None => usual,
        }
    }

    /// Waits for a request. May also return for a request that has already been handled. Cancel-safe.
    pub(crate) async fn arrival(&self) {
        self.arrived.notified().await;
    }

    /// Passes the pending repairs to the task, or rejects them unless its `state` is RUNNING.
    pub(crate) fn deliver_repairs(&self, task: &mut dyn SourceTask, state: UnitState) {
        let repairs = std::mem::take(&mut self.lock().repairs);
        for (repair, answer) in repairs.into_iter().filter(|(_, answer)| !answer.is_closed()) {
            let outcome = if state == UnitState::Running {
                task.repair(repair)
            } else {
                Err(not_running(state))
            };
            let _withdrawn = answer.send(outcome);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn not_running(state: UnitState) -> ConnectorError {
    ConnectorError::external(match state {
        UnitState::Paused | UnitState::Stopped => {
            "the source task is paused; resume the connector and try again"
        }
        UnitState::Failed => "the source task has failed; restart it and try again",
        UnitState::Unassigned | UnitState::Restarting | UnitState::Running => {
            "the source task is not running on this worker; try again once it is RUNNING"
        }
    })
}
