//! The progress of a connector's units in a run, as the control plane requests it.

use towpath_types::{ConnectorName, Epoch, UnitId};

use super::Diagnostics;
use crate::requests::RunGoal;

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
        self.monitors(connector)
            .iter()
            .filter_map(|monitor| monitor.check_run(goal))
            .collect()
    }
}
