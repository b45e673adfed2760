//! Reads the stream from a state of the sink, and applies the transactions that the source's snapshot does not see.

use std::collections::BTreeMap;

use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{Batch, Change, Layout, Operation, Table};
use towpath_copy::record::{Read, Reader};
use towpath_copy::verify::{SinkState, SourceSnapshot};
use towpath_kafka_api::ConsumedRecord;

use super::rows::{Rows, Shape};
use crate::context::{Context, Outcome, Pacer};
use crate::topics::Topics;

pub(super) const ALTERED: &str =
    "it was altered, truncated or reloaded meanwhile; verify again after the migration";
const MOVED: &str = "too many of its keys were changed meanwhile; verify again afterwards";
const INTERRUPTED: &str = "the stream was interrupted meanwhile; check the source, and the topic's retention";

pub(super) struct Overlay<'a> {
    snapshot: &'a SourceSnapshot,
    tables: BTreeMap<u64, &'a Table>,
    reader: Reader,
    log: u64,
    /// The position of the latest commit.
    position: u64,
    /// The offset of the next record.
    pub(super) offset: i64,
    /// Whether the stream has had all rows and schema changes that the snapshot sees.
    has_passed_snapshot: bool,
    has_uncommitted_changes: bool,
    is_interrupted: bool,
    /// Why the changes of a table could not be applied.
    failures: BTreeMap<u64, &'static str>,
    /// The number of changes that were applied to each table.
    pub(super) changes: BTreeMap<u64, u64>,
}

impl<'a> Overlay<'a> {
    /// `start` must be older than the snapshot.
    pub(super) fn new(
        start: &SinkState,
        snapshot: &'a SourceSnapshot,
        tables: BTreeMap<u64, &'a Table>,
    ) -> Self {
        Self {
            snapshot,
            tables,
            reader: Reader::new(start.cursor),
            log: start.log,
            position: start.position,
            offset: start.offset,
            has_passed_snapshot: false,
            has_uncommitted_changes: false,
            is_interrupted: false,
            failures: BTreeMap::new(),
            changes: BTreeMap::new(),
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        !self.has_passed_snapshot && !self.is_interrupted
    }

    pub(super) fn failure(&self, table: u64) -> Option<&'static str> {
        self.failures
            .get(&table)
            .copied()
            .or(self.is_interrupted.then_some(INTERRUPTED))
    }

    /// Reads up to a later state of the sink, or else to the end of the topic.
    pub(super) fn read(
        &mut self,
        context: &Context<'_>,
        topics: &mut Topics<'_>,
        rows: &mut Rows,
        until: Option<&SinkState>,
    ) -> Outcome<()> {
        if let Some((partition, end)) = topics.ends()?.pop_first()
            && let end = until.map_or(end, |state| state.offset)
            && end > self.offset
            && !self.is_interrupted
        {
            let range = std::mem::replace(&mut self.offset, end)..end;
            let mut pacer = Pacer::new(context);
            topics.read([(partition, range)].into(), |records| {
                records.iter().try_for_each(|record| self.take(record, rows))?;
                pacer.after_batch(records.len())
            })?;
        }
        // No later record reveals the loss of the last ones.
        self.is_interrupted |= until.is_some_and(|state| state.cursor != self.reader.cursor());
        Ok(())
    }

    fn take(&mut self, record: &ConsumedRecord, rows: &mut Rows) -> Outcome<()> {
        match self.reader.read(record.value.clone().unwrap_or_default()) {
            Ok(Read::Batch(batch)) => self.apply(&batch, rows)?,
            Ok(Read::Gap) => self.is_interrupted = true,
            // The sink stops at a damaged record. If it is told to skip one of the stream's own, a gap follows.
            Ok(Read::Ignored | Read::Fragment) | Err(_) => {}
        }
        Ok(())
    }

    fn apply(&mut self, batch: &Batch, rows: &mut Rows) -> Outcome<()> {
        let shapes = Vec::from_iter(batch.layouts.iter().map(|layout| self.shape(layout)));
        for entry in &batch.entries {
            if let Some(Kind::Start(start)) = &entry.kind {
                self.is_interrupted |=
                    self.has_uncommitted_changes || start.log != self.log || start.position > self.position;
            }
            if let Some(Kind::Transaction(transaction)) = &entry.kind
                && transaction.position > self.position
                && !(self.snapshot.sees)(transaction)
            {
                for change in &transaction.changes {
                    let layout = change.layout as usize;
                    self.change(batch.layouts[layout].table, shapes[layout].as_ref(), change, rows)?;
                }
            }
        }
        if let Some(commit) = &batch.commit {
            self.position = self.position.max(commit.position);
            self.has_uncommitted_changes = false;
            self.has_passed_snapshot |=
                commit.position.min(commit.catalog_position) >= self.snapshot.position;
        }
        Ok(())
    }

    fn shape(&self, layout: &Layout) -> Option<Shape<'a>> {
        let table = *self.tables.get(&layout.table)?;
        let is_complete = table
            .layout()
            .columns
            .iter()
            .all(|id| layout.columns.contains(id));
        Shape::new(table, &layout.columns).filter(|_| is_complete)
    }

    fn change(
        &mut self,
        table: u64,
        shape: Option<&Shape<'_>>,
        change: &Change,
        rows: &mut Rows,
    ) -> Outcome<()> {
        if !self.tables.contains_key(&table) || self.failure(table).is_some() {
            return Ok(());
        }
        self.has_uncommitted_changes = true;
        *self.changes.entry(table).or_default() += 1;
        match (shape, change.operation()) {
            (Some(shape), Operation::Insert) => rows.insert(shape, change)?,
            (Some(shape), Operation::Delete) => rows.delete(shape, change)?,
            (Some(shape), Operation::Update) => {
                if !rows.update(shape, change)? {
                    self.failures.insert(table, MOVED);
                }
            }
            (None, _) | (_, Operation::Truncate | Operation::Unspecified) => {
                self.failures.insert(table, ALTERED);
            }
        }
        Ok(())
    }
}
