//! Parses dates, times and timestamps in the ISO date style. Like PostgreSQL, it uses the proleptic Gregorian calendar.

use towpath_connect::Value;
use towpath_connect::data::java_text::civil_from_days;
use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_java_time::moment::days_from_civil;

use super::{Parsed, narrow, owned_string};
use crate::ValueError;
use crate::mapping::{Infinities, Unit};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
/// Debezium's values for the infinite timestamps. They count milliseconds, and microseconds before 3.7.
const INFINITY: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY: i64 = -9_223_372_036_832_400_000;
/// Debezium's values for the infinite dates, in days.
const INFINITE_DATE: i64 = 2_146_033_979;
const LEGACY_INFINITE_DATE: i64 = -2_147_472_692;
const NEGATIVE_INFINITE_DATE: i64 = -2_147_472_691;

/// Reads the parts of a date or time from the front of a text.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl Reader<'_> {
    #[inline]
    fn skip(&mut self, byte: u8) -> bool {
        let rest = self.0.strip_prefix(&[byte]);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Reads between one and `limit` digits.
    #[inline]
    pub(super) fn number(&mut self, limit: usize) -> Option<i64> {
        let (mut number, mut count) = (0, 0);
        while let ([digit @ b'0'..=b'9', rest @ ..], true) = (self.0, count < limit) {
            (number, count, self.0) = (number * 10 + i64::from(digit - b'0'), count + 1, rest);
        }
        (count > 0).then_some(number)
    }

    /// Reads a separator and two digits.
    #[inline]
    pub(super) fn pair(&mut self, separator: u8) -> Option<u32> {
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
    pub(super) fn seconds(&mut self) -> Option<i64> {
        let whole = i64::from(self.pair(b':')?) * SECOND;
        if !self.skip(b'.') {
            return Some(whole);
        }
        let before = self.0.len();
        let fraction = self.number(6)?;
        Some(whole + fraction * [SECOND, 100_000, 10_000, 1_000, 100, 10, 1].get(before - self.0.len())?)
    }

    /// Reads a time of day up to 24:00:00, as microseconds.
    #[inline]
    fn time(&mut self) -> Option<i64> {
        let minutes = self.number(2)? * 60 + i64::from(self.pair(b':')?);
        Some(minutes * 60 * SECOND + self.seconds()?).filter(|&micros| micros <= DAY)
    }

    /// Reads a UTC offset, as microseconds. It is zero if there is none.
    #[inline]
    fn offset(&mut self) -> i64 {
        let (sign, hours) = match (self.pair(b'+'), self.pair(b'-')) {
            (Some(hours), _) => (1, hours),
            (_, Some(hours)) => (-1, hours),
            _ => return 0,
        };
        let minutes = hours * 60 + self.pair(b':').unwrap_or(0);
        sign * i64::from(minutes * 60 + self.pair(b':').unwrap_or(0)) * SECOND
    }
}

/// Parses a date with an optional time and offset, into days since 1970 and microseconds of the day in UTC.
#[inline]
fn moment(text: &[u8]) -> Option<(i64, i64)> {
    let before_era = text.strip_suffix(b" BC");
    let mut reader = Reader(before_era.unwrap_or(text));
    let (year, month, day) = (reader.number(7)?, reader.pair(b'-')?, reader.pair(b'-')?);
    let days = days_from_civil(if before_era.is_some() { 1 - year } else { year }, month, day);
    let micros = if reader.skip(b' ') {
        reader.time()? - reader.offset()
    } else {
        0
    };
    let is_valid = reader.0.is_empty() && (1..=12).contains(&month) && (1..=31).contains(&day);
    is_valid.then(|| (days + micros.div_euclid(DAY), micros.rem_euclid(DAY)))
}

pub(super) fn date(unit: Unit, infinities: Infinities, text: &[u8]) -> Parsed {
    let days = match text {
        b"infinity" if infinities == Infinities::Legacy => LEGACY_INFINITE_DATE,
        b"infinity" => INFINITE_DATE,
        b"-infinity" => NEGATIVE_INFINITE_DATE,
        _ => moment(text).ok_or(ValueError::Malformed)?.0,
    };
    match unit {
        Unit::Iso => iso(Some(days), None, 0),
        Unit::Connect => narrow::<i32>(days).map(|_| Value::Instant(days * MILLIS_PER_DAY)),
        Unit::Millis | Unit::Micros | Unit::Nanos => narrow(days).map(Value::Int32),
    }
}

pub(super) fn time(unit: Unit, text: &[u8]) -> Parsed {
    let mut reader = Reader(text);
    let micros = reader.time().filter(|_| reader.0.is_empty());
    let micros = micros.ok_or(ValueError::Malformed)?;
    match unit {
        Unit::Millis => narrow(micros / 1000).map(Value::Int32),
        Unit::Micros => Ok(Value::Int64(micros)),
        Unit::Nanos => Ok(Value::Int64(micros * 1000)),
        Unit::Connect => Ok(Value::Instant(micros / 1000)),
        Unit::Iso => iso(None, Some(micros % DAY), 0),
    }
}

pub(super) fn zoned_time(text: &[u8]) -> Parsed {
    let mut reader = Reader(text);
    let (micros, offset) = (reader.time(), reader.offset());
    match micros.filter(|_| reader.0.is_empty()) {
        Some(DAY) if offset == 0 => iso(None, Some(DAY), 0),
        Some(micros) => iso(None, Some((micros - offset).rem_euclid(DAY)), 0),
        None => Err(ValueError::Malformed),
    }
}

pub(super) fn timestamp(unit: Unit, infinities: Infinities, text: &[u8]) -> Parsed {
    let split = |sentinel: i64| match infinities {
        Infinities::Current => (
            sentinel.div_euclid(MILLIS_PER_DAY),
            sentinel.rem_euclid(MILLIS_PER_DAY) * 1000,
        ),
        Infinities::Legacy => (sentinel.div_euclid(DAY), sentinel.rem_euclid(DAY)),
    };
    let (days, micros) = match (text, unit) {
        (b"infinity", Unit::Nanos) => return Ok(Value::Int64(i64::MAX)),
        (b"-infinity", Unit::Nanos) => return Ok(Value::Int64(i64::MIN)),
        (b"infinity", _) => split(INFINITY),
        (b"-infinity", _) => split(NEGATIVE_INFINITY),
        _ => moment(text).ok_or(ValueError::Malformed)?,
    };
    // The product can be out of range although the sum is not.
    let total = |per_day: i64, of_day: i64| {
        i64::try_from(i128::from(days) * i128::from(per_day) + i128::from(of_day))
    };
    let millis = || total(MILLIS_PER_DAY, micros / 1000);
    let value = match unit {
        // Saturates for the infinities, and for the last 30 of the years that PostgreSQL supports.
        Unit::Micros => Ok(Value::Int64(total(DAY, micros).unwrap_or(if days < 0 {
            i64::MIN
        } else {
            i64::MAX
        }))),
        Unit::Nanos => total(DAY * 1000, micros * 1000).map(Value::Int64),
        Unit::Millis => millis().map(Value::Int64),
        Unit::Connect => millis().map(Value::Instant),
        Unit::Iso => return iso(Some(days), Some(micros), 0),
    };
    value.map_err(|_| ValueError::TimestampOverflow)
}

pub(super) fn zoned_timestamp(digits: usize, text: &[u8]) -> Parsed {
    if matches!(text, b"infinity" | b"-infinity") {
        return owned_string(text.to_vec());
    }
    let (days, micros) = moment(text).ok_or(ValueError::Malformed)?;
    iso(Some(days), Some(micros), digits)
}

/// Formats a date, a time or both in UTC, as Java's ISO formatters do. The fraction of a second has `digits` digits, or
/// as many as it needs if `digits` is 0.
fn iso(days: Option<i64>, micros: Option<i64>, digits: usize) -> Parsed {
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
        let (seconds, fraction) = ((micros / SECOND).unsigned_abs(), (micros % SECOND).unsigned_abs());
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
    owned_string(text.bytes[..text.len].to_vec())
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
