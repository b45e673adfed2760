//! The gRPC service that handles messages from the other nodes.

use std::sync::Arc;

use openraft::error::Infallible;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Request, Response, Status};
use towpath_wire::v1::raft_peers_server::{RaftPeers, RaftPeersServer};
use towpath_wire::v1::{PeerAnswer, PeerRequest};

use crate::election::{self, ElectionTimer, PreVote};
use crate::handover;
use crate::logins::GroupLogins;
use crate::peer_disks::PeerDisks;
use crate::peers::{FORMAT_VERSION, MESSAGE_BYTES, check_format, encode};
use crate::promise::Promise;
use crate::standing::Standing;
use crate::types::{LogId, Raft, TypeConfig, Vote};

/// Handles messages from the other nodes. Serve it only on the peer port.
#[derive(Clone)]
pub struct PeerService {
    node: u64,
    raft: Raft,
    election_timer: Arc<ElectionTimer>,
    standing: Arc<Standing>,
    promise: Arc<Promise>,
    peer_disks: Arc<PeerDisks>,
    logins: Arc<GroupLogins>,
}

impl std::fmt::Debug for PeerService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerService")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl PeerService {
    pub(crate) fn new(
        raft: Raft,
        election_timer: Arc<ElectionTimer>,
        standing: Arc<Standing>,
        promise: Arc<Promise>,
        peer_disks: Arc<PeerDisks>,
        logins: Arc<GroupLogins>,
    ) -> RaftPeersServer<Self> {
        let service = Self {
            node: peer_disks.node(),
            raft,
            election_timer,
            standing,
            promise,
            peer_disks,
            logins,
        };
        RaftPeersServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    /// Resets the election timer and adopts the leader's disk IDs, unless the message is from an earlier term. Call it
    /// before writing to the log, which can be slow.
    async fn on_leader_message(&self, vote: &Vote, request: &PeerRequest) -> Result<(), Status> {
        let term = vote.leader_id().term;
        if term >= self.raft.metrics().borrow().current_term {
            self.election_timer.note_leader_message();
            let adopted = self.peer_disks.adopt(term, request).await;
            adopted.map_err(|error| error.status())?;
        }
        Ok(())
    }

    /// Refuses to vote while this node has no log, because it may have lost entries that the others rely on. The
    /// exception is forming a new group: the candidate then has only term 0 entries, which no leader wrote.
    fn check_may_vote(&self, candidate: Option<LogId>) -> Result<(), Status> {
        let is_empty = self.raft.data_metrics().borrow().last_log.is_none();
        if is_empty && candidate.is_some_and(|last| last.leader_id.term > 0) {
            return Err(Status::failed_precondition(format!(
                "node {} has an empty log and cannot vote until it has replicated from a leader",
                self.node
            )));
        }
        Ok(())
    }

    fn open<T: DeserializeOwned>(&self, request: &PeerRequest) -> Result<T, Status> {
        check_format(request.format_version)?;
        if request.target != self.node {
            let asked = request.target;
            let node = self.node;
            return Err(Status::failed_precondition(format!(
                "this is node {node}, not node {asked}"
            )));
        }
        self.peer_disks.check(request).map_err(|error| error.status())?;

        serde_json::from_slice(&request.body).map_err(|error| {
            Status::invalid_argument(format!("the message of another node could not be read: {error}"))
        })
    }

    fn answered(&self, answer: &impl Serialize) -> Response<PeerAnswer> {
        Response::new(PeerAnswer {
            format_version: FORMAT_VERSION,
            body: encode(answer),
            disk: self.peer_disks.own().to_owned(),
        })
    }
}

#[tonic::async_trait]
impl RaftPeers for PeerService {
    async fn append_entries(&self, request: Request<PeerRequest>) -> Result<Response<PeerAnswer>, Status> {
        let request = request.into_inner();
        let message: AppendEntriesRequest<TypeConfig> = self.open(&request)?;
        self.on_leader_message(&message.vote, &request).await?;

        let last = message.entries.last().map(|entry| entry.log_id);
        let reaches_commit = last.or(message.prev_log_id) >= message.leader_commit;
        let answer = self.raft.append_entries(message).await;
        if reaches_commit && matches!(answer, Ok(AppendEntriesResponse::Success)) {
            self.standing.progress.note_caught_up();
        }
        Ok(self.answered(&answer))
    }

    async fn vote(&self, request: Request<PeerRequest>) -> Result<Response<PeerAnswer>, Status> {
        let message: VoteRequest<u64> = self.open(request.get_ref())?;
        self.check_may_vote(message.last_log_id)?;
        if message.last_log_id < self.peer_disks.vote_floor() {
            return Err(Status::failed_precondition(format!(
                "node {} cannot vote for a candidate whose log ends before its admission",
                self.node
            )));
        }

        match self.promise.unless_bound(self.raft.vote(message)).await {
            Some(answer) => Ok(self.answered(&answer)),
            None => Err(Status::failed_precondition(format!(
                "node {} cannot vote until the leader's lease has ended",
                self.node
            ))),
        }
    }

    async fn install_snapshot(&self, request: Request<PeerRequest>) -> Result<Response<PeerAnswer>, Status> {
        let mut request = request.into_inner();
        let mut message: InstallSnapshotRequest<TypeConfig> = self.open(&request)?;
        message.data = std::mem::take(&mut request.attachment);
        self.on_leader_message(&message.vote, &request).await?;
        Ok(self.answered(&self.raft.install_snapshot(message).await))
    }

    async fn hand_over(&self, request: Request<PeerRequest>) -> Result<Response<PeerAnswer>, Status> {
        let message = self.open(request.get_ref())?;
        let sender = request.get_ref().sender;
        handover::on_hand_over(&self.raft, &self.promise, sender, &message)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(self.answered(&Ok::<(), Infallible>(())))
    }

    /// Handles a pre-vote, a poll, an admission or a lease renewal. `canvass` is their name on the wire.
    async fn canvass(&self, request: Request<PeerRequest>) -> Result<Response<PeerAnswer>, Status> {
        let message: PreVote = self.open(request.get_ref())?;
        self.check_may_vote(message.last_log_id)?;
        if let Some(after) = message.joins_after {
            let noted = self.peer_disks.note_admission(after).await;
            noted.map_err(|error| error.status())?;
        }

        let floor = self.peer_disks.vote_floor();
        let mut answer = election::answer(&self.raft, &self.election_timer, floor, &message);
        answer.requires_logins = self.logins.is_required_here();
        self.standing.note_poll(message.candidate);
        answer.report = self.standing.report_to(message.candidate);

        if let Some(leader) = message.leader
            && let Some(promised) = self.promise.renew(leader).await
        {
            self.election_timer.note_leader_message();
            self.standing.progress.note_renewal();
            answer.promised_ms = u64::try_from(promised.as_millis()).ok();
        }
        Ok(self.answered(&Ok::<_, Infallible>(answer)))
    }
}
