//! Rebalancing by count: moves units from the most loaded worker to the least loaded, if that is worth a pause.

use std::cmp::Reverse;

use super::board::{Board, Kind, Origin, PlacedUnit};
use crate::Revocation;

/// The margin in the rule for rebalancing established (`settled`) workers: running units move only if one worker has
/// more than twice as many as another, plus this margin. Smaller imbalances are evened out as new units are assigned.
const TOLERATED_IMBALANCE: usize = 8;

/// Plans up to `budget` moves of running units. Every move reduces the sum of the squared loads, so this terminates and
/// repeated planning does not oscillate.
pub(super) fn rebalance(board: &mut Board<'_>, kind: Kind, budget: usize) -> Vec<Revocation> {
    let mut revocations = Vec::new();
    while let Some(Move { from, to, at }) = best_move(board, kind, budget - revocations.len()) {
        let placed_unit = board.placed_units(from, kind)[at];
        if placed_unit.origin == Origin::Held {
            revocations.push(board.move_of(&placed_unit, from, to, None));
        }
        board.shift(placed_unit, from, to);
    }
    revocations
}

struct Move {
    from: usize,
    to: usize,
    /// The index of the unit among those placed on `from`.
    at: usize,
}

fn best_move(board: &Board<'_>, kind: Kind, budget: usize) -> Option<Move> {
    let mut by_load: Vec<usize> = (0..board.worker_count()).collect();
    by_load.sort_by_key(|worker| Reverse(board.load(*worker, kind)));

    for &from in &by_load {
        // Zones of different sizes stay uneven permanently, so rule out a whole zone at once instead of each pair.
        let mut is_open = vec![None; board.zones().count()];
        for &to in by_load.iter().rev() {
            let more = board.load(from, kind);
            let less = board.load(to, kind);
            if more < less + 2 {
                break;
            }

            let is_worth_a_pause = !board.is_settled(to) || more > 2 * less + TOLERATED_IMBALANCE;
            let may_stop = is_worth_a_pause && budget > 0;
            let zone = board.zones().of_worker(to);
            let may_leave = || {
                let mut units = board.placed_units(from, kind).iter();
                units.any(|unit| keeps_spread(board, unit, from, to))
            };
            if (may_stop || has_one_zone(board))
                && *is_open[zone].get_or_insert_with(may_leave)
                && let Some(at) = best_unit(board, kind, from, to, may_stop)
            {
                return Some(Move { from, to, at });
            }
        }
    }
    None
}

/// Picks the unit whose connector has the most tasks on `from` relative to `to`, so that moves spread each connector
/// across workers.
fn best_unit(board: &Board<'_>, kind: Kind, from: usize, to: usize, may_stop: bool) -> Option<usize> {
    let there = board.placed_units(to, kind);
    let mut there_at = 0;
    let mut best: Option<(isize, usize)> = None;
    let mut at = 0;

    for here in board
        .placed_units(from, kind)
        .chunk_by(|one, next| one.rank == next.rank)
    {
        let rank = here[0].rank;
        there_at += there[there_at..].partition_point(|placed_unit| placed_unit.rank < rank);
        let there_count = there[there_at..]
            .iter()
            .take_while(|placed_unit| placed_unit.rank == rank)
            .count();
        let gain = here.len().cast_signed() - there_count.cast_signed();

        let movable = here
            .iter()
            .position(|placed_unit| may_move(board, placed_unit, from, to, may_stop));
        if let Some(offset) = movable
            && best.is_none_or(|(best_gain, _)| gain > best_gain)
        {
            best = Some((gain, at + offset));
        }
        at += here.len();
    }
    best.map(|(_, at)| at)
}

fn may_move(board: &Board<'_>, placed_unit: &PlacedUnit, from: usize, to: usize, may_stop: bool) -> bool {
    let is_movable = match placed_unit.origin {
        Origin::Held => may_stop,
        Origin::Coming => false,
        Origin::Fresh => has_one_zone(board),
    };
    is_movable
        && !placed_unit.is_pinned
        && board.can_run(placed_unit.class, to)
        && keeps_spread(board, placed_unit, from, to)
}

/// Whether all workers are in one zone. Only then may rebalancing change the worker that was chosen for an unassigned
/// unit. With several zones that would be too slow: no budget limits the number of such changes, and uneven zones make
/// each search slow.
fn has_one_zone(board: &Board<'_>) -> bool {
    board.zones().count() == 1
}

fn keeps_spread(board: &Board<'_>, unit: &PlacedUnit, from: usize, to: usize) -> bool {
    let zones = board.zones();
    unit.task.is_none() || zones.keeps_spread(unit.rank, zones.of_worker(from), zones.of_worker(to))
}
