//! Leadership transfer: a leader that is shutting down asks the most up-to-date follower to take over, so that the
//! group need not wait for an election timeout.
//!
//! openraft has no leadership transfer, and followers grant no vote while the leader's lease is valid. So the leader
//! stops accepting proposals and tells all nodes, itself first, that the next term belongs to its successor, which ends
//! the lease. The successor then starts a normal election: it needs a majority, and gets no vote from a node with a
//! longer log. If the successor fails midway, the others hold an election after their timeouts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::error::Fatal;
use openraft::storage::Snapshot;
use openraft::{RaftMetrics, ServerState};
use serde::{Deserialize, Serialize};

use crate::Timing;
use crate::lead::LeaderLease;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::promise::Promise;
use crate::types::{Member, Raft, SnapshotMeta, Vote};

/// Announces the next term and its intended leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandOver {
    pub(crate) vote: Vote,
}

type Metrics = RaftMetrics<u64, Member>;

/// Whether this node is the leader and another voter could take over.
pub(crate) fn is_possible(raft: &Raft) -> bool {
    let metrics = raft.metrics().borrow().clone();
    metrics.state == ServerState::Leader && furthest(&metrics).is_some()
}

/// Transfers leadership. Returns when another node is the leader, or on a timeout or failure. Call it only when no
/// proposal is in flight, because the successor needs the complete log.
pub(crate) async fn hand_over(
    raft: &Raft,
    lease: &LeaderLease,
    promise: &Promise,
    peer_disks: &Arc<PeerDisks>,
    timing: &Timing,
) {
    let node = peer_disks.node();
    let Some(heir) = choose_successor(raft, timing.election_timeout).await else {
        return;
    };
    let metrics = raft.metrics().borrow().clone();
    let message = HandOver {
        vote: Vote::new(metrics.current_term + 1, heir),
    };

    // Resign durably before releasing any voter, so that not even a restart lets this node use the lease again.
    lease.give_up();
    match promise
        .release(|vote| vote == metrics.vote, release(raft, &message))
        .await
    {
        Ok(true) => {}
        // Another node has become the leader in the meantime.
        Ok(false) => return,
        Err(error) => {
            tracing::warn!(%node, %error, "cannot transfer leadership");
            return;
        }
    }

    let members = metrics.membership_config.membership();
    let peer = |id: u64| Some(Peer::new(id, members.get_node(&id)?, peer_disks.clone()));
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let others = voters.into_iter().filter(|id| ![node, heir].contains(id));
    let told = others.filter_map(peer).map(async |peer| {
        // Only log a failure, which is harmless because an unreachable node cannot vote either.
        if let Err(error) = peer.hand_over(&message, timing.heartbeat).await {
            tracing::debug!(%node, %error, "could not notify a node of the leadership transfer");
        }
    });
    join_all(told).await;

    let asked = match peer(heir) {
        Some(peer) => peer.hand_over(&message, timing.heartbeat).await,
        None => return,
    };
    if let Err(error) = asked {
        tracing::warn!(%node, heir, %error, "cannot reach the next leader: the other nodes will hold an election");
        return;
    }
    let is_led = |metrics: &Metrics| metrics.current_leader.is_some_and(|leader| leader != node);
    let waited = raft
        .wait(Some(2 * timing.election_timeout))
        .metrics(is_led, "another leader")
        .await;
    match waited {
        Ok(metrics) => tracing::info!(%node, leader = metrics.current_leader, "leadership transferred"),
        Err(error) => tracing::warn!(%node, %error, "leadership transfer timed out: no new leader yet"),
    }
}

/// Chooses the successor: a follower with the complete log or, if none catches up in time, the most up-to-date one.
/// Returns `None` if there is no candidate or this node is not the leader.
async fn choose_successor(raft: &Raft, timeout: Duration) -> Option<u64> {
    let is_settled = |metrics: &Metrics| {
        metrics.state != ServerState::Leader
            || furthest(metrics).is_none_or(|(matched, _)| matched >= metrics.last_log_index)
    };
    // Proceed even after a timeout: openraft never elects a node that lacks a committed entry.
    let settled = raft
        .wait(Some(timeout))
        .metrics(is_settled, "a follower with all of the log")
        .await;
    let metrics = settled.unwrap_or_else(|_| raft.metrics().borrow().clone());
    if metrics.state != ServerState::Leader {
        return None;
    }
    furthest(&metrics).map(|(_, id)| id)
}

/// Returns the matched log index and the ID of the most up-to-date voter other than this node.
fn furthest(metrics: &Metrics) -> Option<(Option<u64>, u64)> {
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let followers = metrics.replication.iter().flatten();
    let followers = followers.filter(|(id, _)| **id != metrics.id && voters.contains(id));
    followers
        .map(|(id, matched)| (matched.map(|log_id| log_id.index), *id))
        .max()
}

/// Handles a leadership transfer message from the node `sender`, which is 0 for a version that does not name itself.
pub(crate) async fn on_hand_over(
    raft: &Raft,
    promise: &Promise,
    sender: u64,
    message: &HandOver,
) -> Result<(), Fatal<u64>> {
    let node = raft.metrics().borrow().id;
    let asked = message.vote.leader_id();

    // A delayed message, or one from a deposed leader, must neither start an election nor end another leader's lease.
    let has_resigned = |vote: Vote| {
        let follows_another = vote.is_committed() && ![0, vote.leader_id().node_id].contains(&sender);
        vote.leader_id().term < asked.term && !follows_another
    };
    let vote = async {
        if asked.node_id != node {
            return release(raft, message).await;
        }
        tracing::info!(node, "the leader is stopping and asked this node to take over");
        raft.trigger().elect().await
    };

    if !promise.release(has_resigned, vote).await? {
        tracing::debug!(node, sender, asked.term, "ignoring a stale leadership transfer");
    }
    Ok(())
}

/// Ends the current leader's lease on this node, or this node's own leadership. openraft does so on any message with a
/// higher vote. An empty snapshot serves as that message: it is older than the local state, so only its vote has an
/// effect.
async fn release(raft: &Raft, message: &HandOver) -> Result<(), Fatal<u64>> {
    let nothing = Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: Box::default(),
    };
    raft.install_full_snapshot(message.vote, nothing).await.map(drop)
}
