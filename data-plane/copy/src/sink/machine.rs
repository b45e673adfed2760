//! The sink's state machine, which turns records, outcomes and the time into steps. It reads no clock, and its only I/O
//! is to temporary files.
//!
//! This file decides where target transactions begin and end. The machine's state changes with the open transaction, and
//! is rolled back with it.

mod casts;
mod catalog;
mod catch_up;
mod drains;
mod embedding;
mod entries;
mod families;
mod faults;
mod grouping;
mod holds;
mod input;
mod jobs;
mod maintenance;
mod names;
mod report;
mod scans;

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use prost::Message as _;
use tokio::time::Instant;
use towpath_connect::Result;

use self::catch_up::Pacing;
use self::drains::Drain;
use self::grouping::Locks;
use self::input::Input;
use self::jobs::Job;
use self::report::Reporting;
pub(super) use self::report::activity;
use super::cascades::{Cascades, Foldings};
use super::journal::Appender;
use super::lookup::{Found, Lookup};
use super::merge::Merger;
use super::schedule::{Queue, Schedule};
use super::settings::Settings;
use super::state::{Checkpoint, CopyState, Stored, TableCopy};
use super::tables::Tables;
use super::target::{Action, Atomicity, FaultKind, Mark, Pages, Place, TableFault, Target};
use crate::messages::entry::Kind;
use crate::messages::{self, Batch, StreamState};
use crate::record::{DecodeError, Read};
use crate::references::Folder;
use crate::translation::Translator;

/// How much memory unwritten changes may take. A larger transaction is written in parts.
const MAX_UNWRITTEN_BYTES: usize = 16 << 20;
/// The most tables that one transaction creates, publishes or drops. Databases limit the locks of a transaction.
const MAX_TABLES: usize = 250;
/// How long an unfinished source transaction may hold the target's locks while none of its records arrive.
const UNFINISHED_TIMEOUT: Duration = Duration::from_secs(60);

/// What the caller must do before it asks for the next step.
#[derive(Debug)]
pub enum Step {
    /// Call [`Target::execute`] with these actions. Pass the outcome to [`Machine::executed`].
    Execute(Vec<Action>),
    /// Call [`Target::find`]. Pass the rows to [`Machine::found`], and then the outcome to [`Machine::executed`].
    Find(Box<Lookup>),
    /// Call [`Target::read_journal`], and pass the pages to [`Machine::read_pages`].
    Read(Pages),
    /// Call [`Jobs::start`](super::Jobs::start).
    StartJob(Vec<Action>),
    /// Call [`Jobs::finish`](super::Jobs::finish), and pass the outcome to [`Machine::executed`].
    FinishJob(Vec<Action>),
    /// Have the target inspect these tables, and pass the faults to [`Machine::inspected`].
    Inspect(Vec<Place>),
    /// Deliver the topic's records from this offset next.
    Seek(i64),
}

/// The sink's state during one connection to a target. After any error except a [`TableFault`], create a new machine.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    translator: Translator,
    /// Whether the committed definitions are known to be translated with the current rules.
    is_translated: bool,
    atomicity: Atomicity,
    max_locks: usize,
    /// See [`Target::commit_interval`].
    pub(super) commit_interval: Duration,
    /// When the commit interval after the last commit ends.
    commit_due_at: Instant,
    /// The target's current marks. If the open transaction does not commit, the marked tables must be reloaded.
    marks: Vec<Mark>,
    /// The source's collations. They are not rolled back, because an unused entry is harmless.
    foldings: Foldings,
    has_new_foldings: bool,
    /// The time that the caller last passed in.
    now: Instant,
    token: i64,
    next_token: i64,
    committed: StreamState,
    stream: StreamState,
    tables: Tables,
    input: Input,
    open: OpenTransaction,
    /// Whether the target has an open transaction that the machine has abandoned.
    needs_rollback: bool,
    /// Whether the sink is retrying after an error of the whole target. Transactions then take fewer locks.
    pub(super) is_repeating: bool,
    schedule: Schedule,
    pacing: Pacing,
    /// Whether the target can run jobs.
    pub(super) has_jobs: bool,
    job: Option<Job>,
    /// For each table, the inserts that its state does not count yet.
    uncounted_rows: HashMap<u64, u64>,
    /// Whether the target may have pages of no journal. Older sinks, offset resets and crashes can leave such pages.
    may_have_stray_pages: bool,
    /// For each table and kind of fault, the immediate retries since the last progress.
    retries: HashMap<(u64, FaultKind), u32>,
    /// The maximum number of tables in the next maintenance transaction. A failure halves the limit.
    maintenance_limit: usize,
    inspection_due_at: Instant,
    /// When a batch or an outcome last arrived.
    active_at: Instant,
    reporting: Reporting,
    committed_rows: u64,
}

#[derive(Debug, Default)]
struct OpenTransaction {
    /// The actions not yet sent to the target. They run after the queued cascades, and before the changes in `merger`.
    actions: Vec<Action>,
    merger: Merger,
    cascades: Cascades,
    appender: Appender,
    unwritten_bytes: usize,
    /// The number of loaded rows and changes, before merging.
    rows: u64,
    locks: Locks,
    /// Whether the transaction has consumed records.
    has_records: bool,
    /// Whether the last batch had no commit.
    is_unfinished: bool,
    /// Whether to commit as soon as possible.
    is_urgent: bool,
    /// Whether all queued work must be sent to the target before another record is read.
    is_sending: bool,
    /// Whether the transaction has a `Start`.
    has_start: bool,
    /// The number of catalogs since the stream's last `Commit`.
    catalog_count: u32,
    has_begun: bool,
    is_committing: bool,
    /// The visible tables that were changed since the stream's last `Commit`, by [`Place::number`].
    written: HashSet<u64>,
    /// Whether a cascade since the stream's last `Commit` may have changed tables that are not in `written`.
    has_cascaded: bool,
    /// The tables that have maintenance steps in this transaction, by [`Place::number`].
    maintenance: Vec<u64>,
    /// The journal whose tables this transaction helps to catch up.
    journal: Option<u64>,
    drain: Option<Drain>,
    has_drained: bool,
    has_trimmed_all: bool,
    /// The job to start after the commit.
    job: Option<Job>,
    /// How long the job took that this transaction completes.
    job_duration: Duration,
}

impl OpenTransaction {
    /// Whether the transaction needs more records or pages before it can commit.
    fn is_partial(&self) -> bool {
        self.is_unfinished || self.drain.is_some()
    }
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
        let CopyState {
            mut stream,
            tables,
            foldings,
        } = stored.decode()?;
        if !topic_id.is_empty() && stream.topic_id != topic_id {
            // The stored offset belongs to another topic, so start at 0. Run and sequence numbers reveal any repeats or gaps.
            stream.topic_id = topic_id.to_owned();
            stream.offset = 0;
        }
        let mut schedule = Schedule::new(now);
        for table in &tables {
            schedule.push(Queue::Regular, table.progress.number);
        }
        let mut machine = Self {
            translator: settings.translator(target.dialect()),
            is_translated: false,
            atomicity: target.atomicity(),
            max_locks: target.max_locks(),
            commit_interval: target.commit_interval(),
            commit_due_at: now,
            marks: target.marks(),
            foldings: foldings
                .iter()
                .map(|folding| (folding.name.clone(), Arc::new(Folder::new(folding))))
                .collect(),
            has_new_foldings: false,
            settings,
            now,
            token: stored.token,
            next_token: first_token,
            input: Input::at(&stream),
            committed: stream.clone(),
            stream,
            tables: Tables::new(tables),
            open: OpenTransaction::default(),
            needs_rollback: false,
            is_repeating: false,
            schedule,
            pacing: Pacing::default(),
            has_jobs: false,
            job: None,
            uncounted_rows: HashMap::default(),
            may_have_stray_pages: !stored.stream.is_empty(),
            retries: HashMap::default(),
            maintenance_limit: MAX_TABLES,
            inspection_due_at: now,
            active_at: now,
            reporting: Reporting::default(),
            committed_rows: 0,
        };
        machine.isolate_marked();
        // The first report must already tell whether the rules have changed.
        machine.is_translated = machine.retranslation().is_none() && !machine.stream.engine.is_empty();
        Ok(machine)
    }

    /// The offset of the first record that the target has not committed.
    pub fn offset(&self) -> i64 {
        self.committed.offset
    }

    /// Whether the target has a part of a source transaction, uncommitted.
    pub fn is_in_transaction(&self) -> bool {
        self.open.is_unfinished
    }

    /// Returns how many loaded rows and changes the target has committed since the last call.
    pub(super) fn take_committed_rows(&mut self) -> u32 {
        u32::try_from(take(&mut self.committed_rows)).unwrap_or(u32::MAX)
    }

    /// Returns the next step. After `None`, call again when more records arrive, or at [`Machine::due_at`].
    ///
    /// # Errors
    /// At an unreadable record, once the whole transactions before it are committed.
    pub fn step(&mut self, now: Instant) -> Result<Option<Step>> {
        self.now = now;
        loop {
            if take(&mut self.needs_rollback) {
                return Ok(Some(Step::Execute(vec![Action::Rollback])));
            }
            if let Some(offset) = self.input.seek.take() {
                return Ok(Some(Step::Seek(offset)));
            }
            let open = &self.open;
            if open.is_sending
                || (open.is_urgent && !open.is_partial())
                || open.unwritten_bytes >= MAX_UNWRITTEN_BYTES
            {
                match self.send_queued() {
                    Some(Step::Execute(actions)) if actions.is_empty() => continue,
                    None => continue,
                    step => return Ok(step),
                }
            }
            if let Some(drain) = &open.drain {
                return Ok(Some(Step::Read(drain.next_pages())));
            }
            if !open.has_records {
                if let Some(step) = self.maintenance() {
                    return Ok(Some(step));
                }
                if self.has_current_catalog() && self.plan_catch_up() {
                    continue;
                }
            }
            if let Some((offset, read)) = self.read() {
                self.consume(offset, read)?;
            } else if self.open.is_unfinished && now >= self.active_at + UNFINISHED_TIMEOUT {
                self.abandon();
                self.input.is_suspended = true;
            } else if self.is_collecting() {
                self.input.records.clear();
                return Ok(None);
            } else {
                self.flush();
                let open = &mut self.open;
                open.is_sending = !open.actions.is_empty()
                    || !open.cascades.queue.is_empty()
                    || (open.has_records && !open.is_unfinished);
                if !open.is_sending {
                    self.input.records.clear();
                    return Ok(None);
                }
            }
        }
    }

    /// Takes the rows of [`Step::Find`].
    pub fn found(&mut self, found: Found) {
        self.open.cascades.queue.receive(found);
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
            // A lock ends on its own, so a long job must not delay the retry.
            if fault.kind != FaultKind::Locked {
                cost += self.open.job_duration;
            }
            self.open.has_begun = false;
            return self.recover(&fault, cost);
        }
        if !self.open.is_committing {
            return Ok(());
        }
        let open = take(&mut self.open);
        self.committed_rows += open.rows;
        self.commit_due_at = now + self.commit_interval;
        self.may_have_stray_pages &= !open.has_trimmed_all;
        if let Some(job) = open.job {
            self.job.insert(job).journal = open.journal;
        }
        if let Some(journal) = open.journal.filter(|_| open.has_drained) {
            self.pacing.note_drained(journal);
        }
        if open.has_records {
            self.pacing.awaits_records = false;
            self.retries.clear();
        } else if !open.maintenance.is_empty() {
            self.maintenance_limit = MAX_TABLES.min(self.maintenance_limit * 2);
        }
        self.token = self.next_token;
        self.next_token = self.next_token.wrapping_add(1);
        self.has_new_foldings = false;
        self.committed.clone_from(&self.stream);
        for (number, before) in self.tables.commit() {
            let after = self.tables.get(number);
            self.reporting.note_change(before.as_ref(), after, now);
            if before.and_then(|table| table.wanted).as_ref() == after.and_then(|table| table.wanted.as_ref())
                && after.is_some()
            {
                self.schedule.push(Queue::Regular, number);
            } else {
                // A new definition may have removed the cause of earlier failures.
                self.schedule.reset(number);
            }
        }
        Ok(())
    }

    fn consume(&mut self, offset: i64, read: Result<Read, DecodeError>) -> Result<()> {
        let (interrupts, needs_own_transaction) = match &read {
            Ok(Read::Ignored | Read::Fragment) => (false, false),
            Ok(Read::Gap) | Err(_) => (true, true),
            Ok(Read::Batch(batch)) => (begins_run(batch), !self.is_groupable(batch)),
        };
        let must_wait =
            needs_own_transaction || matches!(&read, Ok(Read::Batch(batch)) if self.lacks_locks_for(batch));
        if self.open.is_unfinished && interrupts {
            self.abandon();
        } else if must_wait && self.open.has_records && !self.open.is_unfinished {
            self.input.held = Some((offset, read));
            self.open.is_urgent = true;
            return Ok(());
        }
        self.open.is_urgent |= needs_own_transaction;
        match read.map_err(|error| self.unreadable(offset, error))? {
            Read::Ignored => {}
            Read::Fragment => {
                self.input.has_fragments = true;
                self.active_at = self.now;
            }
            Read::Gap => {
                self.input.has_fragments = false;
                self.stream.has_catalog = false;
            }
            Read::Batch(batch) => {
                self.input.has_fragments = false;
                self.active_at = self.now;
                self.open.has_records = true;
                self.open.is_unfinished = batch.commit.is_none();
                self.expedite(&batch);
                if let Err(interruption) = self.apply(batch) {
                    return self.interrupt(interruption);
                }
            }
        }
        if !self.open.is_unfinished && !self.input.has_fragments {
            let stream = &mut self.stream;
            let cursor = self.input.reader.cursor();
            stream.run = cursor.run;
            stream.sequence = cursor.sequence;
            stream.wants_start = cursor.wants_start;
            stream.offset = offset + 1;
            self.open.has_records = true;
        }
        Ok(())
    }

    /// Queues an action after the changes so far.
    fn push(&mut self, action: Action) {
        self.flush();
        self.open.actions.push(action);
    }

    fn flush(&mut self) {
        let sets = self.open.merger.take();
        if !sets.is_empty() {
            self.count_growth(&sets);
            self.open.actions.push(Action::Write(sets));
        }
        self.open.cascades.seal(&mut self.open.actions);
    }

    /// Returns the next step of the queued work, or `None` after recovering from a failed cascade.
    fn send_queued(&mut self) -> Option<Step> {
        self.flush();
        self.open.is_sending = true;
        match self.open.cascades.queue.step() {
            Ok(Some(Step::Execute(actions))) => Some(Step::Execute(self.hand_out(actions))),
            Ok(None) => Some(self.execute()),
            Ok(step) => step,
            Err(faults) => {
                self.recover_from_cascade(&faults);
                None
            }
        }
    }

    /// Removes the changes that the target does not need, and begins the transaction if necessary.
    fn hand_out(&mut self, mut actions: Vec<Action>) -> Vec<Action> {
        actions.retain_mut(|action| {
            let Action::Write(sets) = action else {
                return true;
            };
            if self.atomicity != Atomicity::None {
                sets.iter_mut().for_each(|set| set.transients.clear());
            }
            sets.retain(|set| !set.is_empty() && !self.open.cascades.queue.is_lost(&set.place));
            !sets.is_empty()
        });
        let begin = (!self.open.has_begun).then(|| self.begin());
        self.open.has_begun = true;
        begin.into_iter().chain(actions).collect()
    }

    fn begin(&self) -> Action {
        Action::Begin {
            expected: self.token,
            token: self.next_token,
            engine: self.stream.engine.clone(),
            origin: self.stream.origin.clone(),
        }
    }

    /// Returns the remaining actions once all cascades have run. Adds a commit unless the transaction is partial.
    fn execute(&mut self) -> Step {
        self.open.is_sending = false;
        self.open.is_committing = !self.open.is_partial();
        self.open.unwritten_bytes = 0;
        self.store_journals();
        Step::Execute(self.take_actions())
    }

    fn take_actions(&mut self) -> Vec<Action> {
        let open = &mut self.open;
        let stream = &self.stream;
        let tables = &self.tables;
        let checkpoint = open.is_committing.then(|| Checkpoint {
            stream: stream.encode_to_vec().into(),
            offset: stream.offset,
            position: stream.position,
            time: stream.time,
            tables: tables
                .changed()
                .filter_map(|number| tables.get(number))
                .map(TableCopy::to_stored)
                .collect(),
            removed: tables
                .changed()
                .filter(|number| tables.get(*number).is_none())
                .collect(),
            foldings: self.has_new_foldings.then(|| {
                let foldings = self
                    .foldings
                    .values()
                    .map(|folder| folder.folding().clone())
                    .collect();
                messages::Foldings { foldings }.encode_to_vec().into()
            }),
        });
        let mut actions = take(&mut open.actions);
        actions.extend(checkpoint.map(Action::Commit));
        self.hand_out(actions)
    }

    /// Rolls back to the committed state, and schedules reloads of the marked tables. Does not rewind the input.
    fn abandon(&mut self) {
        self.needs_rollback |= take(&mut self.open).has_begun;
        self.stream.clone_from(&self.committed);
        self.tables.roll_back();
        self.isolate_marked();
    }

    /// Returns an unused number for a table or a cohort.
    fn new_number(&mut self) -> u64 {
        self.stream.last_number += 1;
        self.stream.last_number
    }
}

fn begins_run(batch: &Batch) -> bool {
    batch
        .entries
        .first()
        .is_some_and(|entry| matches!(entry.kind, Some(Kind::Start(_))))
}
