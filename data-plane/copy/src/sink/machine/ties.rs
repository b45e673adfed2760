//! Keeps transactions whole while some tables are *behind*, which means held or frozen.
//!
//! A transaction that touches such a table is held whole: its other tables are held too, and all of them are *tied*.
//! Tied tables advance only together. One target transaction [drains](super::drains) all their journals up to the same
//! source commit, and publishes the loads of the frozen ones. All other tables keep following the stream, which also
//! carries those loads.

use std::collections::BTreeSet;
use std::mem::replace;

use foldhash::HashSet;
use towpath_connect::{Finding, FindingKind, Severity};

use super::holds;
use super::jobs::JobSlot;
use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use crate::keys::LOCKSTEP;
use crate::messages::{Layout, Operation, Tie, Transaction};
use crate::references::with_relays;
use crate::sink::settings::Settings;
use crate::sink::state::TableCopy;
use crate::sink::tables::{Tables, cohort_of};
use crate::sink::target::Role;

const AWAITS_RELOAD: &str = "its load was waiting with other tables, and one of them must be reloaded first";
const RELAYS_CASCADES: &str = "it passes cascades to a table that is being reloaded";

/// How a target with transactions ties its tables.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// Whether a table that is behind is tied to all others, even without a shared transaction.
    pub(super) is_lockstep: bool,
}

/// The source tables that the current source transaction has touched so far.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    position: u64,
    /// Whether a batch had no commit. The source may then have deferred the commit of several transactions, because
    /// some rows are exact only after all of them. So no table may be held between two of its changes.
    is_split: bool,
    /// The tables of the earlier transactions since the split.
    earlier: HashSet<u64>,
    changed: HashSet<u64>,
    /// The tables into which cascades lead. Any of their relatives may change.
    cascaded: HashSet<u64>,
}

/// A transaction must be held, but has already changed a table that follows the stream. The caller must roll back, and
/// [`hold`] these tables, by number.
#[derive(Debug)]
pub(super) struct PartlyApplied(pub(super) Vec<u64>);

impl Footprint {
    pub(super) fn note_split(&mut self) {
        self.is_split = true;
    }

    pub(super) fn clear(&mut self) {
        self.is_split = false;
        self.earlier.clear();
        self.changed.clear();
        self.cascaded.clear();
    }

    /// Adds a transaction or a part of one, before its changes are routed. If it touches a table that is behind, holds
    /// and ties its tables. Returns whether any table was newly held.
    pub(super) fn admit(
        &mut self,
        transaction: &Transaction,
        layouts: &[Layout],
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<bool, PartlyApplied> {
        if ledger.tie_policy().is_none() {
            return Ok(false);
        }
        if replace(&mut self.position, transaction.position) != transaction.position {
            if self.is_split {
                self.earlier.extend(&self.changed);
            }
            self.changed.clear();
            self.cascaded.clear();
        }

        let tables = ledger.tables();
        if !tables.has_behind() {
            self.add(transaction, layouts);
            return Ok(false);
        }

        let is_partly_applied = !live_among(&self.numbers(tables), tables).is_empty();
        self.add(transaction, layouts);
        let numbers = self.numbers(tables);
        if !copies(&numbers, tables).any(TableCopy::is_behind) {
            return Ok(false);
        }

        let live = live_among(&numbers, tables);
        let was_changed = |table: &TableCopy| table.progress.id.is_some_and(|id| self.earlier.contains(&id));
        if is_partly_applied || copies(&live, tables).any(was_changed) {
            return Err(PartlyApplied(live));
        }
        if let Some(journal) = hold(&live, ledger, open) {
            // The tables already have the batch's earlier transactions.
            let journal = ledger.stream_mut().journals.entry(journal).or_default();
            journal.position = transaction.position - 1;
        }
        if !is_tied(&numbers, ledger) {
            tie(&numbers, ledger);
        }
        Ok(!live.is_empty())
    }

    fn add(&mut self, transaction: &Transaction, layouts: &[Layout]) {
        self.changed.extend(&transaction.skipped_tables);

        let mut previous = None;
        for change in &transaction.changes {
            let table = layouts[change.layout as usize].table;
            if change.operation() == Operation::Cascade {
                self.cascaded.insert(table);
            } else if previous.replace(table) != Some(table) {
                self.changed.insert(table);
            }
        }
    }

    /// The sorted numbers of the touched tables.
    fn numbers(&self, tables: &Tables) -> Vec<u64> {
        let cascaded = Vec::from_iter(self.cascaded.iter().filter_map(|id| tables.number_of(*id)));
        let mut ids = holds::with_relatives(&cascaded, tables);
        ids.extend(&self.changed);

        let mut numbers = Vec::from_iter(ids.into_iter().filter_map(|id| tables.number_of(id)));
        numbers.sort_unstable();
        numbers
    }
}

impl Tie {
    fn has(&self, number: u64) -> bool {
        self.tables.contains(&number) || self.unpublished.contains(&number)
    }

    /// The journals of the held tables, each once. The first one leads: its turns are those of the whole tie.
    pub(super) fn journals(&self, tables: &Tables) -> Vec<u64> {
        let mut seen = HashSet::default();
        let journals = copies(&self.tables, tables).filter_map(|table| table.journal(Role::Visible));
        journals.filter(|journal| seen.insert(*journal)).collect()
    }

    pub(super) fn leading_journal(&self, tables: &Tables) -> Option<u64> {
        copies(&self.tables, tables).find_map(|table| table.journal(Role::Visible))
    }

    /// The frozen tables, which must be published together. `None` if a load is unfinished.
    pub(super) fn publishable(&self, tables: &Tables) -> Option<Vec<u64>> {
        let frozen = copies(&self.tables, tables).filter(|table| is_frozen(table));
        frozen
            .map(|table| table.is_publishable().then_some(table.progress.number))
            .collect()
    }

    /// Removes the tables that have caught up or are no longer copied. Returns whether any table still waits for another.
    pub(super) fn prune(&mut self, tables: &Tables) -> bool {
        self.tables
            .retain(|number| tables.get(*number).is_some_and(TableCopy::is_behind));
        self.unpublished
            .retain(|number| tables.get(*number).is_some_and(is_unpublished));
        !self.tables.is_empty() && self.tables.len() + self.unpublished.len() > 1
    }
}

/// The tie that has this table. A table that is not visible yet can be in several.
pub(super) fn of_table(number: u64, ledger: &Ledger) -> Option<&Tie> {
    let mut ties = ledger.stream().ties.iter();
    ties.find(|tie| tie.has(number))
}

/// The tie of the visible tables that wait in this journal.
pub(super) fn of_journal(journal: u64, ledger: &Ledger) -> Option<&Tie> {
    let mut members = ledger.tables().held_in(journal);
    let (table, _) = members.find(|(_, role)| *role == Role::Visible)?;
    of_table(table.progress.number, ledger)
}

/// Holds those of these tables that follow the stream. Returns their journal, unless there are none.
pub(super) fn hold(numbers: &[u64], ledger: &mut Ledger, open: &mut OpenTransaction) -> Option<u64> {
    let live = live_among(numbers, ledger.tables());
    if live.is_empty() {
        return None;
    }
    open.settle_cascades(ledger);
    Some(holds::hold(&live, ledger, open))
}

/// With `copy.lockstep`, holds and ties all tables if one is behind. Call it before the next change is applied, and only
/// while no visible table has part of a source transaction.
pub(super) fn enforce_lockstep(ledger: &mut Ledger, open: &mut OpenTransaction) {
    if ledger.is_lockstep() && ledger.tables().has_behind() {
        tie_all(ledger, open);
    }
}

/// Holds and ties all tables, if the target has transactions.
pub(super) fn tie_all(ledger: &mut Ledger, open: &mut OpenTransaction) {
    if ledger.tie_policy().is_some() {
        let all = ledger.tables().numbers(|_| true);
        hold(&all, ledger, open);
        tie(&all, ledger);
    }
}

/// Ties the tables that a catalog has adopted, because any of them may have shared the transactions since they were last
/// copied. The catalog's new tables wait for them. `leftovers` are the tables that had no source table before it.
pub(super) fn tie_adopted(leftovers: &[u64], ledger: &mut Ledger) {
    if ledger.tie_policy().is_none() {
        return;
    }

    let tables = ledger.tables();
    let new = tables
        .changed()
        .filter(|number| tables.get(*number).is_some_and(is_unpublished));
    let numbers = Vec::from_iter(leftovers.iter().copied().chain(new));
    tie(&numbers, ledger);
}

/// Ties a finished cohort of more than `limit` tables, which would otherwise be published in parts. Returns whether it
/// did.
pub(super) fn tie_large_cohort(cohort: u64, limit: usize, ledger: &mut Ledger) -> bool {
    let tables = ledger.tables();
    let members = tables.finished_cohort(cohort);
    let frozen = Vec::from_iter(members.filter(|number| tables.get(*number).is_some_and(is_frozen)));
    let must_tie = ledger.tie_policy().is_some() && frozen.len() > limit;
    if must_tie {
        tie(&frozen, ledger);
    }
    must_tie
}

/// Brings the ties up to date with the tables' states. Call it between transactions, before any step is planned.
pub(super) fn settle(ledger: &mut Ledger, jobs: &JobSlot) {
    for Tie { tables: members, .. } in ledger.stream().ties.clone() {
        // The tables of one journal or one cohort cannot advance separately either.
        let tables = ledger.tables();
        let journals = copies(&members, tables).filter_map(|table| table.journal(Role::Visible));
        let cohorts = copies(&members, tables).filter_map(cohort_of);
        let held = BTreeSet::from_iter(journals).into_iter().flat_map(|journal| {
            let visible = tables.held_in(journal).filter(|(_, role)| *role == Role::Visible);
            visible.map(|(table, _)| table.progress.number)
        });
        let frozen = BTreeSet::from_iter(cohorts)
            .into_iter()
            .flat_map(|cohort| tables.cohort(cohort));

        let numbers = Vec::from_iter(held.chain(frozen));
        tie(&[members, numbers].concat(), ledger);
    }

    prepare_reloads(ledger, jobs);
}

/// Discards the load that a table needed only while it was held, to pass cascades on.
pub(super) fn end_relaying(table: &mut TableCopy) {
    if table.hold.visible == 0 && table.progress.reload_reason == RELAYS_CASCADES {
        table.progress.reload_reason.clear();
        table.discard_unneeded_load();
    }
}

/// Reports that the target cannot honor `copy.lockstep`.
pub(super) fn finding(settings: &Settings, ledger: &Ledger) -> Option<Finding> {
    (settings.is_lockstep && !ledger.is_lockstep()).then(|| {
        let message =
            format!("`{LOCKSTEP}` has no effect, because the target has no transactions that span tables");
        Finding::new(
            FindingKind::Setting,
            Severity::Notice,
            message,
            "remove the setting",
        )
        .with_key(LOCKSTEP)
    })
}

/// Whether one tie has all these tables. This is the usual case, and much cheaper than [`tie`].
fn is_tied(numbers: &[u64], ledger: &Ledger) -> bool {
    let mut ties = ledger.stream().ties.iter();
    ties.any(|tie| numbers.iter().all(|number| tie.has(*number)))
}

/// Ties those of these tables that are behind, merging their ties. The unpublished ones wait for that tie.
fn tie(numbers: &[u64], ledger: &mut Ledger) {
    let mut added = Tie {
        tables: numbers.to_vec(),
        unpublished: numbers.to_vec(),
    };
    if !added.prune(ledger.tables()) {
        return;
    }

    let behind = HashSet::from_iter(added.tables.iter().copied());
    let ties = &mut ledger.stream_mut().ties;
    let overlapping = ties.extract_if(.., |tie| tie.tables.iter().any(|number| behind.contains(number)));

    // Keep the order, so that the same journal keeps leading.
    let mut merged = Tie::default();
    let mut seen = HashSet::default();
    for part in overlapping.chain([added]) {
        merged
            .tables
            .extend(part.tables.into_iter().filter(|number| seen.insert(*number)));
        merged
            .unpublished
            .extend(part.unpublished.into_iter().filter(|number| seen.insert(*number)));
    }
    ties.push(merged);
}

/// Makes the frozen tables' loads independent of the journals that are not drained before those loads have finished.
fn prepare_reloads(ledger: &mut Ledger, jobs: &JobSlot) {
    let tables = ledger.tables();
    // A job publishes its table at the position of the table's journal, so it needs no drain.
    let is_loading = |table: &TableCopy| is_frozen(table) && !jobs.holds_table(table.progress.number);
    let ties = ledger.stream().ties.iter();
    let blocked: HashSet<_> = ties
        .filter(|tie| copies(&tie.tables, tables).any(is_loading))
        .flat_map(|tie| tie.journals(tables))
        .collect();
    if blocked.is_empty() {
        return;
    }

    let loading = tables.numbers(is_loading);
    let ids = copies(&loading, tables).filter_map(|table| table.progress.id);
    let relays: HashSet<_> = ids
        .flat_map(|id| with_relays(id, |id| tables.definition(id)))
        .collect();

    for id in holds::with_relatives(&loading, tables) {
        let Some(number) = ledger.tables().number_of(id) else {
            continue;
        };
        ledger.update(number, |table| {
            // A cascade cannot cross from a held table to a loading one, so a held ancestor needs a current load too.
            if relays.contains(&id) && blocked.contains(&table.hold.visible) && !table.needs_load() {
                RELAYS_CASCADES.clone_into(&mut table.progress.reload_reason);
            }
            if blocked.contains(&table.hold.staging) {
                table.discard_load(AWAITS_RELOAD);
            }
        });
    }
}

fn copies<'a>(numbers: &'a [u64], tables: &'a Tables) -> impl Iterator<Item = &'a TableCopy> {
    numbers.iter().filter_map(|number| tables.get(*number))
}

/// Those of these tables whose readers see the stream's latest commit.
fn live_among(numbers: &[u64], tables: &Tables) -> Vec<u64> {
    let is_live = |table: &&TableCopy| table.following(Role::Visible).is_some() && table.hold.visible == 0;
    let live = copies(numbers, tables).filter(is_live);
    live.map(|table| table.progress.number).collect()
}

fn is_frozen(table: &TableCopy) -> bool {
    table.is_behind() && table.progress.is_frozen
}

fn is_unpublished(table: &TableCopy) -> bool {
    table.wanted.is_some() && table.visible.is_none()
}
