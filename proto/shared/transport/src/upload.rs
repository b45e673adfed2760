//! Buffers incoming request bodies. Uploads are limited by total memory rather than by count, so that slow clients
//! cannot lock others out.

use bytes::{Bytes, BytesMut};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bodies up to this size are always accepted.
const FREE_BYTES: usize = 16 * 1024;
/// The memory budget in bytes that all larger bodies share.
static ROOM: Semaphore = Semaphore::const_new(256 * 1024 * 1024);

/// A partially received body.
#[derive(Debug)]
pub struct Upload {
    bytes: BytesMut,
    limit: usize,
    room: Option<SemaphorePermit<'static>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadError {
    TooLarge,
    /// Other uploads have exhausted the shared memory budget.
    NoRoom,
}

impl Upload {
    /// Starts an upload of at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self {
            bytes: BytesMut::new(),
            limit,
            room: None,
        }
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// Fails if this body would exceed its limit, or all bodies together the shared budget.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), UploadError> {
        let length = self.bytes.len() + chunk.len();
        if length > self.limit {
            return Err(UploadError::TooLarge);
        }
        if length > FREE_BYTES {
            let needed = u32::try_from(chunk.len()).map_err(|_| UploadError::TooLarge)?;
            let more = ROOM.try_acquire_many(needed).map_err(|_| UploadError::NoRoom)?;
            match &mut self.room {
                Some(room) => room.merge(more),
                None => self.room = Some(more),
            }
        }
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    pub fn finish(self) -> Bytes {
        self.bytes.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_upload_budget_rejects_only_large_uploads() {
        let chunk = vec![0; 1 << 20];
        let mut stalled = Upload::new(usize::MAX);
        let refusal = (0..300).find_map(|_| stalled.push(&chunk).err());
        assert_eq!(refusal, Some(UploadError::NoRoom));
        assert_eq!(Upload::new(2).push(b"{}"), Ok(()));
        drop(stalled);
        assert_eq!(Upload::new(chunk.len()).push(&chunk), Ok(()));
    }
}
