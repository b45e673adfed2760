//! Receives loads into staging tables, and backs off from loads that keep failing. [`families`](super::families)
//! requests loads, and [`scans`] handles resumable loads.

use std::time::Duration;

use foldhash::HashMap;
use tokio::time::Instant;
use towpath_connector_kit::{Backoff, Jitter};

use super::holds::start_journal;
use super::ledger::Ledger;
use super::scans::{self, Answer};
use super::transaction::{OpenTransaction, Routes};
use crate::messages::{
    Layout, LoadBegin, LoadChanges, LoadEnd, LoadRows, Operation, Problem, StagingPhase, Transaction,
};
use crate::sink::cascades::TableSet;
use crate::sink::schedule::COST_FACTOR;
use crate::sink::state::TableCopy;
use crate::sink::tables::Tables;
use crate::sink::target::{FaultKind, Mark, Place, Role, TableFault};

const LOAD_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), MAX_LOAD_DELAY).with_jitter(Jitter::None);
const MAX_LOAD_DELAY: Duration = Duration::from_secs(30);
/// The reload backoff of a table resets after this time without a load.
const LOADS_FORGOTTEN_AFTER: Duration = Duration::from_secs(15 * 60);
const REPLACED: &str = "the source began another load instead of continuing this one";
/// The reason for an abort that the source does not explain, as older versions do not.
const ABORTED: &str = "the source closed the load's snapshot early";

/// Each table's recent loads. A load's progress is in the [`Ledger`]; this history is neither stored nor rolled back.
///
/// # Invariants
///
/// - The first failure causes a load at once. Repeated failures wait longer, the longer the last load took.
/// - A new definition, or a quiet quarter of an hour, ends the backoff.
#[derive(Debug, Default)]
pub(super) struct Loads {
    histories: HashMap<u64, History>,
}

/// A load that the source has ended without success. The caller must delay the next attempt.
#[derive(Debug)]
pub(super) enum Failure {
    /// The table with this number needs a new load.
    Load(u64),
    /// The resumable load that is held in this journal needs another scan.
    Scan(u64),
}

#[derive(Debug, Default)]
struct History {
    repeats: u32,
    latest: Option<Attempt>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    began_at: Instant,
    progressed_at: Instant,
}

impl Attempt {
    fn new(now: Instant) -> Self {
        Self {
            began_at: now,
            progressed_at: now,
        }
    }
}

impl Loads {
    pub(super) fn begin(
        &mut self,
        begin: LoadBegin,
        ledger: &mut Ledger,
        now: Instant,
    ) -> Result<(), TableFault> {
        let layout = begin.layout.unwrap_or_default();

        // The previous load never ended, or this source cannot continue it.
        // Discard it, so that maintenance recreates the staging table and requests another load.
        let unanswered = scanning_table(layout.table, ledger.tables()).filter(|_| !begin.knows_requests);
        if let Some(unfinished) = receiving_table(layout.table, ledger.tables()).or(unanswered) {
            ledger.update(unfinished.number, |table| table.discard_load(REPLACED));
        }

        let table = ledger.tables().with_id(layout.table);
        let waiting = table.filter(|table| table.progress.phase() == StagingPhase::Empty);
        let Some(staging) = waiting.and_then(|table| table.place(Role::Staging)) else {
            return Ok(());
        };
        if table.and_then(TableCopy::load_layout).as_ref() != Some(&layout) {
            return Err(staging.fault(
                FaultKind::Diverged,
                Problem::new("a load does not fit its definition", ""),
            ));
        }

        self.note_begun(staging.number, now);
        ledger.update(staging.number, |table| {
            table.progress.set_phase(StagingPhase::Rows);
            table.progress.loaded_rows = 0;
            table.progress.estimated_rows = begin.estimated_rows;
            table.progress.family = begin.family;
            table.reset_load_counts();
        });
        Ok(())
    }

    pub(super) fn receive_rows(
        &mut self,
        rows: LoadRows,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
        now: Instant,
    ) -> Result<Option<Failure>, TableFault> {
        if let Some(scan) = &rows.scan {
            match scans::begin(rows.table, scan, ledger, open) {
                Some(Answer::Accepted(number)) => self.note_begun(number, now),
                Some(Answer::Refused(number)) => return Ok(Some(Failure::Load(number))),
                None => {}
            }
        } else if let Some(staging) = scanning_table(rows.table, ledger.tables()) {
            scans::receive_rows(&staging, rows, ledger, open, |rows, ledger, open| {
                self.append_rows(staging.clone(), rows, ledger, open, now)
            })?;
        } else if let Some(staging) = receiving_table(rows.table, ledger.tables()) {
            self.append_rows(staging, rows, ledger, open, now)?;
        }
        Ok(None)
    }

    /// Counts a failure that forces a load. Returns how long that load must wait, or `None` for a first failure.
    pub(super) fn note_failure(&mut self, number: u64, now: Instant) -> Option<Duration> {
        let history = self.histories.entry(number).or_default();
        let latest = history.latest.take().unwrap_or(Attempt::new(now));
        if now - latest.progressed_at > LOADS_FORGOTTEN_AFTER {
            history.repeats = 0;
        }

        let retries = history.repeats.checked_sub(1);
        history.repeats = history.repeats.saturating_add(1);

        let cost = latest.progressed_at - latest.began_at;
        retries.map(|retries| {
            LOAD_BACKOFF
                .wait_after(retries)
                .max(cost * COST_FACTOR.min(retries))
        })
    }

    /// Resets a table's backoff. Call it when the table's definition has changed or the table is gone.
    pub(super) fn forget(&mut self, number: u64) {
        self.histories.remove(&number);
    }

    fn note_begun(&mut self, number: u64, now: Instant) {
        self.histories.entry(number).or_default().latest = Some(Attempt::new(now));
    }

    fn note_progress(&mut self, number: u64, now: Instant) {
        let history = self.histories.entry(number).or_default();
        history.latest.get_or_insert(Attempt::new(now)).progressed_at = now;
    }

    fn append_rows(
        &mut self,
        staging: Place,
        rows: LoadRows,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
        now: Instant,
    ) -> Result<(), TableFault> {
        if rows.count == 0 {
            return Ok(());
        }
        let rows = open.cast_rows(&staging, rows, ledger)?;

        self.note_progress(staging.number, now);
        ledger.update(staging.number, |table| {
            table.progress.loaded_rows += u64::from(rows.count);
        });
        open.push_rows(staging, rows);
        Ok(())
    }
}

/// Applies changes that were made while a family's snapshot was read.
pub(super) fn receive_changes(
    load: LoadChanges,
    layouts: &[Layout],
    ledger: &mut Ledger,
    open: &mut OpenTransaction,
) -> Result<(), TableFault> {
    let table = ledger.tables().with_id(load.table);
    if table.is_some_and(|table| table.progress.family == load.family) {
        hold_for_indexing(load.table, ledger, open);
        // Index all staging tables of the family now, because a cascade can reach any of them.
        for number in unindexed_family(load.table, ledger.tables()) {
            finish_rows(number, StagingPhase::Changes, ledger, open);
        }
    }

    // Update the row count, because rows that changed while the snapshot began arrive as inserts.
    if let Some(staging) = receiving_table(load.table, ledger.tables()) {
        ledger.update(staging.number, |table| {
            let rows = &mut table.progress.loaded_rows;
            for change in &load.changes {
                match change.operation() {
                    Operation::Insert => *rows += 1,
                    Operation::Delete => *rows = rows.saturating_sub(1),
                    Operation::Truncate => *rows = 0,
                    Operation::Unspecified | Operation::Update | Operation::Cascade => {}
                }
            }
        });
    }

    let mut routes = Routes::new(TableSet::Family(load.family), layouts);
    let transaction = Transaction {
        changes: load.changes,
        ..Transaction::default()
    };
    open.push_changes(&transaction, &mut routes, ledger)
}

/// Ends a load, or one scan of a resumable load.
pub(super) fn end(end: LoadEnd, ledger: &mut Ledger, open: &mut OpenTransaction) -> Option<Failure> {
    if let Some(staging) = scanning_table(end.table, ledger.tables()) {
        return scans::end(staging.number, end, ledger).map(Failure::Scan);
    }
    let number = receiving_table(end.table, ledger.tables())?.number;
    if !end.is_aborted {
        hold_for_indexing(end.table, ledger, open);
    }

    // Keep the load of a held parent even if it needs none itself, because it must pass cascades on until its family
    // has caught up.
    let is_needed = |table: &TableCopy| table.needs_load() || (table.hold.staging != 0 && !end.is_aborted);
    if !ledger.tables().get(number).is_some_and(is_needed) {
        ledger.update(number, TableCopy::discard_unneeded_load);
        return None;
    }
    if !end.is_aborted {
        finish_rows(number, StagingPhase::Following, ledger, open);
        return None;
    }

    ledger.update(number, |table| {
        let reason = end
            .problem
            .as_ref()
            .map_or(&end.reason, |problem| &problem.reason);
        table.discard_load(if reason.is_empty() { ABORTED } else { reason });
        table.progress.stream_problem = end.problem.or(table.progress.stream_problem.take());
    });
    Some(Failure::Load(number))
}

/// The staging table that is receiving a load of a source table.
fn receiving_table(id: u64, tables: &Tables) -> Option<Place> {
    tables
        .with_id(id)
        .filter(|table| table.is_receiving())?
        .place(Role::Staging)
}

/// The staging table of a resumable load that needs more rows of a source table.
fn scanning_table(id: u64, tables: &Tables) -> Option<Place> {
    let table = tables.with_id(id)?;
    let load = table.hold.load.as_ref()?;
    load.needs_scan().then(|| table.place(Role::Staging))?
}

/// If a table is receiving snapshot rows, returns it and the other such tables of its family.
fn unindexed_family(id: u64, tables: &Tables) -> Vec<u64> {
    let has_rows = |table: &TableCopy| table.progress.phase() == StagingPhase::Rows;
    match tables.with_id(id).filter(|table| has_rows(table)) {
        None => Vec::new(),
        Some(table) if table.progress.family == 0 => vec![table.progress.number],
        Some(table) => {
            tables.numbers(|other| has_rows(other) && other.progress.family == table.progress.family)
        }
    }
}

/// Holds a large family after its last row, so that a job can build its indexes.
fn hold_for_indexing(id: u64, ledger: &mut Ledger, open: &mut OpenTransaction) {
    let numbers = unindexed_family(id, ledger.tables());
    if numbers.is_empty() || !ledger.needs_job(&numbers) {
        return;
    }

    let role = Role::Staging;
    let members: Vec<_> = numbers.iter().map(|&number| Mark { number, role }).collect();
    start_journal(&members, ledger, open);

    for number in numbers {
        ledger.update(number, |table| {
            table.progress.set_phase(StagingPhase::Changes);
            table.hold.is_unindexed = true;
        });
    }
}

/// Advances a load to `phase`. Queues the staging table's index build if it was still receiving snapshot rows.
fn finish_rows(number: u64, phase: StagingPhase, ledger: &mut Ledger, open: &mut OpenTransaction) {
    ledger.update(number, |table| {
        if table.progress.phase() == StagingPhase::Rows {
            open.push_index(table.index_action());
        }
        table.progress.set_phase(phase);
    });
}
