//! Reads from the socket into large buffers, and splits them into protocol messages without copying.

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncRead;
use towpath_database::socket;

use crate::error::{self, Error};

/// The size of a message header: a type byte, and a length that includes its own four bytes.
const HEADER_BYTES: usize = 5;

/// One protocol message.
pub(crate) struct Frame {
    pub(crate) tag: u8,
    pub(crate) body: Bytes,
}

/// The bytes that have been received but not yet returned as messages.
#[derive(Default)]
pub(crate) struct Inbox {
    buffer: BytesMut,
}

impl Inbox {
    /// The type byte of the next message, which may be incomplete.
    pub(crate) fn next_tag(&self) -> Option<u8> {
        self.buffer.first().copied()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The type and total size of the next message, once its header has arrived.
    #[inline]
    fn header(&self) -> Option<(u8, usize)> {
        let [tag, length @ ..] = *self.buffer.first_chunk::<HEADER_BYTES>()?;
        Some((tag, (u32::from_be_bytes(length) as usize).saturating_add(1)))
    }

    /// Returns the next message if it is complete.
    #[inline]
    pub(crate) fn try_next(&mut self) -> Result<Option<Frame>, Error> {
        match self.header() {
            Some((_, size)) if size < HEADER_BYTES => Err(crate::cursor::DecodeError::Truncated.into()),
            Some((tag, size)) if size <= self.buffer.len() => {
                self.buffer.advance(HEADER_BYTES);
                let body = self.buffer.split_to(size - HEADER_BYTES).freeze();
                Ok(Some(Frame { tag, body }))
            }
            _ => Ok(None),
        }
    }

    /// Waits for data, and reads as much of it as fits. Cancel-safe.
    pub(crate) async fn fill(&mut self, stream: &mut (dyn AsyncRead + Send + Unpin)) -> Result<(), Error> {
        let missing = self.missing();
        match socket::fill(stream, &mut self.buffer, missing).await {
            Ok(0) if missing > 0 || (1..HEADER_BYTES).contains(&self.buffer.len()) => Err(Error::transient(
                "lost the connection to PostgreSQL in the middle of a message",
            )),
            Ok(0) => Err(Error::transient(
                "lost the connection to PostgreSQL: the server closed it",
            )),
            Ok(_) => Ok(()),
            Err(error) => Err(error::from_io(&error)),
        }
    }

    /// How many bytes of the next message have not arrived yet.
    fn missing(&self) -> usize {
        self.header()
            .map_or(0, |(_, size)| size.saturating_sub(self.buffer.len()))
    }
}

#[cfg(test)]
mod tests;
