//! Queues a table's changes while its snapshot rows are being sent. The newest changes are in memory, and the rest are
//! in a temporary file.

use std::io;

use bytes::Bytes;
use prost::Message as _;

use super::draft::{Draft, Owner};
use crate::messages::{Batch, Change, Layout};
use crate::spill::Spill;

/// The most bytes that one spool keeps in memory. Each of [`MAX_LOADS`](super::MAX_LOADS) loads has a spool.
const MEMORY_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Spool {
    memory_bytes: usize,
    newest: Draft,
    older: Spill,
}

impl Spool {
    /// Creates a spool whose batches are limited to about one record each, so that sending a batch cannot overshoot the
    /// load window by much.
    pub(super) fn new(max_record_bytes: usize) -> Self {
        Self {
            memory_bytes: max_record_bytes.min(MEMORY_BYTES),
            newest: Draft::default(),
            older: Spill::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.older.is_empty() && self.newest.entry_count() == 0
    }

    pub(super) fn push(&mut self, transaction: Owner, layout: &Layout, change: &Change) -> io::Result<()> {
        let change = Change {
            old: change.old.as_ref().map(detached),
            new: detached(&change.new),
            ..*change
        };
        self.newest.push_change(transaction, layout, change);
        if self.newest.bytes() < self.memory_bytes {
            return Ok(());
        }
        self.older.push(&self.newest.take_all().encode_to_vec())
    }

    /// Removes the oldest transactions.
    pub(super) fn pop(&mut self) -> io::Result<Batch> {
        Ok(match self.older.pop()? {
            Some(page) => Batch::decode(page)?,
            None => self.newest.take_all(),
        })
    }
}

/// Copies a small row, so that spooling it does not keep a large shared buffer alive. Large rows go straight to disk.
fn detached(row: &Bytes) -> Bytes {
    if row.len() < MEMORY_BYTES {
        Bytes::copy_from_slice(row)
    } else {
        row.clone()
    }
}
