//! Reads the fields of a protocol message, with bounds checks.

/// Why a message cannot be decoded. The text completes "the message ...".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("is truncated")]
    Truncated,
    #[error("is longer than its fields")]
    TrailingBytes,
    #[error("has a name that is not UTF-8")]
    NotUtf8,
    /// A type byte with an unknown value, and what the byte stands for.
    #[error("has the unknown {0} '{letter}' (0x{1:02X})", letter = .1.escape_ascii())]
    Unknown(&'static str, u8),
}

/// The unread part of a message. Integers are big-endian.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    towpath_database::cursor_methods!(DecodeError, from_be_bytes, u32);

    pub(crate) fn str(&mut self) -> Result<&'a str, DecodeError> {
        str::from_utf8(self.terminated()?).map_err(|_| DecodeError::NotUtf8)
    }
}
