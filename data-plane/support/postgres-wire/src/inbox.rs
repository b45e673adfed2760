//! Reads from the socket into large buffers, and splits them into protocol messages without copying.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::error::Error;

/// The size of a read buffer.
pub(crate) const READ_BYTES: usize = 256 * 1024;
/// A buffer with less free space than this is replaced.
const MIN_READ_BYTES: usize = 16 * 1024;
/// A type byte, and a length that counts itself.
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
        self.reserve();
        match stream.read_buf(&mut self.buffer).await {
            Ok(0) if self.missing() > 0 || (1..HEADER_BYTES).contains(&self.buffer.len()) => {
                return Err(Error::transient(
                    "lost the connection to PostgreSQL in the middle of a message",
                ));
            }
            Ok(0) => {
                return Err(Error::transient(
                    "lost the connection to PostgreSQL: the server closed it",
                ));
            }
            Ok(_) => {}
            Err(error) => return Err(Error::from_io(&error)),
        }
        // TLS returns one record for each read. The end of the stream or an error recurs on the next call.
        poll_fn(|context| {
            while self.buffer.len() < self.buffer.capacity()
                && matches!(
                    pin!(stream.read_buf(&mut self.buffer)).poll(context),
                    Poll::Ready(Ok(1..))
                )
            {}
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// How many bytes of the next message have not arrived yet.
    fn missing(&self) -> usize {
        self.header()
            .map_or(0, |(_, size)| size.saturating_sub(self.buffer.len()))
    }

    /// Replaces a buffer that is nearly full. The old one is freed when its last message is dropped.
    fn reserve(&mut self) {
        let (held, missing) = (self.buffer.len(), self.missing());
        let free = self.buffer.capacity() - held;
        if free >= MIN_READ_BYTES || (1..=free).contains(&missing) {
            return;
        }
        // An oversized message gets a buffer that ends with it, so later messages do not keep that buffer alive. It
        // grows in steps, so that a corrupt length allocates little.
        let additional = if missing > 0 && held + missing > READ_BYTES {
            missing.min(held.saturating_mul(3).max(READ_BYTES))
        } else {
            READ_BYTES.saturating_sub(held).max(READ_BYTES / 2)
        };
        let mut buffer = BytesMut::with_capacity(held + additional);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }
}

#[cfg(test)]
mod tests;
