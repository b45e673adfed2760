//! Lists the group's members, and adds or removes one node at a time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use tonic::Code;
use towpath_types::{NodeId, Protocol};

use crate::error_mapper::ErrorMapper;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::types::{Member, Raft};
use crate::{GroupMember, StoreError};

/// Timeout for a new node to catch up with the state and the log. The node keeps its progress, so a retry resumes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for probing whether a member is up and still has its original disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Adds the node as a learner first, so that a voter with an empty log does not stall the group.
pub(crate) async fn add(
    raft: &Raft,
    peer_disks: &Arc<PeerDisks>,
    errors: &ErrorMapper,
    node: NodeId,
    member: Member,
    required: Protocol,
) -> Result<(), StoreError> {
    if let Some(known) = list(raft).into_iter().find(|known| known.node == node) {
        if known.member != member {
            return Err(StoreError::Membership {
                reason: format!(
                    "node {node} is a member already, at {} and {}: remove it first, or use another number",
                    known.member.peer_address, known.member.api_address
                ),
            });
        }
        // Check whether this existing member has lost its data, because a node asks to join only if its disk is empty.
        let peer = Peer::new(node.get(), &member, peer_disks.clone());
        match peer.probe(PROBE_TIMEOUT).await {
            Err(refusal) if refusal.code() == Code::AlreadyExists => {
                let reason = refusal.message().to_owned();
                return Err(StoreError::Membership { reason });
            }
            Err(_) if known.has_vote => {
                let reason = format!(
                    "node {node} is a member already, but does not answer at {}: check that it is running and \
                     reachable, then retry",
                    member.peer_address
                );
                return Err(StoreError::Membership { reason });
            }
            Ok(()) if known.has_vote => return Ok(()),
            Ok(()) | Err(_) => {}
        }
    } else if let Err(error) = peer_disks.forget(node.get()).await {
        return Err(errors.stopped(&error));
    }

    check_protocol(&Peer::new(node.get(), &member, peer_disks.clone()), required).await?;

    let caught_up = tokio::time::timeout(
        CATCH_UP_TIMEOUT,
        add_learner(raft, errors, node.get(), member.clone()),
    );
    match caught_up.await {
        Ok(added) => added?,
        Err(_) => {
            return Err(StoreError::Membership {
                reason: format!(
                    "node {node} at {} has not caught up within {} s: check that it is running and reachable, then retry",
                    member.peer_address,
                    CATCH_UP_TIMEOUT.as_secs()
                ),
            });
        }
    }

    change(raft, errors, ChangeMembers::AddVoterIds([node.get()].into())).await
}

/// Refuses a node that reports a protocol below the cluster's. An old node that does not respond in time becomes a
/// learner, but never a voter, because it cannot read the log or the snapshot.
async fn check_protocol(peer: &Peer, required: Protocol) -> Result<(), StoreError> {
    match peer.poll(PROBE_TIMEOUT).await {
        Some(answer) if answer.protocol < required => Err(StoreError::Membership {
            reason: format!(
                "node {} has protocol {}, but the cluster requires protocol {required}: upgrade the node to the \
                 release of the other nodes, then retry",
                peer.target(),
                answer.protocol
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Adds a learner and waits until it has the log entry that added it. openraft's own wait allows a lag, so with a short
/// log it also accepts a node that has never responded.
async fn add_learner(raft: &Raft, errors: &ErrorMapper, node: u64, member: Member) -> Result<(), StoreError> {
    let added = raft.add_learner(node, member, false).await;
    let entry = Some(added.map_err(|error| refused(errors, error))?.log_id);
    let wait = raft.wait(None);
    let caught_up = wait.metrics(
        // Also stop waiting if there are no replication metrics. This node is then no longer the leader, and its next
        // change fails with `NotLeader`.
        |metrics| {
            let progress = metrics.replication.as_ref();
            progress.is_none_or(|progress| progress.get(&node).is_some_and(|matched| *matched >= entry))
        },
        "the learner has caught up",
    );
    caught_up.await.map(drop).map_err(|error| errors.stopped(&error))
}

/// Records new addresses for the group's only member, so that nodes that join later can reach it. Does nothing if there
/// are other members, because changing an address in place could split the group. Also ignores a wildcard address,
/// which no other node could reach. As a result, a node that first started with `--initial-members` needs no advertised
/// host on later starts.
pub(crate) async fn update_sole_member(
    raft: &Raft,
    errors: &ErrorMapper,
    node: NodeId,
    member: Member,
) -> Result<(), StoreError> {
    let peer_address = member.peer_address.parse::<SocketAddr>();
    if peer_address.is_ok_and(|address| address.ip().is_unspecified()) {
        return Ok(());
    }

    match list(raft).as_slice() {
        [only] if only.node == node && only.is_leader && only.member != member => {
            tracing::info!(
                peer = member.peer_address,
                grpc = member.api_address,
                "recording this node's new addresses"
            );
            change(
                raft,
                errors,
                ChangeMembers::SetNodes([(node.get(), member)].into()),
            )
            .await
        }
        _ => Ok(()),
    }
}

pub(crate) async fn remove(
    raft: &Raft,
    peer_disks: &Arc<PeerDisks>,
    errors: &ErrorMapper,
    node: NodeId,
) -> Result<(), StoreError> {
    let members = list(raft);
    let Some(leaving) = members.iter().find(|known| known.node == node) else {
        return Ok(());
    };

    let voters = members.iter().filter(|member| member.has_vote).count();
    if leaving.has_vote && voters == 1 {
        return Err(StoreError::Membership {
            reason: format!("node {node} is the last voter: add another node first"),
        });
    }

    let leads = members
        .iter()
        .any(|known| known.is_leader && known.node.get() == peer_disks.node());
    // Only the leader checks that a majority remains. On any other node, the change below fails with `NotLeader`.
    if leaving.has_vote && leads {
        let remaining = members
            .iter()
            .filter(|known| known.has_vote && known.node != node);
        check_majority(peer_disks, node, &remaining.collect::<Vec<_>>()).await?;
    }

    let id = BTreeSet::from([node.get()]);
    if leaving.has_vote {
        change(raft, errors, ChangeMembers::RemoveVoters(id)).await
    } else {
        change(raft, errors, ChangeMembers::RemoveNodes(id)).await
    }
}

/// Checks that a majority of the remaining voters is reachable. A group without a majority could not even add a node to
/// regain one.
async fn check_majority(
    peer_disks: &Arc<PeerDisks>,
    leaving: NodeId,
    remaining: &[&GroupMember],
) -> Result<(), StoreError> {
    let silent = join_all(remaining.iter().map(async |known| {
        let node = known.node.get();
        let is_reachable = node == peer_disks.node()
            || Peer::new(node, &known.member, peer_disks.clone())
                .is_reachable(PROBE_TIMEOUT)
                .await;
        (!is_reachable).then(|| node.to_string())
    }));
    let silent: Vec<String> = silent.await.into_iter().flatten().collect();

    if (remaining.len() - silent.len()) * 2 > remaining.len() {
        return Ok(());
    }
    Err(StoreError::Membership {
        reason: format!(
            "removing node {leaving} would leave {} voters without a majority, because node {} does not answer: \
             restart or remove the unreachable nodes first",
            remaining.len(),
            silent.join(" and node ")
        ),
    })
}

async fn change(
    raft: &Raft,
    errors: &ErrorMapper,
    changes: ChangeMembers<u64, Member>,
) -> Result<(), StoreError> {
    let changed = tokio::time::timeout(errors.timeout, raft.change_membership(changes, false));
    match changed.await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(refused(errors, error)),
        Err(_) => Err(errors.no_quorum()),
    }
}

fn refused(errors: &ErrorMapper, error: RaftError<u64, ClientWriteError<u64, Member>>) -> StoreError {
    if let RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(
        _,
    ))) = &error
    {
        return StoreError::Membership {
            reason: "another membership change is in progress: wait for it to finish, then retry".to_owned(),
        };
    }
    errors.write_error(error)
}
