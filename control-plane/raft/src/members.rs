//! Lists the group's members, and adds, replaces or removes one node at a time.
//!
//! A node that returns with another disk keeps its ID. The leader first removes the old member, which needs a majority
//! without it. It then admits the new disk, adds it as a learner, and gives it a vote once it has caught up. The old
//! member could not vote any more, so no step needs more running nodes than the group did before.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EffectiveMembership, RaftMetrics};
use tokio::sync::Mutex;
use tonic::Code;
use towpath_types::{NodeId, Protocol};

use crate::error_mapper::ErrorMapper;
use crate::peer_disks::PeerDisks;
use crate::peers::{Identity, Peer, failure_reason};
use crate::types::{LogId, Member, Raft};
use crate::{GroupMember, StoreError};

/// Timeout for a new node to catch up with the state and the log. The node keeps its progress, so a retry resumes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for asking whether a node is up, and which disk it has.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

type Membership = Arc<EffectiveMembership<u64, Member>>;

pub(crate) fn list(raft: &Raft) -> Vec<GroupMember> {
    let metrics = raft.metrics().borrow().clone();
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let described = membership.nodes().map(|(id, member)| GroupMember {
        node: NodeId(*id),
        member: member.clone(),
        has_vote: voters.contains(id),
        is_leader: metrics.current_leader == Some(*id),
        is_silent: false,
        protocol: None,
    });
    described.collect()
}

/// Changes the membership. Its methods are for the leader, and can be repeated after an error or a cancellation.
pub(crate) struct Members {
    raft: Raft,
    peer_disks: Arc<PeerDisks>,
    errors: ErrorMapper,
    /// Held from reading the membership until the change that depends on it is committed.
    changing: Mutex<()>,
}

impl Members {
    pub(crate) fn new(raft: Raft, peer_disks: Arc<PeerDisks>, errors: ErrorMapper) -> Self {
        Self {
            raft,
            peer_disks,
            errors,
            changing: Mutex::default(),
        }
    }

    /// Adds the node as a learner first, so that a voter with an empty log does not stall the group.
    pub(crate) async fn add(
        &self,
        node: NodeId,
        member: Member,
        required: Protocol,
    ) -> Result<(), StoreError> {
        let Some(entry) = self.add_learner(node, &member, required).await? else {
            return Ok(());
        };

        // openraft's own wait allows a lag, so with a short log it also accepts a node that has never responded.
        // Without replication metrics, this node is no longer the leader, and its next change fails with `NotLeader`.
        let has_caught_up = |metrics: &RaftMetrics<u64, Member>| {
            let progress = metrics.replication.as_ref();
            progress.is_none_or(|progress| {
                progress
                    .get(&node.get())
                    .is_some_and(|matched| *matched >= Some(entry))
            })
        };
        let mut metrics = self.raft.metrics();
        drop(tokio::time::timeout(CATCH_UP_TIMEOUT, metrics.wait_for(has_caught_up)).await);

        // Check under the lock, because the learner may have been replaced again.
        let _changing = self.changing.lock().await;
        self.settled().await?;
        if !has_caught_up(&metrics.borrow()) {
            return Err(refusal(format!(
                "node {node} at {} has not caught up within {} s: check that it is running and reachable, then retry",
                member.peer_address,
                CATCH_UP_TIMEOUT.as_secs()
            )));
        }
        self.change(ChangeMembers::AddVoterIds([node.get()].into())).await
    }

    /// Makes the process at this address a learner, and returns the entry that says so. Returns `None` for a voter.
    async fn add_learner(
        &self,
        node: NodeId,
        member: &Member,
        required: Protocol,
    ) -> Result<Option<LogId>, StoreError> {
        let _changing = self.changing.lock().await;
        let membership = self.settled().await?;
        let known = membership.get_node(&node.get());
        if let Some(known) = known.filter(|known| *known != member) {
            return Err(refusal(format!(
                "node {node} is a member already, at {} and {}: remove it first, or use another number",
                known.peer_address, known.api_address
            )));
        }
        if node.get() == self.peer_disks.node() {
            return Ok(None);
        }

        let identity = self.identify(node, member, None).await?;
        if identity.answer.protocol < required {
            return Err(refusal(format!(
                "node {node} has protocol {}, but the cluster requires protocol {required}: upgrade the node to the \
                 release of the other nodes, then retry",
                identity.answer.protocol
            )));
        }

        let known_disk = self.peer_disks.known().disks.remove(&node.get());
        if known.is_none() {
            self.admit(node, member).await?;
        } else if known_disk.is_some_and(|disk| disk != identity.disk) {
            tracing::warn!(%node, "a node has returned with another data directory: replacing the member");
            self.remove_from(&membership, node).await?;
            self.admit(node, member).await?;
        } else if membership.voter_ids().any(|voter| voter == node.get()) {
            return Ok(None);
        }

        let added = self.raft.add_learner(node.get(), member.clone(), false);
        self.committed(added).await.map(|added| Some(added.log_id))
    }

    /// Tells a node that is not a member from which entry on it may vote, and only then accepts its disk.
    async fn admit(&self, node: NodeId, member: &Member) -> Result<(), StoreError> {
        let commit = self.raft.with_raft_state(|state| state.committed).await;
        let commit = commit.map_err(|fatal| self.errors.stopped(&fatal))?;

        let identity = self.identify(node, member, commit).await?;
        let recorded = self.peer_disks.replace(node.get(), identity.disk).await;
        recorded.map_err(|error| self.errors.stopped(&error))
    }

    async fn identify(
        &self,
        node: NodeId,
        member: &Member,
        joins_after: Option<LogId>,
    ) -> Result<Identity, StoreError> {
        let peer = Peer::new(node.get(), member, self.peer_disks.clone());
        peer.identify(joins_after, PROBE_TIMEOUT).await.map_err(|status| {
            let address = &member.peer_address;
            refusal(if status.code() == Code::FailedPrecondition {
                format!("the node at {address} refused: {}", status.message())
            } else {
                format!(
                    "node {node} does not answer at {address} ({}): check that it is running and reachable, then retry",
                    failure_reason(&status)
                )
            })
        })
    }

    pub(crate) async fn remove(&self, node: NodeId) -> Result<(), StoreError> {
        let _changing = self.changing.lock().await;
        let membership = self.settled().await?;
        if membership.get_node(&node.get()).is_none() {
            return Ok(());
        }
        self.remove_from(&membership, node).await
    }

    async fn remove_from(&self, membership: &Membership, node: NodeId) -> Result<(), StoreError> {
        let leaving = BTreeSet::from([node.get()]);
        let mut remaining: BTreeSet<u64> = membership.voter_ids().collect();
        if !remaining.remove(&node.get()) {
            return self.change(ChangeMembers::RemoveNodes(leaving)).await;
        }
        if remaining.is_empty() {
            return Err(refusal(format!(
                "node {node} is the last voter: add another node first"
            )));
        }

        // A group without a majority could not even add a node to regain one.
        let silent = self.silent(membership, &remaining).await;
        if (remaining.len() - silent.len()) * 2 <= remaining.len() {
            return Err(refusal(format!(
                "removing node {node} would leave {} voters without a majority, because node {} does not answer: \
                 restart or remove the unreachable nodes first",
                remaining.len(),
                silent.join(" and node ")
            )));
        }
        self.change(ChangeMembers::RemoveVoters(leaving)).await
    }

    /// Returns those of the nodes that do not respond, or have another disk.
    async fn silent(&self, membership: &Membership, nodes: &BTreeSet<u64>) -> Vec<String> {
        let others = membership
            .nodes()
            .filter(|(node, _)| nodes.contains(node) && **node != self.peer_disks.node());
        let polls = others.map(async |(node, member)| {
            let answer = Peer::new(*node, member, self.peer_disks.clone())
                .poll(PROBE_TIMEOUT)
                .await;
            answer.is_none().then(|| node.to_string())
        });
        join_all(polls).await.into_iter().flatten().collect()
    }

    /// Records new addresses for the group's only member, so that nodes that join later can reach it. Does nothing if
    /// there are other members, because changing an address in place could split the group. Also ignores a wildcard
    /// address, which no other node could reach. As a result, a node that first started with `--initial-members` needs
    /// no advertised host on later starts.
    pub(crate) async fn update_sole_member(&self, node: NodeId, member: Member) -> Result<(), StoreError> {
        let peer_address = member.peer_address.parse::<SocketAddr>();
        if peer_address.is_ok_and(|address| address.ip().is_unspecified()) {
            return Ok(());
        }

        match list(&self.raft).as_slice() {
            [only] if only.node == node && only.is_leader && only.member != member => {
                tracing::info!(
                    peer = member.peer_address,
                    grpc = member.api_address,
                    "recording this node's new addresses"
                );
                self.change(ChangeMembers::SetNodes([(node.get(), member)].into()))
                    .await
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn finish_change(&self) -> Result<(), StoreError> {
        let _changing = self.changing.lock().await;
        self.settled().await.map(drop)
    }

    /// Returns the committed membership. A change has two steps, and between them the group needs a majority of both
    /// the old and the new voters. openraft does not take the second step after a failure, so this does.
    async fn settled(&self) -> Result<Membership, StoreError> {
        loop {
            // The metrics can lag behind a change that has just returned.
            let read = self.raft.with_raft_state(|state| {
                let effective = state.membership_state.effective();
                (state.committed >= *effective.log_id()).then(|| effective.clone())
            });
            let read = read.await.map_err(|fatal| self.errors.stopped(&fatal))?;

            let membership = read.ok_or_else(in_progress)?;
            if membership.membership().get_joint_config().len() <= 1 {
                return Ok(membership);
            }
            self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        }
    }

    async fn change(&self, changes: ChangeMembers<u64, Member>) -> Result<(), StoreError> {
        self.committed(self.raft.change_membership(changes, false))
            .await
            .map(drop)
    }

    async fn committed<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<u64, ClientWriteError<u64, Member>>>>,
    ) -> Result<T, StoreError> {
        match tokio::time::timeout(self.errors.timeout, change).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            )))) => Err(in_progress()),
            Ok(Err(error)) => Err(self.errors.write_error(error)),
            Err(_) => Err(self.errors.no_quorum()),
        }
    }
}

fn refusal(reason: String) -> StoreError {
    StoreError::Membership { reason }
}

fn in_progress() -> StoreError {
    refusal("another membership change is in progress: wait for it to finish, then retry".to_owned())
}
