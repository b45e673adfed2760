//! The values of Kafka records: batches are cut into numbered fragments with checksums, and a [`Reader`] joins them.

mod validation;

use bytes::Bytes;
use prost::Message as _;

use self::validation::Validator;
pub(crate) use self::validation::is_valid_in_journal;
use crate::cells::MAX_ENCODED_ROW_BYTES;
use crate::messages::{Batch, Record};

/// The version of the format that this build reads and writes.
pub const FORMAT: u32 = 1;
/// The largest batch: one update with its old and its new row.
pub const MAX_BATCH_BYTES: usize = 2 * MAX_ENCODED_ROW_BYTES + (1 << 20);
/// The maximum encoded size of a `Record`, excluding its payload.
const ENVELOPE_BYTES: usize = 40;

/// Why a record cannot be read. The caller adds its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the record has format {0}, but this version of Towpath reads only format {FORMAT}")]
    UnknownFormat(u32),
    #[error("the record is damaged: {0}")]
    Damaged(&'static str),
}

/// A reader's position in the stream, always between two batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The highest run seen.
    pub run: u64,
    /// The number of the run's records that have been read.
    pub sequence: u64,
    /// Whether records of this run are missing. If so, the reader ignores everything before the start of a later run.
    pub wants_start: bool,
}

/// The outcome of reading one record.
#[derive(Clone, Debug, PartialEq)]
pub enum Read {
    /// A repeated record, one of an earlier run, or one that follows a gap.
    Ignored,
    /// A part of a batch, which the reader keeps.
    Fragment,
    /// Records are missing before this one. The caller must discard the entries since the last commit.
    Gap,
    /// A whole, validated batch.
    Batch(Batch),
}

/// Turns the records of a topic into the batches of unbroken runs.
#[derive(Clone, Debug, Default)]
pub struct Reader {
    cursor: Cursor,
    /// The payloads of the records after `cursor`.
    fragments: Vec<Bytes>,
    fragment_bytes: usize,
    validator: Validator,
}

impl Reader {
    pub fn new(cursor: Cursor) -> Self {
        Self {
            cursor,
            ..Self::default()
        }
    }

    /// The position after the last complete batch.
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Reads the value of the topic's next record.
    ///
    /// # Errors
    /// If the record or its batch is unreadable. The sequence does not advance, so skipping a damaged record of the stream
    /// makes the next call return [`Read::Gap`].
    pub fn read(&mut self, value: Bytes) -> Result<Read, DecodeError> {
        let record = decode(value)?;
        if record.run > self.cursor.run {
            *self = Self::new(Cursor {
                run: record.run,
                ..Cursor::default()
            });
        }

        let expected = self.cursor.sequence + self.fragments.len() as u64;
        if record.run < self.cursor.run || record.sequence < expected || self.cursor.wants_start {
            return Ok(Read::Ignored);
        }
        if record.sequence > expected {
            *self = Self::new(Cursor {
                wants_start: true,
                ..self.cursor
            });
            return Ok(Read::Gap);
        }

        if self.fragment_bytes + record.payload.len() > MAX_BATCH_BYTES {
            return Err(DecodeError::Damaged("its batch is larger than the format allows"));
        }
        if record.continues {
            self.fragment_bytes += record.payload.len();
            self.fragments.push(record.payload);
            return Ok(Read::Fragment);
        }

        let batch = Batch::decode(self.join(record.payload))
            .map_err(|_| DecodeError::Damaged("its payload is not a batch"))?;
        self.validator
            .check(&batch, self.cursor.sequence)
            .map_err(DecodeError::Damaged)?;
        self.cursor.sequence = expected + 1;
        Ok(Read::Batch(batch))
    }

    fn join(&mut self, last: Bytes) -> Bytes {
        if self.fragments.is_empty() {
            return last;
        }
        let mut payload = Vec::with_capacity(std::mem::take(&mut self.fragment_bytes) + last.len());
        for fragment in self.fragments.drain(..).chain([last]) {
            payload.extend_from_slice(&fragment);
        }
        payload.into()
    }
}

/// The record values of one batch. Each is built on demand, so that a large batch is not in memory twice.
#[derive(Debug)]
pub struct Fragments {
    run: u64,
    sequence: u64,
    /// The payload that remains to be sent. `None` after the last record.
    rest: Option<Bytes>,
    max_payload_bytes: usize,
}

impl Iterator for Fragments {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut rest = self.rest.take()?;
        let payload = rest.split_to(rest.len().min(self.max_payload_bytes));
        let mut record = Record {
            format: FORMAT,
            run: self.run,
            sequence: self.sequence,
            payload,
            continues: !rest.is_empty(),
            checksum: 0,
        };
        record.checksum = checksum(&record);
        self.sequence += 1;
        self.rest = record.continues.then_some(rest);
        Some(record.encode_to_vec().into())
    }
}

/// Encodes a batch as records of at most `max_record_bytes`, numbered from `sequence`.
pub fn encode(run: u64, sequence: u64, batch: &Batch, max_record_bytes: usize) -> Fragments {
    Fragments {
        run,
        sequence,
        rest: Some(batch.encode_to_vec().into()),
        max_payload_bytes: max_payload_bytes(max_record_bytes),
    }
}

/// Decodes a record, but not its payload.
///
/// # Errors
/// If the value has another format or a wrong checksum.
pub fn decode(value: Bytes) -> Result<Record, DecodeError> {
    let mut record = Record::default();
    // Check the format even if decoding fails. It is the first field, so it is known even if a later version has
    // changed the others.
    let outcome = record.merge(value);
    if record.format > FORMAT {
        return Err(DecodeError::UnknownFormat(record.format));
    }
    if outcome.is_err() || record.format == 0 {
        return Err(DecodeError::Damaged(
            "it is incomplete, or not a record of an ordered copy",
        ));
    }
    if record.checksum != checksum(&record) {
        return Err(DecodeError::Damaged("its checksum does not match"));
    }
    if record.continues && record.payload.is_empty() {
        return Err(DecodeError::Damaged("it is an empty fragment"));
    }
    Ok(record)
}

/// The value that `Record.checksum` must have.
pub fn checksum(record: &Record) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&record.run.to_be_bytes());
    hasher.update(&record.sequence.to_be_bytes());
    hasher.update(&[u8::from(record.continues)]);
    hasher.update(&record.payload);
    hasher.finalize()
}

/// Decodes the batch of a record on its own. Returns `None` for a fragment, or if the batch is not valid.
pub(crate) fn single_batch(record: &Record) -> Option<Batch> {
    if record.continues {
        return None;
    }
    let batch = Batch::decode(record.payload.clone()).ok()?;
    Validator::default().check(&batch, record.sequence).ok()?;
    Some(batch)
}

pub(crate) fn max_payload_bytes(max_record_bytes: usize) -> usize {
    max_record_bytes.saturating_sub(ENVELOPE_BYTES).max(1)
}
