//! The JSON of `GET /load` and `GET /connectors/{name}/load`, which Kafka Connect does not have.

use serde::Serialize;
use towpath_types::{ConnectorKind, UnitState};
use towpath_wire::v1;

#[derive(Debug, Serialize)]
pub(super) struct Load<'a> {
    connectors: Vec<ConnectorLoad<'a>>,
    workers: Vec<WorkerLoad<'a>>,
}

#[derive(Debug, Serialize)]
pub(super) struct ConnectorLoad<'a> {
    name: &'a str,
    r#type: Option<&'static str>,
    /// The state of the connector instance.
    state: &'static str,
    worker: &'a str,
    tasks: Vec<ConnectorTask<'a>>,
    /// The consumer group lag of a sink without a running task.
    committed_lag: Option<u64>,
}

#[derive(Debug, Serialize)]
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

#[derive(Debug, Serialize)]
struct TaskLoad {
    records_in: u64,
    records_out: u64,
    in_per_second: f64,
    out_per_second: f64,
    errors: u64,
    retries: u64,
    lag: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct WorkerLoad<'a> {
    name: &'a str,
    version: &'a str,
    state: Option<&'static str>,
    units: u32,
    /// `null` if the worker did not report it; `problem` gives the reason.
    process: Option<ProcessLoad>,
    problem: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct ProcessLoad {
    uptime_ms: u64,
    memory_bytes: Option<u64>,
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

pub(super) fn type_of(connector: &v1::ConnectorLoad) -> Option<&'static str> {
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
