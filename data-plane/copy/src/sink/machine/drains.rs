//! A drain is a transaction that applies the start of a journal to its tables, and deletes those pages.
//!
//! **A held table resumes in [`Drain::finish`]**, once its journal is empty.

use std::collections::BTreeMap;
use std::mem::replace;

use super::casts::require_exact_keys;
use super::ledger::Ledger;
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
/// - No record is read during a drain, so the journal's end stays where it was.
/// - A visible table's drain stops only at a source commit, so readers see whole transactions of that table.
/// - The changes, the deletion of their pages and the release of the tables commit together.
#[derive(Debug)]
pub(super) struct Drain {
    journal: u64,
    reader: PageReader,
    /// The drain ends at the first source commit from this offset on.
    limit: u64,
    /// The journal's end.
    end: u64,
    /// The last source commit that was applied.
    position: u64,
    /// Present if the journal belongs to a resumable load.
    lacking: Option<Lacking>,
}

#[derive(Debug)]
pub(super) enum DrainError {
    /// A page of this journal is missing or was changed.
    Damaged(u64),
    Table(TableFault),
}

impl Drain {
    /// Starts to drain about `bytes` of journal `number`.
    pub(super) fn start(
        number: u64,
        bytes: u64,
        requested: &Requested,
        ledger: &Ledger,
        open: &mut OpenTransaction,
    ) -> Self {
        let mut members = ledger.tables().held_in(number);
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

        let journal = ledger.stream().journals[&number];
        Self {
            journal: number,
            reader: PageReader::at(journal.start),
            limit: journal.start + bytes,
            end: journal.end,
            position: journal.position,
            lacking,
        }
    }

    pub(super) fn journal(&self) -> u64 {
        self.journal
    }

    /// Whether the whole journal has been applied.
    pub(super) fn is_at_end(&self) -> bool {
        self.reader.offset == self.end
    }

    pub(super) fn next_pages(&self) -> Pages {
        let start = self.reader.offset;
        Pages {
            journal: self.journal,
            offsets: start..self.end.min(start + MAX_PAGE_BYTES as u64),
        }
    }

    /// Applies the pages that [`Drain::next_pages`] selects. Returns whether the drain can finish.
    pub(super) fn apply_pages(
        &mut self,
        pages: Vec<Page>,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<bool, DrainError> {
        let pages: BTreeMap<_, _> = pages.into_iter().map(|page| (page.offset, page.bytes)).collect();
        let requested = self.next_pages().offsets;

        loop {
            let batch = self.reader.read(&pages);
            if let Some(batch) = batch.map_err(|Damaged| DrainError::Damaged(self.journal))? {
                let is_at_limit = batch.commit.is_some() && self.reader.offset >= self.limit;
                self.apply_batch(batch, ledger, open).map_err(DrainError::Table)?;

                // Nobody reads a staging table, so its drain can stop inside a source transaction.
                let is_full = self.lacking.as_ref().is_some_and(|it| it.keys.len() >= MAX_KEYS);
                if is_at_limit || is_full || self.is_at_end() {
                    return Ok(true);
                }
            }

            if self.reader.offset >= self.end {
                return Err(DrainError::Damaged(self.journal));
            }
            if !requested.contains(&self.reader.offset) {
                return Ok(false);
            }
        }
    }

    /// Deletes the applied pages. If the journal is then empty and no rows are lacking, its tables follow the stream again.
    pub(super) fn finish(self, ledger: &mut Ledger, open: &mut OpenTransaction) {
        let is_empty = self.is_at_end();
        let offset = self.reader.offset;

        let journal = ledger.stream_mut().journals.entry(self.journal).or_default();
        let applied = Pages {
            journal: self.journal,
            offsets: replace(&mut journal.start, offset)..offset,
        };
        journal.position = self.position;
        open.push(Action::Trim(Some(applied)), ledger);

        let is_complete = is_empty
            && self
                .lacking
                .as_ref()
                .is_none_or(|lacking| lacking.keys.is_empty());
        for place in ledger.tables().held_places(self.journal) {
            ledger.update(place.number, |table| {
                table.progress.stream_problem = None;
                let lacking = self
                    .lacking
                    .as_ref()
                    .filter(|it| it.staging.mark() == place.mark());
                if let Some((lacking, load)) = lacking.zip(table.hold.load.as_mut()) {
                    lacking.store(load, self.position, is_empty);
                }
                if is_complete {
                    table.release(place.role);
                }
            });
        }
    }

    fn apply_batch(
        &mut self,
        batch: Batch,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Result<(), TableFault> {
        let mut routes = Routes::new(TableSet::Held(self.journal), &batch.layouts);
        for entry in batch.entries {
            let Some(Kind::Transaction(mut transaction)) = entry.kind else {
                continue;
            };
            if let Some(lacking) = &mut self.lacking {
                lacking.rewrite(&mut transaction, &batch.layouts)?;
            }
            open.push_changes(&transaction, &mut routes, ledger)?;
        }

        self.position = batch.commit.map_or(self.position, |commit| commit.position);
        let lacking = self.lacking.as_ref();
        lacking.map_or(Ok(()), |lacking| {
            require_exact_keys(&lacking.staging, ledger.tables())
        })
    }
}
