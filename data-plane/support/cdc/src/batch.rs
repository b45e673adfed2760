//! The records of one poll.

use std::sync::Arc;

use towpath_connect::{ConnectRecord, OffsetMap, SourceRecord, SourceTaskContext};

/// The maximum number of input bytes in one batch, so that wide rows do not multiply the memory use by
/// `max.batch.size`.
const MAX_BYTES: usize = 2 << 20;

/// The maximum number of records that stay in the CPU's cache until they are serialized.
const CACHED_RECORDS: usize = 256;

#[derive(Debug)]
pub struct Batch {
    records: Vec<SourceRecord>,
    partition: Arc<OffsetMap>,
    max_records: usize,
    /// `max.batch.size`, which may be above `max_records`.
    pub(crate) configured_size: usize,
    bytes: usize,
    /// The run in progress.
    pub run: Option<u64>,
    /// Whether the poll has passed a truncation that has no record.
    pub has_skipped_truncation: bool,
}

impl Batch {
    /// Returns the number of records per poll, at most `max.batch.size`. Smaller polls are faster, except with
    /// exactly-once, where each poll is a Kafka transaction.
    pub(crate) fn size_for(max_batch_size: usize, context: &SourceTaskContext) -> usize {
        if context.is_exactly_once() {
            max_batch_size
        } else {
            max_batch_size.min(CACHED_RECORDS)
        }
    }

    pub fn new(partition: Arc<OffsetMap>, max_records: usize) -> Self {
        Self {
            records: Vec::new(),
            partition,
            max_records,
            configured_size: max_records,
            bytes: 0,
            run: None,
            has_skipped_truncation: false,
        }
    }

    /// Adds a record without an offset. One change can give several records, and only the last one may carry the
    /// change's offset: a restart would otherwise skip the rest.
    #[inline]
    pub fn push(&mut self, record: ConnectRecord) {
        self.records.push(SourceRecord {
            record,
            source_partition: Some(Arc::clone(&self.partition)),
            source_offset: None,
        });
    }

    /// Sets the offset of the last record, if there is one.
    #[inline]
    pub fn set_offset(&mut self, offset: OffsetMap) {
        if let Some(last) = self.records.last_mut() {
            last.source_offset = Some(offset);
        }
    }

    /// Counts input that was read for this batch.
    pub fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Marks the batch as full.
    pub fn close(&mut self) {
        self.max_records = 0;
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.records.len() >= self.max_records || self.bytes >= MAX_BYTES
    }

    /// Like [`Self::is_full`], but allows at least `records` records, up to `max.batch.size`.
    pub(crate) fn is_full_beyond(&self, records: usize) -> bool {
        self.is_full() && (self.len() >= records.min(self.configured_size) || self.bytes >= MAX_BYTES)
    }

    pub fn into_records(self) -> Vec<SourceRecord> {
        self.records
    }
}
