//! A node's standing in its group: whether it takes part in replication, and what it tells the nodes that poll it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::RaftMetrics;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_types::NodeId;

use crate::StoreMetrics;
use crate::election::{self, ElectionTimer};
use crate::peer_disks::{IdentityError, PeerDisks};
use crate::replication::{LogProgress, NotReplicating};
use crate::types::{Member, Raft};

/// How far a node is in stopping. See `departure.rs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Presence {
    #[default]
    Staying,
    /// The node was asked to stop, but runs while the majority needs it.
    Waiting,
    /// The node may stop at any moment.
    Leaving,
}

/// What a node says about itself when it is polled. The default is a healthy member, and is not serialized.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The node has no log.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_empty: bool,
    /// The node takes no part in replication.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_behind: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) presence: Presence,
    /// The members that the node's member list lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unlisted: BTreeSet<u64>,
    /// The node is the leader, and the node that asked has been removed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_removed_asker: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) struct Standing {
    raft: Raft,
    metrics: watch::Receiver<StoreMetrics>,
    election_timer: Arc<ElectionTimer>,
    peer_disks: Arc<PeerDisks>,
    pub(crate) progress: LogProgress,
    /// Whether there was a log at startup. openraft publishes its first metrics only later.
    had_log: bool,
    /// A std mutex: held only briefly.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    presence: Presence,
    /// The nodes that the group should have, if a supervisor decides that.
    listed: Option<BTreeMap<NodeId, Member>>,
    /// Why the last attempt to form or join a group failed.
    obstacle: Option<String>,
    /// When each other node last polled this one.
    polled_at: BTreeMap<u64, Instant>,
}

impl Standing {
    pub(crate) fn new(
        raft: Raft,
        metrics: watch::Receiver<StoreMetrics>,
        election_timer: Arc<ElectionTimer>,
        peer_disks: Arc<PeerDisks>,
        election_timeout: Duration,
        had_log: bool,
    ) -> Self {
        Self {
            raft,
            metrics,
            election_timer,
            peer_disks,
            progress: LogProgress::new(election_timeout),
            had_log,
            state: Mutex::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.had_log && election::last_log_id(&self.raft).is_none()
    }

    pub(crate) fn note_poll(&self, by: u64) {
        self.lock().polled_at.insert(by, Instant::now());
    }

    pub(crate) fn has_polled_since(&self, node: u64, since: Instant) -> bool {
        let polled_at = self.lock().polled_at.get(&node).copied();
        polled_at.is_some_and(|at| at > since)
    }

    pub(crate) fn presence(&self) -> Presence {
        self.lock().presence
    }

    pub(crate) fn set_presence(&self, presence: Presence) {
        self.lock().presence = presence;
    }

    pub(crate) fn listed(&self) -> Option<BTreeMap<NodeId, Member>> {
        self.lock().listed.clone()
    }

    pub(crate) fn set_listed(&self, members: BTreeMap<NodeId, Member>) {
        self.lock().listed = Some(members);
    }

    /// Returns whether the obstacle has changed.
    pub(crate) fn set_obstacle(&self, obstacle: Option<String>) -> bool {
        let mut state = self.lock();
        std::mem::replace(&mut state.obstacle, obstacle) != state.obstacle
    }

    /// Whether this node is the leader or hears one.
    pub(crate) fn has_leader(&self) -> bool {
        self.metrics.borrow().is_leader() || self.election_timer.is_reached_by_leader()
    }

    pub(crate) fn check_replication(&self) -> Result<(), NotReplicating> {
        if self.metrics.borrow().is_leader() {
            return Ok(());
        }
        let metrics = self.raft.metrics().borrow().clone();
        if !self.election_timer.is_reached_by_leader() {
            return Err(self.why_no_leader(&metrics));
        }
        if !is_voter(&metrics, metrics.id) {
            return Err(NotReplicating::Behind);
        }

        // That member counts against the majority, so a rollout must not stop another node.
        let membership = metrics.membership_config.membership();
        let own = membership.get_node(&metrics.id);
        let mut others = membership.voter_ids().filter(|voter| *voter != metrics.id);
        match others.find(|other| membership.get_node(other) == own) {
            Some(node) => Err(NotReplicating::Predecessor { node }),
            None => self.progress.check(),
        }
    }

    fn why_no_leader(&self, metrics: &RaftMetrics<u64, Member>) -> NotReplicating {
        let unlisted = self.unlisted(metrics).pop_first();
        let obstacle = self.lock().obstacle.clone();
        match (unlisted, obstacle) {
            (_, Some(reason)) => NotReplicating::Joining { reason },
            (Some(node), None) => NotReplicating::ShrankEarly { node },
            (None, None) if self.peer_disks.is_mismatched() => NotReplicating::Rejecting {
                reason: IdentityError::Disk { node: metrics.id }.to_string(),
            },
            (None, None) => NotReplicating::NoLeader,
        }
    }

    fn unlisted(&self, metrics: &RaftMetrics<u64, Member>) -> BTreeSet<u64> {
        let state = self.lock();
        let Some(listed) = &state.listed else {
            return BTreeSet::new();
        };
        let members = metrics.membership_config.nodes().map(|(node, _)| *node);
        members
            .filter(|node| !listed.contains_key(&NodeId(*node)))
            .collect()
    }

    pub(crate) fn report_to(&self, asker: u64) -> Report {
        let leads = self.metrics.borrow().is_leader();
        let metrics = self.raft.metrics().borrow().clone();
        Report {
            is_empty: self.is_empty(),
            is_behind: self.check_replication().is_err(),
            presence: self.presence(),
            unlisted: self.unlisted(&metrics),
            has_removed_asker: leads && is_out_of_the_quorum(&metrics, asker),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn is_voter(metrics: &RaftMetrics<u64, Member>, node: u64) -> bool {
    metrics.membership_config.voter_ids().any(|voter| voter == node)
}

/// Whether the membership gives the node no vote, and is committed.
pub(crate) fn is_out_of_the_quorum(metrics: &RaftMetrics<u64, Member>, node: u64) -> bool {
    !is_voter(metrics, node) && metrics.last_applied >= *metrics.membership_config.log_id()
}
