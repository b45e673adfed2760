//! Decides when a node starts an election.
//!
//! openraft's election timers are disabled, because failover with them took two to seven seconds. They wait for the old
//! leader's lease plus a random delay that each node draws once, and tick only every 1.5 heartbeats. After a node with
//! a longer log refuses its vote, they add a further wait of twice the lease.
//!
//! Instead, a node that has not heard from a leader within the election timeout holds a pre-vote: it asks the others
//! whether they would vote for it. A node agrees if it has not heard from a leader either and its own log is not ahead.
//! The candidate starts a real election only if a majority agrees. So a node that has merely lost its own connection
//! cannot depose a healthy leader, and a node that cannot win does not obstruct one that can. openraft still handles
//! the votes, once the node's promise to the old leader (`promise.rs`) has ended.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::error::Fatal;
use openraft::{RaftMetrics, ServerState};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_types::Protocol;

use crate::Timing;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::previous_release::Capabilities;
use crate::promise::Promise;
use crate::standing::Report;
use crate::types::{LogId, Member, Raft, Vote};

/// How often a node checks whether there is a leader.
const CHECK_EVERY: Duration = Duration::from_millis(25);
/// Timeout for a pre-vote response. Once a majority has agreed, the remaining nodes are not awaited.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// Delay before the next pre-vote, multiplied by the node's rank so that nodes do not all retry at once.
const STAGGER: Duration = Duration::from_millis(40);

type Metrics = RaftMetrics<u64, Member>;

/// Asks a node whether it would vote for the candidate. The only side effect is a short-lived promise to that
/// candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreVote {
    pub(crate) candidate: u64,
    pub(crate) last_log_id: Option<LogId>,
    /// If set, the message is a request to renew this leader's lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader: Option<Vote>,
    /// If set, the leader admits the node, and this is its commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joins_after: Option<LogId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreVoteAnswer {
    pub(crate) granted: bool,
    #[serde(flatten)]
    capabilities: Capabilities,
    /// The node asks its users for a login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) requires_logins: bool,
    /// How long the node promises to vote for nobody else, if it has renewed the leader's lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) promised_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Protocol::is_default")]
    pub(crate) protocol: Protocol,
    #[serde(flatten)]
    pub(crate) report: Report,
}

/// Tracks when this node last heard from a leader, and which candidate it granted a pre-vote.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    election_timeout: Duration,
    /// After granting a pre-vote, a node refuses other candidates and starts no election itself for this long. This
    /// covers the time that the candidate needs to persist its vote.
    promise: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When this node last heard from a leader. Initially the node's start time.
    leader_heard_at: Instant,
    /// When the last message from a leader arrived. Unlike `leader_heard_at`, only another node can set it.
    reached_at: Option<Instant>,
    /// Whether the timer was restarted for a suspension since the last message from a leader.
    is_extended: bool,
    promised: Option<(u64, Instant)>,
    /// Whether this node may start an election. False once it is about to stop.
    may_stand: bool,
}

impl ElectionTimer {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            election_timeout: timing.election_timeout,
            promise: timing.heartbeat,
            state: Mutex::new(State {
                leader_heard_at: Instant::now(),
                reached_at: None,
                is_extended: false,
                promised: None,
                may_stand: true,
            }),
        }
    }

    /// Must be called for each message from a leader of the current or a later term.
    pub(crate) fn note_leader_message(&self) {
        let mut state = self.lock();
        state.leader_heard_at = Instant::now();
        state.reached_at = Some(state.leader_heard_at);
        state.is_extended = false;
    }

    /// Restarts the timer after this process was suspended, because the leader's messages may be waiting in a socket.
    /// It does so once per silence, so that a node that is starved all the time still replaces a dead leader.
    fn note_suspension(&self) {
        let mut state = self.lock();
        if !std::mem::replace(&mut state.is_extended, true) {
            state.leader_heard_at = Instant::now();
        }
    }

    /// Whether a message from a leader has arrived within the election timeout.
    pub(crate) fn is_reached_by_leader(&self) -> bool {
        let reached_at = self.lock().reached_at;
        reached_at.is_some_and(|at| at.elapsed() < self.election_timeout)
    }

    fn restart(&self) {
        self.lock().leader_heard_at = Instant::now();
    }

    /// Stops this node from starting any further election.
    pub(crate) fn disable(&self) {
        self.lock().may_stand = false;
    }

    fn has_run_out(&self) -> bool {
        self.lock().leader_heard_at.elapsed() >= self.election_timeout
    }

    fn may_stand(&self) -> bool {
        let state = self.lock();
        state.may_stand && !self.is_promised_to_another(state.promised, None)
    }

    fn promise(&self, candidate: u64) -> bool {
        let mut state = self.lock();
        let is_free = !self.is_promised_to_another(state.promised, Some(candidate));
        if is_free {
            state.promised = Some((candidate, Instant::now()));
        }
        is_free
    }

    fn is_promised_to_another(&self, promised: Option<(u64, Instant)>, candidate: Option<u64>) -> bool {
        promised.is_some_and(|(to, at)| Some(to) != candidate && at.elapsed() < self.promise)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Decides this node's response to a pre-vote.
pub(crate) fn answer(
    raft: &Raft,
    timer: &ElectionTimer,
    floor: Option<LogId>,
    asked: &PreVote,
) -> PreVoteAnswer {
    let leads = raft.metrics().borrow().state == ServerState::Leader;
    let granted = !leads
        && timer.has_run_out()
        && asked.last_log_id.is_some()
        && last_log_id(raft).max(floor) <= asked.last_log_id
        && timer.promise(asked.candidate);
    PreVoteAnswer {
        granted,
        capabilities: Capabilities {},
        requires_logins: false,
        promised_ms: None,
        protocol: Protocol::CURRENT,
        report: Report::default(),
    }
}

/// The election task. Runs until the store stops.
pub(crate) async fn run(
    raft: Raft,
    timer: Arc<ElectionTimer>,
    promise: Arc<Promise>,
    peer_disks: Arc<PeerDisks>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let metrics = raft.metrics().borrow().clone();
        if metrics.running_state.is_err() {
            return;
        }

        let mut pause = CHECK_EVERY;
        if metrics.state == ServerState::Leader {
            // After losing leadership, this node waits a full election timeout like the others.
            timer.restart();
        } else if is_due(&metrics, &timer) && last_log_id(&raft) >= peer_disks.vote_floor() {
            tokio::select! {
                stood = try_start_election(&raft, &promise, &peer_disks, &metrics) => match stood {
                    Ok(true) => pause = timer.election_timeout / 2,
                    Ok(false) => pause = STAGGER * rank(&metrics),
                    Err(_stopped) => return,
                },
                () = stop.cancelled() => return,
            }
        }

        let wake = Instant::now() + pause;
        tokio::select! { () = tokio::time::sleep_until(wake) => {}, () = stop.cancelled() => {} }
        if wake.elapsed() > timer.election_timeout / 2 {
            timer.note_suspension();
        }
    }
}

fn voters(metrics: &Metrics) -> BTreeSet<u64> {
    metrics.membership_config.voter_ids().collect()
}

fn is_due(metrics: &Metrics, timer: &ElectionTimer) -> bool {
    let voters = voters(metrics);
    // A group of one has no other leader to wait for.
    let is_alone = voters.len() == 1;
    voters.contains(&metrics.id) && timer.may_stand() && (is_alone || timer.has_run_out())
}

/// This node's 1-based position among the voters, ordered by ID.
pub(crate) fn rank(metrics: &Metrics) -> u32 {
    let before = voters(metrics).into_iter().filter(|other| *other <= metrics.id);
    u32::try_from(before.count()).unwrap_or(u32::MAX)
}

/// Starts an election if this node wins the pre-vote. Returns whether it started one.
async fn try_start_election(
    raft: &Raft,
    promise: &Promise,
    peer_disks: &Arc<PeerDisks>,
    metrics: &Metrics,
) -> Result<bool, Fatal<u64>> {
    let question = PreVote {
        candidate: metrics.id,
        last_log_id: last_log_id(raft),
        leader: None,
        joins_after: None,
    };
    if !wins_pre_vote(peer_disks, metrics, &question).await {
        return Ok(false);
    }

    let elect = async {
        tracing::info!(
            node = metrics.id,
            "no heartbeat from a leader: starting an election"
        );
        raft.trigger().elect().await
    };
    Ok(promise.unless_bound(elect).await.transpose()?.is_some())
}

async fn wins_pre_vote(peer_disks: &Arc<PeerDisks>, metrics: &Metrics, question: &PreVote) -> bool {
    let membership = metrics.membership_config.membership();
    // A membership change requires a majority of both the old and the new members.
    let groups = membership.get_joint_config();
    let mut supporters = BTreeSet::from([metrics.id]);
    let is_majority = |supporters: &BTreeSet<u64>| {
        let has = |group: &BTreeSet<u64>| group.intersection(supporters).count() * 2 > group.len();
        groups.iter().all(has)
    };

    let others = voters(metrics).into_iter().filter(|other| *other != metrics.id);
    let peer = |other| Some(Peer::new(other, membership.get_node(&other)?, peer_disks.clone()));
    let peers = others.filter_map(peer);
    let mut answers: FuturesUnordered<_> = peers
        .map(async |peer| (peer.target(), peer.pre_vote(question, RESPONSE_TIMEOUT).await))
        .collect();

    while !is_majority(&supporters) {
        match answers.next().await {
            Some((other, Ok(PreVoteAnswer { granted: true, .. }))) => drop(supporters.insert(other)),
            Some((_, Ok(_))) => {}
            Some((other, Err(error))) => {
                tracing::debug!(node = metrics.id, other, %error, "pre-vote request failed");
            }
            None => return false,
        }
    }
    true
}

pub(crate) fn last_log_id(raft: &Raft) -> Option<LogId> {
    raft.data_metrics().borrow().last_log
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suspension_delays_an_election_once_per_silence() {
        let timing = Timing::default();
        let timer = ElectionTimer::new(&timing);
        let is_due_after_a_suspension = async || {
            advance(2 * timing.election_timeout).await;
            timer.note_suspension();
            timer.has_run_out()
        };

        assert!(!is_due_after_a_suspension().await);
        assert!(is_due_after_a_suspension().await);

        timer.note_leader_message();
        assert!(!is_due_after_a_suspension().await);
    }
}
