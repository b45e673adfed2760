//! The scheduling part of a node: worker sessions, leases and the reconcile loop. It works with any store and opens no
//! port. The server adds its APIs around it, while the simulation drives it alone with a simulated clock and network.
//! User requests go to the application layer instead.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_raft::ClusterStore;
use towpath_wire::v1::worker_sessions_server::{WorkerSessions, WorkerSessionsServer};

use crate::config::{ConfigError, checked_lease};
use crate::grpc::MAX_MESSAGE_BYTES;
use crate::placement::{Placement, PlacementSettings, Sampler};
use crate::reconcile::Reconciler;
use crate::sessions::{Directory, Sessions, WorkerPorts};

#[derive(Debug)]
pub struct Scheduler {
    sessions: Sessions,
    reconciler: Reconciler,
}

impl Scheduler {
    /// Creates a scheduler. Cancelling `stop` ends the sessions and the loop. `ports` detects whether a disconnected
    /// worker has died.
    ///
    /// # Errors
    /// Fails if the lease is too short.
    pub fn new(
        store: Arc<dyn ClusterStore>,
        lease: Duration,
        placement: PlacementSettings,
        ports: Arc<dyn WorkerPorts>,
        stop: CancellationToken,
    ) -> Result<Self, ConfigError> {
        let mut directory = Directory::new(checked_lease(lease)?);
        directory.placement = Placement::new(placement);
        let directory = Arc::new(directory);
        Ok(Self {
            reconciler: Reconciler::new(Arc::clone(&store), Arc::clone(&directory)),
            sessions: Sessions {
                store,
                directory,
                ports,
                tracker: TaskTracker::new(),
                stop,
            },
        })
    }

    /// Returns the gRPC service that workers call.
    pub fn service(&self) -> WorkerSessionsServer<impl WorkerSessions + use<>> {
        WorkerSessionsServer::new(self.sessions.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Tracks the tasks of worker sessions and other streaming calls.
    pub(crate) fn streams(&self) -> TaskTracker {
        self.sessions.tracker.clone()
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.sessions.directory)
    }

    /// Runs the reconcile loop until it is stopped.
    pub async fn run(self) {
        let sampler = Sampler::new(Arc::clone(&self.sessions.store), self.directory());
        let tracking = crate::health::track(Arc::clone(&self.sessions.store), self.directory());
        // The reconcile loop also ends when the store closes, and the other loops must then end with it.
        tokio::select! {
            biased;
            () = self.reconciler.run(self.sessions.stop) => {}
            never = sampler.run() => match never {},
            never = tracking => match never {},
        }
    }
}
