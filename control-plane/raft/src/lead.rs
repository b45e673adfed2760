//! The leader's lease: a period in which no other node can be elected. While it runs, the leader answers reads from its
//! applied state, and acknowledges workers' heartbeats.
//!
//! openraft handles nothing, not even a heartbeat, while it waits for the disk. The leader therefore renews the lease
//! with messages of its own, which each voter answers with a [`Promise`] from memory. The lease is held while the
//! promises of a majority are unexpired, and it is safe for these reasons:
//!
//! - **Elections.** Every majority includes a node that made a promise. That node had not voted for a successor before,
//!   and votes for nobody, not even itself, until the promise ends. openraft's own refusal to vote would not suffice,
//!   because it does not cover a node's own candidacy or the leader's vote.
//! - **Restarts.** A follower that restarts waits out a whole promise. A leader that restarts has no lease.
//! - **Pauses.** The leader counts from before it sent the request, and each read consults the monotonic clock, which
//!   keeps running while a process is stopped. A clock that stops with a suspended machine is not covered.
//! - **Clock drift.** The leader relies on only three quarters of each promise.
//! - **Leadership transfer.** The leader gives up its lease and its term before it releases the others.
//! - **Membership changes.** The metrics lag by at most one step of a change, and majorities of adjacent steps overlap.
//! - **A new leader** may not have applied all that its predecessors acknowledged. It uses the lease for reads only once
//!   it has applied an entry of its own term. It applies its own entries before it acknowledges them.
//!
//! Followers answer no reads; they forward them. Without a majority of promises, each read asks a majority through
//! openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::{RaftMetrics, ServerState};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::Timing;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::promise::Promise;
use crate::types::{LogId, Member, Raft, Vote};

/// The leader stops renewing its lease when replication has stalled for this many election timeouts. Otherwise a leader
/// whose disk hangs would never be replaced.
const STALL_TIMEOUTS: u32 = 4;

type Metrics = RaftMetrics<u64, Member>;

#[derive(Debug)]
pub(crate) struct LeaderLease {
    election_timeout: Duration,
    /// A std mutex: never held across an await.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// A lower bound on the send time of the last Raft message that a majority acknowledged. `None` if this node is not
    /// the leader.
    answered: Option<Instant>,
    /// Each voter's latest promise: the leadership that it is for, and how long this node may rely on it.
    promises: BTreeMap<u64, (Vote, Instant)>,
    is_given_up: bool,
}

impl LeaderLease {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            state: Mutex::default(),
        }
    }

    /// Records the last quorum acknowledgement. `metrics` give only its age at the time openraft wrote them, and this
    /// process may have been suspended since. The age is therefore counted back from `before`, which must precede that
    /// time.
    pub(crate) fn note(&self, metrics: &Metrics, before: Instant) {
        let silent = metrics.millis_since_quorum_ack.filter(|_| leads(metrics));
        // Add a millisecond, because openraft rounds the age down to whole milliseconds.
        let answered = silent.and_then(|millis| before.checked_sub(Duration::from_millis(millis + 1)));
        self.lock().answered = answered;
    }

    /// Records a promise of `promised` in response to a request that was sent at `sent`.
    fn note_promise(&self, voter: u64, vote: Vote, sent: Instant, promised: Duration) {
        let until = sent + Timing::leader_lease(promised.min(self.election_timeout));
        self.lock().promises.insert(voter, (vote, until));
    }

    /// Ends the lease for the rest of this process's life.
    pub(crate) fn give_up(&self) {
        self.lock().is_given_up = true;
    }

    /// Whether this node holds the lease: a majority has made promises to it that have not expired.
    pub(crate) fn is_held(&self, metrics: &Metrics) -> bool {
        let state = self.lock();
        let now = Instant::now();
        let is_bound = |voter: &&u64| {
            let promise = state.promises.get(voter);
            promise.is_some_and(|(vote, until)| *vote == metrics.vote && now < *until)
        };
        let has_majority = |voters: &BTreeSet<u64>| voters.iter().filter(is_bound).count() * 2 > voters.len();

        // A membership change requires a majority of both the old and the new members.
        let groups = metrics.membership_config.membership().get_joint_config();
        leads(metrics) && !state.is_given_up && !groups.is_empty() && groups.iter().all(has_majority)
    }

    /// Whether the applied state holds every change that any leader has acknowledged.
    pub(crate) fn covers_reads(&self, metrics: &Metrics) -> bool {
        let is_own = |applied: LogId| applied.leader_id == *metrics.vote.leader_id();
        metrics.last_applied.is_some_and(is_own) && self.is_held(metrics)
    }

    /// Whether this node may renew workers' leases. A recent acknowledgement by a majority is enough, even without
    /// promises: followers wait an election timeout after acknowledging, and a new leader grants every worker a full
    /// lease plus a margin.
    pub(crate) fn is_certain(&self, metrics: &Metrics) -> bool {
        self.was_answered_within(self.election_timeout) || self.is_held(metrics)
    }

    fn should_renew(&self, metrics: &Metrics) -> bool {
        let is_voter = metrics.membership_config.voter_ids().any(|id| id == metrics.id);
        leads(metrics) && is_voter && self.was_answered_within(STALL_TIMEOUTS * self.election_timeout)
    }

    fn was_answered_within(&self, period: Duration) -> bool {
        let answered = self.lock().answered;
        answered.is_some_and(|answered| answered.elapsed() <= period)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn leads(metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader && metrics.running_state.is_ok()
}

/// The task that asks every voter, including this node, for a promise while this node is the leader.
pub(crate) struct Renewal {
    pub(crate) raft: Raft,
    pub(crate) lease: Arc<LeaderLease>,
    pub(crate) own_promise: Arc<Promise>,
    pub(crate) peer_disks: Arc<PeerDisks>,
}

impl Renewal {
    /// Runs until the store stops.
    pub(crate) async fn run(self, interval: Duration, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut requests = FuturesUnordered::new();
        let mut asked = BTreeSet::new();

        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(voter) = requests.next() => drop(asked.remove(&voter)),
                _tick = ticks.tick() => {
                    let metrics = self.raft.metrics().borrow().clone();
                    if !self.lease.should_renew(&metrics) {
                        continue;
                    }

                    let membership = metrics.membership_config.membership();
                    for voter in membership.voter_ids().filter(|voter| asked.insert(*voter)) {
                        let member = membership.get_node(&voter).filter(|_| voter != metrics.id);
                        let peer = member.map(|member| Peer::new(voter, member, self.peer_disks.clone()));
                        requests.push(self.ask(voter, peer, metrics.vote));
                    }
                }
            }
        }
    }

    /// Asks `peer` for a promise, or asks this node if `peer` is `None`. Returns `voter`.
    async fn ask(&self, voter: u64, peer: Option<Peer>, vote: Vote) -> u64 {
        let sent = Instant::now();
        let response = match &peer {
            Some(peer) => peer.renew_lease(vote, self.lease.election_timeout).await,
            None => Ok(self.own_promise.renew(vote).await),
        };

        if let Ok(Some(promised)) = response {
            self.lease.note_promise(voter, vote, sent, promised);
        }
        voter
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
        assert!(!lead.is_certain(&metrics(ServerState::Leader, None)));
        let before = Instant::now();
        lead.note(&metrics(ServerState::Leader, Some(99)), before);
        assert!(lead.is_certain(&metrics(ServerState::Leader, None)));
        // Simulate SIGSTOP: time passes, but no metrics are recorded.
        tokio::time::advance(Duration::from_millis(700)).await;
        assert!(lead.is_certain(&metrics(ServerState::Leader, None)));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!lead.is_certain(&metrics(ServerState::Leader, None)));
        // Stale metrics do not renew the lease, even if they are only read now.
        lead.note(&metrics(ServerState::Leader, Some(99)), before);
        assert!(!lead.is_certain(&metrics(ServerState::Leader, None)));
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
            assert!(lead.is_certain(&metrics(ServerState::Leader, None)));
            lead.note(&metrics(state, silent), now);
            assert!(
                !lead.is_certain(&metrics(ServerState::Leader, None)),
                "{state:?} {silent:?}"
            );
        }
    }

    /// The metrics of node 1 as the leader of `term`, with an entry of term 2 applied.
    fn leading(term: u64, groups: &[&[u64]]) -> Metrics {
        let groups: Vec<BTreeSet<u64>> = groups.iter().map(|ids| ids.iter().copied().collect()).collect();
        let membership = openraft::Membership::new(groups, None);
        let mut metrics = metrics(ServerState::Leader, None);
        metrics.vote = Vote::new_committed(term, 1);
        metrics.last_applied = Some(LogId::new(openraft::CommittedLeaderId::new(2, 1), 7));
        metrics.membership_config = Arc::new(openraft::StoredMembership::new(None, membership));
        metrics
    }

    fn promised_by(voters: &[u64], term: u64, promised: Duration) -> LeaderLease {
        let lead = LeaderLease::new(ELECTION_TIMEOUT);
        for voter in voters {
            lead.note_promise(*voter, Vote::new_committed(term, 1), Instant::now(), promised);
        }
        lead
    }

    #[tokio::test(start_paused = true)]
    async fn lease_needs_promises_for_this_term_from_a_majority_of_each_configuration() {
        let lead = promised_by(&[1, 2], 2, ELECTION_TIMEOUT);

        assert!(lead.is_held(&leading(2, &[&[1, 2, 3]])));
        assert!(!lead.is_held(&leading(3, &[&[1, 2, 3]])));
        assert!(!lead.is_held(&leading(2, &[&[1, 2, 3, 4]])));
        assert!(!lead.is_held(&leading(2, &[&[1, 2, 3], &[1, 3, 4]])));
    }

    #[tokio::test(start_paused = true)]
    async fn lease_ends_well_before_a_promise_that_is_shorter_than_the_leaders_timeout() {
        let lead = promised_by(&[1, 2], 2, Duration::from_millis(400));
        let metrics = leading(2, &[&[1, 2, 3]]);
        assert!(lead.is_held(&metrics));

        tokio::time::advance(Duration::from_millis(350)).await;
        assert!(!lead.is_held(&metrics));
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_serves_no_read_before_it_has_applied_an_entry_of_its_term() {
        for (term, covers) in [(2, true), (3, false)] {
            let lead = promised_by(&[1, 2], term, ELECTION_TIMEOUT);
            assert_eq!(lead.covers_reads(&leading(term, &[&[1, 2, 3]])), covers);
        }
    }
}
