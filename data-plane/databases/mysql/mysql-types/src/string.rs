//! Converts the types that become strings: text, labels, UUIDs and network addresses.

use std::borrow::Cow;
use std::net::Ipv4Addr;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_cdc::text::share;
use towpath_connect::Value;
use towpath_mysql_wire::Charset;
use uuid::Uuid;

use crate::number::little_endian;
use crate::{Parsed, ValueError};

/// How a column's text is encoded in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Encoding {
    Utf8,
    /// The character set `binary`, in which each byte becomes the character with that number.
    Binary,
    Other {
        /// `None` if the character set is not supported.
        charset: Option<Charset>,
        is_reversible: bool,
    },
}

impl Encoding {
    pub(crate) fn new(charset: Option<&str>) -> Self {
        match charset.unwrap_or("utf8").to_ascii_lowercase().as_str() {
            "utf8" | "utf8mb3" | "utf8mb4" => Self::Utf8,
            "binary" => Self::Binary,
            name => Self::Other {
                charset: Charset::named(name),
                is_reversible: matches!(name, "latin1" | "ascii" | "ucs2" | "utf16" | "utf16le" | "utf32"),
            },
        }
    }

    /// Whether converting the text to UTF-8 and back on the server yields the stored bytes.
    pub(crate) fn is_reversible(self) -> bool {
        matches!(
            self,
            Self::Utf8
                | Self::Other {
                    is_reversible: true,
                    ..
                }
        )
    }

    #[inline]
    pub(crate) fn decode(self, bytes: &[u8], buffer: &Bytes) -> Parsed {
        match self {
            Self::Utf8 => Ok(utf8(bytes, buffer)),
            Self::Binary => Ok(Value::string(
                bytes.iter().copied().map(char::from).collect::<String>(),
            )),
            Self::Other { charset, .. } => match charset.map(|charset| charset.decode(bytes)) {
                Some(Ok(Cow::Borrowed(text))) => Ok(utf8(text.as_bytes(), buffer)),
                Some(Ok(Cow::Owned(text))) => Ok(Value::string(text)),
                _ => Err(ValueError::Charset),
            },
        }
    }
}

/// Returns UTF-8 text as a slice of `buffer`. The servers accept surrogates in UTF-8; these are replaced with U+FFFD.
#[inline]
pub(crate) fn utf8(text: &[u8], buffer: &Bytes) -> Value {
    match ByteString::try_from(share(text, buffer)) {
        Ok(text) => Value::String(text),
        Err(_) => Value::string(String::from_utf8_lossy(text).into_owned()),
    }
}

/// Like [`utf8`], but a surrogate is an error.
#[inline]
pub(crate) fn exact_utf8(text: &[u8], buffer: &Bytes) -> Parsed {
    let text = ByteString::try_from(share(text, buffer));
    text.map(Value::String).map_err(|_| ValueError::InvalidText)
}

/// Returns the label of an `ENUM` value. Labels count from 1. Zero is the empty string, which the server stores for an
/// invalid label.
pub(crate) fn enum_label(labels: &[ByteString], bytes: &[u8]) -> Parsed {
    let Some(index) = little_endian(bytes)?.checked_sub(1) else {
        return Ok(Value::String(ByteString::new()));
    };
    let label = usize::try_from(index).ok().and_then(|index| labels.get(index));
    label.cloned().map(Value::String).ok_or(ValueError::UnknownLabel)
}

/// The inverse of [`enum_label`].
pub(crate) fn enum_number(labels: &[ByteString], text: &[u8]) -> Option<usize> {
    let position = labels.iter().position(|label| label.as_bytes() == text);
    position.map(|index| index + 1).or(text.is_empty().then_some(0))
}

pub(crate) fn set_labels(labels: &[ByteString], bytes: &[u8]) -> Parsed {
    let mut bits = little_endian(bytes)?;
    let mut text = String::new();
    while bits != 0 {
        let label = labels.get(bits.trailing_zeros() as usize);
        text.push_str(label.ok_or(ValueError::UnknownLabel)?);
        bits &= bits - 1;
        text.extend((bits != 0).then_some(','));
    }
    Ok(Value::string(text))
}

/// Restores the zeros that the log omits at the end of a value of fixed size.
fn padded<const SIZE: usize>(bytes: &[u8]) -> Parsed<[u8; SIZE]> {
    let mut padded = [0; SIZE];
    padded
        .get_mut(..bytes.len())
        .ok_or(ValueError::Malformed)?
        .copy_from_slice(bytes);
    Ok(padded)
}

pub(crate) fn uuid(bytes: &[u8]) -> Parsed {
    let uuid = Uuid::from_bytes(padded(bytes)?).hyphenated();
    Ok(Value::from(&*uuid.encode_lower(&mut Uuid::encode_buffer())))
}

pub(crate) fn inet4(bytes: &[u8]) -> Parsed {
    Ok(Value::string(Ipv4Addr::from(padded::<4>(bytes)?).to_string()))
}

/// Formats an address as MariaDB does. Unlike RFC 5952, it abbreviates a single zero group too, and writes the end of an
/// IPv4-compatible address with dots.
pub(crate) fn inet6(bytes: &[u8]) -> Parsed {
    let address = padded::<16>(bytes)?;
    let groups: Vec<u16> = address
        .as_chunks()
        .0
        .iter()
        .map(|&pair| u16::from_be_bytes(pair))
        .collect();

    let zeros_at = |start: usize| groups[start..].iter().take_while(|&&group| group == 0).count();
    // Iterate in reverse to find the first of the longest zero runs, because `max_by_key` returns the last of equal
    // elements.
    let start = (0..groups.len())
        .rev()
        .max_by_key(|&start| zeros_at(start))
        .unwrap_or(0);

    let joined = |groups: &[u16]| {
        groups
            .iter()
            .map(|group| format!("{group:x}"))
            .collect::<Vec<_>>()
            .join(":")
    };
    let [.., a, b, c, d] = address;
    Ok(Value::string(match (start, zeros_at(start)) {
        (_, 0) => joined(&groups),
        (0, 6) => format!("::{a}.{b}.{c}.{d}"),
        (0, 5) if groups[5] == 0xffff => format!("::ffff:{a}.{b}.{c}.{d}"),
        (_, zeros) => format!(
            "{}::{}",
            joined(&groups[..start]),
            joined(&groups[start + zeros..])
        ),
    }))
}
