//! Connector logs and task and worker metrics, in the format of Towpath's REST API. Kafka Connect offers neither.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, SecondsFormat};
use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;
use tonic::Streaming;
use towpath_types::{ConnectorKind, UnitState};
use towpath_wire::v1;
use towpath_wire::v1::monitoring_client::MonitoringClient;

use super::cluster::Cluster;
use super::grpc::{Grpc, MAX_ANSWER_BYTES, map_unsupported};
use super::rest::{ENCODED, Rest, connector_path};
use super::{ApiError, in_millis};

/// How long a REST request waits for a new log line (long polling).
const WAIT_MS: u32 = 5_000;
/// The idle timeout of a gRPC log stream. The server sends a message, possibly empty, at least every ten seconds.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Filters for reading log lines.
#[derive(Debug, Clone)]
pub(crate) struct LogQuery {
    pub(crate) connector: String,
    pub(crate) task: Option<u32>,
    /// Return at most this many of the newest lines.
    pub(crate) tail: Option<u32>,
    pub(crate) max_age: Option<Duration>,
    pub(crate) follow: bool,
    /// The cursors to resume from, taken from [`LogLines::after`].
    pub(crate) after: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct LogLines {
    pub(crate) lines: Vec<LogLine>,
    pub(crate) after: Vec<String>,
    #[serde(default)]
    pub(crate) missing: Vec<MissingLines>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LogLine {
    pub(crate) time: Option<String>,
    pub(crate) level: String,
    pub(crate) worker: String,
    /// The task number, or `None` for the connector instance.
    pub(crate) task: Option<u32>,
    pub(crate) target: String,
    pub(crate) message: String,
    pub(crate) fields: Map<String, Value>,
}

/// A worker whose log lines are partly or completely unavailable.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct MissingLines {
    pub(crate) worker: String,
    pub(crate) reason: String,
}

/// A stream of log lines.
#[async_trait(?Send)]
pub(crate) trait LogFeed {
    /// Returns the next batch, which may be empty, or `None` at the end. Waits for new lines if the query has `follow`
    /// set.
    async fn next(&mut self) -> Result<Option<LogLines>, ApiError>;
}

#[derive(Debug, Deserialize)]
pub(crate) struct Load {
    pub(crate) connectors: Vec<ConnectorLoad>,
    pub(crate) workers: Vec<WorkerLoad>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ConnectorLoad {
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    pub(crate) state: String,
    pub(crate) tasks: Vec<ConnectorTask>,
    /// The lag of a sink's committed offsets. Set when the sink has no running task.
    pub(crate) committed_lag: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ConnectorTask {
    pub(crate) task: u32,
    pub(crate) state: String,
    pub(crate) worker: String,
    /// `None` if the worker did not report the task's load.
    pub(crate) load: Option<TaskLoad>,
    /// The task is RUNNING, but is waiting for Kafka or for the external system.
    #[serde(default)]
    pub(crate) is_waiting: bool,
    /// The task is RUNNING, but has skipped every recent record.
    #[serde(default)]
    pub(crate) is_skipping: bool,
}

impl ConnectorTask {
    /// Returns the state as the web UI displays it.
    pub(crate) fn shown_state(&self) -> &str {
        if self.is_waiting {
            "WAITING"
        } else if self.is_skipping {
            "SKIPPING"
        } else {
            &self.state
        }
    }
}

/// Totals since the task started on its worker, and rates over about the last minute.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct TaskLoad {
    pub(crate) records_in: u64,
    pub(crate) records_out: u64,
    pub(crate) in_per_second: f64,
    pub(crate) out_per_second: f64,
    pub(crate) errors: u64,
    pub(crate) retries: u64,
    pub(crate) lag: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct WorkerLoad {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) state: Option<String>,
    pub(crate) units: u32,
    /// `None` if the worker did not report its load; `problem` then has the reason.
    pub(crate) process: Option<ProcessLoad>,
    pub(crate) problem: Option<String>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct ProcessLoad {
    pub(crate) uptime_ms: u64,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) cpu_ms: Option<u64>,
}

struct RestLogs<'a> {
    rest: &'a Rest,
    query: LogQuery,
    /// When the first response arrived.
    begun: Option<Instant>,
}

struct GrpcLogs<'a> {
    grpc: &'a Grpc,
    lines: Streaming<v1::LogLines>,
}

impl Cluster {
    /// Reads the workers' log lines for a connector.
    pub(crate) async fn logs(&self, query: LogQuery) -> Result<Box<dyn LogFeed + '_>, ApiError> {
        match self {
            Self::Rest(rest) => Ok(Box::new(RestLogs {
                rest,
                query,
                begun: None,
            })),
            Self::Grpc(grpc) => {
                let request = v1::ReadLogsRequest {
                    connector: query.connector,
                    task: query.task,
                    tail: query.tail,
                    max_age_ms: query.max_age.map(in_millis),
                    follow: query.follow,
                    read: query.after.iter().filter_map(|after| position(after)).collect(),
                };
                let lines = grpc.ask(request, async |r| {
                    MonitoringClient::new(grpc.channel()).read_logs(r).await
                });
                Ok(Box::new(GrpcLogs {
                    grpc,
                    lines: lines.await.map_err(|error| map_unsupported(error, LOG_LINES))?,
                }))
            }
        }
    }

    /// Returns the throughput of every task and the resource usage of every worker.
    pub(crate) async fn load(&self) -> Result<Load, ApiError> {
        match self {
            Self::Rest(rest) => {
                let load = rest.get("/load").await;
                load.map_err(|error| rest.map_unsupported(error, "connector activity data"))
            }
            Self::Grpc(grpc) => {
                let answer = grpc
                    .ask(v1::GetLoadRequest {}, async |r| {
                        let client = MonitoringClient::new(grpc.channel());
                        client
                            .max_decoding_message_size(MAX_ANSWER_BYTES)
                            .get_load(r)
                            .await
                    })
                    .await;
                let load = answer.map_err(|error| map_unsupported(error, "connector activity data"))?;
                Ok(load.into())
            }
        }
    }
}

#[async_trait(?Send)]
impl LogFeed for RestLogs<'_> {
    async fn next(&mut self) -> Result<Option<LogLines>, ApiError> {
        let mut query = self.query.clone();
        if let Some(begun) = self.begun {
            if !query.follow {
                return Ok(None);
            }
            // Widen the query, so that a worker that appears later returns everything it has logged since the first
            // request.
            query.tail = None;
            query.max_age = Some(query.max_age.unwrap_or_default() + begun.elapsed());
        }
        let path = query.path(self.begun.is_some());
        let lines: Result<LogLines, _> = self.rest.get(&path).await;
        let lines = lines.map_err(|error| self.rest.map_unsupported(error, LOG_LINES))?;
        self.begun.get_or_insert_with(Instant::now);
        self.query.after.clone_from(&lines.after);
        Ok(Some(lines))
    }
}

const LOG_LINES: &str = "the log of a connector";

impl LogQuery {
    fn path(&self, waits: bool) -> String {
        let age = self.max_age.map(in_millis);
        let numbers = [
            ("task", self.task.map(u64::from)),
            ("tail", self.tail.map(u64::from)),
            ("max_age_ms", age),
            ("wait_ms", waits.then(|| WAIT_MS.into())),
        ];
        let numbers = numbers
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        let after = self
            .after
            .iter()
            .map(|after| format!("after={}", utf8_percent_encode(after, ENCODED)));
        let query: Vec<String> = numbers.chain(after).collect();
        let path = connector_path(&self.connector, "/logs");
        if query.is_empty() {
            path
        } else {
            format!("{path}?{}", query.join("&"))
        }
    }
}

#[async_trait(?Send)]
impl LogFeed for GrpcLogs<'_> {
    async fn next(&mut self) -> Result<Option<LogLines>, ApiError> {
        let next = tokio::time::timeout(STREAM_IDLE_TIMEOUT, self.lines.message()).await;
        let next = next.map_err(|_| ApiError::TimedOut {
            url: self.grpc.url().to_owned(),
            after: STREAM_IDLE_TIMEOUT,
        })?;
        let lines = next.map_err(|status| self.grpc.refused(&status))?;
        Ok(lines.map(Into::into))
    }
}

/// Parses a REST log cursor, `LOG.SEQUENCE.WORKER`. The worker name may contain any character, including dots.
fn position(text: &str) -> Option<v1::LogPosition> {
    let (log, rest) = text.split_once('.')?;
    let (sequence, worker) = rest.split_once('.')?;
    Some(v1::LogPosition {
        worker: worker.to_owned(),
        log: log.to_owned(),
        sequence: sequence.parse().ok()?,
    })
}

impl From<v1::LogLines> for LogLines {
    fn from(answer: v1::LogLines) -> Self {
        let after = |at: v1::LogPosition| format!("{}.{}.{}", at.log, at.sequence, at.worker);
        let missing = |missing: v1::MissingLines| MissingLines {
            worker: missing.worker,
            reason: missing.reason,
        };
        Self {
            lines: answer.lines.into_iter().map(Into::into).collect(),
            after: answer.read.into_iter().map(after).collect(),
            missing: answer.missing.into_iter().map(missing).collect(),
        }
    }
}

impl From<v1::LogLine> for LogLine {
    fn from(line: v1::LogLine) -> Self {
        let time = DateTime::from_timestamp_millis(line.time_ms);
        let fields = line
            .fields
            .into_iter()
            .map(|field| (field.name, field.value.into()));
        Self {
            time: time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true)),
            level: line.level,
            worker: line.worker,
            task: line.task,
            target: line.target,
            message: line.message,
            fields: fields.collect(),
        }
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
        let kind = match connector.kind() {
            v1::ConnectorKind::Unspecified => None,
            v1::ConnectorKind::Source => Some(ConnectorKind::Source),
            v1::ConnectorKind::Sink => Some(ConnectorKind::Sink),
        };
        let task = |task: v1::ConnectorTask| ConnectorTask {
            task: task.task,
            state: UnitState::from(task.state()).as_str().to_owned(),
            worker: task.worker,
            load: task.load.map(Into::into),
            is_waiting: task.is_waiting,
            is_skipping: task.is_skipping,
        };
        Self {
            kind: kind.map(|kind| kind.as_str().to_owned()),
            state: UnitState::from(connector.state()).as_str().to_owned(),
            committed_lag: connector.committed_lag,
            name: connector.name,
            tasks: connector.tasks.into_iter().map(task).collect(),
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
            errors: load.errors,
            retries: load.retries,
            lag: load.lag,
        }
    }
}

impl From<v1::WorkerLoad> for WorkerLoad {
    fn from(worker: v1::WorkerLoad) -> Self {
        let state = match worker.state() {
            v1::WorkerState::Unspecified => None,
            v1::WorkerState::Live => Some("LIVE"),
            v1::WorkerState::Silent => Some("SILENT"),
            v1::WorkerState::Draining => Some("DRAINING"),
            v1::WorkerState::Lost => Some("LOST"),
        };
        let process = |process: v1::ProcessLoad| ProcessLoad {
            uptime_ms: process.uptime_ms,
            memory_bytes: process.memory_bytes,
            cpu_ms: process.cpu_ms,
        };
        Self {
            state: state.map(str::to_owned),
            name: worker.name,
            version: worker.version,
            units: worker.unit_count,
            process: worker.process.map(process),
            problem: worker.problem,
        }
    }
}
