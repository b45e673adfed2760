//! Moves running tasks until each connector's task counts in two zones differ by at most one.

use std::cmp::Reverse;

use super::board::{Board, Kind, PlacedUnit};
use crate::Revocation;

/// Plans up to `budget` moves. `connectors` holds the ranks of the connectors whose tasks are all on the board. Other
/// connectors are skipped, because the spread of a connector with tasks on an unresponsive worker is unknown.
pub(super) fn spread(board: &mut Board<'_>, connectors: &[usize], budget: usize) -> Vec<Revocation> {
    let mut revocations = Vec::new();
    for &rank in connectors {
        while revocations.len() < budget
            && let Some((task, from, to)) = next_move(board, rank)
        {
            let zones = board.zones();
            let describe = |worker| {
                let zone = zones.of_worker(worker);
                (zones.name(zone), zones.tasks(rank)[zone])
            };
            let (full, more) = describe(from);
            let (empty, fewer) = describe(to);
            let reason = format!(
                "zone \"{full}\" had {more} of the connector's tasks and zone \"{empty}\" had {fewer}"
            );
            revocations.push(board.move_of(&task, from, to, Some(reason.into())));
            board.shift(task, from, to);
        }
    }
    revocations
}

fn next_move(board: &Board<'_>, rank: usize) -> Option<(PlacedUnit, usize, usize)> {
    let zones = board.zones();
    let counts = zones.tasks(rank);
    let most = *counts.iter().max()?;
    let to = (0..zones.count())
        .filter(|zone| counts[*zone] + 2 <= most)
        .filter_map(|zone| board.lightest_in(zone, Kind::Task, board.class_at(rank)).next())
        .min_by_key(|worker| (counts[zones.of_worker(*worker)], board.key(*worker, Kind::Task)))?;
    let crowded = (0..board.worker_count())
        .filter(|from| counts[zones.of_worker(*from)] >= counts[zones.of_worker(to)] + 2);
    crowded
        .filter_map(|from| {
            let task = board.siblings(from, rank).iter().find(|task| task.may_stop())?;
            Some((*task, from, to))
        })
        .min_by_key(|(_, from, _)| Reverse((counts[zones.of_worker(*from)], board.weight(*from))))
}
