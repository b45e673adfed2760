//! Reads the fields of a packet or an event, with bounds checks.

/// Why a packet or an event cannot be decoded. The text completes "the event ...".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("is truncated")]
    Truncated,
    #[error("is longer than its fields")]
    TrailingBytes,
    #[error("has a wrong checksum")]
    Checksum,
    #[error("cannot be decompressed")]
    Compression,
    #[error("has an invalid {0}")]
    Invalid(&'static str),
    #[error("has the unknown {0} {1}")]
    Unknown(&'static str, u64),
    #[error("refers to the table id {0}, which no table map has defined")]
    UnmappedTable(u64),
}

/// The unread part of a packet. Integers are little-endian.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    towpath_database::cursor_methods!(DecodeError, from_le_bytes, u64);

    /// Reads an integer of at most 8 bytes.
    #[inline]
    pub(crate) fn uint(&mut self, width: u8) -> Result<u64, DecodeError> {
        let bytes = self.bytes(width.into())?.iter().rev();
        Ok(bytes.fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    #[inline]
    pub(crate) fn prefixed(&mut self, width: u8) -> Result<&'a [u8], DecodeError> {
        let length = self.uint(width)?;
        self.bytes(length)
    }

    /// Reads a length-encoded integer.
    #[inline]
    pub(crate) fn packed(&mut self) -> Result<u64, DecodeError> {
        match self.u8()? {
            small @ ..=250 => Ok(small.into()),
            252 => self.uint(2),
            253 => self.uint(3),
            254 => self.u64(),
            _ => Err(DecodeError::Invalid("length")),
        }
    }

    /// Reads a length-encoded string.
    #[inline]
    pub(crate) fn packed_bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.packed()?;
        self.bytes(length)
    }

    /// Reads an integer in the serialization format of MySQL 8.3. Its lowest bits count the bytes that follow the first.
    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        let first = self.0.first().ok_or(DecodeError::Truncated)?;
        match (1..=8_u8).find(|width| first >> (width - 1) & 1 == 0) {
            Some(width) => Ok(self.uint(width)? >> width),
            None => self.u8().and_then(|_| self.u64()),
        }
    }
}

/// Converts a name or a message, which the server sends in UTF-8.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
