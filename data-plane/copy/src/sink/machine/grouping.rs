//! Decides how much of the stream shares a target transaction.

use std::time::Duration;

use tokio::time::Instant;

use super::transaction::{LOCKS_PER_LOAD, OpenTransaction};
use crate::messages::entry::Kind;
use crate::messages::{Batch, StagingPhase};
use crate::sink::cascades::TableSet;
use crate::sink::tables::Tables;

/// The most rows that a load may have to be indexed in a shared transaction.
/// Larger loads are indexed separately, because another table's fault would roll back the index build.
pub(super) const SMALL_LOAD_ROWS: u64 = 50_000;
/// The most tables that one transaction creates, publishes or drops. Databases limit the locks of a transaction.
pub(super) const MAX_TABLES: usize = 250;
/// The limit on a transaction's table and index locks. At the limit, no more tables join. A target can set a lower limit.
const MAX_LOCKS: usize = MAX_TABLES * LOCKS_PER_LOAD;
/// Replaces [`MAX_LOCKS`] during a retry, in case the target ran out of locks. The estimate omits TOAST tables and cascades.
const MAX_LOCKS_AFTER_ERROR: usize = 250;

/// The target's limits on the locks and the frequency of transactions.
#[derive(Debug)]
pub(super) struct Grouping {
    max_locks: usize,
    /// Whether the sink is retrying after an error of the whole target. Transactions then take fewer locks.
    is_repeating: bool,
    /// See [`Target::commit_interval`](crate::sink::Target::commit_interval).
    commit_interval: Duration,
    /// When the commit interval after the last commit ends.
    commit_due_at: Instant,
}

impl Grouping {
    pub(super) fn new(max_locks: usize, commit_interval: Duration, now: Instant) -> Self {
        Self {
            max_locks,
            is_repeating: false,
            commit_interval,
            commit_due_at: now,
        }
    }

    pub(super) fn adjust(&mut self, commit_interval: Duration, is_repeating: bool) {
        self.commit_interval = commit_interval;
        self.is_repeating = is_repeating;
    }

    /// Whether the open transaction's changes stay in memory, to be written together with later ones.
    pub(super) fn is_collecting(&self, open: &OpenTransaction, now: Instant) -> bool {
        !self.commit_interval.is_zero()
            && open.has_records()
            && !open.has_queued_work()
            && (open.is_unfinished() || now < self.commit_due_at)
    }

    /// When to commit the changes that are being collected, if there are any.
    pub(super) fn due_at(&self, open: &OpenTransaction, now: Instant) -> Option<Instant> {
        (self.is_collecting(open, now) && !open.is_unfinished()).then_some(self.commit_due_at)
    }

    /// Ends the commit interval early if `batch` has entries other than changes, because the source waits for a load's
    /// progress.
    pub(super) fn expedite(&mut self, batch: &Batch, now: Instant) {
        if has_more_than_changes(batch) {
            self.commit_due_at = now;
        }
    }

    pub(super) fn note_commit(&mut self, now: Instant) {
        self.commit_due_at = now + self.commit_interval;
    }

    /// How many tables one maintenance transaction can handle within the target's lock limit.
    pub(super) fn max_maintenance_tables(&self) -> usize {
        (self.max_locks / LOCKS_PER_LOAD).clamp(1, MAX_TABLES)
    }

    /// Whether the open transaction has reached its limit of locks, and the batch may need more.
    pub(super) fn lacks_locks_for(&self, batch: &Batch, open: &OpenTransaction, tables: &Tables) -> bool {
        let limit = if self.is_repeating {
            MAX_LOCKS_AFTER_ERROR
        } else {
            MAX_LOCKS
        };
        if open.lock_count() < limit.min(self.max_locks) {
            return false;
        }

        let mut places = batch
            .layouts
            .iter()
            .flat_map(|layout| tables.places(TableSet::Following, layout.table));
        has_more_than_changes(batch) || places.any(|place| !open.has_locked(&place))
    }
}

/// Whether a batch can share a target transaction with other batches:
/// it must end with a commit, be quick, and not block readers.
pub(super) fn is_groupable(batch: &Batch, tables: &Tables) -> bool {
    let unindexed_rows = |id| {
        let progress = &tables.with_id(id)?.progress;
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

fn has_more_than_changes(batch: &Batch) -> bool {
    let mut kinds = batch.entries.iter().map(|entry| &entry.kind);
    kinds.any(|kind| !matches!(kind, Some(Kind::Transaction(_))))
}
