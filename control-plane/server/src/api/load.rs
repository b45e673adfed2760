//! The load of tasks and workers. The overview sums it over each connector's tasks, so that it is small enough to poll.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use towpath_types::{ConnectorKind, UnitState};
use towpath_wire::v1;

use super::operation::{Answer, Call, Operation};
use crate::guard::Need;
use crate::guard::Role::Viewer;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .grpc("Monitoring/GetLoad")
            .rest("GET /load", "getLoad", load)
            .summary("Get the load of every task and worker")
            .not_in_kafka_connect()
            .returns::<Load<'_>>(
                200,
                "The connectors and workers that the caller may view, sorted by name.",
            ),
        Operation::new("connector.status", Need::Connector(Viewer))
            .rest("GET /connectors/{name}/load", "getConnectorLoad", connector_load)
            .summary("Get the load of a connector's tasks")
            .not_in_kafka_connect()
            .returns::<ConnectorLoad<'_>>(200, "The connector's entry in `/load`."),
        Operation::new("connector.list", Need::Anywhere(Viewer))
            .rest("GET /overview", "getOverview", overview)
            .summary("Get the total load of each connector")
            .not_in_kafka_connect()
            .returns::<Overview<'_>>(
                200,
                "The connectors and workers that the caller may view, sorted by name.",
            ),
    ]
}

async fn load(call: Call) -> Answer {
    Ok(reply::ok(&Load::from(&call.app.load().await?)))
}

async fn connector_load(call: Call) -> Answer {
    let load = call.app.connector_load(&call.name).await?;
    Ok(reply::ok(&ConnectorLoad::from(&load)))
}

async fn overview(call: Call) -> Answer {
    Ok(reply::ok(&Overview::from(&call.app.load().await?)))
}

#[derive(Debug, Serialize, JsonSchema)]
struct Load<'a> {
    connectors: Vec<ConnectorLoad<'a>>,
    workers: Vec<WorkerLoad<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct ConnectorLoad<'a> {
    name: &'a str,
    #[schemars(extend("enum" = ["source", "sink", null]))]
    r#type: Option<&'static str>,
    /// The state of the connector instance.
    state: &'static str,
    worker: &'a str,
    tasks: Vec<ConnectorTask<'a>>,
    /// The consumer group lag of a sink without a running task.
    committed_lag: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct ConnectorTask<'a> {
    task: u32,
    state: &'static str,
    worker: &'a str,
    /// `null` if the worker did not report it.
    load: Option<TaskLoad>,
    /// The task is RUNNING, but is waiting for Kafka or for its external system.
    is_waiting: bool,
    /// The task is RUNNING, but has skipped every recent record.
    is_skipping: bool,
}

/// Totals since the task was assigned to its worker, and rates over about the last minute.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct TaskLoad {
    records_in: u64,
    records_out: u64,
    in_per_second: f64,
    out_per_second: f64,
    /// Records that could not be processed.
    errors: u64,
    retries: u64,
    /// Records that a sink still has to read.
    lag: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct WorkerLoad<'a> {
    name: &'a str,
    version: &'a str,
    #[schemars(extend("enum" = ["LIVE", "SILENT", "DRAINING", "LOST", null]))]
    state: Option<&'static str>,
    units: u32,
    /// `null` if the worker did not report it; `problem` gives the reason.
    process: Option<ProcessLoad>,
    problem: Option<&'a str>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct ProcessLoad {
    uptime_ms: u64,
    memory_bytes: Option<u64>,
    /// CPU time since the process started.
    cpu_ms: Option<u64>,
}

impl<'a> From<&'a v1::Load> for Load<'a> {
    fn from(load: &'a v1::Load) -> Self {
        Self {
            connectors: load.connectors.iter().map(Into::into).collect(),
            workers: load.workers.iter().map(Into::into).collect(),
        }
    }
}

impl<'a> From<&'a v1::ConnectorLoad> for ConnectorLoad<'a> {
    fn from(connector: &'a v1::ConnectorLoad) -> Self {
        let task = |task: &'a v1::ConnectorTask| ConnectorTask {
            task: task.task,
            state: UnitState::from(task.state()).as_str(),
            worker: &task.worker,
            load: task.load.as_ref().map(Into::into),
            is_waiting: task.is_waiting,
            is_skipping: task.is_skipping,
        };
        Self {
            name: &connector.name,
            r#type: type_of(connector),
            state: UnitState::from(connector.state()).as_str(),
            worker: &connector.worker,
            tasks: connector.tasks.iter().map(task).collect(),
            committed_lag: connector.committed_lag,
        }
    }
}

fn type_of(connector: &v1::ConnectorLoad) -> Option<&'static str> {
    match connector.kind() {
        v1::ConnectorKind::Unspecified => None,
        v1::ConnectorKind::Source => Some(ConnectorKind::Source.as_str()),
        v1::ConnectorKind::Sink => Some(ConnectorKind::Sink.as_str()),
    }
}

impl From<&v1::TaskLoad> for TaskLoad {
    fn from(load: &v1::TaskLoad) -> Self {
        Self {
            records_in: load.records_in,
            records_out: load.records_out,
            in_per_second: load.in_per_second,
            out_per_second: load.out_per_second,
            errors: load.errors,
            retries: load.retries,
            lag: load.lag,
        }
    }
}

impl<'a> From<&'a v1::WorkerLoad> for WorkerLoad<'a> {
    fn from(worker: &'a v1::WorkerLoad) -> Self {
        let process = |process: &v1::ProcessLoad| ProcessLoad {
            uptime_ms: process.uptime_ms,
            memory_bytes: process.memory_bytes,
            cpu_ms: process.cpu_ms,
        };
        Self {
            name: &worker.name,
            version: &worker.version,
            state: match worker.state() {
                v1::WorkerState::Unspecified => None,
                v1::WorkerState::Live => Some("LIVE"),
                v1::WorkerState::Silent => Some("SILENT"),
                v1::WorkerState::Draining => Some("DRAINING"),
                v1::WorkerState::Lost => Some("LOST"),
            },
            units: worker.unit_count,
            process: worker.process.as_ref().map(process),
            problem: worker.problem.as_deref(),
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Overview<'a> {
    connectors: Vec<Summary<'a>>,
    workers: Vec<WorkerLoad<'a>>,
}

/// One connector's totals. A number is `null` if no task has reported it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Summary<'a> {
    name: &'a str,
    #[schemars(extend("enum" = ["source", "sink", null]))]
    r#type: Option<&'static str>,
    /// The state of the connector instance.
    state: &'static str,
    /// Task counts by state. Running tasks that are waiting count as `WAITING`, and those that skip every record as
    /// `SKIPPING`.
    tasks: BTreeMap<&'static str, u32>,
    /// Records delivered per second.
    rate: Option<f64>,
    /// Records that a sink still has to read.
    lag: Option<u64>,
    /// Records that could not be processed.
    errors: Option<u64>,
}

impl<'a> From<&'a v1::Load> for Overview<'a> {
    fn from(load: &'a v1::Load) -> Self {
        Self {
            connectors: load.connectors.iter().map(Into::into).collect(),
            workers: load.workers.iter().map(Into::into).collect(),
        }
    }
}

impl<'a> From<&'a v1::ConnectorLoad> for Summary<'a> {
    fn from(connector: &'a v1::ConnectorLoad) -> Self {
        let mut tasks = BTreeMap::new();
        for task in &connector.tasks {
            let state = if task.is_waiting {
                "WAITING"
            } else if task.is_skipping {
                "SKIPPING"
            } else {
                UnitState::from(task.state()).as_str()
            };
            *tasks.entry(state).or_default() += 1;
        }
        let loads = || connector.tasks.iter().filter_map(|task| task.load.as_ref());
        let rate = loads()
            .map(|load| load.out_per_second)
            .reduce(|sum, rate| sum + rate);
        Self {
            name: &connector.name,
            r#type: type_of(connector),
            state: UnitState::from(connector.state()).as_str(),
            tasks,
            rate: rate.map(|rate| (rate * 100.0).round() / 100.0),
            lag: connector
                .committed_lag
                .or_else(|| loads().filter_map(|load| load.lag).reduce(u64::saturating_add)),
            errors: loads().map(|load| load.errors).reduce(u64::saturating_add),
        }
    }
}
