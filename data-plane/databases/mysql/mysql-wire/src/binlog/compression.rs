//! Decompresses MySQL's transactions (zstd), and MariaDB's events and columns (zlib).

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};
use flate2::{Decompress, FlushDecompress, Status};
use zstd::stream::raw::{Decoder, Operation};

use super::HEADER_BYTES;
use crate::cursor::{Cursor, DecodeError};
use crate::error::Error;

/// The number of bytes decompressed at a time. The buffer for a larger event grows in steps, so that a corrupt length
/// cannot cause a large allocation.
const STEP_BYTES: usize = 128 * 1024;

/// Returns the value in a cell of one of MariaDB's `COMPRESSED` columns.
pub fn decompress_column(cell: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    const WITHOUT_WRAPPER: u8 = 8;
    match cell {
        [] => Ok(Cow::Borrowed(cell)),
        [0, plain @ ..] => Ok(Cow::Borrowed(plain)),
        [header, ..] => inflate(cell, header & WITHOUT_WRAPPER == 0)
            .map(Cow::Owned)
            .map_err(|error| Error::permanent(format!("the value of a compressed column {error}"))),
    }
}

/// Decompresses MariaDB's format: a byte with the method and the width of the length, the big-endian length, and the data.
pub(super) fn inflate(packed: &[u8], has_wrapper: bool) -> Result<Vec<u8>, DecodeError> {
    const ZLIB: u8 = 8;
    let mut cursor = Cursor(packed);
    let header = cursor.u8()?;
    if header >> 4 != ZLIB || header & 7 > 4 {
        return Err(DecodeError::Unknown("compression header", header.into()));
    }

    let digits = cursor.bytes((header & 7).into())?.iter();
    let length = digits.fold(0, |length, byte| length << 8 | usize::from(*byte));

    let mut inflater = Decompress::new(has_wrapper);
    let mut plain = Vec::new();
    loop {
        // Reserve one byte more than announced, so that excess data can be detected.
        plain.reserve_exact((length - plain.len()).min(plain.len().max(STEP_BYTES)) + 1);
        let read = inflater.total_in();
        let written = plain.len();
        let status = inflater.decompress_vec(cursor.0, &mut plain, FlushDecompress::None);
        let status = status.map_err(|_| DecodeError::Compression)?;
        cursor.bytes(inflater.total_in() - read)?;

        if plain.len() > length {
            return Err(DecodeError::TrailingBytes);
        } else if status == Status::StreamEnd && plain.len() == length {
            return cursor.finish().map(|()| plain);
        } else if status == Status::StreamEnd || (inflater.total_in(), plain.len()) == (read, written) {
            return Err(DecodeError::Truncated);
        }
    }
}

/// The events of a compressed transaction that have not been returned yet.
#[derive(Default)]
pub(super) struct Payload {
    /// The zstd decoder. It is reused, because it holds a large window.
    decoder: Option<Decoder<'static>>,
    input: Bytes,
    has_frame_ended: bool,
    /// How many bytes the rest of `input` must yield.
    remaining: usize,
    output: BytesMut,
}

impl Payload {
    #[inline]
    pub(super) fn is_finished(&self) -> bool {
        self.remaining == 0 && self.output.is_empty()
    }

    pub(super) fn start(&mut self, body: &Bytes) -> Result<(), DecodeError> {
        const ZSTD: u64 = 0;
        const UNCOMPRESSED: u64 = 255;

        let mut cursor = Cursor(body);
        let mut size = 0;
        let mut method = ZSTD;
        let mut plain_size = 0;
        loop {
            let field = cursor.packed()?;
            if field == 0 {
                break;
            }
            let mut value = Cursor(cursor.packed_bytes()?);
            match field {
                1 => size = value.packed()?,
                2 => method = value.packed()?,
                3 => plain_size = value.packed()?,
                _ => {}
            }
        }

        let data = cursor.bytes(size)?;
        cursor.finish()?;
        match method {
            UNCOMPRESSED => {
                self.output = data.into();
                self.remaining = 0;
            }
            ZSTD => {
                match &mut self.decoder {
                    Some(decoder) => decoder.reinit().map_err(|_| DecodeError::Compression)?,
                    None => self.decoder = Some(Decoder::new().map_err(|_| DecodeError::Compression)?),
                }
                self.remaining = usize::try_from(plain_size).map_err(|_| DecodeError::Invalid("length"))?;
                self.input = body.slice_ref(data);
                self.has_frame_ended = false;
            }
            _ => return Err(DecodeError::Unknown("compression method", method)),
        }

        if self.is_finished() {
            Err(DecodeError::Truncated)
        } else {
            Ok(())
        }
    }

    /// Returns the next event. The last event commits the transaction, so it is returned only after checking that the
    /// payload ends with it.
    pub(super) fn next_event(&mut self) -> Result<Bytes, DecodeError> {
        loop {
            let mut header = Cursor(&self.output);
            let size = header
                .bytes(9)
                .and_then(|_| header.u32())
                .map_or(HEADER_BYTES, |size| size as usize);
            let held = self.output.len();
            match held.saturating_add(self.remaining).checked_sub(size) {
                None => return Err(DecodeError::Truncated),
                Some(_) if size < HEADER_BYTES => return Err(DecodeError::Invalid("length")),
                Some(_) if size > held => {
                    self.decompress((size - held).min(held.saturating_mul(3)).max(STEP_BYTES))?;
                }
                Some(1..HEADER_BYTES) => return Err(DecodeError::TrailingBytes),
                Some(_) => return Ok(self.output.split_to(size).freeze()),
            }
        }
    }

    /// Adds up to `wanted` bytes to the output. After the last byte, it checks that the input yields no more.
    fn decompress(&mut self, wanted: usize) -> Result<(), DecodeError> {
        let mut filled = self.output.len();
        let wanted = wanted.min(self.remaining);
        let mut output = BytesMut::zeroed(filled + wanted);
        output[..filled].copy_from_slice(&self.output);
        while filled < output.len() {
            filled += self.step(&mut output[filled..])?.ok_or(DecodeError::Truncated)?;
        }
        self.output = output;
        self.remaining -= wanted;

        if self.remaining > 0 {
            return Ok(());
        }
        loop {
            match self.step(&mut [0])? {
                Some(0) => {}
                Some(_) => return Err(DecodeError::TrailingBytes),
                None => return Cursor(&std::mem::take(&mut self.input)).finish(),
            }
        }
    }

    /// Returns the number of bytes written, or `None` if the decoder can make no progress.
    fn step(&mut self, output: &mut [u8]) -> Result<Option<usize>, DecodeError> {
        let Some(decoder) = self.decoder.as_mut().filter(|_| !self.has_frame_ended) else {
            return Ok(None);
        };
        let status = decoder
            .run_on_buffers(&self.input, output)
            .map_err(|_| DecodeError::Compression)?;
        self.input.advance(status.bytes_read);
        self.has_frame_ended = status.remaining == 0;
        Ok((status.bytes_read > 0 || status.bytes_written > 0).then_some(status.bytes_written))
    }
}
