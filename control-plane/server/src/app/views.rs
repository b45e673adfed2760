//! Operation results, before conversion to JSON or protobuf.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_state::{ClusterState, ConnectorInfo, ConnectorStatus, UnitStatus, WithoutKafka};
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Implementation, Revision, TargetState, TaskNumber, UnitId,
    UnitState, WorkerId,
};

use crate::losses::task_trace;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ConnectorView {
    pub(crate) name: ConnectorName,
    pub(crate) config: Arc<ConnectorConfig>,
    pub(crate) task_count: u32,
    pub(crate) kind: ConnectorKind,
    pub(crate) target: TargetState,
    pub(crate) user_state: TargetState,
    pub(crate) revision: Revision,
}

impl ConnectorView {
    /// Returns the user's state if a schedule or a run has set another target state.
    pub(crate) fn overridden_user_state(&self) -> Option<TargetState> {
        (self.user_state != self.target).then_some(self.user_state)
    }
}

impl From<ConnectorInfo<'_>> for ConnectorView {
    fn from(info: ConnectorInfo<'_>) -> Self {
        Self {
            name: info.name.clone(),
            config: Arc::clone(info.config),
            task_count: info.task_count,
            kind: info.kind,
            target: info.target,
            user_state: info.user_state,
            revision: info.config_revision,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StatusView {
    pub(crate) name: ConnectorName,
    pub(crate) connector: UnitStatus,
    pub(crate) tasks: Vec<(TaskNumber, UnitStatus)>,
    pub(crate) kind: ConnectorKind,
    pub(crate) implementation: Option<Implementation>,
}

impl From<ConnectorStatus<'_>> for StatusView {
    fn from(status: ConnectorStatus<'_>) -> Self {
        let tasks = status
            .tasks
            .into_iter()
            .map(|(number, status)| (number, status.clone()));
        Self {
            name: status.name.clone(),
            connector: status.connector.clone(),
            tasks: tasks.collect(),
            kind: status.kind,
            implementation: None,
        }
    }
}

impl StatusView {
    /// Returns `None` for an unknown connector, or a new one that has not reported yet. A connector that no worker can
    /// run still gets a status, which gives the reason.
    pub(crate) fn from_state(state: &ClusterState, name: &str, without_kafka: &WithoutKafka) -> Option<Self> {
        let connector = state.connector(name)?;
        let obstacle = || state.obstacle_given(connector, None, without_kafka);
        let mut view = match state.status(name) {
            Some(status) => Self::from(status),
            None => obstacle().and_then(|_| Self::never_run(state, name))?,
        };
        view.implementation = shown_implementation(state, name);

        for (number, task) in &mut view.tasks {
            if matches!(task.state, UnitState::Running | UnitState::Paused)
                && let Some(loss) = task_trace(connector, *number)
            {
                let lines = task
                    .trace
                    .as_deref()
                    .map(str::trim_end)
                    .into_iter()
                    .chain([loss.as_str()]);
                task.trace = Some(lines.collect::<Vec<_>>().join("\n").into());
            }
        }

        let is_idle = |status: &UnitStatus| status.state == UnitState::Unassigned;
        let is_waiting = is_idle(&view.connector)
            || view.tasks.len() < connector.tasks.len()
            || view.tasks.iter().any(|(_, task)| is_idle(task));
        if is_waiting && let Some(obstacle) = obstacle() {
            let tasks = (0..).map(TaskNumber).zip(&connector.tasks);
            let unplaced = tasks.filter(|(_, task)| task.unit.status.is_none() && task.unit.holder.is_none());
            view.tasks
                .extend(unplaced.map(|(number, _)| (number, never_assigned())));
            view.tasks.sort_by_key(|(number, _)| *number);
            view.explain(&obstacle.to_string());
        }
        Some(view)
    }

    fn never_run(state: &ClusterState, name: &str) -> Option<Self> {
        let info = state.connector_info(name)?;
        Some(Self {
            name: info.name.clone(),
            connector: never_assigned(),
            tasks: Vec::new(),
            kind: info.kind,
            implementation: None,
        })
    }

    /// Sets `reason` as the trace of every UNASSIGNED unit.
    fn explain(&mut self, reason: &str) {
        let units = std::iter::once(&mut self.connector).chain(self.tasks.iter_mut().map(|(_, task)| task));
        for unit in units.filter(|unit| unit.state == UnitState::Unassigned) {
            unit.trace = Some(reason.into());
        }
    }

    /// Shows the units of the `overdue` workers as UNASSIGNED, because their leases have expired.
    pub(crate) fn without(mut self, overdue: &BTreeSet<WorkerId>, state: &ClusterState) -> Self {
        if !overdue.is_empty() {
            hide(
                &mut self.connector,
                overdue,
                state,
                &UnitId::Connector(self.name.clone()),
            );
            for (number, task) in &mut self.tasks {
                hide(task, overdue, state, &UnitId::Task(self.name.clone(), *number));
            }
        }
        self
    }

    /// Shows these units as RESTARTING. They keep the version and trace of the previous run.
    pub(super) fn show_restarting(&mut self, units: &[UnitId]) {
        for unit in units {
            match unit.task_number() {
                None => self.connector.state = UnitState::Restarting,
                Some(number) => {
                    let task = self.tasks.iter_mut().find(|(task, _)| *task == number);
                    task.into_iter()
                        .for_each(|(_, status)| status.state = UnitState::Restarting);
                }
            }
        }
    }
}

fn never_assigned() -> UnitStatus {
    UnitStatus {
        state: UnitState::Unassigned,
        worker_id: "".into(),
        version: None,
        trace: None,
    }
}

/// Returns whether the connector runs natively or in Java, but only if its worker has the class in both forms.
/// Otherwise the field is omitted, so that the status matches Kafka Connect's.
fn shown_implementation(state: &ClusterState, name: &str) -> Option<Implementation> {
    let connector = state.connector(name)?;
    let worker = state.workers().get(&connector.unit.holder.as_ref()?.worker)?;
    let has_both = Implementation::ALL
        .iter()
        .all(|one| worker.has_connector(connector.class(), *one));
    connector.implementation.filter(|_| has_both)
}

/// Shows the unit as UNASSIGNED if its worker's lease has expired, because its real state is unknown.
fn hide(status: &mut UnitStatus, overdue: &BTreeSet<WorkerId>, state: &ClusterState, unit: &UnitId) {
    if state.owner_of(unit).is_some_and(|owner| overdue.contains(owner)) {
        status.state = UnitState::Unassigned;
        status.trace = None;
    }
}

#[derive(Debug, Clone)]
pub(crate) struct TasksView {
    pub(crate) connector: ConnectorName,
    pub(crate) configs: Vec<Arc<ConnectorConfig>>,
}

/// Which parts of a connector a list shows.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Expansion {
    pub(crate) info: bool,
    pub(crate) status: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ListedConnector {
    pub(crate) name: ConnectorName,
    pub(crate) info: Option<ConnectorView>,
    pub(crate) status: Option<StatusView>,
}

impl ListedConnector {
    pub(crate) fn from_state(
        state: &ClusterState,
        name: &ConnectorName,
        expansion: Expansion,
        without_kafka: &WithoutKafka,
    ) -> Self {
        let info = expansion
            .info
            .then(|| state.connector_info(name.as_str()))
            .flatten();
        let status = expansion
            .status
            .then(|| StatusView::from_state(state, name.as_str(), without_kafka))
            .flatten();
        Self {
            name: name.clone(),
            info: info.map(Into::into),
            status,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use towpath_state::{Assignment, Change, Expect, Plugin, Registration, Replaces, Reporter, UnitReport};
    use towpath_types::{Epoch, PluginKind, SessionId};

    use super::*;

    /// Builds a state with a connector that a worker has reported as RUNNING.
    fn running(name: &ConnectorName, worker: &WorkerId) -> ClusterState {
        let mut state = ClusterState::new();
        let session = SessionId::new("s");
        let plugin = Plugin {
            class: "FileSource".to_owned(),
            aliases: Vec::new(),
            kind: PluginKind::Source,
            version: String::new(),
            implementation: None,
            has_ordered_copies: false,
        };

        let unit = UnitId::Connector(name.clone());
        let report = |epoch| UnitReport {
            unit: unit.clone(),
            epoch,
            state: UnitState::Running,
            trace: None,
            version: None,
        };
        let config: ConnectorConfig = [("connector.class", "FileSource")].into_iter().collect();
        let changes = [
            Change::RegisterWorker(Registration {
                worker: worker.clone(),
                session: session.clone(),
                resumes: None,
                process: None,
                replaces: Replaces::default(),
                address: "w:8083".to_owned(),
                version: String::new(),
                labels: BTreeMap::new(),
                plugins: vec![plugin],
                held: Vec::new(),
            }),
            Change::PutConnector {
                name: name.clone(),
                config: Arc::new(config),
                kind: ConnectorKind::Source,
                expect: Expect::Any,
                initial_state: TargetState::Running,
                implementation: None,
                user_state: None,
                difference: None,
            },
            Change::AssignUnits {
                assignments: vec![Assignment {
                    unit: unit.clone(),
                    worker: worker.clone(),
                }],
            },
        ];
        for change in changes {
            state.apply(&change).unwrap();
        }

        let from = Reporter {
            worker: worker.clone(),
            session,
        };
        for epoch in 0..10 {
            let reports = vec![report(Epoch(epoch))];
            let from = from.clone();
            state.apply(&Change::ReportUnitStates { from, reports }).unwrap();
        }
        state
    }

    #[test]
    fn units_of_a_worker_with_an_expired_lease_are_shown_as_unassigned() {
        let name = ConnectorName::new("orders").unwrap();
        let worker = WorkerId::new("w");
        let state = running(&name, &worker);
        let shown = |overdue: &[WorkerId]| {
            let status = StatusView::from_state(&state, "orders", &WithoutKafka::new()).unwrap();
            let overdue = overdue.iter().cloned().collect();
            status.without(&overdue, &state).connector.state
        };
        assert_eq!(shown(&[]), UnitState::Running);
        assert_eq!(shown(&[WorkerId::new("other")]), UnitState::Running);
        assert_eq!(shown(&[worker]), UnitState::Unassigned);
    }
}
