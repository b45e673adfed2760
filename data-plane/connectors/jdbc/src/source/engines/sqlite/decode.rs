//! Converts SQLite row values to Connect values. SQLite does not enforce column types, so each value is checked. A
//! value that does not fit the declared type is an error and is never silently changed.

use bytes::Bytes;
use bytestring::ByteString;
use rusqlite::types::ValueRef;
use towpath_connect::{Decimal, Value};
use towpath_java_time::moment::{Civil, Moment, Wall};
use towpath_sql_client::error::FieldError;

use crate::decimal;
use crate::engines::sqlite::{EPOCH_JULIAN_DAY, MILLIS_PER_DAY, Precision};
use crate::source::number;
use crate::source::rows::Row;
use crate::source::temporal::Temporal;
use crate::source::types::Target;

pub(super) struct SqliteRow<'a, 'r> {
    row: &'a rusqlite::Row<'r>,
    precision: Precision,
}

impl<'a, 'r> SqliteRow<'a, 'r> {
    pub(super) fn new(row: &'a rusqlite::Row<'r>, precision: Precision) -> Self {
        Self { row, precision }
    }

    fn raw(&self, column: usize) -> Result<ValueRef<'a>, FieldError> {
        self.row
            .get_ref(column)
            .map_err(|_| FieldError::Unfit("nothing that can be read"))
    }
}

impl Row for SqliteRow<'_, '_> {
    fn moment(&self, column: usize, temporal: &Temporal) -> Result<Option<Moment>, FieldError> {
        moment(self.raw(column)?, temporal, self.precision)
    }

    fn value(&mut self, column: usize, target: &Target, temporal: &Temporal) -> Result<Value, FieldError> {
        let value = self.raw(column)?;
        if matches!(target, Target::Date | Target::Timestamp) {
            return match stamp(value, self.precision)? {
                None => Ok(Value::Null),
                Some(Stamp::Wall(wall)) => temporal.wall(wall, target),
                Some(Stamp::Moment(moment)) if *target == Target::Date => {
                    Ok(temporal.date(moment.seconds().div_euclid(86_400)))
                }
                Some(Stamp::Moment(moment)) => temporal.timestamp(moment),
            };
        }
        plain(value, target)
    }
}

fn plain(value: ValueRef<'_>, target: &Target) -> Result<Value, FieldError> {
    match (value, target) {
        (ValueRef::Null, _) => Ok(Value::Null),
        (ValueRef::Integer(number), Target::Text) => Ok(Value::string(number.to_string())),
        (ValueRef::Integer(number), _) => number::integer(number, target),
        (ValueRef::Real(number), Target::Float64) => Ok(Value::Float64(number)),
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a column REAL is a 32-bit float, as with the Java driver"
        )]
        (ValueRef::Real(number), Target::Float32) => Ok(Value::Float32(number as f32)),
        (ValueRef::Real(number), Target::Text) => Ok(Value::string(number.to_string())),
        (ValueRef::Real(number), _) => from_real(number, target),
        (ValueRef::Text(text), Target::Text) => {
            let text = std::str::from_utf8(text).map_err(|_| FieldError::Unfit("text that is not UTF-8"))?;
            Ok(Value::String(ByteString::from(text)))
        }
        (ValueRef::Text(bytes) | ValueRef::Blob(bytes), Target::Bytes) => {
            Ok(Value::Bytes(Bytes::copy_from_slice(bytes)))
        }
        (ValueRef::Text(text), _) => {
            let number =
                decimal::parse(text.trim_ascii()).ok_or(FieldError::Unfit("text that is not a number"))?;
            number::encode(number, target)
        }
        (ValueRef::Blob(_), _) => Err(FieldError::Unfit("bytes that are neither a number nor text")),
    }
}

/// Converts a REAL. It is rounded to the scale of a decimal column, and must be a whole number for an integer column.
fn from_real(number: f64, target: &Target) -> Result<Value, FieldError> {
    let text = match target {
        Target::Decimal { scale, .. } => {
            let digits = usize::try_from(*scale).unwrap_or_default();
            // Round the shortest decimal representation, so that 19.99 is not treated as 19.989999….
            rounded(&number.to_string(), digits)
        }
        _ => number.to_string(),
    };
    let number: Decimal = text.parse().map_err(|_| FieldError::Unfit("infinity or NaN"))?;
    number::encode(number, target)
}

/// Rounds a decimal string half up (away from zero).
fn rounded(text: &str, digits: usize) -> String {
    let Some((whole, fraction)) = text.split_once('.') else {
        return text.to_owned();
    };
    let Some((kept, cut)) = fraction.split_at_checked(digits) else {
        return text.to_owned();
    };
    let shortened = format!("{whole}.{kept}");
    if !cut.starts_with(|c: char| c >= '5') {
        return shortened;
    }
    let Ok(number) = shortened.trim_end_matches('.').parse::<Decimal>() else {
        return text.to_owned();
    };
    let step = if text.starts_with('-') { -1 } else { 1 };
    Decimal::new(number.unscaled() + step, number.scale()).to_string()
}

/// A time with or without a zone.
enum Stamp {
    Wall(Wall),
    Moment(Moment),
}

/// Converts a stored value to an instant.
pub(super) fn moment(
    value: ValueRef<'_>,
    temporal: &Temporal,
    precision: Precision,
) -> Result<Option<Moment>, FieldError> {
    Ok(stamp(value, precision)?.map(|stamp| match stamp {
        Stamp::Wall(wall) => temporal.zone.moment(wall),
        Stamp::Moment(moment) => moment,
    }))
}

fn stamp(value: ValueRef<'_>, precision: Precision) -> Result<Option<Stamp>, FieldError> {
    let unfit = FieldError::Unfit("a value that is not a date; use text such as `2024-02-29 12:30:00.123`");
    Ok(Some(match value {
        ValueRef::Null => return Ok(None),
        ValueRef::Integer(number) => Stamp::Moment(match precision {
            Precision::Seconds => Moment::new(number, 0),
            Precision::Millis => Moment::from_millis(number),
        }),
        ValueRef::Real(days) if days.is_finite() => {
            #[expect(
                clippy::cast_possible_truncation,
                reason = "a float becomes an integer by saturating"
            )]
            let millis = ((days - EPOCH_JULIAN_DAY) * MILLIS_PER_DAY).round() as i64;
            Stamp::Moment(Moment::from_millis(millis))
        }
        ValueRef::Text(text) => std::str::from_utf8(text).ok().and_then(parse).ok_or(unfit)?,
        ValueRef::Real(_) | ValueRef::Blob(_) => return Err(unfit),
    }))
}

/// Parses a date (`2024-02-29`), an optional time (` 12:30`, `T12:30:00` or `T12:30:00.123456`) and, after a time, an
/// optional zone (`Z` or `+02:00`).
fn parse(text: &str) -> Option<Stamp> {
    let text = text.trim();
    let (date, rest) = text.split_at_checked(10)?;
    let mut parts = date.split('-');
    let mut civil = Civil {
        year: digits(parts.next()?, 4)?.into(),
        month: digits(parts.next()?, 2).filter(|month| (1..=12).contains(month))?,
        day: digits(parts.next()?, 2).filter(|day| (1..=31).contains(day))?,
        hour: 0,
        minute: 0,
        second: 0,
        nanos: 0,
    };
    if parts.next().is_some() {
        return None;
    }
    if rest.is_empty() {
        return Some(Stamp::Wall(Wall::from_civil(&civil)));
    }

    let rest = rest.strip_prefix([' ', 'T', 't'])?;
    let zone_at = rest.find(['Z', 'z', '+', '-', ' ']).unwrap_or(rest.len());
    let (time, zone) = rest.split_at_checked(zone_at)?;
    parse_time(time, &mut civil)?;
    let wall = Wall::from_civil(&civil);
    match zone.trim() {
        "" => Some(Stamp::Wall(wall)),
        zone => {
            let zone = towpath_java_time::zone::Zone::parse(&zone.to_ascii_uppercase())?;
            Some(Stamp::Moment(zone.moment(wall)))
        }
    }
}

fn parse_time(time: &str, civil: &mut Civil) -> Option<()> {
    let mut parts = time.split(':');
    civil.hour = digits(parts.next()?, 2).filter(|hour| *hour < 24)?;
    civil.minute = digits(parts.next()?, 2).filter(|minute| *minute < 60)?;
    if let Some(seconds) = parts.next() {
        let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
        civil.second = digits(whole, 2).filter(|second| *second < 60)?;
        civil.nanos = nanos(fraction)?;
    }
    parts.next().is_none().then_some(())
}

fn digits(text: &str, count: usize) -> Option<u32> {
    let all_digits = text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    all_digits.then(|| text.parse().ok()).flatten()
}

/// Parses a fractional second as nanoseconds, truncating after nine digits.
fn nanos(fraction: &str) -> Option<u32> {
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let padded = format!("{fraction:0<9}");
    padded.get(..9)?.parse().ok()
}

#[cfg(test)]
mod tests;
