//! Passes the control plane's requests to this worker's units: to commit now, to send rows again, to catch up in a run,
//! and to change the number of tasks. A task's loop looks for them once per batch. What a unit reports in the other
//! direction is in [`crate::diagnostics`].

mod catch_up;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use towpath_connect::verify::Repair;
use towpath_connect::{ConnectorError, Result, SourceTask};
use towpath_types::{ConnectorName, Epoch, UnitId, UnitState};

use self::catch_up::CatchUp;
pub use self::catch_up::RunGoal;
use crate::unit::UnitSpec;

/// How long a task uses short polls after a commit request, because another request is likely to follow.
const SHORT_POLLS_FOR: Duration = Duration::from_secs(3);
const SHORT_POLL: Duration = Duration::from_millis(100);
/// The maximum number of repairs queued for one task. A verification sends one repair at a time, but a leader may
/// resend it.
const MAX_REPAIRS: usize = 8;

/// The units of this worker that take requests.
#[derive(Debug, Default)]
pub struct Requests {
    /// A std mutex: never held across an await.
    units: Mutex<HashMap<UnitId, (Epoch, Weak<UnitRequests>)>>,
}

/// The requests to one connector instance or task. They outlast its automatic restarts.
#[derive(Debug, Default)]
pub(crate) struct UnitRequests {
    /// A std mutex: never held across an await.
    pending: Mutex<Pending>,
    arrived: Notify,
    pub(crate) catch_up: CatchUp,
    /// The number of tasks that was last requested from a connector instance.
    pub(crate) task_count: watch::Sender<Option<u32>>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The unit's last reported state, if any.
    state: Option<UnitState>,
    has_commit: bool,
    last_commit_at: Option<Instant>,
    repairs: Vec<(Repair, oneshot::Sender<Result<()>>)>,
}

impl Requests {
    /// Asks a connector's tasks on this worker to commit after their current poll.
    pub fn request_commit(&self, connector: &ConnectorName) {
        for (_, requests) in self.units_of(connector) {
            requests.request_commit();
        }
    }

    /// Asks the instance of a connector for this many tasks. Returns `false` if that run is not on this worker.
    pub fn request_tasks(&self, connector: &ConnectorName, epoch: Epoch, tasks: u32) -> bool {
        let units = self.lock();
        let instance = units.get(&UnitId::Connector(connector.clone()));
        let current = instance.filter(|(running, _)| *running == epoch);
        let Some(requests) = current.and_then(|(_, requests)| requests.upgrade()) else {
            return false;
        };

        requests.task_count.send_replace(Some(tasks));
        true
    }

    /// Passes a repair to a source's first task on this worker, after its current poll. Dropping the future withdraws
    /// the repair, unless the task already has it.
    ///
    /// # Errors
    /// If no task is running here, or the task rejects the repair.
    pub async fn repair(&self, connector: &ConnectorName, repair: Repair) -> Result<()> {
        let task = self
            .first_task(connector)
            .ok_or_else(|| not_running(UnitState::Unassigned))?;
        let outcome = task.queue_repair(repair)?;
        // Release the queue, so that the wait ends if the task does.
        drop(task);

        outcome
            .await
            .unwrap_or_else(|_| Err(not_running(UnitState::Unassigned)))
    }

    /// Registers a starting unit, until the returned value is dropped.
    pub(crate) fn register(&self, spec: &UnitSpec) -> Arc<UnitRequests> {
        let requests = Arc::new(UnitRequests::default());
        if let Some(run) = &spec.run {
            requests.catch_up.expect(run.number);
        }

        let mut units = self.lock();
        units.retain(|_, (_, known)| known.strong_count() > 0);
        units.insert(spec.unit.clone(), (spec.epoch, Arc::downgrade(&requests)));
        requests
    }

    fn first_task(&self, connector: &ConnectorName) -> Option<Arc<UnitRequests>> {
        let units = self.units_of(connector).into_iter();
        let tasks = units.filter(|(unit, _)| unit.task_number().is_some());
        let (_, requests) = tasks.min_by_key(|(unit, _)| unit.task_number())?;
        Some(requests)
    }

    fn units_of(&self, connector: &ConnectorName) -> Vec<(UnitId, Arc<UnitRequests>)> {
        let units = self.lock();
        let own = units
            .iter()
            .filter(|(unit, _)| unit.connector_name() == connector);
        own.filter_map(|(unit, (_, requests))| Some((unit.clone(), requests.upgrade()?)))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, (Epoch, Weak<UnitRequests>)>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UnitRequests {
    /// Records the unit's state, because only a running task takes repairs.
    pub(crate) fn set_state(&self, state: UnitState) {
        self.lock().state = Some(state);
    }

    fn queue_repair(&self, repair: Repair) -> Result<oneshot::Receiver<Result<()>>> {
        let mut pending = self.lock();
        let state = pending.state.unwrap_or(UnitState::Unassigned);
        if state != UnitState::Running {
            return Err(not_running(state));
        }

        pending.repairs.retain(|(_, answer)| !answer.is_closed());
        if pending.repairs.len() >= MAX_REPAIRS {
            return Err(ConnectorError::retriable(
                "the source task has not taken its earlier repairs yet; try again later",
            ));
        }

        let (answer, outcome) = oneshot::channel();
        pending.repairs.push((repair, answer));
        self.arrived.notify_one();
        Ok(outcome)
    }

    pub(crate) fn request_commit(&self) {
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
