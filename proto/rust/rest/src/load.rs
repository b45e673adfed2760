//! The load of tasks and workers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use towpath_types::{ConnectorKind, UnitState};
use towpath_wire::v1;

use crate::health::STARTING;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    pub connectors: Vec<ConnectorLoad>,
    pub workers: Vec<WorkerLoad>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ConnectorLoad {
    pub name: String,
    #[schemars(extend("enum" = ["source", "sink", null]))]
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// The state of the connector instance.
    pub state: String,
    #[serde(default)]
    #[schemars(!default)]
    pub worker: String,
    pub tasks: Vec<ConnectorTask>,
    /// The consumer group lag of a sink without a running task.
    pub committed_lag: Option<u64>,
    /// A worker is starting the connector instance. Its state is UNASSIGNED until the start has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
    /// The limit in force, in records per second across all tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record_rate_limit: Option<u64>,
    /// The limit in force, in bytes per second across all tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub byte_rate_limit: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ConnectorTask {
    pub task: u32,
    pub state: String,
    pub worker: String,
    /// `null` if the worker did not report it.
    pub load: Option<TaskLoad>,
    /// The task is RUNNING, but is waiting for Kafka or for its external system.
    #[serde(default)]
    #[schemars(!default)]
    pub is_waiting: bool,
    /// The task is RUNNING, but has skipped every recent record.
    #[serde(default)]
    #[schemars(!default)]
    pub is_skipping: bool,
    /// A worker is starting the task. Its state is UNASSIGNED until the start has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
}

/// Totals since the task was assigned to its worker, and rates over the last 10 seconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TaskLoad {
    pub records_in: u64,
    pub records_out: u64,
    pub in_per_second: f64,
    pub out_per_second: f64,
    /// Loaded and changed rows that the sink of an ordered copy has committed. Its records are batches and heartbeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_per_second: Option<f64>,
    /// Records that could not be processed.
    pub errors: u64,
    pub retries: u64,
    /// Records that a sink still has to write.
    pub lag: Option<u64>,
    /// Present if a source task reports its progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<SourceProgress>,
    /// The task has recently waited for its connector's rate limit or the worker's memory budget.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_throttled: bool,
    /// The estimated memory of the records that the task holds, if any. Measured only with a memory budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buffered_bytes: Option<u64>,
    /// Where the task has spent the last 10 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<TimeShares>,
}

/// The shares of a task's time, each from 0 to 1. A step that is still in progress counts too.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TimeShares {
    /// Polling the source, or fetching from Kafka. This includes waiting for records.
    pub read: f64,
    /// In the key, value and header converters.
    pub convert: f64,
    /// In the transforms and their predicates.
    pub transform: f64,
    /// Writing to the sink's target or to Kafka, and committing.
    pub write: f64,
}

/// How far a source task is behind its system. A member is `null` if it is unknown or does not apply.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SourceProgress {
    /// The bytes of the system's log after the position that the task has confirmed, such as a replication slot's lag.
    pub lag_bytes: Option<u64>,
    /// The bytes of log that the system retains for the task.
    pub retained_bytes: Option<u64>,
    /// The snapshot in progress.
    pub snapshot: Option<SnapshotProgress>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SnapshotProgress {
    pub tables_done: u64,
    pub tables: u64,
    pub rows_done: u64,
    /// An estimate, which `rows_done` may exceed.
    pub estimated_rows: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct WorkerLoad {
    pub name: String,
    pub version: String,
    #[schemars(extend("enum" = ["LIVE", "SILENT", "DRAINING", "LOST", null]))]
    pub state: Option<String>,
    pub units: u32,
    /// `null` if the worker did not report it; `problem` gives the reason.
    pub process: Option<ProcessLoad>,
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ProcessLoad {
    pub uptime_ms: u64,
    pub memory_bytes: Option<u64>,
    /// CPU time since the process started.
    pub cpu_ms: Option<u64>,
    /// Present if the worker has a memory budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_budget_bytes: Option<u64>,
    /// The memory is close to the budget, so the tasks buffer less.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_under_memory_pressure: bool,
    /// The usage of the JVMs and other plugin processes, which the other members exclude. Absent if none runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugins: Option<PluginProcessLoad>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PluginProcessLoad {
    /// The number of running processes.
    pub count: u32,
    pub memory_bytes: u64,
    /// CPU time since the worker started, including that of processes that have exited.
    pub cpu_ms: u64,
}

impl ConnectorLoad {
    /// Returns the instance's state as the web UI and `kcctl top` display it.
    pub fn shown_state(&self) -> &str {
        if self.is_starting { STARTING } else { &self.state }
    }
}

impl ConnectorTask {
    /// Returns the state as the web UI and `kcctl top` display it.
    pub fn shown_state(&self) -> &str {
        if self.is_starting {
            STARTING
        } else if self.is_waiting {
            "WAITING"
        } else if self.is_skipping {
            "SKIPPING"
        } else {
            &self.state
        }
    }
}

/// Returns the name of a worker's state, or `None` if the state is unknown.
pub fn worker_state_name(state: v1::WorkerState) -> Option<&'static str> {
    match state {
        v1::WorkerState::Unspecified => None,
        v1::WorkerState::Live => Some("LIVE"),
        v1::WorkerState::Silent => Some("SILENT"),
        v1::WorkerState::Draining => Some("DRAINING"),
        v1::WorkerState::Lost => Some("LOST"),
    }
}

impl From<v1::Load> for Load {
    fn from(load: v1::Load) -> Self {
        Self {
            connectors: load.connectors.into_iter().map(Into::into).collect(),
            workers: load.workers.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<v1::ConnectorLoad> for ConnectorLoad {
    fn from(connector: v1::ConnectorLoad) -> Self {
        let task = |task: v1::ConnectorTask| ConnectorTask {
            task: task.task,
            state: UnitState::from(task.state()).to_string(),
            worker: task.worker,
            load: task.load.map(Into::into),
            is_waiting: task.is_waiting,
            is_skipping: task.is_skipping,
            is_starting: task.is_starting,
        };
        let kind = ConnectorKind::from(connector.kind());
        Self {
            kind: (kind != ConnectorKind::Unknown).then(|| kind.to_string()),
            state: UnitState::from(connector.state()).to_string(),
            name: connector.name,
            worker: connector.worker,
            tasks: connector.tasks.into_iter().map(task).collect(),
            committed_lag: connector.committed_lag,
            is_starting: connector.is_starting,
            record_rate_limit: connector.record_rate_limit,
            byte_rate_limit: connector.byte_rate_limit,
        }
    }
}

impl From<v1::TaskLoad> for TaskLoad {
    fn from(load: v1::TaskLoad) -> Self {
        Self {
            records_in: load.records_in,
            records_out: load.records_out,
            in_per_second: load.in_per_second,
            out_per_second: load.out_per_second,
            rows_per_second: load.rows_per_second,
            errors: load.errors,
            retries: load.retries,
            lag: load.lag,
            progress: load.progress.map(Into::into),
            is_throttled: load.is_throttled,
            buffered_bytes: load.buffered_bytes,
            time: load.time.map(|time| TimeShares {
                read: time.read,
                convert: time.convert,
                transform: time.transform,
                write: time.write,
            }),
        }
    }
}

impl From<v1::SourceProgress> for SourceProgress {
    fn from(progress: v1::SourceProgress) -> Self {
        Self {
            lag_bytes: progress.lag_bytes,
            retained_bytes: progress.retained_bytes,
            snapshot: progress.snapshot.map(|snapshot| SnapshotProgress {
                tables_done: snapshot.tables_done,
                tables: snapshot.tables,
                rows_done: snapshot.rows_done,
                estimated_rows: snapshot.estimated_rows,
            }),
        }
    }
}

impl From<v1::WorkerLoad> for WorkerLoad {
    fn from(worker: v1::WorkerLoad) -> Self {
        let process = |process: v1::ProcessLoad| ProcessLoad {
            uptime_ms: process.uptime_ms,
            memory_bytes: process.memory_bytes,
            cpu_ms: process.cpu_ms,
            memory_budget_bytes: process.memory_budget_bytes,
            is_under_memory_pressure: process.is_under_memory_pressure,
            plugins: process.plugins.map(|plugins| PluginProcessLoad {
                count: plugins.count,
                memory_bytes: plugins.memory_bytes,
                cpu_ms: plugins.cpu_ms,
            }),
        };
        Self {
            state: worker_state_name(worker.state()).map(str::to_owned),
            name: worker.name,
            version: worker.version,
            units: worker.unit_count,
            process: worker.process.map(process),
            problem: worker.problem,
        }
    }
}
