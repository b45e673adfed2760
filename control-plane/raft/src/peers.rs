//! The peer client: sends openraft's messages to the other nodes over gRPC.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{
    Infallible, InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use towpath_types::Chain;
use towpath_wire::v1::raft_peers_client::RaftPeersClient;
use towpath_wire::v1::{PeerAnswer, PeerRequest};

use crate::election::{PreVote, PreVoteAnswer};
use crate::handover::HandOver;
use crate::peer_disks::{IdentityError, KnownDisks, PeerDisks};
use crate::types::{LogId, Member, TypeConfig, Vote};

/// The version of the JSON format in peer messages.
pub(crate) const FORMAT_VERSION: u32 = 1;

/// Maximum message size. Much larger than a batch of entries, because the log of an early release can hold entries of up
/// to 8 MiB.
pub(crate) const MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// A client for one peer.
#[derive(Debug)]
pub(crate) struct Peer {
    target: u64,
    address: String,
    peer_disks: Arc<PeerDisks>,
}

/// A node's response to [`Peer::identify`].
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) disk: String,
    pub(crate) answer: PreVoteAnswer,
}

pub(crate) type PeerError<E> = RPCError<u64, Member, E>;
pub(crate) type AppendResult = Result<AppendEntriesResponse<u64>, PeerError<RaftError<u64>>>;

impl Peer {
    pub(crate) fn new(target: u64, node: &Member, peer_disks: Arc<PeerDisks>) -> Self {
        Self {
            target,
            address: node.peer_address.clone(),
            peer_disks,
        }
    }

    fn client<E: std::error::Error>(&self) -> Result<RaftPeersClient<Channel>, PeerError<E>> {
        let channel = self.peer_disks.channels.to(&self.address);
        let channel = channel.map_err(|error| Unreachable::new(&error))?;
        Ok(RaftPeersClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES))
    }

    pub(crate) async fn append_entries(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> AppendResult {
        let acknowledged = self.peer_disks.acknowledged(self.target, rpc.vote);
        let request = self.leader_request(rpc, timeout);
        let answer = self.client()?.append_entries(request).await;
        let response = self.answer(answer).await?;

        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        match (&response, last) {
            (AppendEntriesResponse::Success, Some(last)) => {
                self.peer_disks.note_acknowledged(self.target, rpc.vote, last);
            }
            // openraft assumes that a log never shrinks, and would not send the missing entries again.
            (AppendEntriesResponse::Conflict, _) if rpc.prev_log_id <= acknowledged => {
                let node = self.target;
                tracing::warn!(
                    node,
                    "a node has lost entries that it had stored, as after a restore of its volume"
                );
                let error = self.peer_disks.distrust(node).await.err();
                return Err(Unreachable::new(&error.unwrap_or(IdentityError::Disk { node })).into());
            }
            _ => {}
        }
        Ok(response)
    }

    pub(crate) async fn install_snapshot(
        &self,
        mut rpc: InstallSnapshotRequest<TypeConfig>,
        timeout: Duration,
    ) -> Result<InstallSnapshotResponse<u64>, PeerError<RaftError<u64, InstallSnapshotError>>> {
        // Send the data as an attachment: JSON encodes bytes as an array of numbers, which is four times as long.
        let part = std::mem::take(&mut rpc.data);
        let mut request = self.leader_request(&rpc, timeout);
        request.get_mut().attachment = part;
        let answer = self.client()?.install_snapshot(request).await;
        self.answer(answer).await
    }

    pub(crate) async fn vote(
        &self,
        rpc: &VoteRequest<u64>,
        timeout: Duration,
    ) -> Result<VoteResponse<u64>, PeerError<RaftError<u64>>> {
        let request = self.request(rpc, timeout);
        let answer = self.client()?.vote(request).await;
        self.answer(answer).await
    }

    /// Announces a leadership transfer. The response only confirms receipt.
    pub(crate) async fn hand_over(
        &self,
        message: &HandOver,
        timeout: Duration,
    ) -> Result<(), PeerError<Infallible>> {
        let request = self.request(message, timeout);
        let answer = within(timeout, self.client()?.hand_over(request)).await;
        self.answer(answer).await
    }

    pub(crate) fn target(&self) -> u64 {
        self.target
    }

    pub(crate) async fn pre_vote(
        &self,
        message: &PreVote,
        timeout: Duration,
    ) -> Result<PreVoteAnswer, PeerError<Infallible>> {
        let request = self.request(message, timeout);
        let answer = within(timeout, self.client()?.canvass(request)).await;
        self.answer(answer).await
    }

    /// Asks the peer to renew the lease of the leader with this vote. Returns how long the peer promises to vote for
    /// nobody else, or `None` if it makes no promise.
    pub(crate) async fn renew_lease(
        &self,
        vote: Vote,
        timeout: Duration,
    ) -> Result<Option<Duration>, PeerError<Infallible>> {
        let message = PreVote {
            leader: Some(vote),
            ..self.probe_message()
        };

        let answer = self.pre_vote(&message, timeout).await?;
        Ok(answer.promised_ms.map(Duration::from_millis))
    }

    /// Asks whichever process has the peer's ID and address about itself, even if it has another disk than the member.
    /// With `joins_after`, also admits it.
    pub(crate) async fn identify(
        &self,
        joins_after: Option<LogId>,
        timeout: Duration,
    ) -> Result<Identity, Status> {
        let message = PreVote {
            joins_after,
            ..self.probe_message()
        };
        let mut request = self.request(&message, timeout);
        request.get_mut().disk.clear();
        request.get_mut().target_disk.clear();

        let client = self.client::<Infallible>();
        let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = within(timeout, client.canvass(request)).await;
        if response.as_ref().is_err_and(is_unreachable) {
            self.peer_disks.channels.discard(&self.address);
        }

        let response = response?.into_inner();
        check_format(response.format_version)?;
        match serde_json::from_slice::<Result<PreVoteAnswer, Infallible>>(&response.body) {
            Ok(Ok(answer)) => Ok(Identity {
                disk: response.disk,
                answer,
            }),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    /// Returns what the peer reports about itself, or `None` if it does not respond.
    pub(crate) async fn poll(&self, timeout: Duration) -> Option<PreVoteAnswer> {
        let answer = self.pre_vote(&self.probe_message(), timeout).await;
        // The peer's former IP address may now belong to another process, which keeps the connection alive.
        if let Err(RPCError::Unreachable(_)) = answer {
            self.peer_disks.channels.discard(&self.address);
        }
        answer.ok()
    }

    /// A pre-vote that serves as a probe: every node responds, but none grants it, so it has no effect.
    fn probe_message(&self) -> PreVote {
        PreVote {
            candidate: self.peer_disks.node(),
            last_log_id: None,
            leader: None,
            joins_after: None,
        }
    }

    fn request(&self, body: &impl Serialize, timeout: Duration) -> Request<PeerRequest> {
        self.request_of(&self.peer_disks.known(), body, timeout)
    }

    fn request_of(
        &self,
        known: &KnownDisks,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Request<PeerRequest> {
        // A node that has missed this one's admission still knows its earlier disk, and must follow it all the same.
        let is_admitted = known
            .admission
            .is_some_and(|admission| admission.node == self.peer_disks.node());
        let disk = if is_admitted { "" } else { self.peer_disks.own() };

        let message = PeerRequest {
            format_version: FORMAT_VERSION,
            target: self.target,
            body: encode(body),
            attachment: Vec::new(),
            sender: self.peer_disks.node(),
            disk: disk.to_owned(),
            target_disk: known.disks.get(&self.target).cloned().unwrap_or_default(),
            group: known.group.clone().unwrap_or_default(),
            disks: HashMap::new(),
            revision: known.revision,
        };
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        request
    }

    /// Builds a request that only a leader sends. It includes all known disk IDs.
    fn leader_request(&self, body: &impl Serialize, timeout: Duration) -> Request<PeerRequest> {
        let known = self.peer_disks.known();
        let mut request = self.request_of(&known, body, timeout);
        let disks = &mut request.get_mut().disks;
        disks.extend(known.disks);
        disks.insert(self.peer_disks.node(), self.peer_disks.own().to_owned());
        request
    }

    async fn answer<T, E>(&self, answer: Result<Response<PeerAnswer>, Status>) -> Result<T, PeerError<E>>
    where
        T: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        let answer = answer.map_err(|status| self.refused(&status))?.into_inner();
        check_format(answer.format_version).map_err(|status| to_peer_error(&status))?;
        let recognized = self.peer_disks.recognize(self.target, &answer.disk).await;
        recognized.map_err(|error| Unreachable::new(&error))?;
        let answer: Result<T, E> =
            serde_json::from_slice(&answer.body).map_err(|error| NetworkError::new(&error))?;
        answer.map_err(|error| RemoteError::new(self.target, error).into())
    }

    fn refused<E: std::error::Error>(&self, status: &Status) -> PeerError<E> {
        if status.code() == Code::AlreadyExists {
            self.peer_disks.log_refusal(self.target, status);
        }
        to_peer_error(status)
    }
}

/// Limits a whole call. gRPC's own timeout covers neither connecting nor reading the response body.
async fn within<T>(timeout: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let answer = tokio::time::timeout(timeout, call).await;
    answer.map_err(|elapsed| Status::deadline_exceeded(elapsed.to_string()))?
}

/// Converts a gRPC failure. openraft backs off after `Unreachable`, and retries other errors immediately.
fn to_peer_error<E: std::error::Error>(status: &Status) -> PeerError<E> {
    if is_unreachable(status) {
        Unreachable::new(status).into()
    } else {
        NetworkError::new(status).into()
    }
}

/// Returns the reason for a failed call. Prefers the error's causes, because a rejected certificate appears only there.
pub fn failure_reason(status: &Status) -> String {
    std::error::Error::source(status)
        .map_or_else(|| status.message().to_owned(), |cause| Chain(cause).to_string())
}

fn is_unreachable(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable
            | Code::FailedPrecondition
            | Code::Unimplemented
            | Code::AlreadyExists
            | Code::PermissionDenied
    )
}

pub(crate) fn check_format(version: u32) -> Result<(), Status> {
    if version == FORMAT_VERSION {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "messages of format {version} are not supported, only format {FORMAT_VERSION}: the control plane's nodes run \
         incompatible versions; upgrade the older nodes one minor version at a time"
    )))
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("every message of openraft has a JSON form")
}
