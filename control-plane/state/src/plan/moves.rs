//! Rebalancing: moves units from the most loaded worker to the least loaded, as long as that is worth pausing them.

use std::cmp::Reverse;

use super::board::{Board, Kind, Origin, Piece};
use crate::Revocation;

/// Between settled workers, running units move only if one has more than twice as many as the other plus this margin.
/// Smaller imbalances are left to new units, which go to the least loaded worker.
const TOLERATED: usize = 8;

/// Plans up to `budget` moves of running units. Every move reduces the sum of the squared loads, so this terminates and
/// repeated planning does not oscillate.
pub(super) fn rebalance(board: &mut Board<'_>, mut budget: usize) -> Vec<Revocation> {
    let mut revocations = Vec::new();
    for kind in [Kind::Task, Kind::Connector] {
        while let Some(Move { from, to, at }) = best_move(board, kind, budget) {
            let mut piece = board.take(from, kind, at);
            if piece.origin == Origin::Held {
                revocations.push(board.move_of(&piece, from, to));
                piece.origin = Origin::Coming;
                budget -= 1;
            }
            board.lay(to, piece);
        }
    }
    revocations
}

struct Move {
    from: usize,
    to: usize,
    /// The index of the unit among the pieces of `from`.
    at: usize,
}

fn best_move(board: &Board<'_>, kind: Kind, budget: usize) -> Option<Move> {
    let mut by_load: Vec<usize> = (0..board.worker_count()).collect();
    by_load.sort_by_key(|worker| Reverse(board.load(*worker, kind)));
    for &from in &by_load {
        for &to in by_load.iter().rev() {
            let (more, less) = (board.load(from, kind), board.load(to, kind));
            if more < less + 2 {
                break;
            }
            let is_worth_a_pause = !board.is_settled(to) || more > 2 * less + TOLERATED;
            let may_stop = is_worth_a_pause && budget > 0;
            if let Some(at) = best_piece(board, kind, (from, to), may_stop) {
                return Some(Move { from, to, at });
            }
        }
    }
    None
}

/// Picks the unit whose connector has the most tasks on `from` relative to `to`, so that moves spread each connector
/// across workers.
fn best_piece(board: &Board<'_>, kind: Kind, (from, to): (usize, usize), may_stop: bool) -> Option<usize> {
    let there = board.pieces(to, kind);
    let mut there_at = 0;
    let mut best: Option<(isize, usize)> = None;
    let mut at = 0;
    for here in board
        .pieces(from, kind)
        .chunk_by(|one, next| one.rank == next.rank)
    {
        let rank = here[0].rank;
        there_at += there[there_at..].partition_point(|piece| piece.rank < rank);
        let there_count = there[there_at..]
            .iter()
            .take_while(|piece| piece.rank == rank)
            .count();
        let gain = here.len().cast_signed() - there_count.cast_signed();
        let movable = here.iter().position(|piece| may_move(board, piece, to, may_stop));
        if let Some(offset) = movable
            && best.is_none_or(|(best_gain, _)| gain > best_gain)
        {
            best = Some((gain, at + offset));
        }
        at += here.len();
    }
    best.map(|(_, at)| at)
}

fn may_move(board: &Board<'_>, piece: &Piece, to: usize, may_stop: bool) -> bool {
    let is_movable = match piece.origin {
        Origin::Held => may_stop,
        Origin::Coming => false,
        Origin::Fresh => true,
    };
    is_movable && board.can_run(piece.class, to)
}
