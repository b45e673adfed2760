//! A queue of pages in a temporary file. The file has no name, so a crash leaves nothing behind.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use bytes::Bytes;

use crate::messages::Problem;

/// The size limit of the file (invariant 7: every queue is bounded). Reaching it is handled like a full disk.
const MAX_FILE_BYTES: u64 = 64 << 30;

#[derive(Debug, Default)]
pub(crate) struct Spill {
    /// The temporary file. `None` while the queue is empty.
    file: Option<File>,
    read_offset: u64,
    /// The sizes of the unread pages.
    lengths: VecDeque<usize>,
}

impl Spill {
    pub(crate) fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub(crate) fn push(&mut self, page: &[u8]) -> io::Result<()> {
        let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        let file = self.file.insert(file);
        if file.seek(SeekFrom::End(0))? >= MAX_FILE_BYTES {
            return Err(io::Error::other(format!(
                "they exceed {} GB",
                MAX_FILE_BYTES >> 30
            )));
        }
        self.lengths.push_back(page.len());
        file.write_all(page)
    }

    pub(crate) fn pop(&mut self) -> io::Result<Option<Bytes>> {
        let (Some(file), Some(length)) = (&mut self.file, self.lengths.pop_front()) else {
            return Ok(None);
        };

        let mut page = vec![0; length];
        file.seek(SeekFrom::Start(self.read_offset))?;
        file.read_exact(&mut page)?;
        self.read_offset += length as u64;

        if self.is_empty() {
            *self = Self::default();
        }
        Ok(Some(page.into()))
    }
}

/// Describes a temporary file's error to the user. `contents` says what was being stored, and `end` is `source` or `sink`.
pub(crate) fn problem(contents: &str, end: &str, error: &io::Error) -> Problem {
    Problem::new(
        format!(
            "{contents} cannot be kept in {}: {error}",
            std::env::temp_dir().display()
        ),
        format!("where Towpath runs the {end}, set `TMPDIR` to a writable directory with more free space"),
    )
}
