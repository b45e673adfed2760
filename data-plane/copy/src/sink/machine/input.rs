//! The records that the machine has received, and its place in them.

use std::mem::take;

use bytes::Bytes;
use towpath_connect::ConnectorError;

use crate::keys::SKIP_OFFSETS;
use crate::messages::StreamState;
use crate::record::{Cursor, DecodeError, Read, Reader};

/// Yields each record once and in order, until a rewind to the committed state.
#[derive(Debug, Default)]
pub(super) struct Input {
    skipped_offsets: Vec<i64>,
    /// The offsets and values of the latest delivery, kept so that most rewinds need no seek in Kafka.
    records: Vec<(i64, Bytes)>,
    next_index: usize,
    reader: Reader,
    has_fragments: bool,
    /// A record that has been read, but must wait for the open transaction to end.
    waiting: Option<(i64, Result<Read, DecodeError>)>,
    seek: Option<i64>,
    /// Whether an unfinished source transaction was rolled back. It is read again when more records arrive.
    is_suspended: bool,
}

impl Input {
    pub(super) fn new(committed: &StreamState, skipped_offsets: Vec<i64>) -> Self {
        let cursor = Cursor {
            run: committed.run,
            sequence: committed.sequence,
            wants_start: committed.wants_start,
        };
        Self {
            skipped_offsets,
            reader: Reader::new(cursor),
            ..Self::default()
        }
    }

    pub(super) fn receive(&mut self, records: Vec<(i64, Bytes)>, committed: &StreamState) {
        self.records = records;
        self.next_index = 0;
        if self.is_suspended && !self.records.is_empty() {
            self.rewind(committed);
        }
    }

    /// Resumes reading at the committed offset, with a seek unless that record is in the latest delivery.
    pub(super) fn rewind(&mut self, committed: &StreamState) {
        let records = take(&mut self.records);
        *self = Self::new(committed, take(&mut self.skipped_offsets));

        match records.iter().position(|(offset, _)| *offset == committed.offset) {
            Some(index) => {
                self.records = records;
                self.next_index = index;
            }
            None => self.seek = Some(committed.offset),
        }
    }

    /// Rewinds when the next records arrive.
    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
    }

    pub(super) fn take_seek(&mut self) -> Option<i64> {
        self.seek.take()
    }

    pub(super) fn read(&mut self) -> Option<(i64, Result<Read, DecodeError>)> {
        if self.waiting.is_some() {
            return self.waiting.take();
        }

        let (offset, value) = self.records.get(self.next_index)?;
        self.next_index += 1;
        if self.skipped_offsets.contains(offset) {
            return Some((*offset, Ok(Read::Ignored)));
        }
        Some((*offset, self.reader.read(value.clone())))
    }

    /// Makes the next [`Input::read`] return this record again.
    pub(super) fn put_back(&mut self, offset: i64, read: Result<Read, DecodeError>) {
        self.waiting = Some((offset, read));
    }

    pub(super) fn note_consumed(&mut self, read: &Read) {
        match read {
            Read::Ignored => {}
            Read::Fragment => self.has_fragments = true,
            Read::Gap | Read::Batch(_) => self.has_fragments = false,
        }
    }

    /// Whether the last record was a part of a batch. Reading cannot resume after such a record.
    pub(super) fn is_inside_batch(&self) -> bool {
        self.has_fragments
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.reader.cursor()
    }

    /// Frees the latest delivery once all its records are read.
    pub(super) fn release_records(&mut self) {
        self.records.clear();
    }

    pub(super) fn unreadable_error(&self, offset: i64, error: DecodeError) -> ConnectorError {
        let offsets = self.skipped_offsets.iter().chain([&offset]);
        let offsets: Vec<_> = offsets.map(i64::to_string).collect();
        let skip = format!("set `{SKIP_OFFSETS}={}`", offsets.join(","));

        let fix = match error {
            DecodeError::UnknownFormat(_) => {
                format!("upgrade Towpath, or if the source is not newer, {skip}")
            }
            DecodeError::Damaged(_) => {
                format!("{skip} to skip it, which reloads the tables if changes are missing")
            }
        };
        ConnectorError::data(format!("offset {offset} was not applied: {error}; {fix}"))
    }
}
