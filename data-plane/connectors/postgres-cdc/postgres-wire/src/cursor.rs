//! Reads the fields of a protocol message, with bounds checks.

use std::fmt;

/// Why a message cannot be decoded. The text completes "the message ...".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    Truncated,
    TrailingBytes,
    NotUtf8,
    /// A type byte with an unknown value, and what the byte stands for.
    Unknown(&'static str, u8),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("is truncated"),
            Self::TrailingBytes => f.write_str("is longer than its fields"),
            Self::NotUtf8 => f.write_str("has a name that is not UTF-8"),
            Self::Unknown(what, byte) => {
                write!(
                    f,
                    "has the unknown {what} '{}' (0x{byte:02X})",
                    byte.escape_ascii()
                )
            }
        }
    }
}

/// The unread part of a message. Integers are big-endian.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (head, rest) = self.0.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(*head)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn bytes(&mut self, length: u32) -> Result<&'a [u8], DecodeError> {
        let (head, rest) = self
            .0
            .split_at_checked(length as usize)
            .ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(head)
    }

    /// Reads up to a zero byte, and skips that byte.
    pub(crate) fn terminated(&mut self) -> Result<&'a [u8], DecodeError> {
        let end = self.0.iter().position(|byte| *byte == 0);
        let (head, rest) = self.0.split_at(end.ok_or(DecodeError::Truncated)?);
        self.0 = &rest[1..];
        Ok(head)
    }

    pub(crate) fn str(&mut self) -> Result<&'a str, DecodeError> {
        str::from_utf8(self.terminated()?).map_err(|_| DecodeError::NotUtf8)
    }

    /// Checks that the whole message has been read.
    #[inline]
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::TrailingBytes)
        }
    }
}
