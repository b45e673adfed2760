//! How statuses differ from the units' own states, for tools that know only Kafka Connect's states. Nothing here is
//! stored, so restart policies, runs and placement never see it.
//!
//! Strimzi's operator neither pauses nor resumes a FAILED instance, and ignores a RESTARTING or UNASSIGNED one.
//! Failures are therefore shown on the tasks, and the instance shows its target state.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_state::{ClusterState, Connector, UnitStatus};
use towpath_types::copy::row_key;
use towpath_types::{ConnectorName, Epoch, Revision, TargetState, TaskNumber, UnitState, WorkerId};
use towpath_wire::v1;

use crate::app::StatusView;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Overlay {
    /// Whether `status.failed.after.ms` applies.
    pub(super) is_enabled: bool,
    pub(super) failures: BTreeMap<ConnectorName, Failure>,
    /// The instances that are shown as RUNNING even without `status.failed.after.ms`, because their restart is waiting
    /// for an outage to end.
    pub(super) waiting: BTreeMap<ConnectorName, Epoch>,
    /// The connectors whose verdict has been partial for too long, each with the time at which it became so.
    pub(super) overdue: BTreeMap<ConnectorName, u64>,
    /// The message for each worker that has the setting.
    pub(crate) workers: BTreeMap<WorkerId, v1::WorkerVerdicts>,
}

/// What the user has requested. An edit, a pause or a stop ends a failure immediately.
pub(super) type Intent = (Revision, TargetState);

pub(super) fn intent(connector: &Connector) -> Intent {
    (connector.config_revision, connector.user_state())
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Failure {
    pub(super) intent: Intent,
    /// The tasks that are shown as FAILED. A connector without tasks gets a task 0.
    pub(super) traces: BTreeMap<u32, Arc<str>>,
}

impl Failure {
    /// Gives each affected task its first failing reason.
    pub(super) fn new(connector: &Connector, health: &v1::ConnectorHealth) -> Self {
        let all: Vec<_> = (0..).take(connector.tasks.len().max(1)).collect();
        let mut traces = BTreeMap::new();
        for reason in health
            .reasons
            .iter()
            .filter(|reason| reason.severity() == v1::Severity::Failing)
        {
            let message = row_key::redact(&reason.message);
            let trace: Arc<str> = format!("{message}\n{}", reason.fix).trim_end().into();
            let tasks = if reason.tasks.is_empty() {
                &all
            } else {
                &reason.tasks
            };
            for task in tasks {
                traces.entry(*task).or_insert_with(|| Arc::clone(&trace));
            }
        }

        Self {
            intent: intent(connector),
            traces,
        }
    }
}

impl Overlay {
    pub(crate) fn apply(&self, mut status: StatusView, state: &ClusterState) -> StatusView {
        let Some(connector) = state.connector(status.name.as_str()) else {
            return status;
        };

        let failure = self
            .failures
            .get(&status.name)
            .filter(|failure| failure.intent == intent(connector));
        let shows_target = match status.connector.state {
            UnitState::Restarting => {
                self.is_enabled || self.waiting.get(&status.name) == Some(&connector.unit.epoch)
            }
            UnitState::Unassigned => self.is_enabled,
            UnitState::Failed => failure.is_some(),
            UnitState::Running | UnitState::Paused | UnitState::Stopped => false,
        };

        if shows_target {
            status.connector.state = match connector.target {
                TargetState::Running => UnitState::Running,
                TargetState::Paused => UnitState::Paused,
                TargetState::Stopped => UnitState::Stopped,
            };
        }

        for (&number, trace) in failure.into_iter().flat_map(|failure| &failure.traces) {
            let failed = |unit: &UnitStatus| UnitStatus {
                state: UnitState::Failed,
                trace: Some(Arc::clone(trace)),
                ..unit.clone()
            };
            match status.tasks.binary_search_by_key(&number, |(task, _)| task.get()) {
                // Keep the status of a task that has really failed, because its own trace has more detail.
                Ok(index) if status.tasks[index].1.state == UnitState::Failed => {}
                Ok(index) => status.tasks[index].1 = failed(&status.tasks[index].1),
                Err(index) => status
                    .tasks
                    .insert(index, (TaskNumber(number), failed(&status.connector))),
            }
        }

        status
    }
}
