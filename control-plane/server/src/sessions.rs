//! Worker sessions: tracks connections and leases, sends assignments, and records the workers' reports. The planner
//! decides which worker runs what; [`crate::reconcile`] drives it.

mod admission;
mod assignments;
mod copy_relay;
mod directory;
mod end;
mod live;
mod log;
mod memory_pressure;
mod messages;
mod ports;
mod questions;
mod rate_limits;
mod registration;
mod reports;
mod service;
mod session;
mod task_sets;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_raft::ClusterStore;

pub(crate) use directory::{Directory, Lease};
pub(crate) use live::LiveSession;
pub(crate) use messages::{kafka_offsets_of, offset_change, offsets_of};
pub use ports::WorkerPorts;
pub(crate) use ports::{NoProbe, TcpPorts};
pub(crate) use questions::AskError;
pub(crate) use registration::OfferedPlugin;
pub use registration::WorkerPort;

/// The state that all sessions share.
#[derive(Debug, Clone)]
pub(crate) struct Sessions {
    pub(crate) store: Arc<dyn ClusterStore>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) ports: Arc<dyn WorkerPorts>,
    pub(crate) tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
}
