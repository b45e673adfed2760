//! Visits every unit once, putting correctly placed units on the board and collecting the others.

use towpath_types::{ConnectorName, TaskNumber, UnitId};

use super::LiveWorkers;
use super::board::{Board, Origin, WEIGHT_PER_POINT, Wanted};
use crate::loads::{IDLE_POINTS, average_points};
use crate::{ClusterState, Connector, Loads, Unit, Usage};

/// The highest load of one task, which keeps sums of weights far from overflowing.
const MAX_POINTS: f64 = 1e7;

/// The result of the survey: the units that need a worker or a move, grouped by the reason.
#[derive(Debug, Default)]
pub(super) struct UnitInventory<'a> {
    /// Unassigned units, in order of their connectors.
    pub(super) unassigned: Vec<Wanted<'a>>,
    /// Units that are pinned to another worker than their holder.
    pub(super) pinned_elsewhere: Vec<Wanted<'a>>,
    /// The ranks of the connectors with no task on an unresponsive or draining worker.
    pub(super) complete: Vec<usize>,
    /// Units held by a worker that cannot run them, or that their connector avoids after crashes.
    pub(super) misplaced: Vec<Wanted<'a>>,
    /// Units held by a draining worker.
    pub(super) draining: Vec<Wanted<'a>>,
    /// The number of revoked units whose stop has not been confirmed yet.
    pub(super) in_flight: usize,
}

pub(super) fn survey<'a>(
    state: &'a ClusterState,
    live: &'a LiveWorkers,
    loads: Option<&Loads>,
    board: &mut Board<'a>,
) -> UnitInventory<'a> {
    let mut survey = UnitInventory::default();
    let cluster_average = loads.and_then(Loads::average_points).unwrap_or(IDLE_POINTS);
    for (rank, (name, connector)) in state.tables.connectors.iter().enumerate() {
        let class = board.add_connector(connector);
        let measured = loads.map_or(&[][..], |loads| loads.for_connector(name));
        let estimate = average_points(measured).unwrap_or(cluster_average);

        let mut visit = Visit {
            state,
            live,
            board,
            name,
            is_complete: true,
        };

        for (task, unit) in units(connector).filter(|(_, unit)| !unit.is_withheld) {
            let usage = task.and_then(|task| measured.get(task.get() as usize)?.known());
            let pin = unit.pin.as_ref();
            let wanted = Wanted {
                rank,
                task,
                class,
                holder: unit.holder.as_ref().map(|holder| &holder.worker),
                headed_for: unit.headed_for.as_ref(),
                pinned_to: pin.and_then(|pin| visit.board.able_worker(&pin.worker, class)),
                weight: weight(usage.map_or(estimate, Usage::points)),
                is_measured: usage.is_some(),
            };
            visit.unit(wanted, &mut survey);
        }

        if visit.is_complete {
            survey.complete.push(rank);
        }
    }
    survey
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is clamped first"
)]
fn weight(points: f64) -> u64 {
    (points.clamp(0.0, MAX_POINTS) * WEIGHT_PER_POINT as f64) as u64
}

fn units(connector: &Connector) -> impl Iterator<Item = (Option<TaskNumber>, &Unit)> {
    let tasks = (0..)
        .map(TaskNumber)
        .map(Some)
        .zip(connector.tasks.iter().map(|task| &task.unit));
    std::iter::once((None, &connector.unit)).chain(tasks)
}

struct Visit<'b, 'a> {
    state: &'a ClusterState,
    live: &'a LiveWorkers,
    board: &'b mut Board<'a>,
    name: &'a ConnectorName,
    is_complete: bool,
}

impl<'a> Visit<'_, 'a> {
    fn unit(&mut self, wanted: Wanted<'a>, survey: &mut UnitInventory<'a>) {
        let Some(holder) = wanted.holder else {
            return self.unheld(wanted, survey);
        };
        match self.board.number_of(holder) {
            Some(worker) if !self.board.can_run(wanted.class, worker) => survey.misplaced.push(wanted),
            Some(worker) if wanted.pinned_to.is_some_and(|pinned| pinned != worker) => {
                survey.pinned_elsewhere.push(wanted);
            }
            Some(worker) => self.board.place(worker, wanted.placed_on(worker, Origin::Held)),
            None => {
                self.is_complete &= wanted.task.is_none();
                // Move the unit only if its holder is live, and therefore draining. An unresponsive worker keeps its
                // units until it is removed.
                if self.live.contains(holder) {
                    survey.draining.push(wanted);
                }
            }
        }
    }

    fn unheld(&mut self, wanted: Wanted<'a>, survey: &mut UnitInventory<'a>) {
        if !self.is_leaving(wanted.task) {
            survey.unassigned.push(wanted);
            return;
        }
        survey.in_flight += 1;
        match self.board.destination(&wanted) {
            Some(worker) => self.board.place(worker, wanted.placed_on(worker, Origin::Coming)),
            None => self.is_complete = false,
        }
    }

    fn is_leaving(&self, task: Option<TaskNumber>) -> bool {
        if self.state.tables.leaving.is_empty() {
            return false;
        }
        let unit = match task {
            Some(number) => UnitId::Task(self.name.clone(), number),
            None => UnitId::Connector(self.name.clone()),
        };
        self.state.tables.leaving.contains_key(&unit)
    }
}
