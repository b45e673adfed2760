//! The cluster client. The REST and gRPC implementations return the same types.

mod backup;
mod diagnostics;
mod error;
mod events;
mod grpc;
mod history;
mod late_body;
mod members;
mod model;
mod monitoring;
mod records;
mod rest;
mod retry_policy;
mod traced;
mod warnings;
mod workers;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Map, Value};
use towpath_types::{ConnectorConfig, TargetState};

pub(crate) use backup::Backup;
pub(crate) use diagnostics::{Diagnostics, RecordError, UnitDiagnostics};
pub(crate) use error::ApiError;
pub(crate) use events::{Caller, Event, EventList, EventQuery, KeyChange};
pub(crate) use history::ConfigRevision;
pub(crate) use members::{Identity, Member, MemberChange};
pub(crate) use model::{
    ConfigInfos, ConnectorInfo, ConnectorStatus, Logger, Offset, Offsets, Plugin, ServerInfo, TaskConfig,
    TaskStatus, UnitStatus,
};
pub(crate) use monitoring::{
    ConnectorTask, Load, LogFeed, LogLine, LogLines, LogQuery, ProcessLoad, TaskLoad, WorkerLoad,
};
pub(crate) use warnings::{ConfigWarning, WarningKind};
pub(crate) use workers::{Worker, WorkerUnit};

use crate::target::{Protocol, Target};
use retry_policy::RetryPolicy;

/// How long to wait for a connection; shorter than the timeout of a request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies kcctl as the client in the cluster's event log.
const USER_AGENT: &str = concat!("kcctl/", env!("CARGO_PKG_VERSION"));

fn in_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A change that needs only the connector's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Pause,
    Resume,
    Stop,
    Delete,
}

/// A connector to create.
#[derive(Debug, Clone)]
pub(crate) struct NewConnector {
    pub(crate) name: String,
    pub(crate) config: ConnectorConfig,
    /// `None` uses the server's default.
    pub(crate) initial_state: Option<TargetState>,
}

/// A request to change the level of a logger.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LevelChange<'a> {
    pub(crate) logger: &'a str,
    pub(crate) level: &'static str,
    /// Whether to change all Kafka Connect workers, not only the one that receives the request.
    pub(crate) is_cluster_wide: bool,
}

/// Which tasks are restarted together with the connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartTasks {
    None,
    All,
    Failed,
}

/// The requests that kcctl makes. Each is retried while the cluster rebalances, up to the request timeout. All requests
/// run on one thread, so their futures need not be `Send`.
#[async_trait(?Send)]
pub(crate) trait Cluster: records::Records {
    async fn info(&self) -> Result<ServerInfo, ApiError>;
    async fn names(&self) -> Result<Vec<String>, ApiError>;
    /// Returns the status of every connector that has one.
    async fn statuses(&self) -> Result<Vec<ConnectorStatus>, ApiError>;
    async fn connector(&self, name: &str) -> Result<ConnectorInfo, ApiError>;
    /// Returns the configuration revisions, oldest first. The last one is the current configuration.
    async fn history(&self, name: &str) -> Result<Vec<ConfigRevision>, ApiError>;
    async fn status(&self, name: &str) -> Result<ConnectorStatus, ApiError>;
    /// Returns `None` if the server keeps no diagnostics, as is the case for Kafka Connect.
    async fn diagnostics(&self, name: &str) -> Result<Option<Diagnostics>, ApiError>;
    /// Returns the settings of a stored connector that are not honored. Kafka Connect and older Towpath versions report
    /// none.
    async fn warnings(&self, name: &str) -> Result<Vec<ConfigWarning>, ApiError>;
    async fn events(&self, query: &EventQuery<'_>) -> Result<EventList, ApiError>;
    async fn task_configs(&self, name: &str) -> Result<Vec<TaskConfig>, ApiError>;
    async fn topics(&self, name: &str) -> Result<Vec<String>, ApiError>;
    async fn offsets(&self, name: &str) -> Result<Offsets, ApiError>;
    /// Returns the server's message, as does `reset_offsets`.
    async fn alter_offsets(&self, name: &str, offsets: &Offsets) -> Result<String, ApiError>;
    async fn reset_offsets(&self, name: &str) -> Result<String, ApiError>;
    async fn create(&self, connector: &NewConnector) -> Result<(), ApiError>;
    /// Returns `true` if the connector was created, `false` if it was updated.
    async fn put_config(&self, name: &str, config: &ConnectorConfig) -> Result<bool, ApiError>;
    /// Updates the keys in `patch`. A null value removes the key.
    async fn patch_config(&self, name: &str, patch: &ConnectorConfig) -> Result<(), ApiError>;
    async fn change(&self, name: &str, change: Change) -> Result<(), ApiError>;
    /// Returns the resulting status if tasks were included in the restart.
    async fn restart(&self, name: &str, tasks: RestartTasks) -> Result<Option<ConnectorStatus>, ApiError>;
    async fn restart_task(&self, name: &str, task: u32) -> Result<(), ApiError>;
    async fn plugins(&self) -> Result<Vec<Plugin>, ApiError>;
    /// The configuration keys of a plugin, as the server describes them.
    async fn plugin_keys(&self, name: &str) -> Result<Vec<Map<String, Value>>, ApiError>;
    async fn validate(&self, plugin: &str, config: &ConnectorConfig) -> Result<ConfigInfos, ApiError>;
    async fn loggers(&self) -> Result<BTreeMap<String, Logger>, ApiError>;
    async fn logger(&self, name: &str) -> Result<Logger, ApiError>;
    /// Returns the names of the changed loggers. The list is empty for cluster scope, where Kafka Connect does not
    /// report them.
    async fn set_log_level(&self, change: LevelChange<'_>) -> Result<Vec<String>, ApiError>;
    /// Reads the workers' log lines for a connector.
    async fn logs(&self, query: LogQuery) -> Result<Box<dyn LogFeed + '_>, ApiError>;
    /// Returns the throughput of every task and the resource usage of every worker.
    async fn load(&self) -> Result<Load, ApiError>;
    async fn workers(&self) -> Result<Vec<Worker>, ApiError>;
    /// Returns a worker and the connector instances and tasks that run on it.
    async fn worker(&self, name: &str) -> Result<(Worker, Vec<WorkerUnit>), ApiError>;
    async fn set_draining(&self, name: &str, draining: bool) -> Result<(), ApiError>;
    async fn members(&self) -> Result<Vec<Member>, ApiError>;
    async fn change_members(&self, change: MemberChange) -> Result<(), ApiError>;
    /// Updates the fields that are set in `change`, if any, and returns the cluster's identity.
    async fn identity(&self, change: Identity) -> Result<Identity, ApiError>;
    /// Starts streaming a backup of the cluster state. The caller must read it to the end.
    async fn backup(&self) -> Result<Backup, ApiError>;
}

/// Creates a client for `target`. REST connects on the first request; gRPC connects immediately.
///
/// # Errors
/// When the target cannot be reached.
pub(crate) async fn connect(target: &Target, timeout: Duration) -> Result<Box<dyn Cluster>, ApiError> {
    let retry_policy = RetryPolicy::new(target.shown.clone(), timeout);
    Ok(match target.protocol {
        Protocol::Rest => Box::new(rest::Rest::new(target, retry_policy)?),
        Protocol::Grpc => Box::new(grpc::Grpc::connect(target, retry_policy).await?),
    })
}
