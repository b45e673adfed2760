//! The encoding of a journal: length-delimited batches, each split into pages that no other batch shares. A page's
//! offset is the number of bytes before it, so a read can select pages by a range of offsets, and each page determines
//! the offset of the next.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;
use prost::Message as _;

use super::target::{MAX_PAGE_BYTES, Page};
use crate::messages::{Batch, Change, Commit, Journal, Layout};
use crate::record::is_valid_in_journal;
use crate::source::draft::{Draft, Owner};

/// Collects what the open transaction appends to the journals.
#[derive(Debug, Default)]
pub(super) struct Appender {
    drafts: BTreeMap<u64, Draft>,
    /// The finished batches, each with the number of its journal.
    batches: Vec<(u64, Batch)>,
}

/// Joins the pages of a journal into batches.
#[derive(Debug)]
pub(super) struct PageReader {
    /// The offset of the next page.
    pub(super) offset: u64,
    unfinished: Vec<u8>,
}

/// A page of a journal is missing or was changed.
#[derive(Debug)]
pub(super) struct Damaged;

impl Appender {
    pub(super) fn push(&mut self, journal: u64, position: u64, layout: &Layout, change: &Change) {
        let draft = self.drafts.entry(journal).or_default();
        if draft.bytes() >= MAX_PAGE_BYTES {
            self.batches.push((journal, draft.take_all()));
        }
        draft.push_change(Owner::Transaction { position, id: 0 }, layout, change.clone());
    }

    /// Ends the current batches at a source commit. A drain into a visible table stops only at such a commit.
    pub(super) fn commit(&mut self, position: u64) {
        for (journal, mut draft) in take(&mut self.drafts) {
            let mut batch = draft.take_all();
            batch.commit = Some(Commit {
                position,
                ..Commit::default()
            });
            self.batches.push((journal, batch));
        }
    }

    /// Cuts the finished batches into pages, and advances the ends of their journals.
    pub(super) fn take_pages(&mut self, journals: &mut BTreeMap<u64, Journal>) -> Vec<Page> {
        let mut pages = Vec::new();
        for (number, batch) in take(&mut self.batches) {
            let Some(journal) = journals.get_mut(&number) else {
                continue;
            };
            let encoded = Bytes::from(batch.encode_length_delimited_to_vec());
            for part in encoded.chunks(MAX_PAGE_BYTES) {
                pages.push(Page {
                    journal: number,
                    offset: journal.end,
                    bytes: encoded.slice_ref(part),
                });
                journal.end += part.len() as u64;
            }
        }
        pages
    }
}

impl PageReader {
    pub(super) fn at(offset: u64) -> Self {
        Self {
            offset,
            unfinished: Vec::new(),
        }
    }

    /// Reads the next page, and returns the batch that ends with it, if any. `pages` is keyed by offset, and can also have
    /// pages that abandoned transactions left in a target without rollbacks.
    pub(super) fn read(&mut self, pages: &BTreeMap<u64, Bytes>) -> Result<Option<Batch>, Damaged> {
        let page = pages.get(&self.offset).filter(|page| !page.is_empty());
        let page = page.ok_or(Damaged)?;
        self.offset += page.len() as u64;
        self.unfinished.extend_from_slice(page);
        let mut body = self.unfinished.as_slice();
        let length = prost::decode_length_delimiter(&mut body).or(Err(Damaged))?;
        if body.len() < length {
            return Ok(None);
        }
        let batch = Batch::decode_length_delimited(Bytes::from(take(&mut self.unfinished)));
        batch.ok().filter(is_valid_in_journal).map(Some).ok_or(Damaged)
    }
}
