//! Splits the byte stream into packets without copying, and frames the packets that are sent.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWriteExt};
use towpath_database::socket::{self, Stream};

use crate::error::{self, Error};

/// The first byte of an OK packet. EOF and error packets are identified in the same way.
pub(crate) const OK: u8 = 0;
pub(crate) const EOF: u8 = 0xFE;
pub(crate) const ERROR: u8 = 0xFF;

/// A length of three bytes, and a sequence number.
const HEADER_BYTES: usize = 4;
/// A fragment of this size is followed by another one of the same packet.
const MAX_FRAGMENT_BYTES: usize = 0xFF_FFFF;

/// The bytes that have been received but not yet returned as packets.
#[derive(Default)]
pub(crate) struct Inbox {
    buffer: BytesMut,
    /// The complete fragments of a packet of 16 MiB or more.
    fragments: Vec<u8>,
    /// The sequence number of the last packet.
    sequence: u8,
}

impl Inbox {
    /// The sequence number and the first byte of the next packet, which may be incomplete.
    pub(crate) fn peek(&self) -> Option<(u8, u8)> {
        let [.., sequence, first] = *self.buffer.first_chunk::<5>()?;
        Some((sequence, first))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.fragments.is_empty()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffer.len() + self.fragments.len()
    }

    /// The length and sequence number of the next fragment, once its header has arrived.
    #[inline]
    fn header(&self) -> Option<(usize, u8)> {
        let [low, middle, high, sequence] = *self.buffer.first_chunk::<HEADER_BYTES>()?;
        Some((u32::from_le_bytes([low, middle, high, 0]) as usize, sequence))
    }

    /// Returns the next packet if it is complete.
    #[inline]
    pub(crate) fn try_next(&mut self) -> Option<Bytes> {
        loop {
            let (length, sequence) = self.header()?;
            if self.buffer.len() < HEADER_BYTES + length {
                return None;
            }
            self.sequence = sequence;
            self.buffer.advance(HEADER_BYTES);
            let fragment = self.buffer.split_to(length);
            if length < MAX_FRAGMENT_BYTES && self.fragments.is_empty() {
                return Some(fragment.freeze());
            }
            self.fragments.reserve_exact(length);
            self.fragments.extend_from_slice(&fragment);
            if length < MAX_FRAGMENT_BYTES {
                return Some(std::mem::take(&mut self.fragments).into());
            }
        }
    }

    /// Waits for data, and reads as much of it as fits. Cancel-safe.
    pub(crate) async fn fill(&mut self, stream: &mut (dyn AsyncRead + Send + Unpin)) -> Result<(), Error> {
        let size = self.header().map_or(0, |(length, _)| HEADER_BYTES + length);
        let missing = size.saturating_sub(self.buffer.len());
        match socket::fill(stream, &mut self.buffer, missing).await {
            Ok(0) => Err(Error::transient(
                "lost the connection to the database: the server closed it",
            )),
            Ok(_) => Ok(()),
            Err(error) => Err(error::from_io(&error)),
        }
    }
}

/// Appends a packet to `outbox`, in as many fragments as it needs.
pub(crate) fn frame(outbox: &mut BytesMut, mut sequence: u8, packet: &[u8]) {
    let ending = packet.len().is_multiple_of(MAX_FRAGMENT_BYTES).then_some(&[][..]);
    for fragment in packet.chunks(MAX_FRAGMENT_BYTES).chain(ending) {
        outbox.put_uint_le(fragment.len() as u64, 3);
        outbox.put_u8(sequence);
        outbox.put_slice(fragment);
        sequence = sequence.wrapping_add(1);
    }
}

/// An open connection that sends and receives packets.
pub(crate) struct Transport {
    stream: Box<dyn Stream>,
    pub(crate) inbox: Inbox,
    /// Packets that have not been sent yet.
    outbox: BytesMut,
}

impl Transport {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            inbox: Inbox::default(),
            outbox: BytesMut::new(),
        }
    }

    /// Queues a packet. A command has the sequence number 0.
    pub(crate) fn queue(&mut self, sequence: u8, packet: &[u8]) {
        frame(&mut self.outbox, sequence, packet);
    }

    /// Sends an answer to the last packet.
    pub(crate) async fn reply(&mut self, packet: &[u8]) -> Result<(), Error> {
        self.queue(self.inbox.sequence.wrapping_add(1), packet);
        self.flush().await
    }

    /// Sends the queued packets. If the future is dropped, the unsent part stays queued, so no packet is cut short.
    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        let failed = |error| error::from_io(&error);
        self.stream
            .write_all_buf(&mut self.outbox)
            .await
            .map_err(failed)?;
        self.stream.flush().await.map_err(failed)
    }

    pub(crate) async fn fill(&mut self) -> Result<(), Error> {
        self.inbox.fill(&mut self.stream).await
    }

    pub(crate) async fn next(&mut self) -> Result<Bytes, Error> {
        loop {
            match self.inbox.try_next() {
                Some(packet) => return Ok(packet),
                None => self.fill().await?,
            }
        }
    }

    /// Ends the connection. Errors are ignored.
    pub(crate) async fn shutdown(mut self) {
        drop(self.flush().await);
        drop(self.stream.shutdown().await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn packets_of_any_size_survive_framing() {
        let sizes = [
            0,
            300,
            MAX_FRAGMENT_BYTES - 1,
            1,
            MAX_FRAGMENT_BYTES,
            0,
            2 * MAX_FRAGMENT_BYTES + 7,
            2,
        ];
        let mut bytes = BytesMut::new();
        for (size, filler) in sizes.into_iter().zip(1..) {
            frame(&mut bytes, 254, &vec![filler; size]);
        }

        let mut inbox = Inbox::default();
        let mut stream = &bytes[..];
        for (size, filler) in sizes.into_iter().zip(1_u8..) {
            let packet = loop {
                match inbox.try_next() {
                    Some(packet) => break packet,
                    None => inbox.fill(&mut stream).await.unwrap(),
                }
            };
            assert!(packet == vec![filler; size], "{size}");
        }

        assert!(inbox.is_empty());
        assert!(inbox.fill(&mut stream).await.unwrap_err().is_transient());
    }
}
