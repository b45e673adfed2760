//! Decides how much of the stream shares a target transaction, and arranges its loads so that a target can pipeline them.

use foldhash::HashSet;

use super::{MAX_TABLES, Machine};
use crate::messages::entry::Kind;
use crate::messages::{Batch, LoadRows, StagingPhase};
use crate::sink::cascades::World;
use crate::sink::target::{Action, Mark, Place};

/// The most rows of a table whose indexes are built in a shared transaction, which another table's fault repeats.
const SMALL_LOAD_ROWS: u64 = 50_000;
/// The number of written tables and indexes at which a transaction takes no further table, unless the target has a lower
/// limit.
const MAX_LOCKS: usize = 6_500;
/// The same while a failed write is repeated. Other sessions may hold many locks, and the estimate omits TOAST and cascades.
const MAX_LOCKS_AFTER_ERROR: usize = 250;
/// A load also locks the indexes that it creates, and their catalog entries.
const LOCKS_PER_LOAD: usize = MAX_LOCKS / MAX_TABLES;

/// Estimates the locks of the open transaction.
#[derive(Debug, Default)]
pub(super) struct Locks {
    written: HashSet<Mark>,
    count: usize,
}

impl Locks {
    pub(super) fn add_write(&mut self, place: &Place) {
        if self.written.insert(place.mark()) {
            let table = &place.definition;
            self.count += 1 + table.indexes.len().max(usize::from(!table.key.is_empty()));
        }
    }

    pub(super) fn add_load(&mut self) {
        self.count += LOCKS_PER_LOAD;
    }
}

impl Machine {
    /// The most tables whose upkeep fits into the target's locks.
    pub(super) fn max_upkeep_tables(&self) -> usize {
        (self.max_locks / LOCKS_PER_LOAD).clamp(1, MAX_TABLES)
    }

    /// Whether the open transaction has reached its limit of locks, and the batch may need more.
    pub(super) fn lacks_locks_for(&self, batch: &Batch) -> bool {
        let limit = if self.is_repeating {
            MAX_LOCKS_AFTER_ERROR
        } else {
            MAX_LOCKS
        };
        let locks = &self.group.locks;
        let mut places = batch
            .layouts
            .iter()
            .flat_map(|layout| self.places(World::Following, layout.table));
        let mut kinds = batch.entries.iter().map(|entry| &entry.kind);
        locks.count >= limit.min(self.max_locks)
            && (kinds.any(|kind| !matches!(kind, Some(Kind::Transaction(_))))
                || places.any(|place| !locks.written.contains(&place.mark())))
    }

    /// Whether a batch can share a target transaction with others. The rest may be rolled back by a later `Start`, take
    /// locks that block readers, or take long.
    pub(super) fn is_groupable(&self, batch: &Batch) -> bool {
        let unindexed_rows = |id| {
            let progress = &self.tables.with_id(id)?.progress;
            (progress.phase() == StagingPhase::Rows).then_some(progress.loaded_rows)
        };
        let is_quick = |kind: &Kind| match kind {
            Kind::Transaction(_) | Kind::LoadBegin(_) | Kind::LoadRows(_) => true,
            // A family's first change indexes all of its members.
            Kind::LoadChanges(load) => {
                unindexed_rows(load.table).is_none_or(|rows| load.family == 0 && rows <= SMALL_LOAD_ROWS)
            }
            Kind::LoadEnd(end) => unindexed_rows(end.table).is_none_or(|rows| rows <= SMALL_LOAD_ROWS),
            Kind::Start(_) | Kind::Catalog(_) | Kind::Prune(_) => false,
        };
        let mut kinds = batch.entries.iter().filter_map(|entry| entry.kind.as_ref());
        batch.commit.is_some() && kinds.all(is_quick)
    }

    /// Queues rows with the table's earlier ones, and before the index builds and merged changes, which concern other
    /// tables.
    pub(super) fn queue_rows(&mut self, staging: Place, rows: LoadRows) {
        let actions = &mut self.group.actions;
        let end = actions
            .iter()
            .rposition(|action| !matches!(action, Action::Index { .. }))
            .map_or(0, |index| index + 1);
        for action in actions[..end].iter_mut().rev() {
            let Action::Load(place, chunks) = action else {
                break;
            };
            if place.number == staging.number {
                return chunks.push(rows);
            }
        }
        actions.insert(end, Action::Load(staging, vec![rows]));
    }
}
