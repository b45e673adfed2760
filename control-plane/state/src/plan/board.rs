//! The planner's working model (the "board"): which workers can run which units, and the load of each worker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_types::{ConnectorName, TaskNumber, UnitId, WorkerId};

use super::LiveWorkers;
use super::fit::Needs;
use super::zones::Zones;
use crate::{Assignment, ClusterState, Connector, Revocation, Worker};

/// The weight of one load point. Weights are integers, so that sums are exact and can be ordered.
pub(super) const WEIGHT_PER_POINT: u64 = 1_000;

/// Orders workers from the least loaded: by the load of one kind of unit, then by all units, then by index.
type LoadKey = (u64, usize, usize);

/// A connector's plugin class, its selector, whether it runs in Java, whether it is an ordered copy, and the worker
/// that it avoids.
type ClassKey<'a> = (&'a str, &'a str, bool, bool, Option<&'a str>);

/// The kind of a unit. Connector instances and tasks are balanced separately, because an instance costs much less than
/// a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Connector,
    Task,
}

/// A unit placed on the board. `rank` is the index of its connector in name order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlacedUnit {
    pub(super) rank: usize,
    pub(super) task: Option<TaskNumber>,
    pub(super) class: usize,
    pub(super) origin: Origin,
    /// The load of a task. All tasks weigh the same when they are balanced by count.
    pub(super) weight: u64,
    /// Whether `weight` was measured, as opposed to estimated.
    pub(super) is_measured: bool,
    /// Whether a user has pinned the unit to this worker.
    pub(super) is_pinned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The worker already holds the unit.
    Held,
    /// The unit is moving to the worker, or is about to. It cannot be moved again.
    Coming,
    /// The unit is unassigned. It will be assigned to whichever worker it is placed on when planning ends.
    Fresh,
}

/// A unit that has not been placed on the board yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) rank: usize,
    pub(super) task: Option<TaskNumber>,
    pub(super) class: usize,
    /// The current holder, for a unit that must move away from it.
    pub(super) holder: Option<&'a WorkerId>,
    /// The destination of an earlier planned move.
    pub(super) headed_for: Option<&'a WorkerId>,
    /// The worker to which the unit is pinned, if that worker can take it.
    pub(super) pinned_to: Option<usize>,
    pub(super) weight: u64,
    pub(super) is_measured: bool,
}

#[derive(Debug, Default)]
struct PlacedUnits {
    connectors: Vec<PlacedUnit>,
    tasks: Vec<PlacedUnit>,
    /// The sum of the tasks' weights.
    weight: u64,
}

impl PlacedUnits {
    fn len(&self) -> usize {
        self.connectors.len() + self.tasks.len()
    }
}

#[derive(Debug)]
pub(super) struct Board<'a> {
    names: Vec<&'a ConnectorName>,
    /// The live workers that accept units, sorted by id.
    workers: Vec<&'a WorkerId>,
    placed: Vec<PlacedUnits>,
    numbers: BTreeMap<&'a WorkerId, usize>,
    /// Placement class numbers.
    classes: BTreeMap<ClassKey<'a>, usize>,
    /// Whether a worker can run a placement class, indexed as `[class][worker]`.
    can_run: Vec<Vec<bool>>,
    /// The placement class of each connector, by rank.
    class_by_rank: Vec<usize>,
    zones: Zones<'a>,
    /// The workers in order of load, indexed as `[zone][kind]`, so that choosing one needs no scan. Empty until
    /// [`Board::sort_workers`].
    by_load: Vec<[BTreeSet<LoadKey>; 2]>,
    state: &'a ClusterState,
}

impl<'a> Board<'a> {
    pub(super) fn new(state: &'a ClusterState, live: &LiveWorkers, zone_label: Option<&str>) -> Self {
        let takes_units = state
            .workers()
            .iter()
            .filter(|(id, worker)| !worker.draining && live.contains(id));
        let (workers, details): (Vec<&WorkerId>, Vec<&Worker>) = takes_units.unzip();
        Self {
            zones: Zones::new(zone_label, &details, state.list().len()),
            class_by_rank: Vec::new(),
            by_load: Vec::new(),
            names: state.list().collect(),
            placed: workers.iter().map(|_| PlacedUnits::default()).collect(),
            numbers: workers
                .iter()
                .enumerate()
                .map(|(number, id)| (*id, number))
                .collect(),
            workers,
            classes: BTreeMap::new(),
            can_run: Vec::new(),
            state,
        }
    }

    /// Adds the connector of the next rank, and returns its placement class.
    pub(super) fn add_connector(&mut self, connector: &'a Connector) -> usize {
        let class = self.class_of(connector);
        self.class_by_rank.push(class);
        class
    }

    pub(super) fn class_at(&self, rank: usize) -> usize {
        self.class_by_rank[rank]
    }

    pub(super) fn zones(&self) -> &Zones<'a> {
        &self.zones
    }

    /// Returns the connector's placement class. Connectors in one class can run on the same workers.
    fn class_of(&mut self, connector: &'a Connector) -> usize {
        let class = (
            connector.class(),
            connector.selector(),
            connector.runs_in_java(),
            connector.config.is_ordered_copy(),
            connector.avoided_worker(),
        );
        if let Some(number) = self.classes.get(&class) {
            return *number;
        }

        let needs = Needs::for_connector(connector);
        let workers = self.workers.iter().map(|id| &self.state.workers()[*id]);
        let is_preferred = |worker: &Worker| {
            needs.are_met_by(worker) && connector.avoided_worker() != Some(&*worker.address)
        };
        let has_preferred = workers.clone().any(is_preferred);
        let can_run = workers.map(|worker| {
            if has_preferred {
                is_preferred(worker)
            } else {
                needs.are_met_by(worker)
            }
        });
        self.can_run.push(can_run.collect());
        self.classes.insert(class, self.can_run.len() - 1);
        self.can_run.len() - 1
    }

    pub(super) fn number_of(&self, worker: &WorkerId) -> Option<usize> {
        self.numbers.get(worker).copied()
    }

    pub(super) fn worker_count(&self) -> usize {
        self.workers.len()
    }

    /// Whether the worker has received its share of the units since it joined.
    pub(super) fn is_settled(&self, worker: usize) -> bool {
        self.state.workers()[self.workers[worker]].settled
    }

    pub(super) fn unsettled(&self) -> Vec<WorkerId> {
        let unsettled = (0..self.workers.len()).filter(|worker| !self.is_settled(*worker));
        unsettled.map(|worker| self.workers[worker].clone()).collect()
    }

    pub(super) fn can_run(&self, class: usize, worker: usize) -> bool {
        self.can_run[class][worker]
    }

    /// Returns the units placed on a worker, sorted by rank and task number.
    pub(super) fn placed_units(&self, worker: usize, kind: Kind) -> &[PlacedUnit] {
        match kind {
            Kind::Connector => &self.placed[worker].connectors,
            Kind::Task => &self.placed[worker].tasks,
        }
    }

    pub(super) fn load(&self, worker: usize, kind: Kind) -> usize {
        self.placed_units(worker, kind).len()
    }

    /// Returns the sum of the weights of a worker's tasks.
    pub(super) fn weight(&self, worker: usize) -> u64 {
        self.placed[worker].weight
    }

    /// Returns one connector's tasks on a worker.
    pub(super) fn siblings(&self, worker: usize, rank: usize) -> &[PlacedUnit] {
        let tasks = &self.placed[worker].tasks;
        let from = &tasks[tasks.partition_point(|task| task.rank < rank)..];
        &from[..from.partition_point(|task| task.rank == rank)]
    }

    pub(super) fn key(&self, worker: usize, kind: Kind) -> LoadKey {
        let placed = &self.placed[worker];
        let load = match kind {
            Kind::Connector => placed.connectors.len() as u64,
            Kind::Task => placed.weight,
        };
        (load, placed.len(), worker)
    }

    /// Starts keeping the workers in order of load. Call this after the survey, which would otherwise reorder them for
    /// each unit that it places.
    pub(super) fn sort_workers(&mut self) {
        self.by_load = vec![Default::default(); self.zones.count()];
        for worker in 0..self.workers.len() {
            self.reorder(worker, BTreeSet::insert);
        }
    }

    fn reorder(&mut self, worker: usize, change: impl Fn(&mut BTreeSet<LoadKey>, LoadKey) -> bool) {
        if self.by_load.is_empty() {
            return;
        }
        for kind in [Kind::Connector, Kind::Task] {
            let key = self.key(worker, kind);
            change(
                &mut self.by_load[self.zones.of_worker(worker)][kind as usize],
                key,
            );
        }
    }

    /// Returns the workers of a zone that can run a placement class, the least loaded first.
    pub(super) fn lightest_in(&self, zone: usize, kind: Kind, class: usize) -> impl Iterator<Item = usize> {
        let workers = self.by_load[zone][kind as usize].iter().map(|key| key.2);
        workers.filter(move |worker| self.can_run(class, *worker))
    }

    pub(super) fn place(&mut self, worker: usize, placed_unit: PlacedUnit) {
        self.reorder(worker, |workers, key| workers.remove(&key));
        let placed_units = self.placed_units_mut(worker, placed_unit.kind());
        // Fast path: the survey adds units in sorted order.
        if placed_units.last().is_none_or(|last| *last < placed_unit) {
            placed_units.push(placed_unit);
        } else {
            let at = placed_units.partition_point(|other| *other < placed_unit);
            placed_units.insert(at, placed_unit);
        }
        if placed_unit.task.is_some() {
            self.placed[worker].weight += placed_unit.weight;
            *self.zones.tasks_mut(placed_unit.rank, worker) += 1;
        }
        self.reorder(worker, BTreeSet::insert);
    }

    /// Removes a unit from the worker on which it is placed.
    pub(super) fn take(&mut self, worker: usize, unit: &PlacedUnit) {
        self.reorder(worker, |workers, key| workers.remove(&key));
        let placed_units = self.placed_units_mut(worker, unit.kind());
        let at = placed_units.partition_point(|other| (other.rank, other.task) < (unit.rank, unit.task));
        placed_units.remove(at);
        if unit.task.is_some() {
            self.placed[worker].weight -= unit.weight;
            *self.zones.tasks_mut(unit.rank, worker) -= 1;
        }
        self.reorder(worker, BTreeSet::insert);
    }

    /// Places a unit on another worker. A running unit cannot be moved again in this plan.
    pub(super) fn shift(&mut self, mut unit: PlacedUnit, from: usize, to: usize) {
        self.take(from, &unit);
        if unit.origin == Origin::Held {
            unit.origin = Origin::Coming;
        }
        self.place(to, unit);
    }

    /// Chooses a worker for a unit and places it there. Returns `None` if no worker can run it.
    pub(super) fn place_wanted(&mut self, wanted: &Wanted<'a>, origin: Origin) -> Option<usize> {
        let to = self.destination(wanted).or_else(|| self.choose(wanted))?;
        self.place(to, wanted.placed_on(to, origin));
        Some(to)
    }

    /// Returns the worker that a pin or an earlier plan has chosen for a unit.
    pub(super) fn destination(&self, wanted: &Wanted<'_>) -> Option<usize> {
        let noted = || self.able_worker(wanted.headed_for?, wanted.class);
        wanted.pinned_to.or_else(noted)
    }

    /// Returns the index of a worker if it can take units of this class.
    pub(super) fn able_worker(&self, worker: &WorkerId, class: usize) -> Option<usize> {
        self.number_of(worker)
            .filter(|worker| self.can_run(class, *worker))
    }

    fn choose(&self, wanted: &Wanted<'_>) -> Option<usize> {
        let zones = 0..self.zones.count();
        if wanted.task.is_none() {
            let lightest =
                zones.filter_map(|zone| self.lightest_in(zone, Kind::Connector, wanted.class).next());
            return lightest.min_by_key(|worker| self.key(*worker, Kind::Connector));
        }
        let best = zones.filter_map(|zone| {
            let (siblings, worker) = self.choose_in(zone, wanted)?;
            let (load, units, _) = self.key(worker, Kind::Task);
            Some((self.zones.tasks(wanted.rank)[zone], load, siblings, units, worker))
        });
        best.min().map(|(.., worker)| worker)
    }

    /// Chooses, among the least loaded workers of a zone, the one with the fewest tasks of the same connector. Returns
    /// that task count and the worker.
    fn choose_in(&self, zone: usize, wanted: &Wanted<'_>) -> Option<(usize, usize)> {
        let mut best: Option<(usize, usize)> = None;
        for worker in self.lightest_in(zone, Kind::Task, wanted.class) {
            if best.is_some_and(|(fewest, best)| fewest == 0 || self.weight(worker) > self.weight(best)) {
                break;
            }
            let siblings = self.siblings(worker, wanted.rank).len();
            if best.is_none_or(|(fewest, _)| siblings < fewest) {
                best = Some((siblings, worker));
            }
        }
        best
    }

    pub(super) fn revocation(&self, wanted: &Wanted<'a>, to: Option<usize>) -> Revocation {
        let unit = self.unit_id(wanted.rank, wanted.task);
        let pin = wanted
            .pinned_to
            .and_then(|_| self.state.unit(&unit)?.pin.as_ref());
        Revocation {
            reason: pin.map(|pin| Arc::clone(&pin.reason)),
            unit,
            worker: wanted
                .holder
                .expect("only held units are taken from somebody")
                .clone(),
            to: to.map(|to| self.workers[to].clone()),
        }
    }

    pub(super) fn move_of(
        &self,
        placed_unit: &PlacedUnit,
        from: usize,
        to: usize,
        reason: Option<Arc<str>>,
    ) -> Revocation {
        Revocation {
            unit: self.unit_id(placed_unit.rank, placed_unit.task),
            worker: self.workers[from].clone(),
            to: Some(self.workers[to].clone()),
            reason,
        }
    }

    /// Returns the assignments of the units that were free.
    pub(super) fn into_assignments(self) -> Vec<Assignment> {
        let mut assignments = Vec::new();
        for (on_worker, worker) in self.placed.iter().zip(&self.workers) {
            let placed_units = on_worker.connectors.iter().chain(&on_worker.tasks);
            let fresh = placed_units.filter(|placed_unit| placed_unit.origin == Origin::Fresh);
            assignments.extend(fresh.map(|placed_unit| Assignment {
                unit: self.unit_id(placed_unit.rank, placed_unit.task),
                worker: (*worker).clone(),
            }));
        }
        assignments
    }

    fn unit_id(&self, rank: usize, task: Option<TaskNumber>) -> UnitId {
        let name = self.names[rank].clone();
        match task {
            Some(number) => UnitId::Task(name, number),
            None => UnitId::Connector(name),
        }
    }

    fn placed_units_mut(&mut self, worker: usize, kind: Kind) -> &mut Vec<PlacedUnit> {
        match kind {
            Kind::Connector => &mut self.placed[worker].connectors,
            Kind::Task => &mut self.placed[worker].tasks,
        }
    }
}

impl PlacedUnit {
    /// Whether this is a running unit that rebalancing may move.
    pub(super) fn may_stop(&self) -> bool {
        self.origin == Origin::Held && !self.is_pinned
    }

    fn kind(&self) -> Kind {
        if self.task.is_some() {
            Kind::Task
        } else {
            Kind::Connector
        }
    }
}

impl Wanted<'_> {
    pub(super) fn placed_on(&self, worker: usize, origin: Origin) -> PlacedUnit {
        PlacedUnit {
            rank: self.rank,
            task: self.task,
            class: self.class,
            origin,
            weight: self.weight,
            is_measured: self.is_measured,
            is_pinned: self.pinned_to == Some(worker),
        }
    }
}
