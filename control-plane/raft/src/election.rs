//! Who stands for election, and when.
//!
//! openraft's own timers wait for the old leader's lease to be over and then for a time that each node has drawn once, look
//! at the clock every one and a half heartbeats, and wait for twice as long again after a node with more of the log has
//! refused its vote: a leader that was killed was missed for two to seven seconds. They are off here.
//!
//! Instead, a node that has heard from no leader for long enough holds a pre-vote: it asks the others whether they would vote
//! for it. A node says yes if it has heard from no leader either and has no more of the log. With a majority behind it the
//! node stands for election. So a node that only lost its own connection does not depose a leader that the others still
//! hear, and one that cannot win does not get in the way of one that can. Votes and leases are openraft's: this only decides
//! when to ask for them.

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

use crate::Timing;
use crate::peer_disks::PeerDisks;
use crate::peers::Peer;
use crate::types::{LogId, Member, Raft};

/// How often a node checks whether there is a leader.
const CHECK_EVERY: Duration = Duration::from_millis(25);
/// How long a node may take to answer a pre-vote. Those that are gone are not waited for if a majority has answered.
const ANSWER: Duration = Duration::from_millis(300);
/// The pause of the first node before its next pre-vote, of the second twice that, and so on: not all at the same time.
const STAGGER: Duration = Duration::from_millis(40);

type Metrics = RaftMetrics<u64, Member>;

/// The question whether a node would vote for another. It changes nothing but a promise that is soon over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreVote {
    pub(crate) candidate: u64,
    pub(crate) last_log_id: Option<LogId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreVoteAnswer {
    pub(crate) granted: bool,
    /// The node can read commands that come in parts; versions before them do not say it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reads_parts: bool,
    /// The node makes events of the origins of commands; versions before them do not say it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keeps_events: bool,
    /// The node keeps earlier configurations; older versions do not say it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keeps_history: bool,
}

/// When a leader was last heard, and to whom a pre-vote was granted.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    silence: Duration,
    /// After a yes to one candidate, a node says no to the others for so long, and does not stand for election itself. It
    /// covers the time that the candidate needs to write its vote.
    promise: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When this node started, as long as it has heard from no leader.
    leader_heard_at: Instant,
    /// When the last message of a leader arrived. Unlike `leader_heard_at`, only another node can set it.
    reached_at: Option<Instant>,
    promised: Option<(u64, Instant)>,
    /// Not once the node is about to stop.
    may_stand: bool,
}

impl ElectionTimer {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            silence: timing.silence,
            promise: timing.heartbeat,
            state: Mutex::new(State {
                leader_heard_at: Instant::now(),
                reached_at: None,
                promised: None,
                may_stand: true,
            }),
        }
    }

    /// To be called for each message of a leader of this or a later term.
    pub(crate) fn note_leader_message(&self) {
        self.restart();
        self.lock().reached_at = Some(Instant::now());
    }

    /// Whether a message of a leader has arrived within the election timeout.
    pub(crate) fn is_reached_by_leader(&self) -> bool {
        let reached_at = self.lock().reached_at;
        reached_at.is_some_and(|at| at.elapsed() < self.silence)
    }

    fn restart(&self) {
        self.lock().leader_heard_at = Instant::now();
    }

    /// This node does not stand for election any more.
    pub(crate) fn disable(&self) {
        self.lock().may_stand = false;
    }

    fn has_run_out(&self) -> bool {
        self.lock().leader_heard_at.elapsed() >= self.silence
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

/// What this node answers to the pre-vote of another.
pub(crate) fn answer(raft: &Raft, timer: &ElectionTimer, asked: &PreVote) -> PreVoteAnswer {
    let leads = raft.metrics().borrow().state == ServerState::Leader;
    let granted = !leads
        && timer.has_run_out()
        && last_log_id(raft) <= asked.last_log_id
        && timer.promise(asked.candidate);
    PreVoteAnswer {
        granted,
        reads_parts: true,
        keeps_events: true,
        keeps_history: true,
    }
}

/// Runs as one task of a store until it stops.
pub(crate) async fn run(
    raft: Raft,
    timer: Arc<ElectionTimer>,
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
            // When it no longer leads, it waits as long as the others.
            timer.restart();
        } else if is_due(&metrics, &timer) {
            tokio::select! {
                stood = stand(&raft, &peer_disks, &metrics) => match stood {
                    Ok(true) => pause = timer.silence / 2,
                    Ok(false) => pause = STAGGER * rank(&metrics),
                    Err(_stopped) => return,
                },
                () = stop.cancelled() => return,
            }
        }
        tokio::select! { () = tokio::time::sleep(pause) => {}, () = stop.cancelled() => {} }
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

/// The first has 1.
fn rank(metrics: &Metrics) -> u32 {
    let before = voters(metrics).into_iter().filter(|other| *other <= metrics.id);
    u32::try_from(before.count()).unwrap_or(u32::MAX)
}

/// Stands for election if a majority would vote for this node; says whether it did.
async fn stand(raft: &Raft, peer_disks: &Arc<PeerDisks>, metrics: &Metrics) -> Result<bool, Fatal<u64>> {
    let question = PreVote {
        candidate: metrics.id,
        last_log_id: last_log_id(raft),
    };
    if !wins_pre_vote(peer_disks, metrics, &question).await {
        return Ok(false);
    }
    tracing::info!(
        node = metrics.id,
        "no leader is heard: this node stands for election"
    );
    raft.trigger().elect().await?;
    Ok(true)
}

async fn wins_pre_vote(peer_disks: &Arc<PeerDisks>, metrics: &Metrics, question: &PreVote) -> bool {
    let membership = metrics.membership_config.membership();
    // While the membership changes, a majority of both the old and the new members.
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
        .map(async |peer| (peer.target(), peer.pre_vote(question, ANSWER).await))
        .collect();
    while !is_majority(&supporters) {
        match answers.next().await {
            Some((other, Ok(PreVoteAnswer { granted: true, .. }))) => drop(supporters.insert(other)),
            Some((_, Ok(_))) => {}
            Some((other, Err(error))) => {
                tracing::debug!(node = metrics.id, other, %error, "a node did not say whether it would vote");
            }
            None => return false,
        }
    }
    true
}

fn last_log_id(raft: &Raft) -> Option<LogId> {
    raft.data_metrics().borrow().last_log
}
