//! The progress of a connector's units in a run, as the control plane requests it.

use towpath_types::{ConnectorName, Epoch, UnitId, UnitState};

use super::skips::{last_skipped, skip_cause};
use super::waits::Wait;
use super::{Diagnostics, RunGoal, UnitHistory};

#[derive(Clone, Debug)]
pub struct RunProgress {
    pub unit: UnitId,
    pub epoch: Epoch,
    /// Why the unit is not running normally: its state, or the trace of the error that it is retrying.
    pub obstacle: Option<String>,
    /// What a source task is doing. `None` once it has caught up and committed.
    pub source_activity: Option<&'static str>,
    /// The trace of a failure after which the unit is not restarted automatically.
    pub failure: Option<String>,
    pub records_read: u64,
    pub records_written: u64,
    pub records_skipped: u64,
    /// The error of the last skipped record.
    pub skip_cause: Option<String>,
    /// The findings that mean missing data. Those of a source task are from the moment at which it caught up.
    pub missing_input: Option<String>,
    pub commits: u64,
}

impl Diagnostics {
    /// Returns the progress of a connector's units on this worker, and makes its tasks work toward the goal.
    pub fn check_run(&self, connector: &ConnectorName, goal: RunGoal) -> Vec<RunProgress> {
        self.histories(connector)
            .iter()
            .filter_map(|history| history.check_run(goal))
            .collect()
    }
}

impl UnitHistory {
    fn check_run(&self, goal: RunGoal) -> Option<RunProgress> {
        // Read before the findings, which have the loss once this check has ended.
        let is_checking_losses = self.catch_up.is_checking_losses();
        let loss_check =
            is_checking_losses.then(|| "checking for lost records, or reading them again".to_owned());
        // Locked first, so that a failure or restart in between cannot make a temporary failure look final.
        let state = self.lock();
        let (unit_state, is_starting) = {
            let times = self.times();
            (times.state, times.is_starting)
        };
        let last_failure = state.failures.back().map(|failure| failure.message.clone());
        let last_failure = last_failure.filter(|_| unit_state == UnitState::Failed);
        let is_final = state.next_start.is_none() && !is_starting;
        let wait = state.wait.as_ref().map(Wait::to_trace);
        let skip_cause = last_skipped(&state.record_errors).map(skip_cause);
        // Only a source has an idle period.
        let is_source_task = self.unit.task_number().is_some() && !goal.idle.is_zero();
        let missing_data = state
            .observed
            .missing_data(&self.gap_queue, &self.spec.get()?.connector_config)
            .filter(|_| !is_source_task);
        drop(state);
        let not_running = (unit_state != UnitState::Running).then(|| "starting".to_owned());
        // Checked before the counters are read, so that they are final if the task has caught up.
        let source_activity = self.catch_up.check(goal, self.meter.read.get());
        // Checked last, because the leader judges the run by the gaps that it has stored.
        let is_storing = self.gap_queue.is_waiting(&self.unit);
        let storing = is_storing.then(|| "reporting whether data is missing".to_owned());
        Some(RunProgress {
            unit: self.unit.clone(),
            epoch: self.spec.get()?.epoch,
            failure: last_failure.clone().filter(|_| is_final),
            obstacle: last_failure.or(wait).or(not_running).or(loss_check).or(storing),
            source_activity,
            records_read: self.meter.read.get(),
            records_written: (self.meter.delivered.get()).saturating_sub(self.meter.skipped_after_put.get()),
            records_skipped: self.meter.skipped.get(),
            skip_cause,
            missing_input: missing_data.or_else(|| self.catch_up.missing_input(&self.gap_queue)),
            commits: self.meter.commits.get(),
        })
    }
}
