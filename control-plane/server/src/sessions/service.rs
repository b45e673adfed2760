//! The `towpath.v1.WorkerSessions` service, which starts a task for each session.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use towpath_raft::ClusterStore;
use towpath_transport::Connection;
use towpath_wire::v1;
use towpath_wire::v1::worker_sessions_server::WorkerSessions;

use super::{Sessions, session};
use crate::leader;

/// Maximum messages queued for a worker. An assignment is built only when the queue has room, so it is never stale.
const MAX_OUTBOUND: usize = 32;

/// The metadata key under which a follower returns the leader's address.
const LEADER_METADATA: &str = "towpath-leader";
/// The metadata key under which the leader returns its term, from which a worker can tell a newer leader.
const TERM_METADATA: &str = "towpath-term";

#[tonic::async_trait]
impl WorkerSessions for Sessions {
    type OpenStream = ReceiverStream<Result<v1::ControlMessage, Status>>;

    async fn open(
        &self,
        request: Request<Streaming<v1::WorkerMessage>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        if self.stop.is_cancelled() {
            return Err(Status::unavailable(
                "the control plane is stopping: register again",
            ));
        }
        let metrics = self.store.metrics().borrow().clone();
        if !metrics.is_leader() || !self.directory.is_leading() {
            return Err(not_leader(&*self.store));
        }

        let (outbound, messages) = mpsc::channel(MAX_OUTBOUND);
        let caller = session::Caller {
            host: request.extensions().get::<Connection>().map(|from| from.address),
            permit: request.extensions().get().cloned(),
        };
        self.tracker
            .spawn(session::run(self.clone(), request.into_inner(), outbound, caller));

        let mut response = Response::new(ReceiverStream::new(messages));
        response.metadata_mut().insert(TERM_METADATA, metrics.term.into());
        Ok(response)
    }
}

/// Builds the rejection that a follower returns. It includes the leader's address, if known.
fn not_leader(store: &dyn ClusterStore) -> Status {
    let mut status = Status::unavailable("this node of the control plane is not the leader: ask the leader");
    if let Some(leader) = leader::address(store).and_then(|address| address.parse().ok()) {
        status.metadata_mut().insert(LEADER_METADATA, leader);
    }
    status
}
