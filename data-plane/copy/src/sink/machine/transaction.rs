//! The open target transaction: the work that it has yet to send, and how far it has come.
//! Its changes to the stored state are in the [`Ledger`].

mod changes;
mod rows;

use std::mem::take;

use foldhash::HashSet;

pub(super) use self::changes::Routes;
use self::rows::Streamed;
use super::ledger::Ledger;
use super::stale_deletes::StaleDeletes;
use crate::sink::cascades::Cascades;
use crate::sink::journal::Appender;
use crate::sink::lookup::Found;
use crate::sink::merge::Merger;
use crate::sink::step::Step;
use crate::sink::target::{Action, Atomicity, Mark, Place, TableFault};

/// The estimated locks of one load, including its new indexes and their catalog entries.
pub(super) const LOCKS_PER_LOAD: usize = 26;
/// How much memory unwritten changes may take. A larger transaction is written in parts.
const MAX_UNWRITTEN_BYTES: usize = 16 << 20;

/// The work of the open target transaction. There is always one open transaction, which may be empty.
///
/// # Invariants
///
/// - The target gets one `Begin` before any other action, and nothing between an abandoned transaction and its `Rollback`.
/// - Work reaches the target in this order: sealed cascades with the actions before them, `actions`, the changes in
///   `merger`, the pending cascades.
/// - No commit falls inside a source transaction.
#[derive(Debug, Default)]
pub(super) struct OpenTransaction {
    phase: Phase,
    records: Records,
    in_target: InTarget,
    /// Whether to commit as soon as possible. This is not a phase: an urgent transaction may be sent in many parts first.
    is_urgent: bool,
    /// Whether the transaction has a `Start`. Unlike the facts in `source`, this outlasts the stream's commits.
    has_start: bool,
    source: SourceTransaction,
    locks: Locks,
    /// The number of loaded rows and changes, before merging.
    rows: u64,
    /// The size of the loaded rows, whether sent or not.
    loaded_bytes: usize,
    /// See [`OpenTransaction::note_entries`].
    may_change_states: bool,
    streamed: Option<Streamed>,

    actions: Vec<Action>,
    merger: Merger,
    stale_deletes: StaleDeletes,
    cascades: Cascades,
    appender: Appender,
    unwritten_bytes: usize,
}

/// A transaction alternates between `Collecting` and `Sending` until it can commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// Work accumulates in memory.
    #[default]
    Collecting,
    /// All queued work must reach the target before another record is read.
    Sending,
    /// The target is executing the last actions, which end with the commit.
    Committing,
}

/// What the transaction has consumed of the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Records {
    #[default]
    None,
    /// Only whole source transactions.
    Whole,
    /// The last batch had no commit.
    Unfinished,
}

/// The transaction that the target has open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum InTarget {
    #[default]
    None,
    Current,
    /// An earlier transaction, which must be rolled back first.
    Abandoned,
}

/// What has happened since the stream's last `Commit`.
#[derive(Debug, Default)]
struct SourceTransaction {
    catalog_count: u32,
    /// The visible tables that were changed, by [`Place::number`].
    written: HashSet<u64>,
    /// Whether a cascade may have changed tables that are not in `written`.
    has_cascaded: bool,
}

/// Estimates the transaction's table and index locks.
#[derive(Debug, Default)]
struct Locks {
    written: HashSet<Mark>,
    count: usize,
}

/// Taking records.
impl OpenTransaction {
    pub(super) fn has_records(&self) -> bool {
        self.records != Records::None
    }

    /// Whether the transaction has only a part of a source transaction.
    pub(super) fn is_unfinished(&self) -> bool {
        self.records == Records::Unfinished
    }

    /// Whether the transaction has records, and could commit them now.
    pub(super) fn has_whole_records(&self) -> bool {
        self.records == Records::Whole
    }

    pub(super) fn note_whole_records(&mut self) {
        self.records = Records::Whole;
    }

    pub(super) fn note_unfinished_records(&mut self) {
        self.records = Records::Unfinished;
    }

    pub(super) fn note_start(&mut self) {
        self.has_start = true;
    }

    pub(super) fn has_start(&self) -> bool {
        self.has_start
    }

    /// Counts a catalog, and returns how many the source transaction has had, including this one.
    pub(super) fn count_catalog(&mut self) -> u32 {
        self.source.catalog_count += 1;
        self.source.catalog_count
    }

    /// Whether the current source transaction may have changed this visible table.
    pub(super) fn may_have_written(&self, number: u64) -> bool {
        self.source.has_cascaded || self.source.written.contains(&number)
    }

    /// Whether the current source transaction may have changed any visible table.
    pub(super) fn may_have_written_any(&self) -> bool {
        self.source.has_cascaded || !self.source.written.is_empty()
    }

    pub(super) fn end_source_transaction(&mut self, position: u64) {
        self.appender.commit(position);
        self.source.catalog_count = 0;
        self.source.written.clear();
        self.source.has_cascaded = false;
    }

    pub(super) fn lock_count(&self) -> usize {
        self.locks.count
    }

    pub(super) fn has_locked(&self, place: &Place) -> bool {
        self.locks.written.contains(&place.mark())
    }
}

/// Queueing actions. Row changes are in [`changes`], and loaded rows in [`rows`].
impl OpenTransaction {
    /// Queues an action after the changes so far.
    pub(super) fn push(&mut self, action: Action, ledger: &mut Ledger) {
        self.flush(ledger);
        self.actions.push(action);
    }

    /// Queues actions before the changes that are still being merged. The result must not depend on that order.
    pub(super) fn push_ahead(&mut self, actions: impl IntoIterator<Item = Action>) {
        self.actions.extend(actions);
    }

    /// Queues the index build that ends a load's snapshot.
    pub(super) fn push_index(&mut self, index: Option<Action>) {
        self.locks.count += LOCKS_PER_LOAD;
        self.push_ahead(index);
    }

    /// Turns the merged changes and the pending cascades into queued work. Later changes are not merged with them.
    pub(super) fn flush(&mut self, ledger: &mut Ledger) {
        let mut sets = self.merger.take();
        sets.extend(self.stale_deletes.take());
        if !sets.is_empty() {
            ledger.count_inserts(&sets);
            self.actions.push(Action::Write(sets));
        }
        self.cascades.seal(&mut self.actions);
    }

    /// Whether there is work apart from the changes that are still being merged.
    pub(super) fn has_queued_work(&self) -> bool {
        !self.actions.is_empty() || !self.cascades.queue.is_empty()
    }
}

/// Sending, and ending the transaction.
impl OpenTransaction {
    /// Asks for a commit as soon as one is possible.
    pub(super) fn make_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// Whether work must be sent before another record is read. `is_draining` says that a drain needs more pages.
    pub(super) fn must_send(&self, is_draining: bool) -> bool {
        self.phase == Phase::Sending
            || (self.is_urgent && self.can_commit(is_draining))
            || self.unwritten_bytes >= MAX_UNWRITTEN_BYTES
    }

    pub(super) fn start_sending(&mut self) {
        self.phase = Phase::Sending;
    }

    /// Returns the next step of the cascades, or `None` once [`OpenTransaction::send_rest`] can follow.
    ///
    /// # Errors
    /// A fault for each table to which a cascade cannot be applied.
    pub(super) fn send_cascades(
        &mut self,
        ledger: &mut Ledger,
        atomicity: Atomicity,
    ) -> Result<Option<Step>, Vec<TableFault>> {
        self.flush(ledger);
        self.start_sending();

        Ok(match self.cascades.queue.step()? {
            Some(Step::Execute(actions)) => Some(Step::Execute(self.hand_out(actions, ledger, atomicity))),
            step => step,
        })
    }

    /// Takes the rows that a cascade has looked up.
    pub(super) fn receive_found(&mut self, found: Found) {
        self.cascades.queue.receive(found);
    }

    /// Returns the remaining actions. They end with a commit, unless more records or pages are needed.
    pub(super) fn send_rest(
        &mut self,
        ledger: &mut Ledger,
        atomicity: Atomicity,
        is_draining: bool,
    ) -> Vec<Action> {
        let commits = self.can_commit(is_draining);
        self.phase = if commits {
            Phase::Committing
        } else {
            Phase::Collecting
        };
        self.unwritten_bytes = 0;

        let mut actions = take(&mut self.actions);
        if commits {
            ledger.prune_ties();
            actions.extend(ledger.trim_unused_journals());
        }
        let pages = self.appender.take_pages(&mut ledger.stream_mut().journals);
        if !pages.is_empty() {
            actions.push(Action::Append(pages));
        }
        if commits {
            actions.push(Action::Commit(ledger.checkpoint()));
        }

        self.hand_out(actions, ledger, atomicity)
    }

    /// Returns a job's actions as a whole transaction. It may have no other actions, so unused journals are trimmed
    /// only in the next transaction.
    pub(super) fn send_job(
        &mut self,
        mut actions: Vec<Action>,
        ledger: &Ledger,
        atomicity: Atomicity,
    ) -> Vec<Action> {
        self.phase = Phase::Committing;
        actions.push(Action::Commit(ledger.checkpoint()));
        self.hand_out(actions, ledger, atomicity)
    }

    pub(super) fn is_committing(&self) -> bool {
        self.phase == Phase::Committing
    }

    /// Opens the next transaction after a commit. Returns how many loaded rows and changes were committed.
    pub(super) fn commit(&mut self) -> u64 {
        take(self).rows
    }

    /// Notes that the target has rolled back on its own, as it does at a fault.
    pub(super) fn note_rolled_back(&mut self) {
        if self.in_target == InTarget::Current {
            self.in_target = InTarget::None;
        }
    }

    /// Discards all work, and opens the next transaction.
    pub(super) fn abandon(&mut self) {
        self.in_target = match take(self).in_target {
            InTarget::None => InTarget::None,
            InTarget::Current | InTarget::Abandoned => InTarget::Abandoned,
        };
    }

    /// Returns the `Rollback` of an abandoned transaction, once. Call this before sending anything else.
    pub(super) fn take_rollback(&mut self) -> Option<Action> {
        if self.in_target != InTarget::Abandoned {
            return None;
        }
        self.in_target = InTarget::None;
        Some(Action::Rollback)
    }

    fn can_commit(&self, is_draining: bool) -> bool {
        !self.is_unfinished() && !is_draining
    }

    /// Removes the changes that the target does not need, and begins the transaction if necessary.
    fn hand_out(&mut self, mut actions: Vec<Action>, ledger: &Ledger, atomicity: Atomicity) -> Vec<Action> {
        debug_assert_ne!(self.in_target, InTarget::Abandoned, "the rollback is sent first");

        actions.retain_mut(|action| {
            let Action::Write(sets) = action else {
                return true;
            };
            if atomicity != Atomicity::None {
                sets.iter_mut().for_each(|set| set.transients.clear());
            }
            sets.retain(|set| !set.is_empty() && !self.cascades.queue.is_lost(&set.place));
            !sets.is_empty()
        });

        if self.in_target == InTarget::None {
            self.in_target = InTarget::Current;
            actions.insert(0, ledger.begin_action());
        }
        actions
    }
}
