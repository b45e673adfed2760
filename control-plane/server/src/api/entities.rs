//! The JSON of connectors, tasks and their states. Fields are in the order in which Kafka Connect sends them.

use schemars::JsonSchema;
use serde::Serialize;
use towpath_state::UnitStatus;
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, Implementation, UnitState};

use crate::app;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ConnectorTaskId<'a> {
    #[schemars(with = "String")]
    connector: &'a ConnectorName,
    task: u32,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ConnectorInfo<'a> {
    #[schemars(with = "String")]
    name: &'a ConnectorName,
    #[schemars(with = "Config")]
    config: &'a ConnectorConfig,
    tasks: Vec<ConnectorTaskId<'a>>,
    #[schemars(with = "String", extend("enum" = ["source", "sink", "unknown"]))]
    r#type: ConnectorKind,
}

impl<'a> From<&'a app::ConnectorView> for ConnectorInfo<'a> {
    fn from(view: &'a app::ConnectorView) -> Self {
        let tasks = (0..view.task_count).map(|task| ConnectorTaskId {
            connector: &view.name,
            task,
        });
        Self {
            name: &view.name,
            config: &view.config,
            tasks: tasks.collect(),
            r#type: view.kind,
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct TaskInfo<'a> {
    id: ConnectorTaskId<'a>,
    #[schemars(with = "Config")]
    config: &'a ConnectorConfig,
}

pub(super) fn task_infos(view: &app::TasksView) -> Vec<TaskInfo<'_>> {
    let numbered = (0..).zip(&view.configs);
    numbered
        .map(|(task, config)| TaskInfo {
            id: ConnectorTaskId {
                connector: &view.connector,
                task,
            },
            config,
        })
        .collect()
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ConnectorState<'a> {
    #[schemars(with = "String")]
    #[schemars(extend("enum" = ["UNASSIGNED", "RUNNING", "PAUSED", "FAILED", "RESTARTING", "STOPPED"]))]
    state: UnitState,
    worker_id: &'a str,
    /// `null` when the plugin could not be loaded.
    version: Option<&'a str>,
    #[schemars(with = "String")]
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<&'a str>,
}

impl<'a> From<&'a UnitStatus> for ConnectorState<'a> {
    fn from(status: &'a UnitStatus) -> Self {
        Self {
            state: status.state,
            worker_id: &status.worker_id,
            version: status.version.as_deref(),
            trace: status.trace.as_deref(),
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct TaskState<'a> {
    id: u32,
    #[serde(flatten)]
    state: ConnectorState<'a>,
}

impl<'a> TaskState<'a> {
    pub(super) fn new(id: u32, status: &'a UnitStatus) -> Self {
        Self {
            id,
            state: status.into(),
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ConnectorStateInfo<'a> {
    #[schemars(with = "String")]
    name: &'a ConnectorName,
    connector: ConnectorState<'a>,
    tasks: Vec<TaskState<'a>>,
    #[schemars(with = "String", extend("enum" = ["source", "sink", "unknown"]))]
    r#type: ConnectorKind,
    /// Only if the worker has the class both natively and as a JAR. Not in Kafka Connect.
    #[schemars(with = "String", extend("enum" = ["native", "java"]))]
    #[serde(skip_serializing_if = "Option::is_none")]
    implementation: Option<Implementation>,
}

impl<'a> From<&'a app::StatusView> for ConnectorStateInfo<'a> {
    fn from(view: &'a app::StatusView) -> Self {
        let tasks = view
            .tasks
            .iter()
            .map(|(number, status)| TaskState::new(number.get(), status));
        Self {
            name: &view.name,
            connector: (&view.connector).into(),
            tasks: tasks.collect(),
            r#type: view.kind,
            implementation: view.implementation,
        }
    }
}

/// A connector configuration. Numbers and booleans are accepted, and are returned as strings.
#[derive(JsonSchema)]
#[schemars(extend("additionalProperties" = {"type": ["string", "number", "boolean", "null"]}))]
pub(super) struct Config {}
