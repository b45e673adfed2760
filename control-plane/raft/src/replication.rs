//! Tracks whether a follower keeps up with the leader's log, and so could be part of a majority.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How many election timeouts a follower may be behind. A leader whose disk stalls keeps its lease for four.
const LAG_TIMEOUTS: u32 = 5;

/// Why a node takes no part in replication.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReplicating {
    #[error(
        "No leader of the control plane reaches this node: check that a majority of the nodes runs, and that they can \
         connect to this node's peer address"
    )]
    NoLeader,
    #[error(
        "This node has not caught up with the leader's log: wait for it, and if that takes long, check its disk and its \
         network"
    )]
    Behind,
    #[error("This node rejects the other nodes' messages: {reason}")]
    Rejecting { reason: String },
    #[error("This node is not a member of a group yet: {reason}")]
    Joining { reason: String },
    #[error(
        "The leader of the control plane has no majority: check that a majority of the nodes runs, and that the leader \
         can connect to them"
    )]
    NoMajority,
    #[error(
        "There is no leader, and node {node} is still a member although the member list lacks it: list and start the \
         former nodes again, and shrink the group once they are ready"
    )]
    ShrankEarly { node: u64 },
    #[error(
        "Node {node} is a member at this node's address, and cannot answer: run `kcctl cluster remove {node}`"
    )]
    Predecessor { node: u64 },
}

#[derive(Debug)]
pub(crate) struct LogProgress {
    max_lag: Duration,
    /// When this node last had every entry that the leader had committed. A std mutex: held only briefly.
    caught_up_at: Mutex<Option<Instant>>,
    /// When the leader last renewed its lease here. Unlike heartbeats, renewals end when it loses its majority.
    renewed_at: Mutex<Option<Instant>>,
}

impl LogProgress {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            max_lag: LAG_TIMEOUTS * election_timeout,
            caught_up_at: Mutex::default(),
            renewed_at: Mutex::default(),
        }
    }

    pub(crate) fn note_caught_up(&self) {
        *lock(&self.caught_up_at) = Some(Instant::now());
    }

    pub(crate) fn note_renewal(&self) {
        *lock(&self.renewed_at) = Some(Instant::now());
    }

    /// Checks a voter that a leader reaches.
    pub(crate) fn check(&self) -> Result<(), NotReplicating> {
        let is_recent = |time| lock(time).is_some_and(|at: Instant| at.elapsed() < self.max_lag);
        if !is_recent(&self.caught_up_at) {
            return Err(NotReplicating::Behind);
        }
        if !is_recent(&self.renewed_at) {
            return Err(NotReplicating::NoMajority);
        }
        Ok(())
    }
}

fn lock(time: &Mutex<Option<Instant>>) -> MutexGuard<'_, Option<Instant>> {
    time.lock().unwrap_or_else(PoisonError::into_inner)
}
