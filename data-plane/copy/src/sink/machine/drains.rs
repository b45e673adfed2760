//! A drain is a transaction that applies the start of a journal to its tables, and deletes those pages. The journals of
//! [tied](super::ties) tables share a drain.
//!
//! **A held table resumes in [`Drain::finish`]**, once all journals of the drain are empty.

use std::collections::BTreeMap;
use std::mem::replace;

use bytes::Bytes;

use super::casts::require_exact_keys;
use super::ledger::Ledger;
use super::ties;
use super::transaction::{OpenTransaction, Routes};
use crate::messages::Batch;
use crate::messages::entry::Kind;
use crate::sink::cascades::TableSet;
use crate::sink::journal::{Damaged, PageReader};
use crate::sink::lacking::{Lacking, MAX_KEYS, Requested};
use crate::sink::target::{Action, MAX_PAGE_BYTES, Page, Pages, TableFault};

/// A drain in progress.
///
/// # Invariants
///
/// - No record is read during a drain, so the journals' ends stay where they were.
/// - Batches are applied in the source's order, and the drain of visible tables stops at the same source commit in all
///   journals. Readers therefore see whole transactions.
/// - The changes, the deletion of their pages and the release of the tables commit together.
#[derive(Debug)]
pub(super) struct Drain {
    cursors: Vec<Cursor>,
    /// The drain ends at the first source commit after this many more bytes.
    remaining_bytes: u64,
    /// The last source commit that was applied.
    position: u64,
    /// Present if the only journal belongs to a resumable load.
    lacking: Option<Lacking>,
    /// Whether `lacking` can take no more keys.
    is_full: bool,
}

/// The drain's place in one journal.
#[derive(Debug)]
struct Cursor {
    journal: u64,
    /// The offset of the first batch that has not been applied.
    start: u64,
    end: u64,
    /// The journal's tables have every transaction up to this position.
    position: u64,
    /// Whether the last applied batch had no commit.
    is_in_transaction: bool,
    reader: PageReader,
    /// The pages that the target last returned, by offset. They were requested up to `requested_end`.
    pages: BTreeMap<u64, Bytes>,
    requested_end: u64,
    /// The batch at `start`, once it has been read.
    next: Option<Batch>,
}

#[derive(Debug)]
pub(super) enum DrainError {
    /// A page of this journal is missing or was changed.
    Damaged(u64),
    Table(TableFault),
}

impl Drain {
    /// Starts to drain about `bytes` of these journals. There must be at least one.
    pub(super) fn start(
        journals: &[u64],
        bytes: u64,
        requested: &Requested,
        ledger: &Ledger,
        open: &mut OpenTransaction,
    ) -> Self {
        let mut members = ledger.tables().held_in(journals[0]);
        let lacking = members.find_map(|(table, role)| {
            Some(Lacking::new(
                table.place(role)?,
                table.resumable(role)?,
                requested,
            ))
        });
        if lacking.is_some() {
            open.tolerate_newer_rows();
        }

        Self {
            cursors: journals
                .iter()
                .map(|journal| Cursor::new(*journal, ledger))
                .collect(),
            remaining_bytes: bytes,
            position: 0,
            lacking,
            is_full: false,
        }
    }

    pub(super) fn leading_journal(&self) -> u64 {
        self.cursors[0].journal
    }

    pub(super) fn journals(&self) -> Vec<u64> {
        self.cursors.iter().map(|cursor| cursor.journal).collect()
    }

    /// Whether all journals have been applied to their ends.
    pub(super) fn is_at_end(&self) -> bool {
        self.cursors.iter().all(Cursor::is_at_end)
    }

    /// `None` if the drain can finish.
    pub(super) fn next_pages(&self) -> Option<Pages> {
        Some(self.cursors[self.next_cursor()?].next_pages())
    }

    /// Applies the pages that [`Drain::next_pages`] selects. Returns whether the drain can finish.
    pub(super) fn apply_pages(
        &mut self,
        pages: Vec<Page>,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<bool, DrainError> {
        if let Some(index) = self.next_cursor() {
            self.cursors[index].receive(pages);
        }

        while let Some(index) = self.next_cursor() {
            let cursor = &mut self.cursors[index];
            if let Some(batch) = cursor.next.take() {
                self.apply_batch(index, batch, ledger, open)
                    .map_err(DrainError::Table)?;
            } else if cursor.reader.offset < cursor.requested_end {
                cursor
                    .read_page()
                    .map_err(|Damaged| DrainError::Damaged(cursor.journal))?;
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes the applied pages. If the journals are then empty and no rows are lacking, their tables follow the stream
    /// again.
    pub(super) fn finish(self, ledger: &mut Ledger, open: &mut OpenTransaction) {
        let is_empty = self.is_at_end();
        let is_complete = is_empty
            && self
                .lacking
                .as_ref()
                .is_none_or(|lacking| lacking.keys.is_empty());

        for cursor in &self.cursors {
            let position = cursor.position.max(self.position);
            let journal = ledger.stream_mut().journals.entry(cursor.journal).or_default();
            let applied = Pages {
                journal: cursor.journal,
                offsets: replace(&mut journal.start, cursor.start)..cursor.start,
            };
            journal.position = position;
            open.push(Action::Trim(Some(applied)), ledger);

            for place in ledger.tables().held_places(cursor.journal) {
                ledger.update(place.number, |table| {
                    table.progress.stream_problem = None;
                    let lacking = self
                        .lacking
                        .as_ref()
                        .filter(|it| it.staging.mark() == place.mark());
                    if let Some((lacking, load)) = lacking.zip(table.hold.load.as_mut()) {
                        lacking.store(load, position, is_empty);
                    }
                    if is_complete {
                        table.release(place.role);
                        ties::end_relaying(table);
                    }
                });
            }
        }
    }

    /// The index of the cursor that may have the oldest transaction. `None` if the drain can finish.
    fn next_cursor(&self) -> Option<usize> {
        let unfinished = self
            .cursors
            .iter()
            .enumerate()
            .filter(|(_, cursor)| !cursor.is_at_end());
        let (index, oldest) = unfinished.min_by_key(|(_, cursor)| cursor.next_position())?;

        let is_at_commit = oldest.next_position() > self.position
            && !self.cursors.iter().any(|cursor| cursor.is_in_transaction);
        // Nobody reads a staging table, so its drain can stop inside a source transaction.
        let can_finish = self.is_full || (self.remaining_bytes == 0 && is_at_commit);
        (!can_finish).then_some(index)
    }

    fn apply_batch(
        &mut self,
        index: usize,
        batch: Batch,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<(), TableFault> {
        let cursor = &mut self.cursors[index];
        let mut routes = Routes::new(TableSet::Held(cursor.journal), &batch.layouts);
        for entry in batch.entries {
            let Some(Kind::Transaction(mut transaction)) = entry.kind else {
                continue;
            };
            if let Some(lacking) = &mut self.lacking {
                lacking.rewrite(&mut transaction, &batch.layouts)?;
            }
            open.push_changes(&transaction, &mut routes, ledger)?;
        }

        let bytes = cursor.reader.offset - replace(&mut cursor.start, cursor.reader.offset);
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
        cursor.is_in_transaction = batch.commit.is_none();
        if let Some(commit) = batch.commit {
            cursor.position = commit.position;
            self.position = self.position.max(commit.position);
        }

        let Some(lacking) = &self.lacking else {
            return Ok(());
        };
        self.is_full = lacking.keys.len() >= MAX_KEYS;
        require_exact_keys(&lacking.staging, ledger.tables())
    }
}

impl Cursor {
    fn new(number: u64, ledger: &Ledger) -> Self {
        let journal = ledger.stream().journals[&number];
        Self {
            journal: number,
            start: journal.start,
            end: journal.end,
            position: journal.position,
            is_in_transaction: false,
            reader: PageReader::at(journal.start),
            pages: BTreeMap::new(),
            requested_end: journal.start,
            next: None,
        }
    }

    fn is_at_end(&self) -> bool {
        self.start == self.end
    }

    /// The position of the next transaction, or a lower bound until its batch has been read.
    fn next_position(&self) -> u64 {
        let entry = self.next.as_ref().and_then(|batch| batch.entries.first());
        match entry.and_then(|entry| entry.kind.as_ref()) {
            Some(Kind::Transaction(transaction)) => transaction.position,
            _ => self.position + 1,
        }
    }

    fn next_pages(&self) -> Pages {
        let start = self.reader.offset;
        Pages {
            journal: self.journal,
            offsets: start..self.end.min(start + MAX_PAGE_BYTES as u64),
        }
    }

    fn receive(&mut self, pages: Vec<Page>) {
        self.requested_end = self.next_pages().offsets.end;
        self.pages = pages.into_iter().map(|page| (page.offset, page.bytes)).collect();
    }

    fn read_page(&mut self) -> Result<(), Damaged> {
        self.next = self.reader.read(&self.pages)?;
        let offset = self.reader.offset;
        if offset > self.end || (offset == self.end && self.next.is_none()) {
            return Err(Damaged);
        }
        Ok(())
    }
}
