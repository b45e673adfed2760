//! The streaming replication protocol: changes and keepalives from the server, status updates from the client.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use postgres_protocol::message::frontend;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::time::timeout;
use towpath_database::socket::Stream;

use crate::connection::CLOSE_TIMEOUT;
use crate::cursor::{Cursor, DecodeError};
use crate::error::{self, Error, Report};
use crate::inbox::{Frame, Inbox};
use crate::lsn::Lsn;
use crate::pgoutput::{self, Message, POSTGRES_EPOCH_MICROS};
use crate::transport::{self, Transport};

/// The length field of a status update: itself, a type byte, three positions, a time and a flag.
const STATUS_LENGTH: u32 = 4 + 1 + 3 * 8 + 8 + 1;

/// One message of the replication stream.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    /// `lsn` is zero for `Relation` and `Type`, and for a `Begin` that an `Origin` follows.
    Data { lsn: Lsn, message: Message },
    /// `wal_end` is the position up to which the server has processed the WAL.
    Keepalive { wal_end: Lsn, wants_reply: bool },
}

impl Received {
    /// Decodes the body of a `CopyData` message.
    ///
    /// # Errors
    /// A permanent error if the message is malformed or of an unknown type.
    #[inline]
    pub fn decode(mut body: Bytes) -> Result<Self, Error> {
        let mut cursor = Cursor(&body);
        let kind = cursor.u8()?;
        let lsn = Lsn(cursor.u64()?);

        match kind {
            b'w' => {
                let _wal_end_and_send_time = cursor.array::<16>()?;
                let header = body.len() - cursor.0.len();
                body.advance(header);
                match pgoutput::decode(body) {
                    Ok(message) => Ok(Self::Data { lsn, message }),
                    Err(error) => Err(undecodable(lsn, error)),
                }
            }
            b'k' => {
                let _send_time = cursor.u64()?;
                let wants_reply = cursor.u8()? != 0;
                Ok(Self::Keepalive {
                    wal_end: lsn,
                    wants_reply,
                })
            }
            other => Err(DecodeError::Unknown("replication message type", other).into()),
        }
    }
}

/// The size of the header of each data message: the type, two positions and the time.
const DATA_HEADER_BYTES: usize = 25;

#[cold]
fn undecodable(lsn: Lsn, error: DecodeError) -> Error {
    Error::permanent(format!(
        "the replication message at LSN {lsn} {error}; only version 1 of the `pgoutput` protocol in text format is \
         supported, so check the slot's plugin and `slot.stream.params`"
    ))
}

/// The receiving half of a replication connection.
pub struct ReplicationReader {
    stream: ReadHalf<Box<dyn Stream>>,
    inbox: Inbox,
    /// The error that ended the stream. Every later read returns it again, so that no caller can read past a lost
    /// change.
    failure: Option<Error>,
}

/// The positions that `pg_stat_replication` shows for a client. Only `flushed` moves the slot.
#[derive(Clone, Copy, Debug)]
pub struct StatusUpdate {
    pub received: Lsn,
    pub flushed: Lsn,
    pub applied: Lsn,
    pub wants_reply: bool,
}

/// The sending half of a replication connection.
pub struct StatusWriter {
    stream: WriteHalf<Box<dyn Stream>>,
    outbox: BytesMut,
}

pub(crate) fn split(transport: Transport) -> (ReplicationReader, StatusWriter) {
    let (reader, writer) = tokio::io::split(transport.stream);
    (
        ReplicationReader {
            stream: reader,
            inbox: transport.inbox,
            failure: None,
        },
        StatusWriter {
            stream: writer,
            outbox: transport.outbox,
        },
    )
}

impl ReplicationReader {
    /// Returns the next message from the buffer, without I/O. After `None`, call [`Self::fill`].
    #[inline]
    pub fn try_next(&mut self) -> Result<Option<Received>, Error> {
        loop {
            if let Some(error) = &self.failure {
                return Err(error.clone());
            }
            match self.inbox.try_next()? {
                // Skip a data message without content, which PostgreSQL 13 sends if it cannot find a transaction's
                // origin.
                Some(Frame { tag: b'd', body }) if body.len() == DATA_HEADER_BYTES && body[0] == b'w' => {}
                Some(Frame { tag: b'd', body }) => match Received::decode(body) {
                    Ok(received) => return Ok(Some(received)),
                    Err(error) => self.failure = Some(error),
                },
                Some(frame) => self.failure = end_of_stream(&frame),
                None => return Ok(None),
            }
        }
    }

    /// The size of the data that has been received but not yet decoded.
    pub fn buffered_bytes(&self) -> usize {
        self.inbox.buffered_bytes()
    }

    /// Waits for more data from the server. Cancel-safe.
    pub async fn fill(&mut self) -> Result<(), Error> {
        self.inbox.fill(&mut self.stream).await
    }

    /// Discards data until the server closes the connection, for at most 5 seconds. Call this after
    /// [`StatusWriter::close`]: the server has then applied the last status update and released the slot.
    pub async fn wait_closed(mut self) {
        let mut discarded = tokio::io::sink();
        drop(timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut self.stream, &mut discarded)).await);
    }
}

/// Returns the error, if any, that a message other than `CopyData` signals.
#[cold]
fn end_of_stream(frame: &Frame) -> Option<Error> {
    match frame.tag {
        b'E' => Some(
            Error::from(Report::parse(&frame.body)).with_context("PostgreSQL ended the replication stream"),
        ),
        b'c' | b'C' => Some(Error::transient(
            "PostgreSQL ended the replication stream, probably to shut down",
        )),
        b'N' => {
            Report::parse(&frame.body).log();
            None
        }
        b'S' => None,
        other => Some(error::unexpected(other)),
    }
}

impl StatusWriter {
    /// Reports progress. The server may discard the WAL before `confirmed`; zero leaves the slot where it is.
    /// `wants_reply` asks for a keepalive. Cancel-safe.
    pub async fn send(&mut self, received: Lsn, confirmed: Lsn, wants_reply: bool) -> Result<(), Error> {
        let update = StatusUpdate {
            received,
            flushed: confirmed,
            applied: confirmed,
            wants_reply,
        };
        self.send_all(&[update]).await
    }

    /// Sends the updates in one write. Cancel-safe.
    pub async fn send_all(&mut self, updates: &[StatusUpdate]) -> Result<(), Error> {
        let now = towpath_clock::now_ms().saturating_mul(1000);
        for update in updates {
            self.outbox.put_u8(b'd');
            self.outbox.put_u32(STATUS_LENGTH);
            self.outbox.put_u8(b'r');
            for position in [update.received, update.flushed, update.applied] {
                self.outbox.put_u64(position.0);
            }
            self.outbox.put_i64(now.saturating_sub(POSTGRES_EPOCH_MICROS));
            self.outbox.put_u8(update.wants_reply.into());
        }
        transport::flush(&mut self.stream, &mut self.outbox).await
    }

    /// Ends the session. Errors are ignored.
    pub async fn close(mut self) {
        frontend::terminate(&mut self.outbox);
        drop(
            timeout(
                CLOSE_TIMEOUT,
                transport::flush(&mut self.stream, &mut self.outbox),
            )
            .await,
        );
    }
}

impl fmt::Debug for ReplicationReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicationReader").finish_non_exhaustive()
    }
}

impl fmt::Debug for StatusWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatusWriter").finish_non_exhaustive()
    }
}
