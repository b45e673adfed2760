//! The cluster client. A request returns the same types over REST and gRPC.

mod backup;
mod cluster;
mod connectors;
mod convert;
mod copies;
mod diagnostics;
mod error;
mod events;
mod grpc;
mod health;
mod history;
mod info;
mod late_body;
mod lifecycle;
mod loggers;
mod login;
mod members;
mod model;
mod monitoring;
mod offsets;
mod pipelines;
mod placement;
mod plugins;
mod previous_release;
mod records;
mod rest;
mod retry_policy;
mod runs;
mod same_port;
mod shadows;
mod stored;
mod tenants;
mod traced;
mod verifications;
mod warnings;
mod workers;

use std::time::Duration;

pub(crate) use cluster::Cluster;
pub(crate) use connectors::NewConnector;
pub(crate) use error::{ApiError, if_found};
pub(crate) use events::EventQuery;
pub(crate) use health::Verdicts;
pub(crate) use history::ConfigRevision;
pub(crate) use lifecycle::{Change, RestartTasks};
pub(crate) use loggers::LevelChange;
pub(crate) use members::{Identity, Member};
pub(crate) use model::{ConfigInfos, ConnectorInfo, ErrorCodes, Offset, Offsets, TaskConfig};
pub use model::{ConnectorStatus, TaskStatus, UnitStatus};
pub(crate) use monitoring::LogQuery;
pub(crate) use retry_policy::AWAIT_WORKER;
pub use stored::{StoredConnector, StoredConnectors};
pub(crate) use warnings::{ConfigWarning, WarningKind};
pub(crate) use workers::{Worker, WorkerUnit};

/// How long to wait for a connection; shorter than the timeout of a request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies kcctl as the client in the cluster's event log.
const USER_AGENT: &str = concat!("kcctl/", env!("CARGO_PKG_VERSION"));

fn in_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
