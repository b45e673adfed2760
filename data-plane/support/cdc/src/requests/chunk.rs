//! Collects the rows of an incremental snapshot's chunk, with bounded memory, and emits them.

use towpath_connect::{ConnectorError, OffsetMap, Result, Value};

use super::Cursor;
use crate::auto_backfill::Extent;
use crate::{Batch, CommonState, Layout, Row, TableId};

/// A chunk ends with the row that brings it to this size. Queries aim for half of this size, so that few have to be
/// abandoned.
const MAX_BYTES: usize = 16 << 20;

/// The outcome of a chunk's query.
#[derive(Debug)]
pub enum Chunk<T> {
    Rows(T),
    /// No row matches the request.
    Empty,
    /// The table must be described again.
    Altered,
    /// The rows took too much memory, and the next query asks for fewer.
    TooLarge,
    /// Another session holds an exclusive lock, or waits for one.
    Locked,
}

impl<T> Chunk<T> {
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Chunk<U> {
        match self {
            Self::Rows(rows) => Chunk::Rows(convert(rows)),
            Self::Empty => Chunk::Empty,
            Self::Altered => Chunk::Altered,
            Self::TooLarge => Chunk::TooLarge,
            Self::Locked => Chunk::Locked,
        }
    }
}

/// The rows of a chunk that have not been emitted.
#[derive(Debug)]
pub struct ChunkRows<R> {
    pub rows: std::vec::IntoIter<R>,
    /// Whether the table ends with this chunk.
    pub is_last: bool,
}

/// Interprets the rows of the table that is being read. `R` is a row as the database sends it.
pub trait ChunkReader<R> {
    fn layout(&self) -> &Layout;

    /// Converts a row, and also returns its size in bytes.
    fn convert(&self, row: &R) -> (Result<Row>, usize);

    /// Moves the cursor past a row. Rows that share a key are always in one chunk, so with a non-unique key the cursor
    /// moves only at the end of the chunk.
    fn advance(&self, cursor: &mut Cursor, row: &R, ends_chunk: bool);
}

#[derive(Debug)]
pub struct ChunkBuffer<R> {
    pub rows: Vec<R>,
    bytes: usize,
    /// Whether the query's result had more rows than fit. The caller then abandons the result.
    pub is_cut: bool,
}

impl<R> Default for ChunkBuffer<R> {
    fn default() -> Self {
        Self {
            rows: Vec::new(),
            bytes: 0,
            is_cut: false,
        }
    }
}

impl<R> ChunkBuffer<R> {
    /// Adds a row that has `bytes` bytes of data, unless the buffer is full.
    pub fn push(&mut self, bytes: usize, row: R) {
        self.is_cut = self.bytes >= MAX_BYTES;
        if !self.is_cut {
            self.bytes += bytes + size_of::<R>();
            self.rows.push(row);
        }
    }

    /// The number of rows that the next query should ask for, up to `limit`.
    pub fn next_size(&self, limit: usize) -> usize {
        let fitting = self.rows.len().saturating_mul(MAX_BYTES / 2) / self.bytes.max(1);
        fitting.min(limit).max(1)
    }
}

impl CommonState {
    /// Emits rows until the batch is full, and returns whether none is left. The last chunk finishes its table.
    ///
    /// # Errors
    /// If a row cannot be converted and may not be skipped.
    pub fn emit_chunk<R>(
        &mut self,
        reader: &impl ChunkReader<R>,
        chunk: &mut ChunkRows<R>,
        source: &Value,
        position: OffsetMap,
        batch: &mut Batch,
    ) -> Result<bool> {
        if self.requests.current_extent() == Some(Extent::Trial) {
            return self.try_chunk(reader, chunk);
        }
        if self.requests.wants_one_row() {
            chunk.rows = Vec::from_iter(chunk.rows.next()).into_iter();
            chunk.is_last = true;
        }

        let layout = reader.layout();
        let cursor = &mut self.requests.cursor;
        let mut last = None;
        while !batch.is_full()
            && let Some(row) = chunk.rows.next()
        {
            let (converted, bytes) = reader.convert(&row);
            if !self.emitter.emit_read(layout, converted, source.clone(), batch)? {
                cursor.count_skipped_row();
            }
            batch.add_bytes(bytes);
            cursor.rows += 1;
            last = Some(row);
        }

        let is_done = chunk.rows.as_slice().is_empty();
        if let Some(row) = last {
            reader.advance(cursor, &row, is_done);
            self.requests.refresh();
            batch.set_offset(self.offset(position));
            if is_done {
                self.requests.report_chunk(&layout.name, &mut self.notifier);
            }
        }
        if is_done && chunk.is_last {
            self.requests.finish_table("SUCCEEDED", &mut self.notifier);
        }
        Ok(is_done)
    }

    /// Converts all rows of the chunk, and discards them.
    #[cold]
    fn try_chunk<R>(&mut self, reader: &impl ChunkReader<R>, chunk: &mut ChunkRows<R>) -> Result<bool> {
        let rows = chunk.rows.as_slice();
        for row in rows {
            self.emitter.check_read(reader.convert(row).0)?;
        }
        self.requests.cursor.rows += rows.len();
        if chunk.is_last {
            self.requests.pass_trial();
        } else if let Some(last) = rows.last() {
            reader.advance(&mut self.requests.cursor, last, true);
            self.requests.refresh();
        }
        Ok(true)
    }
}

/// The error for rows that share a value of `key`, and do not fit into one chunk.
pub fn too_many_ties(table: &TableId, key: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "the rows of the table {table} that share a value of the key ({key}) exceed {} MiB; name a unique column as \
         `surrogate-key`, or request a blocking snapshot",
        MAX_BYTES >> 20
    ))
}

/// The error for rows that no range of `key` contains.
pub fn null_in_key(table: &TableId, key: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "the table {table} has rows with a null in the key ({key}); name a column without nulls as `surrogate-key`, or \
         request a blocking snapshot"
    ))
}
