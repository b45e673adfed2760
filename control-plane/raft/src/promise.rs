//! A voter's side of the leader's lease: the promise to vote for no other node for one election timeout. `lead.rs` has
//! the leader's side, and explains why the lease is safe.
//!
//! Every vote, including this node's vote for itself, must pass through [`Promise::unless_bound`].

use std::time::Duration;

use openraft::error::Fatal;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::types::{Raft, Vote};

pub(crate) struct Promise {
    raft: Raft,
    duration: Duration,
    /// The state of the promise. The mutex is async because it is held until openraft has queued a vote, so that a
    /// later renewal sees that vote.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The leader that openraft was last seen to follow. `None` after a vote, which may have changed the leader.
    leader: Option<Vote>,
    until: Instant,
}

impl Promise {
    /// Creates the promise at startup. `stored` is the vote on disk. Promises are not stored, so a node that was
    /// following a leader assumes that it made a promise just before it restarted.
    pub(crate) fn new(raft: Raft, node: u64, stored: Option<Vote>, duration: Duration) -> Self {
        let was_following =
            stored.is_some_and(|vote| vote.is_committed() && vote.leader_id().node_id != node);
        let remaining = if was_following { duration } else { Duration::ZERO };
        let state = State {
            leader: None,
            until: Instant::now() + remaining,
        };
        Self {
            raft,
            duration,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Renews the promise and returns its duration, or `None` if this node does not follow `leader`. Only the first
    /// renewal for a leader waits for openraft, which may be waiting for the disk.
    pub(crate) async fn renew(&self, leader: Vote) -> Option<Duration> {
        let is_stored = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            metrics.running_state.is_ok() && metrics.vote == leader
        };
        if !is_stored {
            return None;
        }

        let mut state = self.state.lock().await;
        // Ask openraft for its current vote too, because the metrics omit a vote that is still being written.
        if state.leader != Some(leader) && self.current_vote().await.ok()? != leader {
            return None;
        }

        state.leader = Some(leader);
        state.until = Instant::now() + self.duration;
        Some(self.duration)
    }

    /// Runs `vote`, which lets openraft vote, or returns `None` while a promise binds this node.
    pub(crate) async fn unless_bound<T>(&self, vote: impl Future<Output = T>) -> Option<T> {
        let mut state = self.state.lock().await;
        if Instant::now() < state.until {
            return None;
        }

        state.leader = None;
        Some(vote.await)
    }

    /// Ends the promise early and runs `vote`, if `has_resigned` says that the leader with the current vote has given
    /// up its lease. Returns whether the promise was ended.
    pub(crate) async fn release(
        &self,
        has_resigned: impl FnOnce(Vote) -> bool,
        vote: impl Future<Output = Result<(), Fatal<u64>>>,
    ) -> Result<bool, Fatal<u64>> {
        let mut state = self.state.lock().await;
        if !has_resigned(self.current_vote().await?) {
            return Ok(false);
        }

        state.leader = None;
        state.until = Instant::now();
        vote.await.map(|()| true)
    }

    async fn current_vote(&self) -> Result<Vote, Fatal<u64>> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await
    }
}
