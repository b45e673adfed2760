//! One connection to the plugin host process. A frame has a length, a type and a payload. All futures are cancel-safe.

use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, timeout_at};

use crate::messages::{FromHost, ToHost};
use crate::process::Exit;
use crate::records::EditedRecord;

/// The frame type of a JSON message.
const JSON: u8 = b'J';
/// The frame type of binary records.
const RECORDS: u8 = b'R';
const HEADER_BYTES: usize = 5;
/// The maximum frame size. Larger frames are rejected as malformed.
const MAX_FRAME_BYTES: usize = 1 << 30;
const READ_BYTES: usize = 64 * 1024;
/// How long to wait for the exit status after a connection breaks. The status arrives slightly later.
pub(crate) const EXIT_STATUS_WAIT: Duration = Duration::from_secs(2);

/// Why a connection to the plugin host process failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("the connection to it has ended")]
    Ended,
    #[error("the connection to it broke: {0}")]
    Broken(#[from] io::Error),
    #[error("{0}")]
    Exited(String),
    #[error("it sent {0}")]
    Malformed(String),
}

/// A frame from the host. `Debug` omits records, to keep their contents out of logs and errors.
pub(crate) enum Frame {
    Message(FromHost),
    Records(Bytes),
}

impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message(message) => message.fmt(f),
            Self::Records(_) => f.write_str("Records"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Link {
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    incoming: BytesMut,
    outgoing: BytesMut,
    exit: Exit,
    broken_at: Option<Instant>,
}

impl Link {
    pub(crate) fn new(stream: UnixStream, exit: Exit) -> Self {
        let (reader, writer) = stream.into_split();
        Self {
            reader,
            writer,
            incoming: BytesMut::new(),
            outgoing: BytesMut::new(),
            exit,
            broken_at: None,
        }
    }

    /// Queues a message and writes as much as the socket accepts. The rest is written while waiting for the next frame.
    pub(crate) fn send(&mut self, message: &ToHost<'_>) {
        put_message(&mut self.outgoing, message);
        self.send_some();
    }

    /// Like [`Link::send`], but for a frame of records.
    pub(crate) fn send_records(&mut self, write: impl FnOnce(&mut BytesMut)) {
        put_records(&mut self.outgoing, write);
        self.send_some();
    }

    fn send_some(&mut self) {
        // Ignore write errors here, because `next` will hit them again.
        while let Ok(written @ 1..) = self.writer.try_write(&self.outgoing) {
            self.outgoing.advance(written);
            if self.outgoing.is_empty() {
                break;
            }
        }
    }

    /// Waits for the next frame.
    ///
    /// # Errors
    /// When the connection has ended or the frame is malformed.
    pub(crate) async fn next(&mut self) -> Result<Frame, LinkError> {
        match self.receive().await {
            Err(error @ (LinkError::Ended | LinkError::Broken(_))) => {
                let deadline = *self.broken_at.get_or_insert_with(Instant::now) + EXIT_STATUS_WAIT;
                let reason = timeout_at(deadline, self.exit.wait()).await;
                Err(reason.map_or(error, LinkError::Exited))
            }
            received => received,
        }
    }

    async fn receive(&mut self) -> Result<Frame, LinkError> {
        loop {
            if let Some(frame) = self.take_frame()? {
                return Ok(frame);
            }
            self.incoming.reserve(READ_BYTES);
            tokio::select! {
                written = self.writer.write_buf(&mut self.outgoing), if !self.outgoing.is_empty() => {
                    written?;
                }
                read = self.reader.read_buf(&mut self.incoming) => {
                    if read? == 0 {
                        return Err(LinkError::Ended);
                    }
                }
            }
        }
    }

    fn take_frame(&mut self) -> Result<Option<Frame>, LinkError> {
        let Some((length, kind)) = header(&self.incoming)? else {
            return Ok(None);
        };
        let missing = (HEADER_BYTES + length).saturating_sub(self.incoming.len());
        if missing > 0 {
            self.incoming.reserve(missing);
            return Ok(None);
        }
        self.incoming.advance(HEADER_BYTES);
        let content = self.incoming.split_to(length).freeze();
        frame(kind, content).map(Some)
    }
}

/// Sends a request on a blocking stream and reads the response.
///
/// # Errors
/// When no valid response arrives.
pub(crate) fn ask(
    stream: &mut (impl io::Read + io::Write),
    question: &ToHost<'_>,
) -> Result<Frame, LinkError> {
    let mut outgoing = BytesMut::new();
    put_message(&mut outgoing, question);
    stream.write_all(&outgoing)?;
    read(stream)
}

/// Reads the next frame from a blocking stream.
///
/// # Errors
/// When the connection has ended or the frame is malformed.
pub(crate) fn read(stream: &mut impl io::Read) -> Result<Frame, LinkError> {
    let mut fill = |buffer: &mut [u8]| {
        stream.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => LinkError::Ended,
            _ => LinkError::Broken(error),
        })
    };

    let mut head = [0; HEADER_BYTES];
    fill(&mut head)?;
    let (length, kind) = header(&head)?.ok_or(LinkError::Ended)?;
    let mut content = vec![0; length];
    fill(&mut content)?;
    frame(kind, content.into())
}

fn frame(kind: u8, content: Bytes) -> Result<Frame, LinkError> {
    match kind {
        JSON => message(&content).map(Frame::Message),
        RECORDS => Ok(Frame::Records(content)),
        other => Err(LinkError::Malformed(format!(
            "a frame of the unknown type {other}"
        ))),
    }
}

/// Returns the length and type of the frame that `bytes` begin with, or `None` if its header is incomplete.
fn header(bytes: &[u8]) -> Result<Option<(usize, u8)>, LinkError> {
    let Some(&[length @ .., kind]) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > MAX_FRAME_BYTES {
        return Err(LinkError::Malformed(format!("a frame of {length} bytes")));
    }
    Ok(Some((length, kind)))
}

/// Parses a JSON message. An error names only the message type, because the other fields may hold secrets.
fn message(content: &[u8]) -> Result<FromHost, LinkError> {
    let malformed = |what: &str| LinkError::Malformed(format!("a message {what}"));
    // Parse to a `Value` first: a tagged enum cannot deserialize arbitrary-precision numbers directly from text.
    let mut value: serde_json::Value =
        serde_json::from_slice(content).map_err(|_| malformed("that is not JSON"))?;
    let kind = value["type"].as_str().unwrap_or("none").to_owned();
    // Bypass the tagged enum, which cannot buffer integers of more than 64 bits.
    if kind == "applied" {
        let record = value.get_mut("record").map(serde_json::Value::take);
        let record = record.ok_or_else(|| malformed("of type `applied` without `record`"))?;
        return Ok(FromHost::Applied(EditedRecord(record)));
    }
    FromHost::deserialize(value).map_err(|_| malformed(&format!("of type `{kind}` that cannot be read")))
}

pub(crate) fn put_records(target: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let start = target.len();
    target.put_u32(0);
    target.put_u8(RECORDS);
    write(target);
    let length = u32::try_from(target.len() - start - HEADER_BYTES).unwrap_or(u32::MAX);
    target[start..start + size_of::<u32>()].copy_from_slice(&length.to_be_bytes());
}

pub(crate) fn put_message(target: &mut BytesMut, message: &ToHost<'_>) {
    let text = serde_json::to_vec(message).expect("messages have a JSON form");
    target.put_u32(u32::try_from(text.len()).unwrap_or(u32::MAX));
    target.put_u8(JSON);
    target.extend_from_slice(&text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pong_with_numbers_in_the_spelling_of_java_is_read() {
        for (text, expected) in [
            ("1.0E7", Some(1e7)),
            ("2.5E-4", Some(2.5e-4)),
            ("3", Some(3.0)),
            ("null", None),
        ] {
            let sample = format!(r#"{{"domain":"d","properties":{{}},"attribute":"a","value":{text}}}"#);
            let pong = format!(r#"{{"type":"pong","metrics":[],"mbeans":[{sample}]}}"#);
            let Ok(FromHost::Pong {
                mbeans: Some(samples),
                ..
            }) = message(pong.as_bytes())
            else {
                panic!("{pong} is rejected");
            };
            assert_eq!(samples[0].value, expected);
        }
    }
}
