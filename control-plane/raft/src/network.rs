//! openraft's network: sends its messages to one other node.
//!
//! openraft cancels an `AppendEntries` call after one heartbeat interval and then repeats it. Entries that take longer
//! to send would never be acknowledged, and would block all later ones. They are therefore sent by a task that outlives
//! the call, and a repeated call waits for that task.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::AnyError;
use openraft::error::{InstallSnapshotError, NetworkError, RaftError};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::peer_disks::PeerDisks;
use crate::peers::{AppendResult, Peer, PeerError};
use crate::types::{LogId, Member, TypeConfig};

/// Delay before retrying an unreachable node.
const RETRY_UNREACHABLE: Duration = Duration::from_millis(200);

type Append = AppendEntriesRequest<TypeConfig>;

#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) peer_disks: Arc<PeerDisks>,
    pub(crate) transfer_timeout: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Member) -> Link {
        Link {
            peer: Arc::new(Peer::new(target, node, self.peer_disks.clone())),
            transfer_timeout: self.transfer_timeout,
            transfer: None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Link {
    peer: Arc<Peer>,
    transfer_timeout: Duration,
    /// The transfer whose result openraft has not received yet.
    transfer: Option<Transfer>,
}

impl RaftNetwork<TypeConfig> for Link {
    async fn append_entries(&mut self, rpc: Append, option: RPCOption) -> AppendResult {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else {
            return self.peer.append_entries(&rpc, option.hard_ttl()).await;
        };

        // The node may have recovered since an earlier failure, so send again instead of backing off.
        self.transfer
            .take_if(|transfer| matches!(transfer.result, Some(Err(_))));
        let result = match &mut self.transfer {
            Some(transfer) if transfer.is_repeated_by(&rpc) => {
                if transfer.wait().now_or_never().is_none() {
                    let response = transfer.keep_alive(&self.peer, &rpc, &option).await?;
                    if response.is_conflict() {
                        self.transfer = None;
                    }
                    return Ok(response);
                }
                // Confirm a late response with a heartbeat. openraft counts the leader's lease from the start of this
                // call, so it must not get a response that the follower sent before then.
                match transfer.expected_match() {
                    Some(expected) => {
                        let response = heartbeat(&self.peer, &rpc, Some(expected), &option).await?;
                        as_progress(response, &rpc, Some(expected))
                    }
                    None => transfer.take_result().await,
                }
            }
            slot => {
                let transfer = Transfer::start(self.peer.clone(), rpc, last, self.transfer_timeout);
                slot.insert(transfer).take_result().await
            }
        };

        self.transfer = None;
        result
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, PeerError<RaftError<u64, InstallSnapshotError>>> {
        self.peer.install_snapshot(rpc, option.hard_ttl()).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, PeerError<RaftError<u64>>> {
        self.peer.vote(&rpc, option.hard_ttl()).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_UNREACHABLE))
    }
}

/// One message with the entries after `previous`, up to `last`. All its methods are cancel safe.
#[derive(Debug)]
struct Transfer {
    previous: Option<LogId>,
    last: LogId,
    task: JoinSet<AppendResult>,
    result: Option<AppendResult>,
}

impl Transfer {
    fn start(peer: Arc<Peer>, rpc: Append, last: LogId, timeout: Duration) -> Self {
        let previous = rpc.prev_log_id;
        let mut task = JoinSet::new();
        task.spawn(async move {
            // Add an outer timeout, because gRPC's own does not cover connecting, or reading the response body.
            let sent = tokio::time::timeout(timeout, peer.append_entries(&rpc, timeout)).await;
            sent.map_err(|elapsed| NetworkError::new(&elapsed))?
        });
        Self {
            previous,
            last,
            task,
            result: None,
        }
    }

    /// Whether `rpc` starts with this transfer's entries. `rpc` has further entries if the log has grown since the
    /// transfer began.
    fn is_repeated_by(&self, rpc: &Append) -> bool {
        rpc.prev_log_id == self.previous && rpc.entries.iter().any(|entry| entry.log_id == self.last)
    }

    async fn wait(&mut self) {
        self.result = match self.task.join_next().await {
            Some(Ok(result)) => Some(result),
            Some(Err(error)) => Some(Err(NetworkError::new(&error).into())),
            None => return,
        };
    }

    /// Returns the log ID that a heartbeat must match to confirm the transfer's response. Returns `None` after an error
    /// or a higher vote, since neither renews the lease.
    fn expected_match(&self) -> Option<LogId> {
        match &self.result {
            Some(Ok(AppendEntriesResponse::Success)) => Some(self.last),
            Some(Ok(AppendEntriesResponse::Conflict)) => self.previous,
            _ => None,
        }
    }

    async fn take_result(&mut self) -> AppendResult {
        self.wait().await;
        self.result
            .take()
            .expect("a transfer is dropped once its result is taken")
    }

    /// Sends a heartbeat, and waits for the transfer as long as this call may. The heartbeat shares the transfer's
    /// connection, so a link that is saturated for a whole election timeout can still cause an election.
    async fn keep_alive(&mut self, peer: &Peer, rpc: &Append, option: &RPCOption) -> AppendResult {
        let deadline = Instant::now() + option.soft_ttl();
        let response = heartbeat(peer, rpc, self.previous, option).await;
        tokio::select! { () = self.wait() => {}, () = tokio::time::sleep_until(deadline) => {} }
        as_progress(response?, rpc, self.previous)
    }
}

/// Sends `rpc` without its entries, to check that the follower's log has `expected`.
async fn heartbeat(peer: &Peer, rpc: &Append, expected: Option<LogId>, option: &RPCOption) -> AppendResult {
    let empty = Append {
        vote: rpc.vote,
        prev_log_id: expected,
        leader_commit: rpc.leader_commit,
        entries: Vec::new(),
    };
    peer.append_entries(&empty, option.hard_ttl()).await
}

/// Converts the response to a heartbeat into a response to `rpc`, whose entries after `expected` are not acknowledged.
fn as_progress(response: AppendEntriesResponse<u64>, rpc: &Append, expected: Option<LogId>) -> AppendResult {
    let reason = match response {
        // Return an error, because openraft does not accept progress without a log ID.
        AppendEntriesResponse::Success if expected.is_none() => "the first entries are still being sent",
        AppendEntriesResponse::Success => return Ok(AppendEntriesResponse::PartialSuccess(expected)),
        // Return an error, because openraft would attribute the conflict to `rpc.prev_log_id`.
        AppendEntriesResponse::Conflict if expected != rpc.prev_log_id => "the follower has lost the entries",
        other => return Ok(other),
    };
    Err(NetworkError::new(&AnyError::error(reason)).into())
}
