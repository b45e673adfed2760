//! The simulated world and its event loop. A run ends at the first violated invariant, or when everything has settled after
//! the last fault.

mod brief;
mod links;
mod nodes;
mod processes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use towpath_state::{ApplyError, CRASH_WINDOW, ClusterState};
use towpath_testkit::linearizable;

use self::brief::brief;
pub(crate) use self::links::Link;
use crate::agenda::{Actor, Agenda, Event, LinkId, Millis};
use crate::group::{Group, NODES, SharedGroup, Written, hash_of, lock};
use crate::invariants::{
    Acknowledged, Check, Drains, Replay, StaleRuns, at_rest, converged, leases_hold, moves_are_few,
    one_runner,
};
use crate::node::{LiveProcesses, Node};
use crate::placement;
use crate::users::{self, CLASSES, Users};
use crate::worker::{LeaseLost, Worker};
use crate::{Summary, Violation};

/// How long faults are injected.
const FAULTY_MS: std::ops::RangeInclusive<Millis> = 5_000..=25_000;
/// The time allowed for convergence after the last fault: a lease and its margin, an election, reconnect backoff, and
/// several rounds of moves.
const CONVERGENCE_MS: Millis = 25_000;
/// Extra time for each unit of a draining worker, which releases them one by one: the longest that a simulated task
/// takes to stop, plus the time to commit that.
const DRAINED_UNIT_MS: Millis = 1_200;
const LOOK_MS: Millis = 250;
/// For how many rounds of measurement a layout must stay unchanged to count as at rest. This outlasts a cooldown, the next
/// check of the balance, and the autoscaler's windows. The leader counts rounds too, and slow responses prolong them.
const REST_ROUNDS: usize = 48;
/// The time allowed for coming to rest: a sink may try each number of tasks in turn, and each change may cause moves.
const REST_DEADLINE_MS: Millis = 132_000;
/// The number of recent events kept for violation reports.
const TRAIL: usize = 60;

pub(crate) struct World {
    seed: u64,
    pub(crate) rng: StdRng,
    pub(crate) agenda: Arc<Agenda>,
    pub(crate) group: SharedGroup,
    nodes: Vec<Option<Node>>,
    pub(crate) workers: Vec<Worker>,
    living: LiveProcesses,
    pub(crate) links: BTreeMap<LinkId, Link>,
    last_link: LinkId,
    /// How often a leader has asked a worker for its usage.
    measurements: usize,
    users: Users,
    /// Workers waiting for their departure to be acknowledged, by request number.
    departures: BTreeMap<u64, (usize, u64)>,
    tasks: JoinSet<()>,
    pub(crate) is_healed: bool,
    stale_runs: StaleRuns,
    drains: Drains,
    acknowledged: Acknowledged,
    replay: Replay,
    /// The first violated invariant, if any.
    broken: Check,
    begun: u64,
    fingerprint: u64,
    trail: VecDeque<String>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let agenda = Arc::new(Agenda::new());
        let group = Arc::new(std::sync::Mutex::new(Group::new(&agenda, seed)));
        let mut tasks = JoinSet::new();
        let living = LiveProcesses::default();
        let nodes = (0..NODES)
            .map(|node| Some(Node::start(&group, node, seed, &agenda, &living, &mut tasks)))
            .collect();

        let worker_count = rng.random_range(1..=4);
        let workers = (0..worker_count)
            .map(|number| Worker {
                id: format!("w{number}"),
                // Not every worker has every plugin.
                classes: CLASSES[..if rng.random_bool(0.6) { 3 } else { 2 }].to_vec(),
                policy: if rng.random_bool(0.25) {
                    LeaseLost::Continue
                } else {
                    LeaseLost::Stop
                },
                incarnation: 0,
                process: None,
                alarm: None,
            })
            .collect();

        Self {
            users: Users::new(&mut rng, placement::is_measured(seed)),
            departures: BTreeMap::new(),
            seed,
            rng,
            agenda,
            group,
            nodes,
            workers,
            living,
            links: BTreeMap::new(),
            last_link: 0,
            measurements: 0,
            tasks,
            is_healed: false,
            stale_runs: StaleRuns::default(),
            drains: Drains::default(),
            acknowledged: Acknowledged::default(),
            replay: Replay::default(),
            broken: Ok(()),
            begun: 0,
            fingerprint: 0,
            trail: VecDeque::new(),
        }
    }

    pub(crate) async fn run(&mut self) -> Result<Summary, Violation> {
        for worker in 0..self.workers.len() {
            self.start_worker(worker);
        }
        self.plan_fault();
        self.plan_user();
        let end = self.rng.random_range(FAULTY_MS);
        self.until(end).await?;
        self.heal();
        let converged_after_ms = self.converge(end).await?;
        if placement::is_measured(self.seed) {
            self.come_to_rest().await?;
        }
        self.check_history().await?;
        let group = lock(&self.group);
        Ok(Summary {
            written: group.log.len(),
            begun: self.begun,
            sessions: self.last_link,
            replaced: group.replaced_count,
            fingerprint: self.fingerprint,
            converged_after_ms,
        })
    }

    /// Stops all nodes and tasks.
    pub(crate) async fn end(&mut self) {
        for node in self.nodes.iter().flatten() {
            node.stop();
        }
        self.tasks.shutdown().await;
    }

    pub(crate) fn now(&self) -> Millis {
        self.agenda.now()
    }

    /// Adds an event to the trail that is shown with a violation.
    pub(crate) fn note(&mut self, line: impl FnOnce(&Self) -> String) {
        let line = format!("{:>6} {}", self.now(), line(self));
        self.fingerprint = hash_of(&(self.fingerprint, &line));
        if self.trail.len() >= TRAIL {
            self.trail.pop_front();
        }
        self.trail.push_back(line);
    }

    async fn until(&mut self, end: Millis) -> Result<(), Violation> {
        while let Some((actor, event)) = self.agenda.next(end).await {
            self.happen(&actor, event);
            self.judge()?;
        }
        Ok(())
    }

    fn judge(&mut self) -> Result<(), Violation> {
        let so_far = std::mem::replace(&mut self.broken, Ok(()));
        let now = self.now();
        so_far
            .and_then(|()| one_runner(&self.workers, now))
            .and_then(|()| leases_hold(lock(&self.group).newest(), &self.workers, now))
            .map_err(|what| self.violation(what))
    }

    fn violation(&self, what: String) -> Violation {
        Violation {
            seed: self.seed,
            at_ms: self.now(),
            what,
            trail: self.trail.iter().cloned().collect(),
        }
    }

    fn must_hold(&mut self, check: Check) {
        if self.broken.is_ok() {
            self.broken = check;
        }
    }

    async fn converge(&mut self, begin: Millis) -> Result<Millis, Violation> {
        let mut most_to_drain = 0;
        let mut avoidance_ms = 0;
        loop {
            let next = self.now() + LOOK_MS;
            self.until(next).await?;

            let state = {
                let group = lock(&self.group);
                group.leader.map(|leader| group.nodes[leader].state.clone())
            };
            let seen = match &state {
                Some(state) => {
                    most_to_drain = most_to_drain.max(to_drain(state));
                    avoidance_ms = avoidance_ms.max(avoidance_time(state));
                    converged(state, &self.workers, &placement::settings(self.seed))
                }
                None => Err("there is no leader".to_owned()),
            };
            let seen = seen.and_then(|()| match lock(&self.group).non_voter() {
                Some(node) => Err(format!("node {node} is not replaced")),
                None => Ok(()),
            });

            let time_limit = CONVERGENCE_MS + most_to_drain * DRAINED_UNIT_MS + avoidance_ms;
            match seen {
                Ok(()) => return Ok(self.now() - begin),
                Err(what) if self.now() > begin + time_limit => {
                    return Err(self.violation(format!(
                        "not converged {time_limit} ms after the last fault: {what}"
                    )));
                }
                Err(_) => {}
            }
        }
    }

    /// Waits until load balancing and autoscaling have stopped changing the layout, and checks the result.
    async fn come_to_rest(&mut self) -> Result<(), Violation> {
        let deadline = self.now() + REST_DEADLINE_MS;
        let mut layout = None;
        let mut since = self.measurements;
        while self.measurements < since + REST_ROUNDS * self.workers.len() {
            self.until(self.now() + LOOK_MS).await?;
            let newest = Some(lock(&self.group).newest().layout_revision());
            if std::mem::replace(&mut layout, newest) != newest {
                since = self.measurements;
            }
            if self.now() > deadline {
                let what = "tasks still move or scale under a steady load, or it is not measured";
                return Err(self.violation(what.to_owned()));
            }
        }

        let settings = placement::settings(self.seed);
        let state = lock(&self.group).newest().clone();
        converged(&state, &self.workers, &settings)
            .and_then(|()| at_rest(&state, settings.zone_label.as_deref()))
            .map_err(|what| self.violation(what))
    }

    async fn check_history(&mut self) -> Result<(), Violation> {
        let now = self.now();
        self.users.give_up(now);
        let names: Vec<_> = self.users.names().collect();
        for name in names {
            let number = self.users.ask_for(&name, self.now());
            self.ask(number, users::Request::Read(name));
        }
        self.until(now + LOOK_MS).await?;

        linearizable::check(&self.users.history).map_err(|error| self.violation(error.to_string()))?;
        let group = lock(&self.group);
        let leader = group.leader.unwrap_or(0);
        let checked = self
            .acknowledged
            .are_there(&group.nodes[leader].state)
            .and_then(|()| {
                let mut current = group
                    .nodes
                    .iter()
                    .enumerate()
                    .filter(|(_, node)| node.applied == group.log.len());
                current.try_for_each(|(number, node)| self.replay.same_as(number, &node.state))
            });
        checked.map_err(|what| self.violation(what))
    }

    fn happen(&mut self, actor: &Actor, event: Event) {
        match event {
            Event::Decide(id) => self.decide(id),
            Event::Replicate { node, log_length } => lock(&self.group).catch_up(node, log_length),
            Event::Elect { term } => {
                lock(&self.group).elect(term);
                self.note(|world| format!("{:?} leads", lock(&world.group).leader));
            }
            Event::NoticeLoss { node, term } => lock(&self.group).notice_loss(node, term),
            Event::Replace(node) => lock(&self.group).replace(node),
            Event::ToServer(link, message) => self.deliver_to_server(link, message),
            Event::FromServer(link, message) => self.carry_to_worker(link, message),
            Event::ToWorker(link, message) => self.deliver_to_worker(link, message),
            Event::EndedByServer(link, leader) => self.carry_end(link, leader),
            Event::Ended(link, leader) => self.deliver_end(link, leader),
            Event::Reset(link) => self.reset(link),
            Event::Wake { worker, incarnation } => {
                if self.workers[worker].incarnation == incarnation {
                    self.step_worker(worker);
                }
            }
            Event::Thaw { worker, incarnation } => self.thaw(worker, incarnation),
            Event::StartWorker(worker) => self.start_worker(worker),
            Event::StartNode(node) => self.start_node(node),
            Event::Act => self.let_user_act(),
            Event::Answered(number, answer) => {
                let now = self.now();
                self.users.answered(number, &answer, now);
                self.departure_answered(number, &answer);
            }
            Event::ReadDone(number, found, is_answer) => {
                let now = self.now();
                self.users.read(number, found, is_answer, now);
            }
            Event::Fault if self.is_healed => {}
            Event::Fault => self.fault(),
        }
        self.fingerprint = hash_of(&(self.fingerprint, format!("{actor:?}"), self.now()));
    }

    fn decide(&mut self, id: u64) {
        let written = lock(&self.group).decide(id);
        let Some(Written { change, outcome }) = written else {
            return;
        };
        self.note(|_| match &outcome {
            Ok(_) => format!("written: {}", brief(&change)),
            // Omit the session ID, which is random and would change the fingerprint.
            Err(ApplyError::SessionOver { worker, .. }) => {
                format!("refused: {}: a session of {worker} is over", brief(&change))
            }
            Err(refusal) => format!("refused: {}: {refusal}", brief(&change)),
        });
        let of_state = {
            let group = lock(&self.group);
            let drains = self.drains.written(&change, &outcome, group.newest());
            moves_are_few(group.newest()).and(drains)
        };
        let stale = self.stale_runs.written(&change, &outcome);
        let replayed = self.replay.written(&change, &outcome);
        self.must_hold(of_state.and(stale).and(replayed));
    }
}

/// Counts the units that are still on draining workers.
fn to_drain(state: &ClusterState) -> Millis {
    let draining = state.workers().iter().filter(|(_, worker)| worker.draining);
    let units: usize = draining.map(|(id, _)| state.units_of(id).len()).sum();
    Millis::try_from(units).unwrap_or(Millis::MAX)
}

/// Returns the extra time to converge if a connector avoids a crashed worker, which overrides pins and balance.
fn avoidance_time(state: &ClusterState) -> Millis {
    let mut connectors = state.list().filter_map(|name| state.connector(name.as_str()));
    if connectors.any(|connector| connector.avoided_worker().is_some()) {
        CRASH_WINDOW.as_secs() * 1_000
    } else {
        0
    }
}
