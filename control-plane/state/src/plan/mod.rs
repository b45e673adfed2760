//! Placement: computes the changes needed to put each unit on exactly one live worker that has its plugin and matches
//! its selector. Planning is level-triggered and stateless: once its changes are applied, planning again yields
//! nothing.
//!
//! Moving a unit pauses it briefly, so moves are minimized. An unassigned unit goes to the worker with the fewest units
//! of its kind; ties go to the worker with the fewest tasks of its connector. Running units move in three cases: to
//! give a new worker its share, to empty a draining worker, and to reduce a large imbalance. Otherwise, deleting a
//! connector moves no other units; new units fill the gaps.
//!
//! A [`Policy`] can replace the count of tasks with their measured load, and spread each connector's tasks across zones.
//! A unit that a user has pinned goes to its worker whenever that worker can take it, and no rebalancing moves it.
//!
//! At most [`MAX_MOVES_IN_FLIGHT`] units move at a time, and only one at a time from a draining worker. A move first
//! revokes the unit and records its destination, then assigns it once the old worker has confirmed the stop.

mod board;
mod by_load;
mod fit;
mod moves;
mod spread;
mod survey;
mod zones;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use towpath_types::WorkerId;

use self::board::{Board, Kind, Origin};
pub use self::fit::{PlacementError, WithoutKafka};
use self::survey::UnitInventory;
use crate::{Assignment, Change, ClusterState, Loads, Revocation};

/// The maximum number of concurrent moves, so that a joining or draining worker does not stop everything at once.
pub const MAX_MOVES_IN_FLIGHT: usize = 32;

/// The maximum number of units in one change, which keeps a Raft log entry well below a megabyte.
const MAX_UNITS_PER_CHANGE: usize = 1_000;

/// The workers that can currently accept or release units. A registered worker outside this set keeps its units until
/// it is removed, but gets no new ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveWorkers(BTreeSet<WorkerId>);

impl LiveWorkers {
    pub fn contains(&self, worker: &WorkerId) -> bool {
        self.0.contains(worker)
    }
}

impl FromIterator<WorkerId> for LiveWorkers {
    fn from_iter<I: IntoIterator<Item = WorkerId>>(workers: I) -> Self {
        Self(workers.into_iter().collect())
    }
}

/// The planner's inputs apart from the state. The default balances by count and ignores zones.
#[derive(Debug, Clone, Copy, Default)]
pub struct Policy<'a> {
    /// The worker label across whose values each connector's tasks are spread.
    pub zone_label: Option<&'a str>,
    /// If set, tasks are balanced by these loads instead of by count.
    pub loads: Option<&'a Loads>,
    /// If set, `loads` may move running tasks. Otherwise they only decide where a task without a worker goes.
    pub tolerance: Option<Tolerance>,
}

/// How far above the mean a worker's load may be before tasks move off it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tolerance {
    /// 20%, the threshold for starting a rebalance.
    Wide,
    /// 15%, the threshold for continuing a rebalance. It is lower so that a rebalance does not end at a load where
    /// noise could start the next one.
    Narrow,
}

/// Plans with the default [`Policy`].
pub fn plan(state: &ClusterState, live: &LiveWorkers) -> Vec<Change> {
    plan_with(state, live, Policy::default())
}

pub fn plan_with(state: &ClusterState, live: &LiveWorkers, policy: Policy<'_>) -> Vec<Change> {
    let mut board = Board::new(state, live, policy.zone_label);
    let mut survey = survey::survey(state, live, policy.loads, &mut board);
    board.sort_workers();

    if policy.loads.is_some() || policy.zone_label.is_some() {
        // Place first the units whose worker is already decided, then the heavy ones, so that light ones fill the gaps.
        let unassigned = &mut survey.unassigned;
        unassigned.sort_by_cached_key(|wanted| (board.destination(wanted).is_none(), Reverse(wanted.weight)));
    }
    for wanted in &survey.unassigned {
        board.place_wanted(wanted, Origin::Fresh);
    }

    let budget = MAX_MOVES_IN_FLIGHT.saturating_sub(survey.in_flight);
    let mut revocations = required_moves(state, &survey, &mut board, budget);
    let left = |revocations: &[Revocation]| budget.saturating_sub(revocations.len());
    revocations.extend(spread::spread(&mut board, &survey.complete, left(&revocations)));
    revocations.extend(match (policy.loads, policy.tolerance) {
        (None, _) => moves::rebalance(&mut board, Kind::Task, left(&revocations)),
        (Some(_), Some(tolerance)) => by_load::rebalance(&mut board, tolerance, left(&revocations)),
        (Some(_), None) => Vec::new(),
    });
    revocations.extend(moves::rebalance(&mut board, Kind::Connector, left(&revocations)));

    let mut changes = unassign(&revocations);
    // With no moves planned or in flight, every new worker has received its share.
    if revocations.is_empty() && survey.in_flight == 0 {
        changes.extend(settle(board.unsettled()));
    }
    changes.extend(assign(&board.into_assignments()));
    changes
}

/// Plans the moves of the units that are misplaced, pinned elsewhere or on a draining worker. Only misplaced units may
/// exceed `budget`.
fn required_moves<'a>(
    state: &'a ClusterState,
    survey: &UnitInventory<'a>,
    board: &mut Board<'a>,
    budget: usize,
) -> Vec<Revocation> {
    let mut revocations = Vec::new();
    for wanted in &survey.misplaced {
        let to = board.place_wanted(wanted, Origin::Coming);
        revocations.push(board.revocation(wanted, to));
    }

    for wanted in &survey.pinned_elsewhere {
        let to = board.place_wanted(wanted, Origin::Coming);
        if revocations.len() < budget {
            revocations.push(board.revocation(wanted, to));
        }
    }

    let mut stopping: BTreeSet<&WorkerId> = state.leaving().map(|(_, worker)| worker).collect();
    for wanted in &survey.draining {
        if revocations.len() >= budget {
            break;
        }
        let lets_one_go = wanted.holder.is_some_and(|worker| stopping.contains(worker));
        if lets_one_go {
            continue;
        }
        if let Some(to) = board.place_wanted(wanted, Origin::Coming) {
            stopping.extend(wanted.holder);
            revocations.push(board.revocation(wanted, Some(to)));
        }
    }

    revocations
}

fn unassign(revocations: &[Revocation]) -> Vec<Change> {
    let parts = revocations.chunks(MAX_UNITS_PER_CHANGE);
    parts
        .map(|part| Change::UnassignUnits {
            revocations: part.to_vec(),
            settled: Vec::new(),
        })
        .collect()
}

fn assign(assignments: &[Assignment]) -> impl Iterator<Item = Change> {
    let parts = assignments.chunks(MAX_UNITS_PER_CHANGE);
    parts.map(|part| Change::AssignUnits {
        assignments: part.to_vec(),
    })
}

fn settle(settled: Vec<WorkerId>) -> Option<Change> {
    (!settled.is_empty()).then(|| Change::UnassignUnits {
        revocations: Vec::new(),
        settled,
    })
}
