//! The application layer: user operations, independent of the protocol. The REST and gRPC APIs both call it. There is
//! one module per resource, and each operation reads the state or proposes one change.

mod asking;
mod backfill;
mod caller;
mod certificates;
mod cluster;
mod command_line;
mod conflicts;
mod connectors;
mod copies;
mod copy_leftovers;
mod diagnostics;
mod events;
mod lifecycle;
mod load;
mod load_history;
mod loggers;
mod logs;
mod members;
mod offset_changes;
mod offsets;
mod overview;
mod pipelines;
mod placement;
mod plugins;
mod preview;
mod readiness;
mod records;
mod replay;
mod runs;
mod shadows;
mod shown;
pub(crate) mod slots;
mod status;
mod tenants;
mod validation;
mod verdicts;
mod verifications;
mod views;
mod visibility;
mod warnings;
mod watch;
mod worker_details;
mod workers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::{Extensions, HeaderMap};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{ApplyError, Caller, Change, ClusterState, Origin, Outcome};
use towpath_transport::Authority;

use crate::clock::now_ms;
use crate::conflicts::keep_claims_loaded;
use crate::embedding::Embedding;
use crate::error::ApiError;
use crate::guard::Permit;
use crate::runs::RunController;
use crate::sessions::{AskError, Directory};
use crate::verifications::VerificationController;
use crate::{leader, traces};

pub(crate) use cluster::{CONTRACT_VERSION, Health};
pub(crate) use connectors::NewConnector;
pub(crate) use lifecycle::RestartOptions;
pub(crate) use load_history::Sample;
pub(crate) use logs::LogReader;
pub(crate) use members::Backup;
pub(crate) use offset_changes::OffsetRequest;
pub(crate) use overview::ConnectorDetails;
pub(crate) use validation::MAX_CONFIG_KEYS;
pub(crate) use views::{ConnectorView, Expansion, ListedConnector, StatusView, TasksView};
pub(crate) use watch::{Event, Watcher};
pub(crate) use worker_details::WorkerDetails;

/// Timeout for an operation, including the time spent on a worker. The same as in Kafka Connect.
pub(crate) const REQUEST_DEADLINE: std::time::Duration = std::time::Duration::from_secs(90);
/// Maximum number of log followers. Each keeps one request pending on every worker, and a worker handles 64 at a time.
const MAX_LOG_FOLLOWERS: usize = 32;

/// The parts of a node that all requests share. The operations are on `App`, which a handler gets from
/// [`Node::app_for`], so that no operation can run without the caller's permissions.
#[derive(Debug)]
pub(crate) struct Node {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    pub(crate) runs: Arc<RunController>,
    verifications: VerificationController,
    /// Whether this node has ever been healthy. A failing `/health` reports "starting" before that and "unhealthy"
    /// afterwards.
    was_ready: AtomicBool,
    embedding: Arc<Embedding>,
    /// The certificate authority that redeems join tokens.
    authority: Option<Arc<Authority>>,
    /// Cancelled when this node stops, which ends all waiting.
    stop: CancellationToken,
    /// Limits the number of clients that follow logs.
    log_followers: Arc<Semaphore>,
    load_history: load_history::LoadHistory,
    backfills: backfill::Backfills,
    pipeline_changes: pipelines::PipelineChanges,
}

/// The application layer, bound to the caller of one request. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct App {
    node: Arc<Node>,
    /// The caller to record in events.
    caller: Arc<Caller>,
    /// The request's identity and permissions, as established by the guard.
    permit: Arc<Permit>,
}

impl Node {
    pub(crate) fn new(
        store: Arc<dyn ClusterStore>,
        directory: Arc<Directory>,
        embedding: Arc<Embedding>,
        authority: Option<Arc<Authority>>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            runs: RunController::new(Arc::clone(&store), Arc::clone(&directory)),
            verifications: VerificationController::new(Arc::clone(&store), Arc::clone(&directory)),
            store,
            directory,
            was_ready: AtomicBool::new(false),
            embedding,
            authority,
            stop,
            log_followers: Arc::new(Semaphore::new(MAX_LOG_FOLLOWERS)),
            load_history: load_history::LoadHistory::default(),
            backfills: backfill::Backfills::default(),
            pipeline_changes: pipelines::PipelineChanges::default(),
        })
    }

    /// Controls the connectors' runs and verifications, resumes backfill requests with `own_permit`, records the load
    /// history, follows pipelines and loads claims, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, own_permit: Arc<Permit>) {
        tokio::select! {
            () = Arc::clone(&self.runs).run(self.stop.clone()) => {}
            () = self.verifications.run() => {}
            () = self.resume_backfills(own_permit) => {}
            () = self.record_load_history() => {}
            () = crate::pipeline_status::follow(&*self.store, &self.directory) => {}
            () = keep_claims_loaded(&*self.store, &self.directory) => {}
        }
    }

    /// Binds the application layer to a request. Fails if the request has not passed the guard.
    pub(crate) fn app_for(
        self: &Arc<Self>,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<App, ApiError> {
        let permit = extensions
            .get::<Arc<Permit>>()
            .ok_or_else(|| ApiError::Internal("the request has not passed the guard".into()))?;
        Ok(App {
            node: Arc::clone(self),
            caller: Arc::new(caller::caller(headers, permit.user_name())),
            permit: Arc::clone(permit),
        })
    }
}

impl App {
    /// A linearizable read.
    async fn read<R: Send>(&self, look: impl FnOnce(&ClusterState) -> R + Send) -> Result<R, ApiError> {
        Ok(self.node.store.read(look).await?)
    }

    async fn propose(&self, change: Change) -> Result<Outcome, ApiError> {
        self.propose_from(change, self.origin()).await
    }

    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, ApiError> {
        Ok(traces::propose(
            change,
            origin,
            &*self.node.store,
            &self.node.directory.traced_changes,
        )
        .await?)
    }

    /// Builds the `Origin` that tells the event log who requested a change (the current API caller) and when.
    fn origin(&self) -> Origin {
        Origin {
            at_ms: now_ms(),
            by: Some(Arc::clone(&self.caller)),
        }
    }

    fn leader_only(&self) -> Result<(), ApiError> {
        leader::check(&*self.node.store)
    }
}

/// Converts an `ApplyError` that the operation should never produce into an internal error.
fn unexpected(refusal: ApplyError) -> ApiError {
    ApiError::Internal(Box::new(refusal))
}

impl From<AskError> for ApiError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Gone | AskError::Busy => Self::WorkerGone,
            AskError::TimedOut => Self::TimedOut,
        }
    }
}
