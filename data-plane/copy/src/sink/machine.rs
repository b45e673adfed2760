//! The sink's state machine, which turns records, outcomes and the time into steps. It reads no clock, and its only I/O
//! is to temporary files.
//!
//! This file decides where target transactions begin and end. The machine's state changes with the open transaction, and
//! is rolled back with it.

mod casts;
mod catalog;
mod entries;
mod families;
mod faults;
mod grouping;
mod names;
mod report;
mod upkeep;

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use prost::Message as _;
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Result};

use self::grouping::Locks;
use self::report::Reporting;
use super::cascades::{Cascades, Foldings};
use super::lookup::{Found, Lookup};
use super::merge::Merger;
use super::schedule::{Queue, Schedule};
use super::settings::Settings;
use super::state::{Checkpoint, CopyState, Stored, TableCopy};
use super::tables::Tables;
use super::target::{Action, Atomicity, FaultKind, Mark, Place, TableFault, Target};
use crate::keys::SKIP_OFFSETS;
use crate::messages::entry::Kind;
use crate::messages::{self, Batch, StreamState};
use crate::record::{Cursor, DecodeError, Read, Reader};
use crate::references::Folder;
use crate::translation::Translator;

/// How much memory unwritten changes may take. A larger transaction is written in parts.
const MAX_UNWRITTEN_BYTES: usize = 16 << 20;
/// How many tables one transaction creates, publishes or drops, because databases limit a transaction's locks.
const MAX_TABLES: usize = 250;
/// How long an unfinished source transaction may hold the target's locks while none of its records arrive.
const UNFINISHED_TIMEOUT: Duration = Duration::from_secs(60);

/// What the caller must do before it asks for the next step.
#[derive(Debug)]
pub enum Step {
    /// Pass these to the target, and the outcome to [`Machine::executed`].
    Execute(Vec<Action>),
    /// Have the target find these rows, and pass them to [`Machine::found`] and the outcome to [`Machine::executed`].
    Find(Box<Lookup>),
    /// Have the target inspect these tables, and pass the faults to [`Machine::inspected`].
    Inspect(Vec<Place>),
    /// Deliver the topic's records from this offset next.
    Seek(i64),
}

/// The state of one connection to a target. After any error but a table's, create another from the stored state.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    translator: Translator,
    /// Whether the committed definitions are known to be translated with the current rules.
    is_translated: bool,
    atomicity: Atomicity,
    max_locks: usize,
    /// The tables that must be reloaded unless the open transaction commits.
    marks: Vec<Mark>,
    /// A rollback keeps them, because a surplus one is harmless.
    foldings: Foldings,
    has_new_foldings: bool,
    /// The time of the latest call.
    now: Instant,
    token: i64,
    next_token: i64,
    committed: StreamState,
    stream: StreamState,
    tables: Tables,
    input: Input,
    group: Group,
    /// Whether the target has an open transaction that the machine has abandoned.
    needs_rollback: bool,
    /// Whether the records follow an error of the whole target.
    pub(super) is_repeating: bool,
    schedule: Schedule,
    /// For each table and kind of fault, the immediate retries since the last progress.
    retries: HashMap<(u64, FaultKind), u32>,
    /// How many tables share the next upkeep. It shrinks after a failure, which undoes the steps of all of them.
    upkeep_limit: usize,
    inspection_due_at: Instant,
    /// When a batch or an outcome last arrived.
    active_at: Instant,
    reporting: Reporting,
}

#[derive(Debug, Default)]
struct Input {
    /// The offsets and values of the latest delivery. Keeping them makes most rewinds free.
    records: Vec<(i64, Bytes)>,
    next_index: usize,
    reader: Reader,
    has_fragments: bool,
    /// A record that has been read, but must wait for the open transaction to end.
    held: Option<(i64, Result<Read, DecodeError>)>,
    seek: Option<i64>,
    /// Whether an unfinished source transaction was rolled back, and must be read again once more records arrive.
    is_suspended: bool,
}

/// The open target transaction.
#[derive(Debug, Default)]
struct Group {
    /// The actions that have not been handed out. They follow the backlog, and precede the changes in `merger`.
    actions: Vec<Action>,
    merger: Merger,
    cascades: Cascades,
    unwritten_bytes: usize,
    locks: Locks,
    /// Whether the transaction has consumed records.
    has_records: bool,
    /// Whether the last batch had no commit.
    is_unfinished: bool,
    /// Whether to commit as soon as possible.
    is_urgent: bool,
    /// Whether everything queued must be handed out before another record is read.
    is_draining: bool,
    /// Whether the transaction has a `Start`.
    has_start: bool,
    /// The catalogs since the last `Commit` of the stream.
    catalog_count: u32,
    has_begun: bool,
    is_committing: bool,
    /// The visible tables that have taken changes since the last `Commit` of the stream.
    written: HashSet<u64>,
    /// Whether a cascade may have changed others since then.
    has_cascaded: bool,
    /// The tables whose scheduled steps the transaction has.
    upkeep: Vec<u64>,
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
            // Runs and sequences tell which of the other topic's records are repeats, and whether any are missing.
            (stream.topic_id, stream.offset) = (topic_id.to_owned(), 0);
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
            group: Group::default(),
            needs_rollback: false,
            is_repeating: false,
            schedule,
            retries: HashMap::default(),
            upkeep_limit: MAX_TABLES,
            inspection_due_at: now,
            active_at: now,
            reporting: Reporting::default(),
        };
        machine.isolate_marked();
        Ok(machine)
    }

    /// The offset of the first record that the target has not committed.
    pub fn offset(&self) -> i64 {
        self.committed.offset
    }

    /// Whether the target has a part of a source transaction, uncommitted.
    pub fn is_in_transaction(&self) -> bool {
        self.group.is_unfinished
    }

    /// Takes the offsets and values of the next records. Call it only when there is no further step.
    pub fn receive(&mut self, records: Vec<(i64, Bytes)>) {
        (self.input.records, self.input.next_index) = (records, 0);
        if self.input.is_suspended && !self.input.records.is_empty() {
            self.rewind();
        }
    }

    /// Continues at [`Machine::offset`], within the received records if they have it. Call it if a new machine's first
    /// records may start elsewhere.
    pub fn rewind(&mut self) {
        let records = take(&mut self.input.records);
        self.input = Input::at(&self.committed);
        match records.iter().position(|(offset, _)| *offset == self.offset()) {
            Some(index) => (self.input.records, self.input.next_index) = (records, index),
            None => self.input.seek = Some(self.offset()),
        }
    }

    /// Returns the next step, or `None` until more records arrive or [`Machine::due_at`].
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
            let group = &self.group;
            if group.is_draining
                || (group.is_urgent && !group.is_unfinished)
                || group.unwritten_bytes >= MAX_UNWRITTEN_BYTES
            {
                match self.drain() {
                    Some(Step::Execute(actions)) if actions.is_empty() => continue,
                    None => continue,
                    step => return Ok(step),
                }
            }
            if !group.has_records
                && let Some(step) = self.upkeep()
            {
                return Ok(Some(step));
            }
            if let Some((offset, read)) = self.read() {
                self.consume(offset, read)?;
            } else if self.group.is_unfinished && now >= self.active_at + UNFINISHED_TIMEOUT {
                self.abandon();
                self.input.is_suspended = true;
            } else {
                self.flush();
                let group = &mut self.group;
                group.is_draining = !group.actions.is_empty()
                    || !group.cascades.backlog.is_empty()
                    || (group.has_records && !group.is_unfinished);
                if !group.is_draining {
                    self.input.records.clear();
                    return Ok(None);
                }
            }
        }
    }

    /// Takes the rows of [`Step::Find`].
    pub fn found(&mut self, found: Found) {
        self.group.cascades.backlog.receive(found);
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
        let cost = now - self.now;
        (self.now, self.active_at, self.marks) = (now, now, marks);
        if let Err(fault) = outcome {
            self.group.has_begun = false;
            return self.recover(&fault, cost);
        }
        if !self.group.is_committing {
            return Ok(());
        }
        let group = take(&mut self.group);
        if group.has_records {
            self.retries.clear();
        } else if !group.upkeep.is_empty() {
            self.upkeep_limit = MAX_TABLES.min(self.upkeep_limit * 2);
        }
        (self.token, self.next_token) = (self.next_token, self.next_token.wrapping_add(1));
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

    fn read(&mut self) -> Option<(i64, Result<Read, DecodeError>)> {
        let input = &mut self.input;
        if input.held.is_some() {
            return input.held.take();
        }
        let (offset, value) = input.records.get(input.next_index)?;
        input.next_index += 1;
        if self.settings.skipped_offsets.contains(offset) {
            return Some((*offset, Ok(Read::Ignored)));
        }
        Some((*offset, input.reader.read(value.clone())))
    }

    fn consume(&mut self, offset: i64, read: Result<Read, DecodeError>) -> Result<()> {
        let (interrupts, needs_own_transaction) = match &read {
            Ok(Read::Ignored | Read::Fragment) => (false, false),
            Ok(Read::Gap) | Err(_) => (true, true),
            Ok(Read::Batch(batch)) => (begins_run(batch), !self.is_groupable(batch)),
        };
        let must_wait =
            needs_own_transaction || matches!(&read, Ok(Read::Batch(batch)) if self.lacks_locks_for(batch));
        if self.group.is_unfinished && interrupts {
            self.abandon();
        } else if must_wait && self.group.has_records && !self.group.is_unfinished {
            self.input.held = Some((offset, read));
            self.group.is_urgent = true;
            return Ok(());
        }
        self.group.is_urgent |= needs_own_transaction;
        match read.map_err(|error| self.unreadable(offset, error))? {
            Read::Ignored => {}
            Read::Fragment => (self.input.has_fragments, self.active_at) = (true, self.now),
            Read::Gap => {
                self.input.has_fragments = false;
                self.stream.has_catalog = false;
            }
            Read::Batch(batch) => {
                (self.input.has_fragments, self.active_at) = (false, self.now);
                (self.group.has_records, self.group.is_unfinished) = (true, batch.commit.is_none());
                if let Err(interruption) = self.apply(batch) {
                    return self.interrupt(interruption);
                }
            }
        }
        if !self.group.is_unfinished && !self.input.has_fragments {
            let (stream, cursor) = (&mut self.stream, self.input.reader.cursor());
            (stream.run, stream.sequence, stream.wants_start) =
                (cursor.run, cursor.sequence, cursor.wants_start);
            stream.offset = offset + 1;
            self.group.has_records = true;
        }
        Ok(())
    }

    fn unreadable(&self, offset: i64, error: DecodeError) -> ConnectorError {
        let offsets = self.settings.skipped_offsets.iter().chain([&offset]);
        let skip = format!(
            "set `{SKIP_OFFSETS}={}`",
            Vec::from_iter(offsets.map(i64::to_string)).join(",")
        );
        let fix = match error {
            DecodeError::UnknownFormat(_) => {
                format!("upgrade this worker, or if the source is not newer, {skip}")
            }
            DecodeError::Damaged(_) => {
                format!("{skip} to skip it, which reloads the tables if changes are missing")
            }
        };
        ConnectorError::data(format!("offset {offset} was not applied: {error}; {fix}"))
    }

    /// Queues an action after the changes so far.
    fn push(&mut self, action: Action) {
        self.flush();
        self.group.actions.push(action);
    }

    fn flush(&mut self) {
        let sets = self.group.merger.take();
        if !sets.is_empty() {
            self.group.actions.push(Action::Write(sets));
        }
        self.group.cascades.seal(&mut self.group.actions);
    }

    /// Returns the next step of the queued work, unless a cascade has failed.
    fn drain(&mut self) -> Option<Step> {
        self.flush();
        self.group.is_draining = true;
        match self.group.cascades.backlog.step() {
            Ok(Some(Step::Execute(actions))) => Some(self.hand_out(actions)),
            Ok(None) => Some(self.execute()),
            Ok(step) => step,
            Err(faults) => {
                self.recover_from_cascade(&faults);
                None
            }
        }
    }

    /// Removes the changes that the target does not need, and begins the transaction if necessary.
    fn hand_out(&mut self, mut actions: Vec<Action>) -> Step {
        actions.retain_mut(|action| {
            let Action::Write(sets) = action else {
                return true;
            };
            if self.atomicity != Atomicity::None {
                sets.iter_mut().for_each(|set| set.transients.clear());
            }
            sets.retain(|set| !set.is_empty() && !self.group.cascades.backlog.is_lost(&set.place));
            !sets.is_empty()
        });
        let begin = (!self.group.has_begun).then(|| Action::Begin {
            expected: self.token,
            token: self.next_token,
            engine: self.stream.engine.clone(),
            origin: self.stream.origin.clone(),
        });
        self.group.has_begun = true;
        Step::Execute(begin.into_iter().chain(actions).collect())
    }

    /// Hands out the actions after the backlog, and commits unless a source transaction is unfinished.
    fn execute(&mut self) -> Step {
        let (group, stream, tables) = (&mut self.group, &self.stream, &self.tables);
        (group.is_draining, group.is_committing, group.unwritten_bytes) = (false, !group.is_unfinished, 0);
        let checkpoint = group.is_committing.then(|| Checkpoint {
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
        let mut actions = take(&mut group.actions);
        actions.extend(checkpoint.map(Action::Commit));
        self.hand_out(actions)
    }

    /// Returns to the committed state, except for the place in the topic and the marked tables.
    fn abandon(&mut self) {
        self.needs_rollback |= take(&mut self.group).has_begun;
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

impl Input {
    fn at(stream: &StreamState) -> Self {
        let cursor = Cursor {
            run: stream.run,
            sequence: stream.sequence,
            wants_start: stream.wants_start,
        };
        Self {
            reader: Reader::new(cursor),
            ..Self::default()
        }
    }
}

fn begins_run(batch: &Batch) -> bool {
    batch
        .entries
        .first()
        .is_some_and(|entry| matches!(entry.kind, Some(Kind::Start(_))))
}
