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
}

#[derive(Debug)]
pub(crate) struct LogProgress {
    max_lag: Duration,
    /// When this node last had every entry that the leader had committed. A std mutex: held only briefly.
    caught_up_at: Mutex<Option<Instant>>,
}

impl LogProgress {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            max_lag: LAG_TIMEOUTS * election_timeout,
            caught_up_at: Mutex::default(),
        }
    }

    pub(crate) fn note_caught_up(&self) {
        *self.lock() = Some(Instant::now());
    }

    pub(crate) fn keeps_up(&self) -> bool {
        self.lock().is_some_and(|at| at.elapsed() < self.max_lag)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.caught_up_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
