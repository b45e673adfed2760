//! Rebalancing by measured load: moves tasks off the workers that are well above the mean.
//!
//! Two rules keep tasks from moving in a steady cluster. The load that triggers a rebalance is higher than the load
//! that the rebalance aims for. Each step must also lower the highest load among the workers involved by more than
//! measurement noise would.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Tolerance;
use super::board::{Board, Kind, PlacedUnit, WEIGHT_PER_POINT};
use crate::Revocation;

/// The load that a rebalance aims for, in percent of the mean.
const TARGET_PERCENT: u64 = 110;
/// Sets the minimum gain of a step: the load of the worker that gives up tasks, divided by this value.
const MARGIN_DIVISOR: u64 = 12;
/// The smallest excess load that starts a rebalance. Less than 1% of a core is not worth pausing a task.
const MIN_EXCESS: u64 = 10 * WEIGHT_PER_POINT;
/// A task below this weight is idle: it uses less than 0.1% of a core.
const IDLE: u64 = 2 * WEIGHT_PER_POINT;
/// The maximum number of workers that one plan tries to move tasks off, which bounds the cost of planning.
const MAX_SOURCES: usize = 64;
/// The maximum number of tasks that an exchange tries, and of destinations that it tries for each task.
const MAX_CANDIDATES: usize = 4;

#[derive(Debug, Clone, Copy)]
struct Move {
    task: PlacedUnit,
    from: usize,
    to: usize,
}

struct Balancer<'b, 'a> {
    board: &'b mut Board<'a>,
    /// Whether a worker's load is known. One that has reported none neither gives nor takes tasks.
    is_measured: Vec<bool>,
    target: u64,
    budget: usize,
    moves: Vec<Move>,
}

/// Plans up to `budget` moves of running tasks.
pub(super) fn rebalance(board: &mut Board<'_>, tolerance: Tolerance, budget: usize) -> Vec<Revocation> {
    let workers = 0..board.worker_count();
    let before: Vec<u64> = workers.clone().map(|worker| board.weight(worker)).collect();
    let is_measured = |worker| {
        let tasks = board.placed_units(worker, Kind::Task);
        tasks.is_empty() || tasks.iter().any(|task| task.is_measured)
    };
    let is_measured: Vec<bool> = workers.clone().map(is_measured).collect();

    let measured = || workers.clone().filter(|worker| is_measured[*worker]);
    let total: u64 = measured().map(|worker| before[worker]).sum();
    let Some(mean) = total.checked_div(measured().count() as u64) else {
        return Vec::new();
    };

    let percent = match tolerance {
        Tolerance::Wide => 120,
        Tolerance::Narrow => 115,
    };
    let trigger = (mean * percent / 100).max(mean + MIN_EXCESS);
    let overloaded = measured().filter(|worker| before[*worker] > trigger).collect();

    let mut balancer = Balancer {
        board,
        is_measured,
        target: mean * TARGET_PERCENT / 100,
        budget,
        moves: Vec::new(),
    };
    balancer.relieve_all(overloaded);

    let Balancer { board, moves, .. } = balancer;
    let revocation = |step: &Move| {
        let reason = reason(before[step.from], mean, trigger);
        board.move_of(&step.task, step.from, step.to, Some(reason))
    };
    moves.iter().map(revocation).collect()
}

fn reason(load: u64, mean: u64, trigger: u64) -> Arc<str> {
    if load <= trigger {
        return "it made room for a task of an overloaded worker".into();
    }
    let points = load / WEIGHT_PER_POINT;
    let excess = (load - mean) * 100 / mean.max(1);
    format!("that worker's load of {points} points was {excess}% above the mean").into()
}

impl Balancer<'_, '_> {
    /// Moves tasks off the `pending` workers, the busiest first, and then off any workers that these moves have put
    /// above the target.
    fn relieve_all(&mut self, mut pending: BTreeSet<usize>) {
        // Skip workers with a single task, because moving it would only move the overload.
        pending.retain(|worker| self.board.load(*worker, Kind::Task) > 1);
        for _ in 0..MAX_SOURCES {
            let Some(&from) = pending.iter().max_by_key(|worker| self.board.weight(**worker)) else {
                return;
            };
            let first = self.moves.len();
            self.shed(from, u64::MAX);
            while self.needs_relief(from) && self.exchange(from) {
                self.shed(from, u64::MAX);
            }
            pending.extend(self.moves[first..].iter().map(|step| step.to));
            pending.retain(|worker| *worker != from && self.needs_relief(*worker));
        }
    }

    fn needs_relief(&self, worker: usize) -> bool {
        self.board.weight(worker) > self.target && self.moves.len() < self.budget
    }

    /// Returns the highest load that a worker may have after it receives a task from worker `from`.
    fn ceiling(&self, from: usize) -> u64 {
        let load = self.board.weight(from);
        load - load / MARGIN_DIVISOR
    }

    fn movable(&self, from: usize) -> impl Iterator<Item = PlacedUnit> {
        let tasks = self.board.placed_units(from, Kind::Task).iter().copied();
        tasks.filter(|task| task.may_stop() && task.is_measured)
    }

    /// Returns up to `count` of the least loaded workers in each zone to which the task may move.
    fn destinations(&self, task: PlacedUnit, from: usize, count: usize) -> impl Iterator<Item = Move> {
        let zones = self.board.zones();
        let allowed = (0..zones.count())
            .filter(move |zone| zones.keeps_spread(task.rank, zones.of_worker(from), *zone));
        allowed.flat_map(move |zone| {
            let workers = self.board.lightest_in(zone, Kind::Task, task.class);
            let workers = workers.filter(move |to| *to != from && self.is_measured[*to]);
            workers.take(count).map(move |to| Move { task, from, to })
        })
    }

    fn apply(&mut self, step: Move) {
        self.board.shift(step.task, step.from, step.to);
        self.moves.push(step);
    }

    /// Moves tasks off a worker one at a time, each time choosing the move that best evens out the loads of the worker
    /// and the destination. No destination's load ends above `limit`.
    fn shed(&mut self, from: usize, limit: u64) {
        while self.needs_relief(from) {
            let load = self.board.weight(from);
            let ceiling = self.ceiling(from).min(limit);
            let there = |step: &Move| self.board.weight(step.to) + step.task.weight;

            // Move idle tasks only if together they make up a significant part of the load, because each move pauses a
            // task.
            let idle = self
                .movable(from)
                .map(|task| task.weight)
                .filter(|weight| *weight < IDLE);
            let moves_idle = idle.sum::<u64>() >= load / MARGIN_DIVISOR;

            let best = self
                .movable(from)
                .filter(|task| moves_idle || task.weight >= IDLE)
                .flat_map(|task| self.destinations(task, from, 1))
                .filter(|step| there(step) <= ceiling)
                .min_by_key(|step| (there(step).max(load - step.task.weight), there(step)));
            let Some(step) = best else { return };
            self.apply(step);
        }
    }

    /// Moves a task that is too large for any other worker, together with the smaller tasks that must make room for it.
    /// Returns whether such an exchange was worthwhile.
    fn exchange(&mut self, from: usize) -> bool {
        let load = self.board.weight(from);
        let ceiling = self.ceiling(from);
        let mut tasks: Vec<PlacedUnit> = self.movable(from).collect();
        tasks.retain(|task| load - task.weight <= ceiling && task.weight <= ceiling);
        tasks.sort_by_key(|task| task.weight);

        for task in tasks.into_iter().take(MAX_CANDIDATES) {
            let mut steps: Vec<Move> = self.destinations(task, from, MAX_CANDIDATES).collect();
            steps.sort_by_key(|step| self.board.weight(step.to));
            for step in steps.into_iter().take(MAX_CANDIDATES) {
                let first = self.moves.len();
                self.apply(step);
                self.shed(step.to, ceiling);
                if self.board.weight(step.to) <= ceiling {
                    return true;
                }

                for undone in self.moves.split_off(first).into_iter().rev() {
                    self.board.take(undone.to, &undone.task);
                    self.board.place(undone.from, undone.task);
                }
            }
        }
        false
    }
}
