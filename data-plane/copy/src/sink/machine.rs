//! The sink's state machine, which turns records, outcomes and the time into steps. It reads no clock, and its only I/O
//! is to temporary files.
//!
//! [`Machine`] decides where target transactions begin and end (this file), hands out the records ([`entries`]) and
//! recovers from faults ([`faults`]). The state belongs to its parts. A part can change another only if it gets that
//! part as an argument, so a function's signature lists all the state that it may touch.
//!
//! | part | its state | it may also change |
//! |---|---|---|
//! | [`Ledger`] | all that the target stores: the position, tables, holds, journals and ties | |
//! | [`OpenTransaction`] | the unsent work, and the phase | the ledger |
//! | [`Footprint`] | the tables that the source transaction has touched | the ledger, the transaction |
//! | [`Definitions`] | the rules that translate catalogs | the ledger, the transaction |
//! | [`Loads`] | each table's recent loads | the ledger, the transaction |
//! | [`JobSlot`] | the job that runs concurrently with the stream | the ledger |
//! | [`CatchUp`] | the held tables' turns and retries, and the drain in progress | the ledger, the transaction, the job |
//! | [`Maintenance`] | when to create, index, publish, drop and inspect tables | the ledger, the transaction, the job |
//! | [`Input`], [`Grouping`], [`Streaming`], [`Reporting`] | the records, the limits of a transaction, the last report | |
//!
//! A part that changes with the transaction has a `commit` and a way to undo it. Only [`Machine::commit`] and
//! [`Machine::abandon`] call them.
//!
//! # Where a held table resumes
//!
//! 1. [`holds::hold`] or [`holds::start_journal`] gives the table a journal, which then gets the table's changes.
//!    The other tables of those transactions are held too, and [`ties`] makes them all advance together.
//! 2. Between the stream's transactions, [`CatchUp::plan`] alters, scans or indexes the table, and then starts drains.
//! 3. [`Drain::finish`](drains::Drain::finish) releases the table once the journals of its tie are empty.
//!
//! The last step changes only the ledger (the journal's start and position; its tables' holds, problems and loads) and the
//! open transaction. It never touches the input or the stream's position.

mod alterations;
mod casts;
mod catalog;
mod catch_up;
mod collisions;
mod conditions;
mod drains;
mod embedding;
mod entries;
mod families;
mod faults;
mod grouping;
mod growth;
mod holds;
mod input;
mod jobs;
mod ledger;
mod loads;
mod maintenance;
mod names;
mod report;
mod runs;
mod scans;
mod selection;
mod stale_deletes;
mod streaming;
#[cfg(test)]
mod tests;
mod ties;
mod transaction;

use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::copy::CopyReport;
use towpath_connect::{Finding, Result};

use self::catalog::Definitions;
use self::catch_up::{CatchUp, Planned};
use self::drains::DrainError;
use self::faults::{Retries, isolate_marked};
use self::grouping::{Grouping, SMALL_LOAD_ROWS};
use self::input::Input;
use self::jobs::JobSlot;
use self::ledger::Ledger;
use self::loads::Loads;
use self::maintenance::Maintenance;
use self::names::Names;
pub(super) use self::report::activity;
use self::report::{Reporting, Unstored};
use self::streaming::Streaming;
use self::ties::Footprint;
use self::transaction::OpenTransaction;
use super::lookup::Found;
use super::settings::Settings;
use super::state::{Stored, TableCopy};
use super::step::Step;
use super::target::{Atomicity, FaultKind, Mark, Page, TableFault, Target};

/// How long an unfinished source transaction may hold the target's locks while none of its records arrive.
const UNFINISHED_TIMEOUT: Duration = Duration::from_secs(60);

/// The sink's state during one connection to a target. After any error except a [`TableFault`], create a new machine.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    atomicity: Atomicity,
    /// See [`Target::takes_stale_deletes`].
    takes_stale_deletes: bool,
    /// The target's current marks. If the open transaction does not commit, the marked tables must be reloaded.
    marks: Vec<Mark>,
    /// The time that the caller last passed in.
    now: Instant,
    /// When a batch or an outcome last arrived.
    active_at: Instant,
    /// When a load was last requested, or last came closer to its end.
    load_advanced_at: Instant,
    committed_rows: u64,

    ledger: Ledger,
    open: OpenTransaction,
    footprint: Footprint,
    input: Input,
    grouping: Grouping,
    streaming: Streaming,
    definitions: Definitions,
    loads: Loads,
    jobs: JobSlot,
    catch_up: CatchUp,
    maintenance: Maintenance,
    retries: Retries,
    reporting: Reporting,
}

impl Machine {
    /// Creates a machine that expects the records from [`Machine::offset`] on. `topic_id` is empty if it is unknown.
    /// `first_token` must be random, so that no two writers store the same token, even in a target that was restored.
    ///
    /// # Errors
    /// If the stored state cannot be read.
    pub fn new(
        settings: Settings,
        target: &impl Target,
        stored: &Stored,
        topic_id: &str,
        first_token: i64,
        now: Instant,
    ) -> Result<Self> {
        let mut state = stored.decode()?;
        if !topic_id.is_empty() && state.stream.topic_id != topic_id {
            // The stored offset belongs to another topic, so start at 0. Run and sequence numbers reveal any repeats or gaps.
            state.stream.topic_id = topic_id.to_owned();
            state.stream.offset = 0;
        }
        let mut ledger = Ledger::new(state, stored, first_token);
        let grouping = Grouping::new(target.max_locks(), target.commit_interval(), now);
        if target.atomicity() != Atomicity::None {
            ledger.enable_ties(ties::Policy {
                is_lockstep: settings.is_lockstep,
            });
        }

        let maintenance =
            Maintenance::new(&settings, grouping.max_maintenance_tables(), ledger.tables(), now);

        let streaming = Streaming::new(if target.streams_loads() {
            settings.max_load_bytes()
        } else {
            0
        });

        let marks = target.marks();
        isolate_marked(&marks, &mut ledger);

        let translator = settings.translator(target.dialect());
        let mut machine = Self {
            definitions: Definitions::new(translator, Names::new(&settings), &ledger),
            input: Input::new(ledger.committed(), settings.skipped_offsets.clone()),
            settings,
            atomicity: target.atomicity(),
            takes_stale_deletes: target.takes_stale_deletes(),
            marks,
            now,
            active_at: now,
            load_advanced_at: now,
            committed_rows: 0,
            ledger,
            open: OpenTransaction::default(),
            footprint: Footprint::default(),
            grouping,
            streaming,
            loads: Loads::default(),
            jobs: JobSlot::default(),
            catch_up: CatchUp::default(),
            maintenance,
            retries: Retries::default(),
            reporting: Reporting::default(),
        };
        machine.hasten_table_changes();
        Ok(machine)
    }

    /// The offset of the first record that the target has not committed.
    pub fn offset(&self) -> i64 {
        self.ledger.committed().offset
    }

    /// Whether the target has received part of a source transaction that is not committed yet.
    pub fn is_in_transaction(&self) -> bool {
        self.open.is_unfinished()
    }

    /// Accepts the offsets and values of the next records. Call it only after [`Machine::step`] has returned `None`.
    pub fn receive(&mut self, records: Vec<(i64, Bytes)>) {
        self.input.receive(records, self.ledger.committed());
        self.catch_up.note_delivery();
    }

    /// Resumes reading at [`Machine::offset`], with a seek unless that record is in the latest delivery.
    /// Call it on a new machine if the first delivery may start at another offset.
    pub fn rewind(&mut self) {
        self.input.rewind(self.ledger.committed());
    }

    /// Returns the next step. After `None`, call again when more records arrive, or at [`Machine::due_at`].
    ///
    /// # Errors
    /// At an unreadable record, once the whole transactions before it are committed.
    pub fn step(&mut self, now: Instant) -> Result<Option<Step>> {
        self.now = now;
        loop {
            if let Some(rollback) = self.open.take_rollback() {
                return Ok(Some(Step::Execute(vec![rollback])));
            }
            if let Some(offset) = self.input.take_seek() {
                return Ok(Some(Step::Seek(offset)));
            }

            if self.open.must_send(self.catch_up.is_draining()) {
                match self.send_queued() {
                    Some(Step::Execute(actions)) if actions.is_empty() => continue,
                    None => continue,
                    step => return Ok(step),
                }
            }
            if let Some(pages) = self.catch_up.needed_pages() {
                return Ok(Some(Step::Read(pages)));
            }

            if !self.open.has_records() {
                if self.settle_ties() {
                    continue;
                }
                if let Some(step) = self.maintenance_step() {
                    return Ok(Some(step));
                }
                if self.ledger.has_current_catalog() && self.plan_catch_up() {
                    continue;
                }
            }

            if let Some((offset, read)) = self.input.read() {
                self.consume(offset, read)?;
            } else if self.open.is_unfinished() && now >= self.active_at + UNFINISHED_TIMEOUT {
                self.abandon();
                self.input.suspend();
            } else if self.streaming_ends_at().is_some_and(|at| now < at) {
                let rows = self.open.stream_rows(&self.ledger, self.atomicity, now);
                self.input.release_records();
                return Ok(rows.map(Step::Execute));
            } else if self.is_collecting() || !self.send_before_waiting() {
                self.input.release_records();
                return Ok(None);
            }
        }
    }

    /// When the next maintenance step or report is due. `None` if there is nothing to do until more records arrive.
    pub fn due_at(&self) -> Option<Instant> {
        let steps = [
            self.maintenance.due_at(),
            self.catch_up.due_at(&self.ledger, &self.jobs, self.now),
            self.jobs.due_at(self.now),
        ];
        let can_step = self.ledger.has_current_catalog() && !self.open.has_records();
        let steps = steps.into_iter().flatten().filter(|_| can_step);

        let commit = self.grouping.due_at(&self.open, self.now);
        let commit = self.streaming_ends_at().or(commit);
        steps.chain(commit).chain(self.reporting.due_at()).min()
    }

    /// Takes the rows of [`Step::Find`].
    pub fn found(&mut self, found: Found) {
        self.open.receive_found(found);
    }

    /// Takes the outcome of [`Step::Execute`] or [`Step::Find`], and the target's marks after it.
    ///
    /// # Errors
    /// `Retriable` if parking the table would not avoid its fault.
    pub fn executed(
        &mut self,
        outcome: Result<(), TableFault>,
        marks: Vec<Mark>,
        now: Instant,
    ) -> Result<()> {
        let mut cost = now - self.now;
        self.now = now;
        self.active_at = now;
        self.marks = marks;

        if let Err(fault) = outcome {
            // Count the job's duration towards the retry delay, except after a lock timeout. A lock ends on its own, so
            // a long job must not delay that retry.
            if fault.kind != FaultKind::Locked {
                cost += self.jobs.finished_after();
            }
            self.open.note_rolled_back();
            return self.recover(&fault, cost);
        }

        if self.open.is_committing() {
            self.commit();
        }
        Ok(())
    }

    /// Takes the pages of [`Step::Read`].
    ///
    /// # Errors
    /// As for [`Machine::executed`].
    pub fn read_pages(&mut self, pages: Vec<Page>) -> Result<()> {
        match self.catch_up.read_pages(pages, &mut self.ledger, &mut self.open) {
            Ok(()) => Ok(()),
            Err(DrainError::Table(fault)) => self.recover(&fault, Duration::ZERO),
            Err(DrainError::Damaged(journal)) => {
                self.abandon();
                self.discard_journal(
                    journal,
                    "the changes that were waiting for it in the target are damaged",
                );
                Ok(())
            }
        }
    }

    /// Takes the faults that [`Step::Inspect`] has found.
    pub fn inspected(&mut self, faults: &[TableFault], now: Instant) {
        self.maintenance.note_inspection(now - self.now, now);
        self.now = now;

        for fault in faults {
            self.isolate(fault);
        }
        self.hasten_table_changes();
    }

    pub(super) fn has_job(&self) -> bool {
        self.jobs.is_busy()
    }

    /// Asks `is_ready` about the running job, if there is one.
    pub fn poll_job(&mut self, is_ready: impl FnOnce() -> bool) {
        self.jobs.poll(is_ready);
    }

    /// Whether the caller must cancel the job before it performs the latest step, because one of its tables has changed.
    pub fn take_cancellation(&mut self) -> bool {
        self.jobs.cancel_if_outdated(self.ledger.tables())
    }

    pub fn report(&mut self) -> CopyReport {
        let activity = if self.open.is_unfinished() {
            Some("applying a large transaction".to_owned())
        } else {
            self.jobs.actions().iter().find_map(activity)
        };
        let unstored = Unstored {
            run: self.input.cursor().run,
            sequence: self.open.streamed().map(|streamed| streamed.sequence),
            follows_rules: self.definitions.follow_rules(&self.ledger),
            activity,
        };
        self.reporting.report(&self.ledger, unstored, self.now)
    }

    pub fn findings(&self) -> Vec<Finding> {
        if let Some(refusal) = report::refusal(self.ledger.committed(), &self.settings.source) {
            return vec![refusal];
        }

        let mut findings = self.reporting.findings(&self.ledger, &self.settings, self.now);
        findings.extend(report::stalled_loads(
            self.ledger.tables(),
            self.now - self.load_advanced_at,
        ));
        findings.extend(self.definitions.findings(&self.ledger));
        findings.extend(ties::finding(&self.settings, &self.ledger));
        findings
    }

    /// Lets the machine plan jobs. Call it before the first step, if the target can run them.
    pub(super) fn enable_jobs(&mut self) {
        let min_rows = self.settings.job_min_rows.unwrap_or(SMALL_LOAD_ROWS);
        self.ledger.enable_jobs(min_rows);
    }

    /// Whether any table has work left that a job may do.
    pub(super) fn may_need_job(&self) -> bool {
        let mut tables = self.ledger.tables().iter();
        tables.any(|table| table.needs_load() || table.is_behind() || table.awaits_indexes())
    }

    /// Takes the current [`Target::commit_interval`], and whether the sink is retrying after an error of the whole target.
    pub(super) fn adjust_grouping(&mut self, commit_interval: Duration, is_repeating: bool) {
        self.grouping.adjust(commit_interval, is_repeating);
    }

    /// Whether the open transaction's changes stay in memory, to be written together with later ones.
    pub(super) fn is_collecting(&self) -> bool {
        self.grouping.is_collecting(&self.open, self.now)
    }

    /// Whether the target has loaded rows of earlier polls that are not committed yet.
    pub(super) fn is_streaming(&self) -> bool {
        self.open.streamed().is_some()
    }

    /// Repeats without streaming the rows that the machine of the previous connection has streamed and not committed.
    pub(super) fn take_over(&mut self, previous: &Self) {
        let offset = if previous.is_streaming() {
            previous.offset_after_streamed()
        } else {
            previous.streaming.resumes_at()
        };
        self.streaming.suspend_until(offset);
    }

    /// Makes the next step commit the open transaction. Call it only while [`Machine::is_streaming`].
    pub(super) fn end_streaming(&mut self) {
        self.open.make_urgent();
    }

    /// Returns how many loaded rows and changes the target has committed since the last call.
    pub(super) fn take_committed_rows(&mut self) -> u32 {
        u32::try_from(take(&mut self.committed_rows)).unwrap_or(u32::MAX)
    }

    fn offset_after_streamed(&self) -> i64 {
        // The stream's offset does not yet cover a batch that is being applied.
        self.ledger.stream().offset + 1
    }

    /// When the open transaction must commit, if it can stream. It ends early for any step that no record triggers, because
    /// those need a transaction of their own.
    fn streaming_ends_at(&self) -> Option<Instant> {
        let ends_at = self
            .streaming
            .ends_at(&self.open, self.offset(), self.active_at)?;
        let steps = [
            self.maintenance.due_at_beside(&self.jobs),
            self.catch_up.due_at(&self.ledger, &self.jobs, self.now),
            self.jobs.is_ready().then_some(self.now),
        ];
        Some(steps.into_iter().flatten().fold(ends_at, Instant::min))
    }

    /// Starts a transaction that holds or freezes tables, if the ties require that. Returns whether it did.
    fn settle_ties(&mut self) -> bool {
        ties::enforce_lockstep(&mut self.ledger, &mut self.open);
        if self.ledger.stream().ties.is_empty() {
            return false;
        }

        ties::settle(&mut self.ledger, &self.jobs);
        self.hasten_table_changes();
        self.ledger.tables().has_changes()
    }

    /// Returns the next step that no record triggers, other than those of held tables.
    fn maintenance_step(&mut self) -> Option<Step> {
        if let Some(actions) = self.jobs.start(&self.ledger, self.now) {
            let step = if self.jobs.is_online() {
                Step::StartOnlineJob
            } else {
                Step::StartJob
            };
            return Some(step(actions));
        }
        if let Some(catalog) = self.definitions.check_translations(&self.ledger) {
            self.apply_catalog(catalog);
            return Some(self.send_rest());
        }
        if let Some(places) = self
            .maintenance
            .due_inspection(self.ledger.tables(), &self.jobs, self.now)
        {
            return Some(Step::Inspect(places));
        }
        if !self.ledger.has_current_catalog() {
            return None;
        }

        if let Some(job) = self.jobs.finish(&mut self.ledger, self.now) {
            self.maintenance.note_finished_job(job.tables);
            if let Some(journal) = job.journal {
                self.catch_up.note_finished_job(journal);
            }
            let actions = self.open.send_job(job.actions, &self.ledger, self.atomicity);
            return Some(Step::FinishJob(actions));
        }

        let has_steps = self
            .maintenance
            .plan(&mut self.ledger, &mut self.open, &mut self.jobs, self.now);
        has_steps.then(|| self.send_rest())
    }

    /// Starts a transaction for the tables of one journal. Returns `false` if none is due.
    fn plan_catch_up(&mut self) -> bool {
        match self
            .catch_up
            .plan(&mut self.ledger, &mut self.open, &mut self.jobs, self.now)
        {
            Planned::Nothing => false,
            Planned::Step => true,
            Planned::Overflow(journal) => {
                self.discard_journal(journal, "more than 64 GiB of changes were waiting for it");
                true
            }
        }
    }

    /// Starts to send the transaction's collected work, because no more records are available. Returns `false` if there
    /// is no work.
    fn send_before_waiting(&mut self) -> bool {
        self.open.flush(&mut self.ledger);
        let has_work = self.open.has_queued_work() || self.open.has_whole_records();
        if has_work {
            self.open.start_sending();
        }
        has_work
    }

    /// Returns the next step of the queued work, or `None` after recovering from a failed cascade.
    fn send_queued(&mut self) -> Option<Step> {
        match self.open.send_cascades(&mut self.ledger, self.atomicity) {
            Ok(Some(step)) => Some(step),
            Ok(None) => Some(self.send_rest()),
            Err(faults) => {
                self.recover_from_cascade(&faults);
                None
            }
        }
    }

    fn send_rest(&mut self) -> Step {
        let is_draining = self.catch_up.is_draining();
        Step::Execute(self.open.send_rest(&mut self.ledger, self.atomicity, is_draining))
    }

    /// Commits changed table states before any record is read, so that a later rollback cannot undo them.
    fn hasten_table_changes(&mut self) {
        if self.ledger.tables().has_changes() {
            self.open.make_urgent();
        }
    }

    /// Tells every part that the target has committed the open transaction.
    fn commit(&mut self) {
        if self.open.has_records() {
            self.catch_up.note_records_committed();
            self.retries.clear();
        }
        if self.jobs.is_busy() || self.catch_up.journal().is_some() {
            self.load_advanced_at = self.now;
        }
        self.committed_rows += self.open.commit();
        self.grouping.note_commit(self.now);
        self.jobs.commit();
        self.catch_up.commit();
        self.maintenance.commit();
        self.ledger.collisions_mut().expire(self.now);

        for (number, before) in self.ledger.commit() {
            let after = self.ledger.tables().get(number);
            self.reporting.note_change(before.as_ref(), after, self.now);
            if before.iter().chain(after).any(TableCopy::needs_load) {
                self.load_advanced_at = self.now;
            }

            let wanted_before = before.and_then(|table| table.wanted);
            if after.is_some_and(|table| table.wanted == wanted_before) {
                self.maintenance.wake(number);
            } else {
                // Reset the table's backoffs, because a new definition may have removed the cause of earlier failures.
                self.maintenance.reset(number);
                self.loads.forget(number);
            }
        }
    }

    /// Rolls every part back to the committed state, and schedules reloads of the marked tables. Does not rewind the input.
    fn abandon(&mut self) {
        self.open.abandon();
        self.footprint.clear();
        self.ledger.roll_back();
        self.jobs.roll_back();
        self.catch_up.roll_back();
        self.maintenance.roll_back();

        isolate_marked(&self.marks, &mut self.ledger);
        self.hasten_table_changes();
    }
}
