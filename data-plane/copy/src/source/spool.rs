//! A queue for the changes that wait for the end of a load's rows. The newest are in memory, and the others in a
//! temporary file that has no name, so a crash leaves nothing behind.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use bytes::Bytes;
use prost::Message as _;

use super::draft::{Draft, Owner};
use crate::messages::{Batch, Change, Layout};

/// The most that one spool keeps in memory. Each of [`MAX_LOADS`](super::MAX_LOADS) loads has one.
const MEMORY_BYTES: usize = 64 << 10;
/// Invariant 7. Most disks are full earlier, which ends the load in the same way.
const MAX_FILE_BYTES: u64 = 64 << 30;

#[derive(Debug)]
pub(super) struct Spool {
    memory_bytes: usize,
    newest: Draft,
    /// `None` if it would be empty.
    file: Option<BatchFile>,
}

impl Spool {
    /// A batch of the spool is no larger than a record, so that sending one hardly exceeds the window.
    pub(super) fn new(max_record_bytes: usize) -> Self {
        Self {
            memory_bytes: max_record_bytes.min(MEMORY_BYTES),
            newest: Draft::default(),
            file: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.file.is_none() && self.newest.entry_count() == 0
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
        let file = self.file.take().map_or_else(BatchFile::create, Ok)?;
        self.file.insert(file).push(&self.newest.take_all())
    }

    /// Removes the oldest transactions.
    pub(super) fn pop(&mut self) -> io::Result<Batch> {
        let Some(file) = &mut self.file else {
            return Ok(self.newest.take_all());
        };
        let batch = file.pop();
        if file.lengths.is_empty() {
            self.file = None;
        }
        batch
    }
}

#[derive(Debug)]
struct BatchFile {
    file: File,
    read_offset: u64,
    /// The sizes of the unread batches.
    lengths: VecDeque<usize>,
}

impl BatchFile {
    fn create() -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile()?,
            read_offset: 0,
            lengths: VecDeque::new(),
        })
    }

    fn push(&mut self, batch: &Batch) -> io::Result<()> {
        if self.file.seek(SeekFrom::End(0))? >= MAX_FILE_BYTES {
            return Err(io::Error::other(format!(
                "they exceed {} GB",
                MAX_FILE_BYTES >> 30
            )));
        }
        let encoded = batch.encode_to_vec();
        self.lengths.push_back(encoded.len());
        self.file.write_all(&encoded)
    }

    fn pop(&mut self) -> io::Result<Batch> {
        let mut encoded = vec![0; self.lengths.pop_front().unwrap_or(0)];
        self.file.seek(SeekFrom::Start(self.read_offset))?;
        self.file.read_exact(&mut encoded)?;
        self.read_offset += encoded.len() as u64;
        Ok(Batch::decode(Bytes::from(encoded))?)
    }
}

/// Copies a row that may stay in memory, because it shares its allocation with the rows of other tables.
fn detached(row: &Bytes) -> Bytes {
    if row.len() < MEMORY_BYTES {
        Bytes::copy_from_slice(row)
    } else {
        row.clone()
    }
}
