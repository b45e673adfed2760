//! A model of the three-node replicated log, without files or messages. It tracks the leader, the voters, the committed
//! changes, and how far each node has applied them. openraft's guarantees are assumed here and tested elsewhere.

mod replacement;
mod store;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{oneshot, watch};
use towpath_raft::{Leader, Role, StoreError, StoreMetrics, Timing};
use towpath_state::{Change, ClusterState, Outcome};
use towpath_types::{NodeId, Revision};

use self::replacement::Membership;
pub(crate) use self::store::NodeStore;
use crate::agenda::{Actor, Agenda, Event, Millis};

pub(crate) const NODES: usize = 3;
/// The real store's election timeout: how long the voters' promises to a leader run, and how long an isolated leader
/// usually still considers itself the leader.
const ELECTION_TIMEOUT_MS: Millis = 800;
/// The longest time for which an isolated leader considers itself the leader if openraft is waiting for its disk.
const STALLED_LEADER_MS: Millis = 6_000;
/// The range of delays between the old leader's last message and the next election.
const ELECTION_MS: std::ops::RangeInclusive<Millis> = ELECTION_TIMEOUT_MS..=2_200;
/// The rate of a leader's clock, in percent. A slow clock prolongs its lease.
const LEADER_CLOCK_PERCENT: u32 = 90;

/// How long a write waits for a majority, matching the real store's limit.
const QUORUM_MS: Millis = 10_000;

type Answer = oneshot::Sender<Result<Outcome, StoreError>>;

#[derive(Debug)]
struct Pending {
    node: usize,
    change: Change,
    answer: Answer,
    has_waited: bool,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) state: ClusterState,
    pub(crate) applied: usize,
    /// Counts this node's restarts. Stores that belong to an earlier incarnation are dead.
    pub(crate) incarnation: u64,
    pub(crate) is_up: bool,
    membership: Membership,
    role: Role,
    leader: Option<usize>,
    /// One sender per subscriber, so that subscribers are woken in the order in which they subscribed.
    revisions: Vec<watch::Sender<Revision>>,
    metrics: Vec<watch::Sender<StoreMetrics>>,
    /// When the latest proposal will be decided. Keeps proposals from overtaking each other.
    last_decision: Millis,
    /// When a majority last answered this node, if it has been deposed.
    deposed_at: Millis,
}

/// A committed change and its outcome.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) change: Change,
    pub(crate) outcome: Outcome,
}

#[derive(Debug)]
pub(crate) struct Group {
    agenda: Arc<Agenda>,
    rng: StdRng,
    seed: u64,
    pub(crate) log: Vec<Change>,
    /// The result of the whole log. The only node that had applied all of it may have lost its disk.
    committed: ClusterState,
    pub(crate) nodes: Vec<Replica>,
    /// The node that can commit writes. Another node may briefly still consider itself the leader.
    pub(crate) leader: Option<usize>,
    pub(crate) term: u64,
    /// The node that is cut off from its peers.
    pub(crate) isolated: Option<usize>,
    pub(crate) writes_may_fail: bool,
    /// How many nodes have become voters again after losing their disks.
    pub(crate) replaced_count: u64,
    pending: BTreeMap<u64, Pending>,
    proposal_count: u64,
    proposed: BTreeMap<(usize, String), u64>,
}

pub(crate) type SharedGroup = Arc<Mutex<Group>>;

pub(crate) fn lock(group: &SharedGroup) -> MutexGuard<'_, Group> {
    group.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Group {
    pub(crate) fn new(agenda: &Arc<Agenda>, seed: u64) -> Self {
        let replica = |node| Replica {
            state: ClusterState::new(),
            applied: 0,
            incarnation: 0,
            is_up: true,
            membership: Membership::Voter,
            role: if node == 0 { Role::Leader } else { Role::Follower },
            leader: Some(0),
            revisions: Vec::new(),
            metrics: Vec::new(),
            last_decision: 0,
            deposed_at: 0,
        };
        Self {
            agenda: Arc::clone(agenda),
            rng: StdRng::seed_from_u64(seed ^ 0x6c6f67),
            seed,
            log: Vec::new(),
            committed: ClusterState::new(),
            nodes: (0..NODES).map(replica).collect(),
            leader: Some(0),
            term: 1,
            isolated: None,
            writes_may_fail: true,
            replaced_count: 0,
            pending: BTreeMap::new(),
            proposal_count: 0,
            proposed: BTreeMap::new(),
        }
    }

    fn metrics_of(&self, node: usize) -> StoreMetrics {
        let replica = &self.nodes[node];
        StoreMetrics {
            node: node_id(node),
            role: replica.role,
            leader: replica.leader.map(|leader| Leader {
                node: node_id(leader),
                api_address: format!("node-{leader}"),
            }),
            term: self.term,
            last_log_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            failure: None,
        }
    }

    fn set_role(&mut self, node: usize, role: Role, leader: Option<usize>) {
        self.nodes[node].role = role;
        self.nodes[node].leader = leader;
        let metrics = self.metrics_of(node);
        for sender in &self.nodes[node].metrics {
            sender.send_replace(metrics.clone());
        }
    }

    /// The state with all committed changes applied.
    pub(crate) fn newest(&self) -> &ClusterState {
        &self.committed
    }

    fn is_reachable(&self, node: usize) -> bool {
        self.nodes[node].is_up && self.isolated != Some(node)
    }

    pub(crate) fn are_all_reachable(&self) -> bool {
        (0..NODES).all(|node| self.is_reachable(node))
    }

    fn hears_leader(&self, node: usize) -> bool {
        self.is_reachable(node) && self.nodes[node].membership != Membership::Excluded
    }

    /// The reachable voters, if they are a majority.
    fn majority(&self) -> Option<Vec<usize>> {
        let votes =
            |node: &usize| self.is_reachable(*node) && self.nodes[*node].membership == Membership::Voter;
        let voters: Vec<usize> = (0..NODES).filter(votes).collect();
        (voters.len() > NODES / 2).then_some(voters)
    }

    pub(crate) fn believes_it_leads(&self, node: usize) -> bool {
        self.nodes[node].is_up && self.nodes[node].role == Role::Leader
    }

    /// Whether a majority has acknowledged the node recently enough for it to renew workers' leases.
    pub(crate) fn leads_now(&self, node: usize) -> bool {
        self.was_answered_within(node, Duration::from_millis(ELECTION_TIMEOUT_MS))
    }

    /// Whether the node holds the leader lease, and so answers reads from its own state. The lease is as long as in the
    /// real store.
    pub(crate) fn has_leader_lease(&self, node: usize) -> bool {
        let lease = Timing::leader_lease(Duration::from_millis(ELECTION_TIMEOUT_MS));
        self.was_answered_within(node, lease * 100 / LEADER_CLOCK_PERCENT)
    }

    fn was_answered_within(&self, node: usize, period: Duration) -> bool {
        let silence = Duration::from_millis(self.agenda.now() - self.nodes[node].deposed_at);
        self.believes_it_leads(node) && (self.leader == Some(node) || silence <= period)
    }

    /// The node that considers itself the leader although it has been deposed.
    pub(crate) fn deposed_leader(&self) -> Option<usize> {
        (0..NODES).find(|node| self.believes_it_leads(*node) && self.leader != Some(*node))
    }

    /// Deposes the leader and schedules an election.
    pub(crate) fn lose_leader(&mut self) {
        let Some(old) = self.leader.take() else { return };
        let now = self.agenda.now();
        self.nodes[old].deposed_at = now;
        self.term += 1;
        let term = self.term;
        let is_stalled = self.rng.random_bool(0.5);
        let longest = if is_stalled {
            STALLED_LEADER_MS
        } else {
            ELECTION_TIMEOUT_MS
        };
        let notices = now + self.rng.random_range(0..=longest);
        self.agenda
            .add(notices, Actor::Group(old), Event::NoticeLoss { node: old, term });
        let elected = now + self.rng.random_range(ELECTION_MS);
        self.agenda
            .add(elected, Actor::Group(NODES), Event::Elect { term });
    }

    pub(crate) fn notice_loss(&mut self, node: usize, term: u64) {
        if self.term == term && self.leader != Some(node) && self.nodes[node].is_up {
            self.set_role(node, Role::Isolated, None);
        }
    }

    /// Elects a reachable voter, which catches up with the whole log.
    pub(crate) fn elect(&mut self, term: u64) {
        if self.term != term || self.leader.is_some() {
            return;
        }
        let Some(voters) = self.majority() else {
            let again = self.agenda.now() + 500;
            return self.agenda.add(again, Actor::Group(NODES), Event::Elect { term });
        };

        let leader = voters[self.rng.random_range(0..voters.len())];
        self.leader = Some(leader);
        self.catch_up(leader, self.log.len());
        self.set_role(leader, Role::Leader, Some(leader));
        for node in 0..NODES {
            if node != leader && self.hears_leader(node) {
                self.set_role(node, Role::Follower, Some(leader));
            }
        }
    }

    pub(crate) fn rejoin(&mut self) {
        let Some(node) = self.isolated.take() else { return };
        if self.leader != Some(node) && self.nodes[node].is_up {
            self.set_role(node, Role::Follower, self.leader);
            self.replicate(node);
        }
    }

    pub(crate) fn crash(&mut self, node: usize) {
        self.nodes[node].is_up = false;
        if self.leader == Some(node) || self.majority().is_none() {
            self.lose_leader();
        }

        let replica = &mut self.nodes[node];
        replica.role = Role::Stopped;
        // Dropping the senders wakes all subscribers.
        replica.revisions.clear();
        replica.metrics.clear();
        self.pending.retain(|_, pending| pending.node != node);
    }

    pub(crate) fn restart(&mut self, node: usize) {
        let leader = self.leader;
        let replica = &mut self.nodes[node];
        replica.is_up = true;
        replica.incarnation += 1;
        replica.role = Role::Follower;
        replica.leader = leader.filter(|_| replica.membership != Membership::Excluded);
        self.replicate(node);
    }

    fn propose(&mut self, node: usize, change: Change, answer: Answer) {
        let proposer = proposer_of(&change);
        let count = self.proposed.entry((node, proposer.clone())).or_default();
        *count += 1;

        // Seed the delay per proposer, because the runtime decides the order in which simultaneous proposals arrive
        // here.
        let mut rng = StdRng::seed_from_u64(self.seed ^ hash_of(&(node, &proposer, *count)));
        let longest = if rng.random_bool(0.05) { 300 } else { 12 };
        let delay = rng.random_range(1..=longest);
        let at = (self.agenda.now() + delay).max(self.nodes[node].last_decision);
        self.nodes[node].last_decision = at;

        self.proposal_count += 1;
        let pending = Pending {
            node,
            change,
            answer,
            has_waited: false,
        };
        self.pending.insert(self.proposal_count, pending);
        self.agenda.add(
            at,
            Actor::Proposer(node, proposer),
            Event::Decide(self.proposal_count),
        );
    }

    /// Decides a proposal, and returns it if it was committed.
    pub(crate) fn decide(&mut self, id: u64) -> Option<Written> {
        let mut pending = self.pending.remove(&id)?;
        let no_quorum = Err(StoreError::NoQuorum { waited_ms: 10_000 });
        if self.leader != Some(pending.node) {
            if self.nodes[pending.node].role == Role::Leader && !pending.has_waited {
                // The stale leader waits for a majority that never responds.
                pending.has_waited = true;
                let actor = Actor::Group(pending.node);
                self.pending.insert(id, pending);
                self.agenda
                    .add(self.agenda.now() + QUORUM_MS, actor, Event::Decide(id));
                return None;
            }
            drop(pending.answer.send(no_quorum));
            return None;
        }

        let fate = self.rng.random_range(0..100);
        if self.writes_may_fail && fate < 5 {
            let refused = if fate < 2 {
                Err(StoreError::Overloaded)
            } else {
                no_quorum
            };
            drop(pending.answer.send(refused));
            return None;
        }

        let node = pending.node;
        self.log.push(pending.change.clone());
        drop(self.committed.apply(&pending.change));
        let outcome = self.apply_next(node);
        let answer_is_lost = self.writes_may_fail && fate < 10;
        let answer = if answer_is_lost {
            no_quorum
        } else {
            Ok(outcome.clone())
        };
        drop(pending.answer.send(answer));

        for follower in (0..NODES).filter(|follower| *follower != node) {
            self.replicate(follower);
        }
        Some(Written {
            change: pending.change,
            outcome,
        })
    }

    fn replicate(&mut self, node: usize) {
        let at = self.agenda.now() + self.rng.random_range(1..=100);
        let log_length = self.log.len();
        self.agenda
            .add(at, Actor::Group(node), Event::Replicate { node, log_length });
    }

    pub(crate) fn catch_up(&mut self, node: usize, log_length: usize) {
        if !self.hears_leader(node) {
            return;
        }
        while self.nodes[node].applied < log_length {
            drop(self.apply_next(node));
        }
    }

    fn apply_next(&mut self, node: usize) -> Outcome {
        let replica = &mut self.nodes[node];
        let outcome = replica.state.apply(&self.log[replica.applied]);
        replica.applied += 1;
        let revision = replica.state.revision();
        replica.revisions.retain(|sender| !sender.is_closed());
        for sender in &replica.revisions {
            sender.send_if_modified(|applied| std::mem::replace(applied, revision) != revision);
        }
        outcome
    }
}

fn node_id(node: usize) -> NodeId {
    NodeId(u64::try_from(node).expect("there are three"))
}

/// Names a change's proposer, without session IDs because those are random.
fn proposer_of(change: &Change) -> String {
    match change {
        Change::RegisterWorker(registration) => format!("{} registers", registration.worker),
        Change::RemoveWorker { from, reason } => format!("{} goes, {reason:?}", from.worker),
        Change::ReportUnitStates { from, .. }
        | Change::PutTaskConfigs { from, .. }
        | Change::CommitOffsets { from, .. }
        | Change::RecordTopics { from, .. } => format!("{} reports", from.worker),
        Change::AssignUnits { .. }
        | Change::UnassignUnits { .. }
        | Change::ExpireCrashes { .. }
        | Change::SetPin { .. }
        | Change::SetIdentity(_) => "planner".to_owned(),
        _ => "user".to_owned(),
    }
}

pub(crate) fn hash_of(value: &impl std::hash::Hash) -> u64 {
    use std::hash::Hasher as _;
    // Unlike a `HashMap`'s hasher, this one has no random keys.
    let mut hasher = std::hash::DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
