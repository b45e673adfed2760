//! The settings that decide how column values are represented.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use bytes::Bytes;
use towpath_connect::{Type, Value};

use crate::Release;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueModes {
    pub release: Release,
    pub decimal: DecimalMode,
    pub time: TimeMode,
    pub binary: BinaryMode,
    /// The value of `unavailable.value.placeholder`, decoded if it has the prefix `hex:`.
    pub placeholder: Bytes,
    /// The value of `event.converting.failure.handling.mode`.
    pub on_conversion_failure: FailureMode,
    /// Whether `lossy.type.handling.mode` is `string`.
    pub keeps_lossy_as_text: bool,
}

/// The value of `decimal.handling.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalMode {
    Precise,
    Double,
    String,
}

/// The value of `time.precision.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeMode {
    Adaptive,
    AdaptiveTimeMicroseconds,
    Connect,
    IsoString,
    Microseconds,
    Nanoseconds,
}

/// The value of `binary.handling.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinaryMode {
    Bytes,
    Base64,
    Base64UrlSafe,
    Hex,
}

/// What to do with a value or an event that cannot be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    Fail,
    Warn,
    Skip,
}

impl BinaryMode {
    /// The schema type of binary data in this mode.
    pub fn kind(self) -> Type {
        if self == Self::Bytes {
            Type::Bytes
        } else {
            Type::String
        }
    }

    pub fn encode(self, bytes: Bytes) -> Value {
        match self {
            Self::Bytes => Value::Bytes(bytes),
            Self::Base64 => Value::string(STANDARD.encode(bytes)),
            Self::Base64UrlSafe => Value::string(URL_SAFE.encode(bytes)),
            Self::Hex => Value::string(hex(&bytes)),
        }
    }
}

pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(DIGITS[usize::from(digit)]))
        .collect()
}

/// The inverse of [`hex`].
pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let byte = |index: usize| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect()
}
