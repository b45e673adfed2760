//! The character sets that every Java runtime supports.

use std::borrow::Cow;

use bytes::Bytes;
use bytestring::ByteString;

/// A supported character set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Charset {
    Utf8,
    Ascii,
    Latin1,
    /// UTF-16, written as big-endian with a byte order mark.
    Utf16,
    Utf16Be,
    Utf16Le,
}

impl Charset {
    /// Looks up a character set by its Java name or alias, ignoring case.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "UTF-8" | "UTF8" => Self::Utf8,
            "US-ASCII" | "ASCII" | "ISO646-US" => Self::Ascii,
            "ISO-8859-1" | "ISO8859_1" | "ISO8859-1" | "LATIN1" | "L1" => Self::Latin1,
            "UTF-16" | "UTF16" | "UTF_16" => Self::Utf16,
            "UTF-16BE" | "UTF_16BE" => Self::Utf16Be,
            "UTF-16LE" | "UTF_16LE" => Self::Utf16Le,
            _ => return None,
        })
    }

    /// Encodes text. A character that the character set cannot represent becomes `?`.
    pub(super) fn encode(self, text: ByteString) -> Bytes {
        let limited = |limit: u32| {
            text.chars()
                .map(|c| u8::try_from(u32::from(c)).ok().filter(|b| u32::from(*b) <= limit))
                .map(|b| b.unwrap_or(b'?'))
                .collect::<Vec<u8>>()
                .into()
        };
        match self {
            Self::Utf8 => text.into_bytes(),
            Self::Ascii => limited(0x7f),
            Self::Latin1 => limited(0xff),
            Self::Utf16 => std::iter::once(0xfeff)
                .chain(text.encode_utf16())
                .flat_map(u16::to_be_bytes)
                .collect(),
            Self::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        }
    }

    /// Decodes bytes, without copying where possible. Malformed input becomes U+FFFD.
    pub(super) fn decode(self, bytes: &Bytes) -> ByteString {
        match self {
            Self::Utf8 => {
                ByteString::try_from(bytes.clone()).unwrap_or_else(|_| match String::from_utf8_lossy(bytes) {
                    Cow::Borrowed(text) => text.into(),
                    Cow::Owned(text) => text.into(),
                })
            }
            Self::Ascii => bytes
                .iter()
                .map(|&b| {
                    if b.is_ascii() {
                        char::from(b)
                    } else {
                        char::REPLACEMENT_CHARACTER
                    }
                })
                .collect::<String>()
                .into(),
            Self::Latin1 => bytes.iter().map(|&b| char::from(b)).collect::<String>().into(),
            Self::Utf16 => match bytes.as_ref() {
                [0xff, 0xfe, rest @ ..] => String::from_utf16le_lossy(rest).into(),
                [0xfe, 0xff, rest @ ..] | rest => String::from_utf16be_lossy(rest).into(),
            },
            Self::Utf16Be => String::from_utf16be_lossy(bytes).into(),
            Self::Utf16Le => String::from_utf16le_lossy(bytes).into(),
        }
    }
}
