//! Converts values between the stream's text and RowBinary. The server's text parser is not used, because it silently
//! wraps integers, rounds decimals and moves invalid dates.

mod decimal;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::Write as _;
use std::ops::Range;
use std::str::FromStr;

use chrono::{DateTime, NaiveDate};
use prost::encoding::{decode_varint, encode_varint};
use serde::{Deserialize, Serialize};
use towpath_copy::translation::to_hex;
use uuid::Uuid;

use crate::sql::{bytes_literal, literal};

/// A type without its nullability. The variants' names are part of the stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scalar {
    Bool,
    Int16,
    Int32,
    Int64,
    UInt8,
    UInt16,
    UInt32,
    UInt64,
    Float32,
    Float64,
    Decimal { precision: u8, scale: u8 },
    Date,
    Timestamp,
    Instant,
    Uuid,
    Text,
    Binary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColumnType {
    pub(crate) scalar: Scalar,
    pub(crate) is_nullable: bool,
}

impl ColumnType {
    /// Appends a value or NULL. Returns `None`, and leaves `out` unusable, if the type cannot hold it exactly.
    #[inline]
    pub(crate) fn encode(self, text: Option<&[u8]>, out: &mut Vec<u8>) -> Option<()> {
        if self.is_nullable {
            out.push(text.is_none().into());
        }
        match text {
            Some(text) => self.scalar.encode(text, out),
            None => self.is_nullable.then_some(()),
        }
    }

    /// Appends a value that no reader will see.
    pub(crate) fn encode_placeholder(self, out: &mut Vec<u8>) {
        if self.is_nullable {
            out.push(1);
        } else {
            out.resize(out.len() + self.scalar.width().unwrap_or(1), 0);
        }
    }

    /// Removes one value from `rest`, and returns its bytes or NULL. The outer `None` means that it is incomplete.
    pub(crate) fn split<'a>(self, rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
        if self.is_nullable && *rest.split_off_first()? != 0 {
            return Some(None);
        }
        let length = match self.scalar.width() {
            Some(width) => width,
            None => usize::try_from(decode_varint(rest).ok()?).ok()?,
        };
        rest.split_off(..length).map(Some)
    }
}

impl Scalar {
    pub(crate) const fn required(self) -> ColumnType {
        ColumnType {
            scalar: self,
            is_nullable: false,
        }
    }

    pub(crate) const fn nullable(self) -> ColumnType {
        ColumnType {
            scalar: self,
            is_nullable: true,
        }
    }

    pub(crate) fn is_time(self) -> bool {
        matches!(self, Self::Date | Self::Timestamp | Self::Instant)
    }

    /// The size of a value in bytes, or `None` if a length precedes it.
    fn width(self) -> Option<usize> {
        match self {
            Self::Bool | Self::UInt8 => Some(1),
            Self::Int16 | Self::UInt16 => Some(2),
            Self::Int32 | Self::UInt32 | Self::Float32 | Self::Date => Some(4),
            Self::Int64 | Self::UInt64 | Self::Float64 | Self::Timestamp | Self::Instant => Some(8),
            Self::Uuid => Some(16),
            Self::Decimal { precision, .. } => Some(decimal::width(precision)),
            Self::Text | Self::Binary => None,
        }
    }

    fn encode(self, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Bool => out.push(matches!(text, b"t" | b"f").then_some(text == b"t")?.into()),
            Self::Int16 => out.extend(parse::<i16>(text)?.to_le_bytes()),
            Self::Int32 => out.extend(parse::<i32>(text)?.to_le_bytes()),
            Self::Int64 => out.extend(parse::<i64>(text)?.to_le_bytes()),
            Self::UInt8 => out.push(parse(text)?),
            Self::UInt16 => out.extend(parse::<u16>(text)?.to_le_bytes()),
            Self::UInt32 => out.extend(parse::<u32>(text)?.to_le_bytes()),
            Self::UInt64 => out.extend(parse::<u64>(text)?.to_le_bytes()),
            Self::Float32 => out.extend(parse::<f32>(text)?.to_le_bytes()),
            Self::Float64 => out.extend(parse::<f64>(text)?.to_le_bytes()),
            Self::Decimal { precision, scale } => decimal::encode(text, precision, scale, out)?,
            Self::Date => out.extend(parse_date(text)?.to_epoch_days().to_le_bytes()),
            Self::Timestamp => out.extend(parse_micros(text)?.to_le_bytes()),
            Self::Instant => out.extend(parse_micros(text.strip_suffix(b"+00")?)?.to_le_bytes()),
            // A UUID is two little-endian halves, the high one first.
            Self::Uuid => out.extend(
                Uuid::try_parse_ascii(text)
                    .ok()?
                    .as_u128()
                    .rotate_left(64)
                    .to_le_bytes(),
            ),
            Self::Text => encode_string(text, out),
            Self::Binary => encode_hex(text, out)?,
        }
        Some(())
    }

    /// Appends the stream's text for a value from [`ColumnType::split`].
    pub(crate) fn decode(self, value: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let written = match self {
            Self::Bool => out.write_all(if value == [0] { b"f" } else { b"t" }),
            Self::Int16 => write!(out, "{}", i16::from_le_bytes(*value.first_chunk()?)),
            Self::Int32 => write!(out, "{}", i32::from_le_bytes(*value.first_chunk()?)),
            Self::Int64 => write!(out, "{}", i64::from_le_bytes(*value.first_chunk()?)),
            Self::UInt8 => write!(out, "{}", value.first()?),
            Self::UInt16 => write!(out, "{}", u16::from_le_bytes(*value.first_chunk()?)),
            Self::UInt32 => write!(out, "{}", u32::from_le_bytes(*value.first_chunk()?)),
            Self::UInt64 => write!(out, "{}", u64::from_le_bytes(*value.first_chunk()?)),
            Self::Float32 => write_float(f32::from_le_bytes(*value.first_chunk()?), out),
            Self::Float64 => write_float(f64::from_le_bytes(*value.first_chunk()?), out),
            Self::Decimal { scale, .. } => return decimal::decode(value, scale, out),
            Self::Date => {
                let days = i32::from_le_bytes(*value.first_chunk()?);
                write!(out, "{}", NaiveDate::from_epoch_days(days)?)
            }
            Self::Timestamp | Self::Instant => {
                let time = DateTime::from_timestamp_micros(i64::from_le_bytes(*value.first_chunk()?))?;
                write!(out, "{}", time.naive_utc()).ok()?;
                while time.timestamp_subsec_micros() != 0 && out.ends_with(b"0") {
                    out.pop();
                }
                out.write_all(if self == Self::Instant { b"+00" } else { b"" })
            }
            Self::Uuid => {
                let halves = u128::from_le_bytes(*value.first_chunk()?);
                write!(out, "{}", Uuid::from_u128(halves.rotate_left(64)))
            }
            Self::Text => out.write_all(value),
            Self::Binary => out.write_all(to_hex(value).as_bytes()),
        };
        written.ok()
    }

    /// Returns an SQL expression with exactly this value, or `None` if the type cannot hold it.
    pub(crate) fn to_sql(self, text: &[u8]) -> Option<String> {
        let mut encoded = Vec::new();
        self.encode(text, &mut encoded)?;
        let bytes = bytes_literal(self.required().split(&mut encoded.as_slice())??);
        Some(if self.width().is_none() {
            bytes
        } else if matches!(self, Self::Float32 | Self::Float64) {
            format!("reinterpretAs{self}({bytes})")
        } else {
            let text = str::from_utf8(text).ok()?.trim_end_matches("+00");
            format!("CAST({} AS {self})", literal(text))
        })
    }
}

/// Spells the type as `system.columns` does.
impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bool => "Bool",
            Self::Int16 => "Int16",
            Self::Int32 => "Int32",
            Self::Int64 => "Int64",
            Self::UInt8 => "UInt8",
            Self::UInt16 => "UInt16",
            Self::UInt32 => "UInt32",
            Self::UInt64 => "UInt64",
            Self::Float32 => "Float32",
            Self::Float64 => "Float64",
            Self::Decimal { precision, scale } => return write!(f, "Decimal({precision}, {scale})"),
            Self::Date => "Date32",
            Self::Timestamp | Self::Instant => "DateTime64(6, 'UTC')",
            Self::Uuid => "UUID",
            Self::Text | Self::Binary => "String",
        })
    }
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_nullable {
            return write!(f, "Nullable({})", self.scalar);
        }
        self.scalar.fmt(f)
    }
}

pub(crate) fn encode_string(bytes: &[u8], out: &mut Vec<u8>) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn encode_hex(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (pairs, []) = text.strip_prefix(br"\x")?.as_chunks::<2>() else {
        return None;
    };
    encode_varint(pairs.len() as u64, out);
    for pair in pairs {
        let [high, low] = pair.map(|digit| char::from(digit).to_digit(16));
        out.push(u8::try_from(high? * 16 + low?).ok()?);
    }
    Some(())
}

fn write_float(number: impl Into<f64> + fmt::Debug + Copy, out: &mut Vec<u8>) -> std::io::Result<()> {
    match number.into() {
        f64::INFINITY => out.write_all(b"Infinity"),
        f64::NEG_INFINITY => out.write_all(b"-Infinity"),
        _ => write!(out, "{number:?}"),
    }
}

fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Parses the digits in `range`, of which there must be at most nine.
fn digits(text: &[u8], range: Range<usize>) -> Option<u32> {
    let append = |number, digit: &u8| Some(number * 10 + char::from(*digit).to_digit(10)?);
    text.get(range)?.iter().try_fold(0, append)
}

fn parse_date(text: &[u8]) -> Option<NaiveDate> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text else {
        return None;
    };
    NaiveDate::from_ymd_opt(
        digits(text, 0..4)?.cast_signed(),
        digits(text, 5..7)?,
        digits(text, 8..10)?,
    )
}

/// Returns the microseconds since 1970.
fn parse_micros(text: &[u8]) -> Option<i64> {
    let (date, time @ [b' ', _, _, b':', _, _, b':', _, _, fraction @ ..]) = text.split_at_checked(10)?
    else {
        return None;
    };
    let micros = match fraction {
        [] => 0,
        [b'.', rest @ ..] => {
            let omitted = 6_u32.checked_sub(rest.len().try_into().ok()?)?;
            digits(rest, 0..rest.len())? * 10_u32.pow(omitted)
        }
        _ => return None,
    };
    let [hour, minute, second] = [1..3, 4..6, 7..9].map(|range| digits(time, range));
    let time = parse_date(date)?.and_hms_micro_opt(hour?, minute?, second?, micros)?;
    Some(time.and_utc().timestamp_micros())
}
