//! Converts dates and times. Like the servers, it uses the proleptic Gregorian calendar. Times are in microseconds.

use towpath_cdc::temporal::{DAY, Reader, SECOND, Unit, iso};
use towpath_connect::Value;
use towpath_connect::data::java_text::civil_from_days;
use towpath_java_time::moment::days_from_civil;
use towpath_mysql_wire::column_type::{
    DATE, DATETIME, DATETIME2, NEWDATE, TIME, TIME2, TIMESTAMP, TIMESTAMP2,
};

use crate::mapping::Kind;
use crate::number::{big_endian, little_endian, logged_integer, parse_integer};
use crate::{Parsed, ValueError};

/// The value that Debezium emits for the year 0000 when it reads the binlog. No other `YEAR` can have this value.
pub(crate) const ZERO_YEAR: i64 = 1900;

/// A date and a time of day as the server stores them. The date need not exist.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Civil {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
    pub(crate) micros: i64,
}

impl Civil {
    #[inline]
    pub(crate) fn from_log(logged: u8, bytes: &[u8]) -> Parsed<Self> {
        match (logged, bytes.len()) {
            (DATETIME2, 5..=8) => {
                let (whole, fraction) = bytes.split_at(5);
                let micros = big_endian(fraction) * fraction_unit(fraction.len());
                Ok(Self::unpack(big_endian(whole) & !(1 << 39), micros))
            }
            (DATE | NEWDATE, 3) => {
                let packed = logged_integer(bytes, true)?;
                Ok(Self {
                    year: packed >> 9,
                    month: packed >> 5 & 15,
                    day: packed & 31,
                    micros: 0,
                })
            }
            // The format before MySQL 5.6 is the decimal number YYYYMMDDhhmmss.
            (DATETIME, 8) => {
                let number = logged_integer(bytes, true)?;
                let date = number / 1_000_000;
                let micros = decimal_clock(number % 1_000_000);
                Ok(Self {
                    year: date / 10_000,
                    month: date / 100 % 100,
                    day: date % 100,
                    micros,
                })
            }
            _ => Err(ValueError::Malformed),
        }
    }

    /// Converts the microseconds of a `TIMESTAMP` to UTC. The server stores the zero date as 0.
    pub(crate) fn from_timestamp(micros: i64) -> Self {
        if micros == 0 {
            return Self::unpack(0, 0);
        }
        let (year, month, day) = civil_from_days(micros.div_euclid(DAY));
        Self {
            year,
            month,
            day,
            micros: micros.rem_euclid(DAY),
        }
    }

    /// Unpacks the bit fields of a `DATETIME`. Binary JSON uses the same layout.
    #[inline]
    pub(crate) fn unpack(packed: i64, fraction: i64) -> Self {
        let months = packed >> 22;
        Self {
            year: months / 13,
            month: months % 13,
            day: packed >> 17 & 31,
            micros: packed_clock(packed & 0x1_ffff) + fraction,
        }
    }

    /// Parses `YYYY-MM-DD`, optionally followed by a time.
    #[inline]
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut reader = Reader(text);
        let year = reader.number(4)?;
        let month = reader.pair(b'-')?.into();
        let day = reader.pair(b'-')?.into();
        let micros = if reader.skip(b' ') {
            parse_time(reader.0)?
        } else {
            reader.0.is_empty().then_some(0)?
        };
        Some(Self {
            year,
            month,
            day,
            micros,
        })
    }

    /// The server's text of a `DATE`, or of a `DATETIME` with `digits` digits after the seconds.
    pub(crate) fn text(self, digits: Option<u8>) -> Value {
        let Self {
            year,
            month,
            day,
            micros,
        } = self;
        let time = digits.map(|digits| format!(" {}", clock_text(micros, digits)));
        Value::string(format!(
            "{year:04}-{month:02}-{day:02}{}",
            time.unwrap_or_default()
        ))
    }

    /// Whether this is `0000-00-00 00:00:00`.
    pub(crate) fn is_zero(self) -> bool {
        self.year + self.month + self.day + self.micros == 0
    }

    /// The days since 1970, or `None` if the month or the day is zero.
    #[inline]
    pub(crate) fn days(self, adjusts_years: bool) -> Parsed<Option<i64>> {
        if self.month == 0 || self.day == 0 {
            return Ok(None);
        }
        let year = if adjusts_years {
            four_digit_year(self.year)
        } else {
            self.year
        };
        let (Ok(month @ 1..=12), Ok(day)) = (u32::try_from(self.month), u32::try_from(self.day)) else {
            return Err(ValueError::InvalidDate);
        };
        let days = days_from_civil(year, month, day);
        let is_in_month = day <= 28 || days < days_from_civil(year, month + 1, 1);
        if is_in_month && (0..=9999).contains(&year) && (0..DAY).contains(&self.micros) {
            Ok(Some(days))
        } else {
            Err(ValueError::InvalidDate)
        }
    }
}

/// Moves the years 0 to 99 into the range from 1970 to 2069.
#[inline]
pub(crate) fn four_digit_year(year: i64) -> i64 {
    match year {
        0..70 => year + 2000,
        70..100 => year + 1900,
        _ => year,
    }
}

/// The microseconds that one step of a stored fraction stands for. Each byte adds two digits.
#[inline]
fn fraction_unit(size: usize) -> i64 {
    match size {
        1 => 10_000,
        2 => 100,
        _ => 1,
    }
}

/// Converts hours, minutes and seconds that are packed into bit fields.
#[inline]
pub(crate) fn packed_clock(packed: i64) -> i64 {
    ((packed >> 12 & 0x3ff) * 3600 + (packed >> 6 & 63) * 60 + (packed & 63)) * SECOND
}

/// Converts the decimal number hhmmss, which may be negative.
fn decimal_clock(number: i64) -> i64 {
    (number / 10_000 * 3600 + number / 100 % 100 * 60 + number % 100) * SECOND
}

#[inline]
pub(crate) fn logged_time(logged: u8, bytes: &[u8]) -> Parsed<i64> {
    match (logged, bytes.len()) {
        (TIME2, size @ 3..=6) => {
            // The whole cell is one number, with an offset that makes it unsigned.
            let signed = big_endian(bytes) - (1 << (8 * size - 1));
            let magnitude = signed.abs();
            let fraction_bits = 8 * (size - 3);
            let fraction = (magnitude & ((1 << fraction_bits) - 1)) * fraction_unit(size - 3);
            Ok(signed.signum() * (packed_clock(magnitude >> fraction_bits) + fraction))
        }
        (TIME, 3) => logged_integer(bytes, false).map(decimal_clock),
        _ => Err(ValueError::Malformed),
    }
}

/// Parses `[-]h:mm[:ss[.ffffff]]` with up to three digits for the hours.
#[inline]
pub(crate) fn parse_time(text: &[u8]) -> Option<i64> {
    let mut reader = Reader(text);
    let sign = if reader.skip(b'-') { -1 } else { 1 };
    let minutes = reader.number(3)? * 60 + i64::from(reader.pair(b':')?);
    let seconds = if reader.0.is_empty() { 0 } else { reader.seconds()? };
    reader
        .0
        .is_empty()
        .then_some(sign * (minutes * 60 * SECOND + seconds))
}

#[inline]
pub(crate) fn time(unit: Unit, micros: i64) -> Parsed {
    unit.time(micros).ok_or(ValueError::NotTimeOfDay)
}

/// Formats a `TIME` as the server does, with `digits` digits after the seconds.
pub(crate) fn time_text(micros: i64, digits: u8) -> Value {
    Value::string(clock_text(micros, digits))
}

fn clock_text(micros: i64, digits: u8) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let seconds = micros.abs() / SECOND;
    let fraction = micros.abs() % SECOND;
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    let mut text = format!("{sign}{hours:02}:{minutes:02}:{:02}.{fraction:06}", seconds % 60);
    let unused = if digits == 0 {
        7
    } else {
        6_u8.saturating_sub(digits)
    };
    text.truncate(text.len() - usize::from(unused));
    text
}

/// Returns the microseconds since 1970.
#[inline]
pub(crate) fn logged_timestamp(logged: u8, bytes: &[u8]) -> Parsed<i64> {
    match (logged, bytes.len()) {
        (TIMESTAMP2, 4..=7) => {
            let (seconds, fraction) = bytes.split_at(4);
            Ok(big_endian(seconds) * SECOND + big_endian(fraction) * fraction_unit(fraction.len()))
        }
        (TIMESTAMP, 4) => Ok(little_endian(bytes)?.cast_signed() * SECOND),
        _ => Err(ValueError::Malformed),
    }
}

/// Formats microseconds since 1970 with `digits` digits after the seconds.
#[inline]
pub(crate) fn zoned(micros: i64, digits: u8) -> Value {
    iso(
        Some(micros.div_euclid(DAY)),
        Some(micros.rem_euclid(DAY)),
        digits.into(),
    )
}

/// The value of a `DATE`, `DATETIME` or `TIMESTAMP`. As in Debezium's snapshots, the fraction of a `TIMESTAMP` has no
/// trailing zeros.
#[inline]
pub(crate) fn on_day(kind: &Kind, days: i64, micros: i64) -> Parsed {
    match kind {
        Kind::Date(unit) => unit.date(days).ok_or(ValueError::OutOfRange),
        Kind::DateTime(unit) => unit.timestamp(days, micros).ok_or(ValueError::TimestampOverflow),
        _ => Ok(iso(Some(days), Some(micros), 0)),
    }
}

/// Whether a date must be written in SQL as the number `YYYYMMDD[hhmmss]`. This applies to dates that do not exist,
/// because MySQL's default `sql_mode` refuses to compare with their text. Nonzero dates before the year 1000 are
/// excluded, because their number could be read as `YYMMDD`.
pub(crate) fn needs_number(text: &[u8]) -> bool {
    Civil::parse(text).is_some_and(|civil| {
        civil.is_zero() || civil.year >= 1000 && !matches!(civil.days(false), Ok(Some(_)))
    })
}

pub(crate) fn year(year: i64) -> Parsed {
    i32::try_from(year)
        .map(Value::Int32)
        .map_err(|_| ValueError::OutOfRange)
}

pub(crate) fn logged_year(bytes: &[u8]) -> Parsed {
    match *bytes {
        [offset] => year(ZERO_YEAR + i64::from(offset)),
        _ => Err(ValueError::Malformed),
    }
}

/// Parses a `YEAR` other than 0000, or MariaDB's `YEAR(2)`.
pub(crate) fn parse_year(text: &[u8]) -> Parsed {
    year(four_digit_year(parse_integer(text)?))
}
