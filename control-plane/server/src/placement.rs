//! The placement settings, and the measured loads that the leader keeps in memory for the planner.

mod autoscaling;
mod gate;
mod preparation;
mod sampler;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Deserialize;
use towpath_state::{Change, ClusterState, LiveWorkers, Loads, Pace, Policy, Tolerance, Usage, plan_with};
use towpath_telemetry::metrics::{Kind, Samples, length};
use towpath_types::{UnitId, WorkerId};

pub(crate) use self::gate::{MoveGate, Rebalance, is_starting};
pub(crate) use self::preparation::Preparation;
pub(crate) use self::sampler::Sampler;

/// What is evened out among the workers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Balance {
    /// The number of tasks
    #[default]
    Count,
    /// The measured CPU time, bytes and memory of the tasks
    Load,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementSettings {
    pub balance: Balance,
    /// The worker label across whose values each connector's tasks are spread.
    pub zone_label: Option<String>,
    /// How often the leader asks the workers for the usage of their tasks.
    pub load_interval: Duration,
}

impl Default for PlacementSettings {
    fn default() -> Self {
        Self {
            balance: Balance::Count,
            zone_label: None,
            load_interval: Duration::from_secs(10),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Placement {
    pub(crate) settings: PlacementSettings,
    /// A std mutex: never held across an await. It is locked while the state is being read, never the other way round.
    inputs: Mutex<Inputs>,
}

#[derive(Debug, Default)]
struct Inputs {
    loads: Loads,
    pace: Pace,
    /// Set when the next plan may move tasks because of their load.
    due: Option<Tolerance>,
    /// The tolerance of a check whose moves are delayed.
    delayed: Option<Tolerance>,
    /// The state's count of pin changes at the last plan.
    pin_changes: u64,
    /// The moves that this node has planned as the leader.
    moves: usize,
    /// The changes of task counts that this node has requested as the leader.
    scalings: usize,
}

impl Placement {
    pub(crate) fn new(settings: PlacementSettings) -> Self {
        Self {
            settings,
            inputs: Mutex::default(),
        }
    }

    /// Whether a plan is needed although the layout and the live workers are the same.
    pub(crate) fn needs_plan(&self, state: &ClusterState) -> bool {
        let inputs = self.lock();
        inputs.due.is_some() || inputs.pin_changes != state.pin_changes()
    }

    /// Plans the next changes. `filter` removes the moves that must wait, and returns whether there were any.
    pub(crate) fn plan(
        &self,
        state: &ClusterState,
        live: &LiveWorkers,
        filter: impl FnOnce(&mut Vec<Change>, Rebalance) -> bool,
    ) -> Vec<Change> {
        let mut inputs = self.lock();
        inputs.pin_changes = state.pin_changes();
        let tolerance = inputs.due.take().or(inputs.delayed.take());
        let mut changes = plan_with(
            state,
            live,
            self.policy(&inputs.loads, self.settings.balance, tolerance),
        );

        let rebalance = tolerance.map_or(Rebalance::ByCount, |_| Rebalance::ByLoad);
        let is_delayed = filter(&mut changes, rebalance);
        let moves = revocations(&changes).count();
        inputs.moves += moves;
        if is_delayed && moves == 0 {
            inputs.delayed = tolerance;
        } else if tolerance.is_some() {
            inputs.pace.checked(moves);
        }
        changes
    }

    /// Plans as if a check of the balance were due, and changes nothing.
    pub(crate) fn dry_run(&self, state: &ClusterState, live: &LiveWorkers, balance: Balance) -> Vec<Change> {
        plan_with(
            state,
            live,
            self.policy(&self.lock().loads, balance, Some(Tolerance::Wide)),
        )
    }

    fn policy<'a>(&'a self, loads: &'a Loads, balance: Balance, tolerance: Option<Tolerance>) -> Policy<'a> {
        Policy {
            zone_label: self.settings.zone_label.as_deref(),
            loads: (balance == Balance::Load).then_some(loads),
            tolerance,
        }
    }

    pub(crate) fn usage(&self, unit: &UnitId) -> Option<Usage> {
        self.lock().loads.usage(unit)
    }

    /// Returns the usage of each measured task on a worker.
    pub(crate) fn usages_on(&self, state: &ClusterState, worker: &WorkerId) -> Vec<Usage> {
        let inputs = self.lock();
        let units = state.units_of(worker).iter();
        units.filter_map(|unit| inputs.loads.usage(unit)).collect()
    }

    /// Adds a round of samples. Returns whether a check of the balance is due.
    fn record(&self, state: &ClusterState, samples: impl Iterator<Item = (UnitId, Usage)>) -> bool {
        let mut inputs = self.lock();
        inputs.loads.record(state, samples);
        if self.settings.balance == Balance::Load {
            let workers = state.workers().values().filter(|worker| !worker.draining);
            inputs.due = inputs.pace.next_round(workers.count()).or(inputs.due);
        }
        inputs.due.is_some()
    }

    /// Discards the measurements of a node that is not the leader.
    fn forget(&self) {
        let mut inputs = self.lock();
        (inputs.loads, inputs.pace, inputs.due, inputs.delayed) = Default::default();
    }

    pub(crate) fn write_metrics(&self, out: &mut dyn Samples, loads: Vec<(WorkerId, f64)>) {
        let help = "The measured load of a worker's tasks, in points; reported only by the leader";
        out.family("towpath_worker_load", Kind::Gauge, help);
        for (worker, points) in loads {
            out.sample(&[("worker", worker.to_string().into())], points);
        }

        let inputs = self.lock();
        let moves = inputs.moves;
        let scalings = inputs.scalings;
        drop(inputs);
        let help = "Moves of connector instances and tasks that this node has planned";
        out.family("towpath_planned_moves_total", Kind::Counter, help);
        out.sample(&[], length(moves));

        let help = "Changes of a sink's task count that this node has requested";
        out.family("towpath_task_scalings_total", Kind::Counter, help);
        out.sample(&[], length(scalings));
    }

    /// Returns the points of each worker.
    pub(crate) fn worker_loads(&self, state: &ClusterState) -> Vec<(WorkerId, f64)> {
        let load = |worker: &WorkerId| (worker.clone(), total_points(&self.usages_on(state, worker)));
        state.workers().keys().map(load).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Inputs> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn total_points(usages: &[Usage]) -> f64 {
    usages.iter().fold(0.0, |sum, usage| sum + usage.points())
}

pub(crate) fn revocations(changes: &[Change]) -> impl Iterator<Item = &towpath_state::Revocation> {
    changes.iter().flat_map(|change| match change {
        Change::UnassignUnits { revocations, .. } => revocations.as_slice(),
        _ => &[],
    })
}
