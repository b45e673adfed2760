//! Allocates the bytes of serialized records from shared blocks, so that a small record needs no allocation of its own.

use bytes::{Bytes, BytesMut};

/// The size of a shared block. A block is freed only when all of its records are dropped.
const BLOCK_BYTES: usize = 16 * 1024;
/// Records of at least this size get their own allocation.
const LARGE_BYTES: usize = 4 * 1024;

/// Turns the contents of a converter's reusable output buffer into [`Bytes`] for Kafka.
#[derive(Debug, Default)]
pub struct Blocks {
    block: BytesMut,
}

impl Blocks {
    /// Returns the contents of `record` as [`Bytes`]. A large record is moved rather than copied, which leaves `record`
    /// empty.
    pub fn bytes(&mut self, record: &mut Vec<u8>) -> Bytes {
        if record.len() >= LARGE_BYTES {
            return Bytes::from(std::mem::take(record));
        }
        if self.block.capacity() < record.len() {
            self.block.reserve(BLOCK_BYTES);
        }
        self.block.extend_from_slice(record);
        self.block.split().freeze()
    }
}
