//! Parses dates, times and timestamps in the ISO date style. Like PostgreSQL, it uses the proleptic Gregorian calendar.

use towpath_cdc::temporal::{DAY, Reader, SECOND, Unit, iso};
use towpath_connect::Value;
use towpath_connect::data::logical::MILLIS_PER_DAY;
use towpath_java_time::moment::days_from_civil;

use super::{Parsed, owned_string};
use crate::ValueError;
use crate::mapping::Infinities;

/// Debezium's values for the infinite timestamps. The unit is milliseconds from Debezium 3.7 on, and microseconds
/// before.
const INFINITY: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY: i64 = -9_223_372_036_832_400_000;
/// Debezium's values for the infinite dates, in days.
const INFINITE_DATE: i64 = 2_146_033_979;
const LEGACY_INFINITE_DATE: i64 = -2_147_472_692;
const NEGATIVE_INFINITE_DATE: i64 = -2_147_472_691;

/// Reads a time of day up to 24:00:00, as microseconds.
#[inline]
fn time_of_day(reader: &mut Reader<'_>) -> Option<i64> {
    let minutes = reader.number(2)? * 60 + i64::from(reader.pair(b':')?);
    Some(minutes * 60 * SECOND + reader.seconds()?).filter(|&micros| micros <= DAY)
}

/// Reads a UTC offset, as microseconds. It is zero if there is none.
#[inline]
fn offset(reader: &mut Reader<'_>) -> i64 {
    let (sign, hours) = match (reader.pair(b'+'), reader.pair(b'-')) {
        (Some(hours), _) => (1, hours),
        (_, Some(hours)) => (-1, hours),
        _ => return 0,
    };
    let minutes = hours * 60 + reader.pair(b':').unwrap_or(0);
    sign * i64::from(minutes * 60 + reader.pair(b':').unwrap_or(0)) * SECOND
}

/// Parses a date with an optional time and offset, into days since 1970 and microseconds of the day in UTC.
#[inline]
fn moment(text: &[u8]) -> Option<(i64, i64)> {
    let before_era = text.strip_suffix(b" BC");
    let mut reader = Reader(before_era.unwrap_or(text));
    let year = reader.number(7)?;
    let month = reader.pair(b'-')?;
    let day = reader.pair(b'-')?;
    let days = days_from_civil(if before_era.is_some() { 1 - year } else { year }, month, day);
    let micros = if reader.skip(b' ') {
        time_of_day(&mut reader)? - offset(&mut reader)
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
    unit.date(days).ok_or(ValueError::OutOfRange)
}

pub(super) fn time(unit: Unit, text: &[u8]) -> Parsed {
    let mut reader = Reader(text);
    let micros = time_of_day(&mut reader).filter(|_| reader.0.is_empty());
    let micros = micros.ok_or(ValueError::Malformed)?;
    unit.time(micros).ok_or(ValueError::OutOfRange)
}

pub(super) fn zoned_time(text: &[u8]) -> Parsed {
    let mut reader = Reader(text);
    let micros = time_of_day(&mut reader);
    let offset = offset(&mut reader);
    match micros.filter(|_| reader.0.is_empty()) {
        Some(DAY) if offset == 0 => Ok(iso(None, Some(DAY), 0)),
        Some(micros) => Ok(iso(None, Some((micros - offset).rem_euclid(DAY)), 0)),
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
    unit.timestamp(days, micros).ok_or(ValueError::TimestampOverflow)
}

pub(super) fn zoned_timestamp(digits: usize, text: &[u8]) -> Parsed {
    if matches!(text, b"infinity" | b"-infinity") {
        return owned_string(text.to_vec());
    }
    let (days, micros) = moment(text).ok_or(ValueError::Malformed)?;
    Ok(iso(Some(days), Some(micros), digits))
}
