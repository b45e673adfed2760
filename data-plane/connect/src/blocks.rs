//! Allocates the bytes of serialized records from shared blocks, so that a small record needs no allocation of its own.

use bytes::{Bytes, BytesMut};

/// The size of a shared block. A block is freed only when all of its records are dropped.
const BLOCK_BYTES: usize = 16 * 1024;
/// Records of at least this size get their own allocation, which the producer sends without copying it.
const LARGE_BYTES: usize = 2 * 1024;
/// The most memory that is reserved for the record after a large one.
const RESERVED_BYTES: usize = 64 * 1024;

/// Turns the contents of a converter's reusable output buffer into [`Bytes`] for Kafka.
#[derive(Debug, Default)]
pub struct Blocks {
    block: BytesMut,
}

impl Blocks {
    /// Returns the contents of `record` as [`Bytes`]. A large record is usually moved rather than copied, which leaves
    /// `record` empty.
    pub fn bytes(&mut self, record: &mut Vec<u8>) -> Bytes {
        let length = record.len();
        if length >= LARGE_BYTES {
            // Size the replacement buffer like this record, because the next record is probably of a similar size.
            let next = Vec::with_capacity((length + length / 8).min(RESERVED_BYTES));
            let mut record = std::mem::replace(record, next);
            // Copy a record that has much spare capacity, because the producer's buffer limit counts only the length.
            if record.capacity() > length + length / 2 {
                record = record.as_slice().to_vec();
            }
            return record.into();
        }
        if self.block.capacity() < length {
            self.block.reserve(BLOCK_BYTES);
        }
        self.block.extend_from_slice(record);
        self.block.split().freeze()
    }
}
