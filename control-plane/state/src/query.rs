//! Read-only queries: API responses and worker assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Epoch, Revision, TargetState, TaskNumber, UnitId,
    UnitState, WorkerId,
};

use crate::{
    ApplyError, ClusterState, Connector, KafkaOffsets, LoggerSetting, SourceOffset, SourceOffsets,
    SourcePartition, Task, Unit, UnitStatus, Worker,
};

#[derive(Debug, Clone, Copy)]
pub struct ConnectorInfo<'a> {
    pub name: &'a ConnectorName,
    pub config: &'a Arc<ConnectorConfig>,
    /// The configuration's revision, for use in `Expect::ConfigRevision`.
    pub config_revision: Revision,
    pub kind: ConnectorKind,
    pub target: TargetState,
    pub user_state: TargetState,
    /// The number of tasks. Tasks are numbered from 0.
    pub task_count: u32,
}

#[derive(Debug, Clone)]
pub struct ConnectorStatus<'a> {
    pub name: &'a ConnectorName,
    pub connector: &'a UnitStatus,
    /// The tasks that have reported, by number.
    pub tasks: Vec<(TaskNumber, &'a UnitStatus)>,
    pub kind: ConnectorKind,
}

/// A unit that a worker must run. It owns its data, so it can be sent without borrowing the state.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredUnit {
    pub unit: UnitId,
    /// The epoch of the run. When it changes, the worker stops the old run and then starts a new one.
    pub epoch: Epoch,
    pub kind: ConnectorKind,
    /// The connector configuration, even if the unit is a task.
    pub config: Arc<ConnectorConfig>,
    pub config_revision: Revision,
    pub target: TargetState,
    /// The task configuration, or `None` for a connector instance.
    pub task_config: Option<Arc<ConnectorConfig>>,
    /// The zombie tasks to fence before this task starts. Set for a source task until any task of the current set has
    /// run.
    pub fence: Option<FenceOrder>,
    /// For the instance of an autoscaled sink, the number of tasks to generate instead of `tasks.max`.
    pub task_count: Option<u32>,
}

/// An order to fence zombie tasks. Before a new task set runs, tasks of earlier sets on disconnected workers must be
/// prevented from writing, if their system supports that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FenceOrder {
    pub task_set: Epoch,
    /// Fence the tasks numbered below this value.
    pub below: u32,
}

/// A unit that a worker must stop, and then confirm with this epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    pub unit: UnitId,
    pub epoch: Epoch,
}

impl ClusterState {
    /// Returns the names of all connectors, sorted.
    pub fn list(&self) -> impl ExactSizeIterator<Item = &ConnectorName> {
        self.tables.connectors.keys()
    }

    pub fn connector(&self, name: &str) -> Option<&Connector> {
        self.tables.connectors.get(name)
    }

    pub fn connector_info(&self, name: &str) -> Option<ConnectorInfo<'_>> {
        let (name, connector) = self.tables.connectors.get_key_value(name)?;
        Some(ConnectorInfo {
            name,
            config: &connector.config,
            config_revision: connector.config_revision,
            kind: connector.kind,
            target: connector.target,
            user_state: connector.user_state(),
            task_count: u32::try_from(connector.tasks.len()).expect("task numbers are 32 bits wide"),
        })
    }

    /// Returns `None` if the connector is unknown or its instance has not reported yet.
    pub fn status(&self, name: &str) -> Option<ConnectorStatus<'_>> {
        let (name, connector) = self.tables.connectors.get_key_value(name)?;
        let tasks = (0..).map(TaskNumber).zip(&connector.tasks);
        Some(ConnectorStatus {
            name,
            connector: connector.unit.status.as_ref()?,
            tasks: tasks
                .filter_map(|(number, task)| Some((number, task.unit.status.as_ref()?)))
                .collect(),
            kind: connector.kind,
        })
    }

    pub fn task_status(&self, name: &str, number: TaskNumber) -> Option<&UnitStatus> {
        self.connector(name)?
            .tasks
            .get(number.get() as usize)?
            .unit
            .status
            .as_ref()
    }

    /// Returns the task configurations, ordered by task number.
    pub fn task_configs(&self, name: &str) -> Option<impl ExactSizeIterator<Item = &Arc<ConnectorConfig>>> {
        Some(self.connector(name)?.tasks.iter().map(|task| &task.config))
    }

    /// Returns the active topics, or `None` for an unknown connector.
    pub fn topics(&self, name: &str) -> Option<&BTreeSet<String>> {
        self.connector(name).map(|connector| &connector.topics)
    }

    /// Returns the offsets that the API lists, which excludes the null partition. Offsets remain after their connector
    /// is deleted.
    pub fn offsets(&self, name: &str) -> impl Iterator<Item = (&SourcePartition, &SourceOffset)> {
        self.source_offsets(name)
            .into_iter()
            .flatten()
            .filter(|(partition, _)| !partition.is_null())
    }

    /// Returns the offsets that a task can read, including the null partition.
    pub fn source_offsets(&self, name: &str) -> Option<&SourceOffsets> {
        self.tables.offsets.get(name)
    }

    /// Returns which Kafka topics hold the connector's source offsets. `None` if it has never stored offsets in Kafka.
    pub fn kafka_offsets(&self, name: &str) -> Option<&KafkaOffsets> {
        self.tables.in_kafka.get(name)
    }

    /// Checks that the connector is fully stopped, so that its offsets may be changed. A task that is still stopping
    /// could overwrite the user's change with its last commit.
    ///
    /// # Errors
    /// When the offsets cannot be altered or reset now.
    pub fn check_offsets_can_change(&self, name: &ConnectorName) -> Result<(), ApplyError> {
        let Some(connector) = self.tables.connectors.get(name) else {
            return Err(ApplyError::ConnectorNotFound {
                connector: name.clone(),
            });
        };
        if connector.target != TargetState::Stopped || !connector.tasks.is_empty() {
            return Err(ApplyError::NotStopped {
                connector: name.clone(),
            });
        }
        let units = self.tables.leaving.range(UnitId::Connector(name.clone())..);
        let mut of_connector = units
            .map(|(unit, _)| unit)
            .take_while(|unit| unit.connector_name() == name);
        match of_connector.find(|unit| unit.task_number().is_some()) {
            Some(unit) => Err(ApplyError::StillStopping { unit: unit.clone() }),
            None => Ok(()),
        }
    }

    /// Returns how many task numbers to fence: any task with a lower number may still run on a disconnected worker.
    pub fn task_numbers_in_use(&self, name: &str) -> u32 {
        let of_connector = self.connector(name).map_or(0, |connector| {
            // Count the current tasks too, because snapshots written before `most_tasks` existed lack that field.
            let present = u32::try_from(connector.tasks.len()).expect("task numbers are 32 bits wide");
            connector.most_tasks.max(present)
        });
        // Include the task count stored with the Kafka offsets, the only count that survives deleting and recreating
        // the connector.
        let in_kafka = self.kafka_offsets(name).map_or(0, |offsets| offsets.tasks);
        of_connector.max(in_kafka)
    }

    pub fn workers(&self) -> &BTreeMap<WorkerId, Worker> {
        &self.tables.workers
    }

    /// Returns `None` if the unit does not exist.
    pub fn unit(&self, id: &UnitId) -> Option<&Unit> {
        self.tables.unit(id)
    }

    pub fn owner_of(&self, id: &UnitId) -> Option<&WorkerId> {
        self.tables.unit(id)?.holder.as_ref().map(|holder| &holder.worker)
    }

    /// Returns the revoked units whose stop has not been confirmed yet.
    pub fn leaving(&self) -> impl ExactSizeIterator<Item = (&UnitId, &WorkerId)> {
        self.tables
            .leaving
            .iter()
            .map(|(unit, leaving)| (unit, &leaving.worker))
    }

    pub fn loggers(&self) -> &BTreeMap<String, LoggerSetting> {
        &self.tables.loggers
    }

    /// Returns the ids of the units assigned to the worker.
    pub fn units_of(&self, worker: &WorkerId) -> &BTreeSet<UnitId> {
        self.index.held(worker)
    }

    /// Returns the worker's complete assignment.
    pub fn desired_units(&self, worker: &WorkerId) -> Vec<DesiredUnit> {
        // Cache the lookup per connector, because it scans all tasks. A connector's units are adjacent in the index.
        let mut last: Option<(&ConnectorName, Option<FenceOrder>, Arc<ConnectorConfig>)> = None;
        let units = self.index.held(worker).iter().map(|id| {
            let name = id.connector_name();
            let (fence, config) = match last.take() {
                Some((known, fence, config)) if known == name => (fence, config),
                _ => (
                    self.fence_of(name),
                    self.tables.connectors[name].config_for_workers(),
                ),
            };
            last = Some((name, fence, Arc::clone(&config)));
            self.desired_unit(id, fence, config)
        });
        units.collect()
    }

    fn fence_of(&self, name: &ConnectorName) -> Option<FenceOrder> {
        let connector = &self.tables.connectors[name];
        is_fence_due(connector).then(|| FenceOrder {
            task_set: connector.task_set,
            below: self.task_numbers_in_use(name.as_str()),
        })
    }

    fn desired_unit(
        &self,
        id: &UnitId,
        fence: Option<FenceOrder>,
        config: Arc<ConnectorConfig>,
    ) -> DesiredUnit {
        let connector = &self.tables.connectors[id.connector_name()];
        let task = id
            .task_number()
            .map(|number| &connector.tasks[number.get() as usize]);
        DesiredUnit {
            unit: id.clone(),
            epoch: task.map_or(&connector.unit, |task| &task.unit).epoch,
            kind: connector.kind,
            config,
            config_revision: connector.config_revision,
            target: connector.target,
            task_config: task.map(|task| connector.task_config_for_workers(task)),
            fence: fence.filter(|_| task.is_some()),
            task_count: task.map_or_else(|| connector.autoscaled_tasks(), |_| None),
        }
    }

    /// Returns the units that the worker must still stop and confirm.
    pub fn releases(&self, worker: &WorkerId) -> Vec<Release> {
        let units = self.index.leaving(worker).iter();
        units
            .map(|unit| Release {
                unit: unit.clone(),
                epoch: self.tables.leaving[unit].release,
            })
            .collect()
    }

    /// Returns the revision at which this worker's `desired_units` or `releases` last changed. A node that has just
    /// loaded a snapshot may return a later revision than other nodes.
    pub fn assignment_revision(&self, worker: &WorkerId) -> Revision {
        self.index.changed(worker)
    }
}

/// Whether fencing is still needed. A task that has reported running has already fenced the earlier sets.
fn is_fence_due(connector: &Connector) -> bool {
    let has_run = |task: &Task| {
        task.unit
            .status
            .as_ref()
            .is_some_and(|status| matches!(status.state, UnitState::Running | UnitState::Paused))
    };
    connector.kind == ConnectorKind::Source && !connector.tasks.iter().any(has_run)
}
