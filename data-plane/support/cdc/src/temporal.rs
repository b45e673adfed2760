//! Dates and times in the representations that `time.precision.mode` selects. Days count from 1970-01-01, and times are
//! in microseconds.

use bytestring::ByteString;
use towpath_connect::data::java_text::civil_from_days;
use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{SchemaBuilder, Type, Value};

use crate::modes::TimeMode;
use crate::schemas::time;

pub const SECOND: i64 = 1_000_000;
pub const DAY: i64 = 86_400 * SECOND;

/// How a date or time is represented. Dates count days in all of `Millis`, `Micros` and `Nanos`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
    /// Kafka Connect's own logical types.
    Connect,
    Iso,
}

impl Unit {
    /// The unit of a date, or of a timestamp with `digits` digits after the seconds.
    pub fn new(mode: TimeMode, digits: u16) -> Self {
        match mode {
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds if digits <= 3 => Self::Millis,
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds | TimeMode::Microseconds => Self::Micros,
            TimeMode::Nanoseconds => Self::Nanos,
            TimeMode::Connect => Self::Connect,
            TimeMode::IsoString => Self::Iso,
        }
    }

    /// The unit of a time without a date.
    pub fn for_time(mode: TimeMode, digits: u16) -> Self {
        match mode {
            TimeMode::AdaptiveTimeMicroseconds => Self::Micros,
            _ => Self::new(mode, digits),
        }
    }

    pub fn date_schema(self) -> SchemaBuilder {
        match self {
            Self::Connect => logical::date(),
            Self::Iso => time(Type::String, "IsoDate"),
            Self::Millis | Self::Micros | Self::Nanos => time(Type::Int32, "Date"),
        }
    }

    pub fn time_schema(self) -> SchemaBuilder {
        match self {
            Self::Connect => logical::time(),
            Self::Iso => time(Type::String, "IsoTime"),
            Self::Millis => time(Type::Int32, "Time"),
            Self::Micros => time(Type::Int64, "MicroTime"),
            Self::Nanos => time(Type::Int64, "NanoTime"),
        }
    }

    pub fn timestamp_schema(self) -> SchemaBuilder {
        match self {
            Self::Connect => logical::timestamp(),
            Self::Iso => time(Type::String, "IsoTimestamp"),
            Self::Millis => time(Type::Int64, "Timestamp"),
            Self::Micros => time(Type::Int64, "MicroTimestamp"),
            Self::Nanos => time(Type::Int64, "NanoTimestamp"),
        }
    }

    /// Returns `None` if the date is out of range.
    #[inline]
    pub fn date(self, days: i64) -> Option<Value> {
        let narrow = i32::try_from(days).ok();
        match self {
            Self::Iso => Some(iso(Some(days), None, 0)),
            Self::Connect => narrow.map(|_| Value::Instant(days * MILLIS_PER_DAY)),
            Self::Millis | Self::Micros | Self::Nanos => narrow.map(Value::Int32),
        }
    }

    /// Returns `None` if the time is out of range. `Connect` and `Iso` cover only 00:00 to 24:00.
    #[inline]
    pub fn time(self, micros: i64) -> Option<Value> {
        match self {
            Self::Millis => i32::try_from(micros / 1000).ok().map(Value::Int32),
            Self::Micros => Some(Value::Int64(micros)),
            Self::Nanos => micros.checked_mul(1000).map(Value::Int64),
            Self::Connect | Self::Iso if !(0..=DAY).contains(&micros) => None,
            Self::Connect => Some(Value::Instant(micros / 1000)),
            Self::Iso => Some(iso(None, Some(micros % DAY), 0)),
        }
    }

    /// Combines a day and a time of that day. Returns `None` if the result is out of range, except that `Micros`
    /// saturates.
    #[inline]
    pub fn timestamp(self, days: i64, micros: i64) -> Option<Value> {
        // Compute in `i128`, because the product can overflow `i64` although the sum does not.
        let total = |per_day: i64, of_day: i64| {
            i64::try_from(i128::from(days) * i128::from(per_day) + i128::from(of_day)).ok()
        };
        let millis = || total(MILLIS_PER_DAY, micros / 1000);
        let limit = if days < 0 { i64::MIN } else { i64::MAX };
        match self {
            Self::Micros => Some(Value::Int64(total(DAY, micros).unwrap_or(limit))),
            Self::Nanos => total(DAY * 1000, micros * 1000).map(Value::Int64),
            Self::Millis => millis().map(Value::Int64),
            Self::Connect => millis().map(Value::Instant),
            Self::Iso => Some(iso(Some(days), Some(micros), 0)),
        }
    }
}

/// Reads the parts of a date or time from the front of a text.
#[derive(Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl Reader<'_> {
    /// Skips `byte` if it is next, and returns whether it was.
    #[inline]
    pub fn skip(&mut self, byte: u8) -> bool {
        let rest = self.0.strip_prefix(&[byte]);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Reads between one and `limit` digits.
    #[inline]
    pub fn number(&mut self, limit: usize) -> Option<i64> {
        let mut number = 0;
        let mut count = 0;
        while let ([digit @ b'0'..=b'9', rest @ ..], true) = (self.0, count < limit) {
            number = number * 10 + i64::from(digit - b'0');
            count += 1;
            self.0 = rest;
        }
        (count > 0).then_some(number)
    }

    /// Reads a separator and two digits.
    #[inline]
    pub fn pair(&mut self, separator: u8) -> Option<u32> {
        match *self.0 {
            [first, tens @ b'0'..=b'9', ones @ b'0'..=b'9', ref rest @ ..] if first == separator => {
                self.0 = rest;
                Some(u32::from((tens - b'0') * 10 + (ones - b'0')))
            }
            _ => None,
        }
    }

    /// Reads `:SS` and an optional fraction, as microseconds.
    #[inline]
    pub fn seconds(&mut self) -> Option<i64> {
        let whole = i64::from(self.pair(b':')?) * SECOND;
        if !self.skip(b'.') {
            return Some(whole);
        }
        let before = self.0.len();
        let fraction = self.number(6)?;
        Some(whole + fraction * [SECOND, 100_000, 10_000, 1_000, 100, 10, 1].get(before - self.0.len())?)
    }
}

/// Formats a date, a time or both in UTC, as Java's ISO formatters do. The fraction of a second has `digits` digits, or
/// as many as it needs if `digits` is 0.
pub fn iso(days: Option<i64>, micros: Option<i64>, digits: usize) -> Value {
    let mut text = Ascii {
        bytes: [0; 40],
        len: 0,
    };

    if let Some(days) = days {
        let (year, month, day) = civil_from_days(days);
        match year {
            ..0 => text.push(b'-'),
            10_000.. => text.push(b'+'),
            _ => {}
        }
        let year = year.unsigned_abs();
        text.digits(year, year.max(1000).ilog10() as usize + 1);
        text.pair(b'-', month.unsigned_abs());
        text.pair(b'-', day.unsigned_abs());
    }

    if let Some(micros) = micros {
        let seconds = (micros / SECOND).unsigned_abs();
        let fraction = (micros % SECOND).unsigned_abs();
        if days.is_some() {
            text.push(b'T');
        }
        text.digits(seconds / 3600, 2);
        text.pair(b':', seconds / 60 % 60);
        text.pair(b':', seconds % 60);
        if digits > 0 || fraction > 0 {
            text.push(b'.');
            text.digits(fraction, 6);
            let zeros = || {
                text.bytes[..text.len]
                    .iter()
                    .rev()
                    .take_while(|&&digit| digit == b'0')
                    .count()
            };
            text.len -= if digits > 0 { 6 - digits.min(6) } else { zeros() };
        }
    }

    text.push(b'Z');
    // A vector without spare capacity becomes `Bytes` without a second allocation.
    ByteString::try_from(text.bytes[..text.len].to_vec()).map_or(Value::Null, Value::String)
}

/// A buffer that is large enough for a timestamp with a year of nine digits.
struct Ascii {
    bytes: [u8; 40],
    len: usize,
}

impl Ascii {
    #[inline]
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    #[inline]
    fn digits(&mut self, mut number: u64, width: usize) {
        for digit in self.bytes[self.len..self.len + width].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        self.len += width;
    }

    #[inline]
    fn pair(&mut self, separator: u8, number: u64) {
        self.push(separator);
        self.digits(number, 2);
    }
}
