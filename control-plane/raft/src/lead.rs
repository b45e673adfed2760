//! Decides whether this node is still the leader from the time of the last quorum acknowledgement, because openraft's
//! metrics may be stale.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::types::Member;

#[derive(Debug)]
pub(crate) struct LeaderLease {
    election_timeout: Duration,
    /// A lower bound on the send time of the last request that a majority acknowledged. `None` if this node is not the
    /// leader. A std mutex: never held across an await.
    answered: Mutex<Option<Instant>>,
}

impl LeaderLease {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            answered: Mutex::new(None),
        }
    }

    /// Records the last quorum acknowledgement. `metrics` give only its age at the time openraft wrote them, and this
    /// process may have been suspended since. The age is therefore counted back from `before`, which must precede that
    /// time.
    pub(crate) fn note(&self, metrics: &RaftMetrics<u64, Member>, before: Instant) {
        let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
        let silent = metrics.millis_since_quorum_ack.filter(|_| leads);
        // openraft rounds down to whole milliseconds.
        let answered = silent.and_then(|millis| before.checked_sub(Duration::from_millis(millis + 1)));
        *self.answered.lock().unwrap_or_else(PoisonError::into_inner) = answered;
    }

    /// Whether this node is certainly still the leader. No other node can be elected before the followers' election
    /// timeout has passed, and a new leader grants every worker a full lease from then on.
    pub(crate) fn is_certain(&self) -> bool {
        let answered = *self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        answered.is_some_and(|answered| answered.elapsed() <= self.election_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION_TIMEOUT: Duration = Duration::from_millis(800);

    fn metrics(state: ServerState, silent: Option<u64>) -> RaftMetrics<u64, Member> {
        let mut metrics = RaftMetrics::new_initial(1);
        metrics.state = state;
        metrics.millis_since_quorum_ack = silent;
        metrics
    }

    #[tokio::test(start_paused = true)]
    async fn leader_lease_is_not_renewed_by_stale_metrics() {
        let lead = LeaderLease::new(ELECTION_TIMEOUT);
        assert!(!lead.is_certain());
        let before = Instant::now();
        lead.note(&metrics(ServerState::Leader, Some(99)), before);
        assert!(lead.is_certain());
        // Simulate SIGSTOP: time passes, but no metrics are recorded.
        tokio::time::advance(Duration::from_millis(700)).await;
        assert!(lead.is_certain());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!lead.is_certain());
        // Stale metrics do not renew the lease, even if they are only read now.
        lead.note(&metrics(ServerState::Leader, Some(99)), before);
        assert!(!lead.is_certain());
    }

    #[tokio::test(start_paused = true)]
    async fn leader_lease_is_lost_without_a_quorum_or_as_a_follower() {
        let lead = LeaderLease::new(ELECTION_TIMEOUT);
        tokio::time::advance(Duration::from_secs(60)).await;
        let now = Instant::now();
        for (state, silent) in [
            (ServerState::Leader, None),
            (ServerState::Leader, Some(801)),
            (ServerState::Follower, Some(1)),
        ] {
            lead.note(&metrics(ServerState::Leader, Some(1)), now);
            assert!(lead.is_certain());
            lead.note(&metrics(state, silent), now);
            assert!(!lead.is_certain(), "{state:?} {silent:?}");
        }
    }
}
