//! Cluster membership metrics: the current leader, heartbeats and rebalances. The session and the reconciler update
//! them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;
use towpath_runtime::meter::{Window, WindowStats};

#[derive(Debug, Default)]
pub(crate) struct Membership {
    /// The counters and timestamps. A std mutex: never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    leader: Option<Arc<str>>,
    registrations: u64,
    heartbeats: u64,
    heartbeat: Option<Instant>,
    /// The revision of the last assignment.
    revision: u64,
    /// When the current rebalance began, if one is in progress.
    began: Option<Instant>,
    ended: Option<Instant>,
    rebalances: u64,
    rebalance_ms: f64,
    times: Window,
}

/// A snapshot of the membership metrics. A rebalance begins when this worker's assignment changes, and ends when the
/// revoked connectors and tasks have stopped.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct MembershipSnapshot {
    /// The address of the control plane's leader, while there is a session.
    pub(super) leader: Option<Arc<str>>,
    pub(super) registrations: u64,
    pub(super) heartbeats: u64,
    pub(super) seconds_since_heartbeat: Option<f64>,
    /// The revision of the assignment, which increases with each change.
    pub(super) revision: u64,
    pub(super) is_rebalancing: bool,
    pub(super) rebalances: u64,
    /// The total duration of all rebalances.
    pub(super) rebalance_ms: f64,
    pub(super) seconds_since_rebalance: Option<f64>,
    /// The durations of the rebalances in the last minute, in milliseconds.
    pub(super) times: WindowStats,
}

impl Membership {
    /// Records that this worker has registered with the control plane.
    pub(crate) fn registered(&self, leader: &str) {
        let mut state = self.lock();
        state.leader = Some(leader.into());
        state.registrations += 1;
    }

    /// Records that the session has ended.
    pub(crate) fn disconnected(&self) {
        self.lock().leader = None;
    }

    /// Records that the control plane has acknowledged a heartbeat.
    pub(crate) fn heartbeat_acknowledged(&self) {
        let mut state = self.lock();
        state.heartbeats += 1;
        state.heartbeat = Some(Instant::now());
    }

    /// Records that this assignment is being applied. A new revision begins a rebalance.
    pub(crate) fn follows(&self, revision: u64) {
        let mut state = self.lock();
        if state.revision != revision {
            state.revision = revision;
            state.began.get_or_insert_with(Instant::now);
        }
    }

    /// Records that all revoked connectors and tasks have stopped, which ends the rebalance.
    pub(crate) fn settled(&self) {
        let mut state = self.lock();
        if let Some(began) = state.began.take() {
            let now = Instant::now();
            let millis = now.duration_since(began).as_secs_f64() * 1_000.0;
            state.times.add(now, millis);
            state.rebalance_ms += millis;
            state.rebalances += 1;
            state.ended = Some(now);
        }
    }

    pub(super) fn now(&self) -> MembershipSnapshot {
        let state = self.lock();
        let now = Instant::now();
        let since = |at: Option<Instant>| Some(now.duration_since(at?).as_secs_f64());
        MembershipSnapshot {
            leader: state.leader.clone(),
            registrations: state.registrations,
            heartbeats: state.heartbeats,
            seconds_since_heartbeat: since(state.heartbeat),
            revision: state.revision,
            is_rebalancing: state.began.is_some(),
            rebalances: state.rebalances,
            rebalance_ms: state.rebalance_ms,
            seconds_since_rebalance: since(state.ended),
            times: state.times.stats(now),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rebalance_metrics_count_one_rebalance_until_the_assignment_settles() {
        let membership = Membership::default();
        membership.settled();
        assert_eq!(membership.now().rebalances, 0);
        membership.follows(5);
        tokio::time::advance(Duration::from_millis(300)).await;
        membership.follows(6);
        assert!(membership.now().is_rebalancing);
        tokio::time::advance(Duration::from_millis(100)).await;
        membership.settled();
        tokio::time::advance(Duration::from_secs(2)).await;
        let now = membership.now();
        assert_eq!((now.rebalances, now.revision, now.is_rebalancing), (1, 6, false));
        assert_eq!(
            (now.times.max, now.seconds_since_rebalance),
            (Some(400.0), Some(2.0))
        );
    }
}
