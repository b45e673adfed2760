//! Decides how much of the stream shares a target transaction, and arranges its loads so that a target can pipeline them.

use foldhash::HashSet;

use super::{MAX_TABLES, Machine};
use crate::messages::entry::Kind;
use crate::messages::{Batch, LoadRows, StagingPhase};
use crate::sink::cascades::TableSet;
use crate::sink::target::{Action, Mark, Place};

/// The most rows that a load may have to be indexed in a shared transaction.
/// Larger loads are indexed separately, because another table's fault would roll back the index build.
pub(super) const SMALL_LOAD_ROWS: u64 = 50_000;
/// The limit on a transaction's table and index locks. At the limit, no more tables join. A target can set a lower limit.
const MAX_LOCKS: usize = 6_500;
/// Replaces [`MAX_LOCKS`] during a retry, in case the target ran out of locks. The estimate omits TOAST tables and cascades.
const MAX_LOCKS_AFTER_ERROR: usize = 250;
/// The estimated locks of one load, including its new indexes and their catalog entries.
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
    /// Whether the open transaction's changes stay in memory, to be written together with later ones.
    pub(in crate::sink) fn is_collecting(&self) -> bool {
        let open = &self.open;
        !self.commit_interval.is_zero()
            && open.has_records
            && open.actions.is_empty()
            && open.cascades.queue.is_empty()
            && (open.is_unfinished || self.now < self.commit_due_at)
    }

    /// Ends the commit interval early if `batch` has more than changes. The source waits for a load's progress.
    pub(super) fn expedite(&mut self, batch: &Batch) {
        let mut kinds = batch.entries.iter().map(|entry| &entry.kind);
        if kinds.any(|kind| !matches!(kind, Some(Kind::Transaction(_)))) {
            self.commit_due_at = self.now;
        }
    }

    /// How many tables one maintenance transaction can handle within the target's lock limit.
    pub(super) fn max_maintenance_tables(&self) -> usize {
        (self.max_locks / LOCKS_PER_LOAD).clamp(1, MAX_TABLES)
    }

    /// Whether the open transaction has reached its limit of locks, and the batch may need more.
    pub(super) fn lacks_locks_for(&self, batch: &Batch) -> bool {
        let limit = if self.is_repeating {
            MAX_LOCKS_AFTER_ERROR
        } else {
            MAX_LOCKS
        };
        let locks = &self.open.locks;
        let mut places = batch
            .layouts
            .iter()
            .flat_map(|layout| self.places(TableSet::Following, layout.table));
        let mut kinds = batch.entries.iter().map(|entry| &entry.kind);
        locks.count >= limit.min(self.max_locks)
            && (kinds.any(|kind| !matches!(kind, Some(Kind::Transaction(_))))
                || places.any(|place| !locks.written.contains(&place.mark())))
    }

    /// Whether a batch can share a target transaction with other batches:
    /// it must end with a commit, be quick, and not block readers.
    pub(super) fn is_groupable(&self, batch: &Batch) -> bool {
        let unindexed_rows = |id| {
            let progress = &self.tables.with_id(id)?.progress;
            (progress.phase() == StagingPhase::Rows).then_some(progress.loaded_rows)
        };
        let is_quick = |kind: &Kind| match kind {
            Kind::Transaction(_) | Kind::LoadBegin(_) | Kind::LoadRows(_) => true,
            // The first change in a family builds the indexes of all its tables, which can be slow.
            Kind::LoadChanges(load) => {
                unindexed_rows(load.table).is_none_or(|rows| load.family == 0 && rows <= SMALL_LOAD_ROWS)
            }
            Kind::LoadEnd(end) => unindexed_rows(end.table).is_none_or(|rows| rows <= SMALL_LOAD_ROWS),
            Kind::Start(_) | Kind::Catalog(_) | Kind::Prune(_) => false,
        };
        let mut kinds = batch.entries.iter().filter_map(|entry| entry.kind.as_ref());
        batch.commit.is_some() && kinds.all(is_quick)
    }

    /// Queues loaded rows, in the table's existing `Load` action if possible.
    /// They may overtake other tables' index builds and changes.
    pub(super) fn queue_rows(&mut self, staging: Place, rows: LoadRows) {
        let actions = &mut self.open.actions;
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
