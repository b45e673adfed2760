//! Parks tables, and chooses and paces the steps that bring held tables up to date: alter, scan, index, and then
//! [drain](super::drains). [`holds`] decides which tables share a journal, and [`ties`] which journals share a drain.

use std::mem::replace;
use std::time::Duration;

use foldhash::HashMap;
use tokio::time::Instant;

use super::drains::{Drain, DrainError};
use super::jobs::JobSlot;
use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use super::{alterations, holds, maintenance, scans, ties};
use crate::messages::{ResumableLoad, ScanState};
use crate::sink::lacking::Requested;
use crate::sink::schedule::step_delay;
use crate::sink::tables::Tables;
use crate::sink::target::{Action, FaultKind, Page, Pages, Role, TableFault};

/// How much of a journal one transaction drains, in addition to twice what has arrived since the last one.
const SLICE_BYTES: u64 = 256 << 10;
const MAX_JOURNAL_BYTES: u64 = 64 << 30;
/// The assumed speed of a load. A table with a rejected value waits only about as long as its load would take, and is
/// then reloaded, because the value stays in the journal even if the source corrects it.
const LOADED_ROWS_PER_SECOND: u64 = 20_000;
const MIN_REJECTION_WAIT: Duration = Duration::from_secs(5);
/// The most that one journal's failed step can add to the retry delays of other journals. It limits the effect of a
/// long step, such as an index build.
const MAX_SHARED_COST: Duration = Duration::from_secs(2);

/// The state of the held tables that is not stored: whose turn it is, and when to retry. A restart retries at once.
///
/// # Invariants
///
/// - A transaction has at most one step of one journal, and no records. The drain of a tie is a step of its leading journal.
/// - Each journal gets at most one step per delivery of records, so that the other tables stay fresh.
/// - After a fault in the stream, no journal gets a step until records have committed.
///   Releasing the table earlier would repeat the fault.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    paces: HashMap<u64, Pace>,
    /// The journals below this number have had their turn in the current delivery.
    next_journal: u64,
    /// Whether records must be read again after a fault.
    awaits_records: bool,
    turn: Option<Turn>,
}

/// The result of [`CatchUp::plan`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Planned {
    Nothing,
    /// The open transaction has one journal's step.
    Step,
    /// This journal is too long to keep, so its tables must be reloaded.
    Overflow(u64),
}

/// What the open transaction does for a journal.
#[derive(Debug)]
enum Turn {
    /// A step that has not drained this journal.
    Step(u64),
    /// A drain that needs more pages.
    Draining(Box<Drain>),
    /// A finished drain of these journals, of which the first leads.
    Drained(Vec<u64>),
}

/// When a journal's next step is due.
#[derive(Debug, Default)]
struct Pace {
    retry_at: Option<Instant>,
    failures: u32,
    /// How long the last failed step took.
    cost: Duration,
    rejected_since: Option<Instant>,
    /// The journal's end at its last turn.
    end: Option<u64>,
    requested: Requested,
}

enum CatchUpStep {
    Alter,
    /// Requests a scan for the table with this number.
    Scan(u64),
    Index,
    Drain,
}

impl CatchUp {
    /// Gives each journal another turn.
    pub(super) fn note_delivery(&mut self) {
        self.next_journal = 0;
    }

    pub(super) fn due_at(&self, ledger: &Ledger, jobs: &JobSlot, now: Instant) -> Option<Instant> {
        let journals = ledger.stream().journals.keys().copied();
        let ready = journals.filter(|journal| self.next_step(*journal, ledger, jobs).is_some());
        ready.map(|journal| self.retry_at(journal).unwrap_or(now)).min()
    }

    /// Starts a transaction with one journal's next step, if one is due.
    pub(super) fn plan(
        &mut self,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
        jobs: &mut JobSlot,
        now: Instant,
    ) -> Planned {
        while let Some((&number, &journal)) = ledger.stream().journals.range(self.next_journal..).next() {
            self.next_journal = number + 1;
            if journal.end - journal.start > MAX_JOURNAL_BYTES {
                return Planned::Overflow(number);
            }

            let journals = led_journals(number, ledger);
            let arrived: u64 = journals
                .iter()
                .map(|journal| self.take_arrived_bytes(*journal, ledger))
                .sum();
            let is_due = self.retry_at(number).is_none_or(|at| at <= now);
            let Some(step) = self.next_step(number, ledger, jobs).filter(|_| is_due) else {
                continue;
            };

            self.turn = Some(Turn::Step(number));
            match step {
                CatchUpStep::Alter => alter_held(number, ledger, open, jobs),
                CatchUpStep::Scan(table) => {
                    scans::request(
                        table,
                        &mut self.paces.entry(number).or_default().requested,
                        ledger,
                    );
                }
                CatchUpStep::Index => index_held(number, ledger, open, jobs),
                CatchUpStep::Drain => self.start_drain(&journals, SLICE_BYTES + 2 * arrived, ledger, open),
            }
            open.make_urgent();
            return Planned::Step;
        }

        let journals = &ledger.stream().journals;
        self.paces.retain(|number, _| journals.contains_key(number));
        Planned::Nothing
    }

    /// The journal whose tables the open transaction helps to catch up.
    pub(super) fn journal(&self) -> Option<u64> {
        self.turn.as_ref().map(|turn| match turn {
            Turn::Step(journal) => *journal,
            Turn::Draining(drain) => drain.leading_journal(),
            Turn::Drained(journals) => journals[0],
        })
    }

    /// Notes that the open transaction completes a job of this journal.
    pub(super) fn note_finished_job(&mut self, journal: u64) {
        self.turn = Some(Turn::Step(journal));
    }

    pub(super) fn is_draining(&self) -> bool {
        self.needed_pages().is_some()
    }

    /// The pages that the open transaction's drain needs next.
    pub(super) fn needed_pages(&self) -> Option<Pages> {
        match self.turn.as_ref()? {
            Turn::Draining(drain) => drain.next_pages(),
            Turn::Step(_) | Turn::Drained(_) => None,
        }
    }

    /// Continues the drain with the pages that it needed. After an error, the transaction must be rolled back.
    pub(super) fn read_pages(
        &mut self,
        pages: Vec<Page>,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<(), DrainError> {
        if let Some(Turn::Draining(drain)) = &mut self.turn
            && drain.apply_pages(pages, ledger, open)?
            && let Some(Turn::Draining(drain)) = self.turn.take()
        {
            self.finish_drain(*drain, ledger, open);
        }
        Ok(())
    }

    /// Parks a locked or rejected table without losing its changes. Returns `false` if it must be loaded again instead.
    pub(super) fn park(
        &mut self,
        fault: &TableFault,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
        now: Instant,
    ) -> bool {
        if !self.can_wait(fault, ledger.tables(), now) {
            return false;
        }

        let table = ledger.tables().get(fault.number);
        if table.is_some_and(|table| table.journal(fault.role).is_none()) {
            let journal = holds::hold(&[fault.number], ledger, open);
            let pace = self.paces.entry(journal).or_default();
            pace.rejected_since = (fault.kind == FaultKind::Rejected).then_some(now);
        }

        ledger.update(fault.number, |table| {
            table.progress.stream_problem = Some(fault.problem.clone());
            if let Some(load) = table.hold.load.as_mut().filter(|_| fault.role == Role::Staging) {
                load.set_state(ScanState::Unspecified);
            }
        });
        true
    }

    /// Schedules the retry of a journal's failed step, with backoff. `cost` is how long the failed attempt took.
    pub(super) fn delay(&mut self, journal: u64, cost: Duration, now: Instant) {
        // Include the other journals' costs. Otherwise the lock waits of a few parked tables would leave no time for
        // the stream.
        let others = self.paces.iter().filter(|(number, _)| **number != journal);
        let total = cost + others.map(|(_, pace)| pace.cost).sum();

        let pace = self.paces.entry(journal).or_default();
        pace.retry_at = Some(now + step_delay(pace.failures, total));
        pace.failures = pace.failures.saturating_add(1);
        pace.cost = cost.min(MAX_SHARED_COST);
    }

    /// Stops all steps until [`CatchUp::note_records_committed`].
    pub(super) fn await_records(&mut self) {
        self.awaits_records = true;
    }

    pub(super) fn note_records_committed(&mut self) {
        self.awaits_records = false;
    }

    pub(super) fn commit(&mut self) {
        let Some(Turn::Drained(journals)) = self.turn.take() else {
            return;
        };
        for journal in journals {
            let pace = self.paces.entry(journal).or_default();
            pace.failures = 0;
            pace.cost = Duration::ZERO;
            pace.rejected_since = None;
        }
    }

    pub(super) fn roll_back(&mut self) {
        self.turn = None;
    }

    fn retry_at(&self, journal: u64) -> Option<Instant> {
        self.paces.get(&journal)?.retry_at
    }

    /// Returns how much a journal has grown since its last turn. Bytes that arrive during a scan by key count towards
    /// the next drain.
    fn take_arrived_bytes(&mut self, journal: u64, ledger: &Ledger) -> u64 {
        let mut loads = ledger
            .tables()
            .held_in(journal)
            .filter_map(|(table, role)| table.resumable(role));
        if loads.any(|load| load.is_scanned && load.needs_scan()) {
            return 0;
        }

        let end = ledger.stream().journals[&journal].end;
        let pace = self.paces.entry(journal).or_default();
        end - pace.end.replace(end).unwrap_or(end)
    }

    fn next_step(&self, journal: u64, ledger: &Ledger, jobs: &JobSlot) -> Option<CatchUpStep> {
        if self.awaits_records || is_occupied(journal, ledger, jobs) {
            return None;
        }
        if needs_alteration(journal, ledger) {
            return (!jobs.is_busy() || !is_index_job(journal, ledger)).then_some(CatchUpStep::Alter);
        }

        if let Some(tie) = ties::of_journal(journal, ledger) {
            let tables = ledger.tables();
            let is_ready =
                |journal| !is_occupied(journal, ledger, jobs) && !needs_alteration(journal, ledger);
            let can_drain = tie.leading_journal(tables) == Some(journal)
                && tie.publishable(tables).is_some()
                && tie.journals(tables).into_iter().all(is_ready);
            return can_drain.then_some(CatchUpStep::Drain);
        }

        let (first, role) = ledger.tables().held_in(journal).next()?;
        if let Some(load) = first.resumable(role).filter(|load| load.needs_scan()) {
            return (load.state() == ScanState::Unspecified)
                .then_some(CatchUpStep::Scan(first.progress.number));
        }
        if role == Role::Staging && first.hold.is_unindexed {
            let must_wait = jobs.is_busy() && ledger.needs_job(&held_numbers(journal, ledger.tables()));
            return (!must_wait).then_some(CatchUpStep::Index);
        }
        Some(CatchUpStep::Drain)
    }

    fn start_drain(
        &mut self,
        journals: &[u64],
        mut bytes: u64,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) {
        let tie = ties::of_journal(journals[0], ledger);
        let frozen = tie
            .and_then(|tie| tie.publishable(ledger.tables()))
            .unwrap_or_default();
        if frozen.is_empty() {
            avoid_lock_waits(journals, ledger, open);
        }
        // The loads are at the journals' end, so all tables must get there in this transaction. Publish first, because
        // some targets allow no DDL after uncommitted rows.
        for number in frozen {
            open.push_ahead(maintenance::publish(number, ledger));
            bytes = u64::MAX;
        }

        let requested = &self.paces.entry(journals[0]).or_default().requested;
        let drain = Drain::start(journals, bytes, requested, ledger, open);
        if drain.is_at_end() {
            self.finish_drain(drain, ledger, open);
        } else {
            self.turn = Some(Turn::Draining(Box::new(drain)));
        }
    }

    fn finish_drain(&mut self, drain: Drain, ledger: &mut Ledger, open: &mut OpenTransaction) {
        self.turn = Some(Turn::Drained(drain.journals()));
        drain.finish(ledger, open);
    }

    fn can_wait(&mut self, fault: &TableFault, tables: &Tables, now: Instant) -> bool {
        let table = tables.get(fault.number);
        let Some(table) = table.filter(|table| table.following(fault.role).is_some()) else {
            return false;
        };
        if fault.kind != FaultKind::Rejected {
            return fault.kind == FaultKind::Locked;
        }

        let rows = table.progress.loaded_rows;
        if table.resumable(fault.role).is_some_and(ResumableLoad::needs_scan)
            && !table.is_outdated(fault.role)
        {
            // Keep the load if it has any rows, because each retry reads the source's current rows. If there is no
            // progress to keep, a new staging table may help.
            return rows > 0;
        }

        table.journal(fault.role).is_none_or(|journal| {
            let pace = self.paces.entry(journal).or_default();
            // Reload at once if the wait began before a restart. Repeating the wait would keep a scheduled sink from
            // ever reloading the table.
            if pace.rejected_since.is_none() && table.progress.stream_problem.as_ref() == Some(&fault.problem)
            {
                return false;
            }
            let wait = Duration::from_secs(rows / LOADED_ROWS_PER_SECOND).max(MIN_REJECTION_WAIT);
            now < *pace.rejected_since.get_or_insert(now) + wait
        })
    }
}

/// The journals that a drain in this journal's turn applies. Empty if another journal leads its tie.
fn led_journals(journal: u64, ledger: &Ledger) -> Vec<u64> {
    let tables = ledger.tables();
    match ties::of_journal(journal, ledger) {
        None => vec![journal],
        Some(tie) if tie.leading_journal(tables) == Some(journal) => tie.journals(tables),
        Some(_) => Vec::new(),
    }
}

/// Whether a table of the journal is still receiving its load, or belongs to a job.
fn is_occupied(journal: u64, ledger: &Ledger, jobs: &JobSlot) -> bool {
    let mut members = ledger.tables().held_in(journal);
    members.any(|(table, role)| table.following(role).is_none() || jobs.holds_table(table.progress.number))
}

fn needs_alteration(journal: u64, ledger: &Ledger) -> bool {
    let mut members = ledger.tables().held_in(journal);
    members.any(|(table, role)| alterations::is_due(table, role, ledger))
}

fn held_numbers(journal: u64, tables: &Tables) -> Vec<u64> {
    let members = tables.held_in(journal);
    members.map(|(table, _)| table.progress.number).collect()
}

/// Whether the deferred alterations of a journal's tables change only indexes, and are slow.
fn is_index_job(journal: u64, ledger: &Ledger) -> bool {
    let tables = ledger.tables();
    let mut outdated = tables
        .held_in(journal)
        .filter(|(table, role)| alterations::is_due(table, *role, ledger));
    ledger.needs_job(&held_numbers(journal, tables))
        && outdated.all(|(table, role)| table.lacks_only_indexes(role))
}

/// Whether the journal's next step retries a parked table.
fn is_retry(journal: u64, ledger: &Ledger) -> bool {
    let mut members = ledger.tables().held_in(journal);
    members.any(|(table, _)| table.has_failed())
}

/// Disables lock waits for the retry of a parked table, so that it does not delay the other tables.
fn avoid_lock_waits(journals: &[u64], ledger: &Ledger, open: &mut OpenTransaction) {
    if journals.iter().any(|journal| is_retry(*journal, ledger)) {
        open.push_ahead([Action::NoWait]);
    }
}

fn alter_held(journal: u64, ledger: &mut Ledger, open: &mut OpenTransaction, jobs: &mut JobSlot) {
    let numbers = held_numbers(journal, ledger.tables());
    let needs_ddl = ledger
        .tables()
        .held_in(journal)
        .any(|(table, role)| alterations::needs_ddl(table, role, ledger));

    let step = |ledger: &mut Ledger| {
        let places = ledger.tables().held_places(journal).into_iter();
        let altered: Vec<_> = places
            .filter_map(|place| alterations::alter(place.number, place.role, ledger))
            .collect();
        Vec::from_iter((!altered.is_empty()).then_some(Action::Alter(altered)))
    };

    if is_index_job(journal, ledger) {
        jobs.plan(Some(journal), &numbers, ledger, step);
    } else if needs_ddl && is_retry(journal, ledger) && ledger.has_jobs() && !jobs.is_busy() {
        // Let a job wait for the locks. A brief wait outlasts neither overlapping queries nor an autovacuum.
        jobs.plan(Some(journal), &numbers, ledger, |ledger| {
            [vec![Action::NoWait], step(ledger)].concat()
        });
    } else {
        avoid_lock_waits(&[journal], ledger, open);
        open.push_ahead(step(ledger));
    }
}

fn index_held(journal: u64, ledger: &mut Ledger, open: &mut OpenTransaction, jobs: &mut JobSlot) {
    let numbers = held_numbers(journal, ledger.tables());

    let step = |ledger: &mut Ledger| {
        let mut actions = Vec::new();
        for number in &numbers {
            ledger.update(*number, |table| {
                if replace(&mut table.hold.is_unindexed, false) {
                    actions.extend(table.index_action());
                }
            });
        }
        actions
    };

    if ledger.needs_job(&numbers) {
        jobs.plan(Some(journal), &numbers, ledger, step);
    } else {
        open.push_ahead(step(ledger));
    }
}
