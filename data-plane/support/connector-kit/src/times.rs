//! Reads a value as the date or time that its schema declares.

use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{Schema, Value};
use towpath_java_time::moment::{Moment, NANOS_PER_SECOND, SECONDS_PER_DAY, Wall, days_from_civil};

/// The unit of a number that counts time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    /// Returns the instant that is `count` units after 1970.
    #[inline]
    pub fn moment(self, count: i64) -> Moment {
        match self {
            Self::Millis => Moment::from_millis(count),
            Self::Micros => Moment::from_micros(count),
            Self::Nanos => Moment::new(0, count),
        }
    }
}

/// A temporal logical type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Temporal {
    /// Days since 1970.
    Date,
    /// Time since midnight.
    TimeOfDay(Unit),
    /// A date and time without a zone, counted from 1970 as if it were in UTC.
    Local(Unit),
    /// Time since 1970.
    Instant(Unit),
    /// Text such as `2024-02-29Z`. In the three ISO types, the `Z` is only a suffix: their columns have no zone.
    IsoDate,
    /// Text such as `23:59:58.5Z`.
    IsoTime,
    /// Text such as `2024-02-29T23:59:58.5Z`.
    IsoLocal,
    /// Text such as `2024-02-29T23:59:58.5+01:00`.
    Zoned,
    /// A duration or a year, which has no [`Time`].
    Other,
}

/// The meaning of a temporal value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// Days since 1970.
    Date(i64),
    /// Nanoseconds since midnight. MySQL's `TIME` can be negative, or longer than a day.
    OfDay(i64),
    Local(Wall),
    Instant(Moment),
}

impl Temporal {
    /// Recognizes the logical types of Connect and Debezium.
    pub fn from_schema(schema: &Schema) -> Option<Self> {
        Some(match schema.name()? {
            logical::DATE => Self::Date,
            logical::TIME => Self::TimeOfDay(Unit::Millis),
            logical::TIMESTAMP => Self::Instant(Unit::Millis),
            name => match name.strip_prefix("io.debezium.time.")? {
                "Date" => Self::Date,
                "Time" => Self::TimeOfDay(Unit::Millis),
                "MicroTime" => Self::TimeOfDay(Unit::Micros),
                "NanoTime" => Self::TimeOfDay(Unit::Nanos),
                "Timestamp" => Self::Local(Unit::Millis),
                "MicroTimestamp" => Self::Local(Unit::Micros),
                "NanoTimestamp" => Self::Local(Unit::Nanos),
                "IsoDate" => Self::IsoDate,
                "IsoTime" => Self::IsoTime,
                "IsoTimestamp" => Self::IsoLocal,
                "ZonedTimestamp" => Self::Zoned,
                "MicroDuration" | "NanoDuration" | "Year" => Self::Other,
                _ => return None,
            },
        })
    }

    /// Whether the type's values include a date.
    pub fn has_date(self) -> bool {
        !matches!(self, Self::TimeOfDay(_) | Self::IsoTime | Self::Other)
    }

    /// Returns `None` if the value is not one of this type.
    #[inline]
    pub fn read(self, value: &Value) -> Option<Time> {
        let count = || match value {
            Value::Instant(millis) => Some(*millis),
            other => other.as_integer(),
        };
        let iso_text = || value.as_str()?.strip_suffix('Z');

        match (self, value) {
            (Self::Date, Value::Instant(millis)) => Some(Time::Date(millis.div_euclid(MILLIS_PER_DAY))),
            (Self::Date, _) => count().map(Time::Date),
            (Self::TimeOfDay(unit), _) => unit
                .moment(count()?)
                .total_nanos()
                .try_into()
                .ok()
                .map(Time::OfDay),
            (Self::Local(unit), _) => Some(Time::Local(Wall(unit.moment(count()?)))),
            (Self::Instant(unit), _) => Some(Time::Instant(unit.moment(count()?))),
            (Self::IsoDate, _) => parse_days(iso_text()?).map(Time::Date),
            (Self::IsoTime, _) => parse_nanos_of_day(iso_text()?).map(Time::OfDay),
            (Self::IsoLocal, _) => parse_local(iso_text()?).map(Time::Local),
            (Self::Zoned, _) => parse_zoned(value.as_str()?).map(Time::Instant),
            (Self::Other, _) => None,
        }
    }

    /// Returns a value of this type in milliseconds since 1970, rounded down, or `None` if it has no date. A value without
    /// a zone counts as UTC.
    pub fn epoch_millis(self, value: &Value) -> Option<i64> {
        match self.read(value)? {
            Time::Date(days) => days.checked_mul(MILLIS_PER_DAY),
            Time::OfDay(_) => None,
            Time::Local(Wall(moment)) | Time::Instant(moment) => Some(moment.millis()),
        }
    }
}

fn parse_zoned(text: &str) -> Option<Moment> {
    let parsed: chrono::DateTime<chrono::FixedOffset> = text.parse().ok()?;
    Some(Moment::new(
        parsed.timestamp(),
        parsed.timestamp_subsec_nanos().into(),
    ))
}

fn parse_local(text: &str) -> Option<Wall> {
    let (date, time) = text.split_once('T')?;
    let midnight = parse_days(date)? * SECONDS_PER_DAY;
    Some(Wall(Moment::new(midnight, parse_nanos_of_day(time)?)))
}

/// Parses a date. Debezium's years for infinity are beyond the range of `chrono`.
fn parse_days(text: &str) -> Option<i64> {
    let (rest, day) = text.rsplit_once('-')?;
    let (year, month) = rest.rsplit_once('-')?;
    let year: i32 = year.parse().ok()?;
    let month = month.parse().ok()?;
    let day = day.parse().ok()?;

    // The calendar repeats every 400 years.
    chrono::NaiveDate::from_ymd_opt(year.rem_euclid(400), month, day)?;
    Some(days_from_civil(year.into(), month, day))
}

fn parse_nanos_of_day(text: &str) -> Option<i64> {
    use chrono::Timelike as _;

    let time: chrono::NaiveTime = text.parse().ok()?;
    Some(i64::from(time.num_seconds_from_midnight()) * NANOS_PER_SECOND + i64::from(time.nanosecond()))
}

#[cfg(test)]
mod tests {
    use towpath_connect::SchemaBuilder;

    use super::*;

    fn read(name: &str, value: &Value) -> Option<Time> {
        let schema =
            SchemaBuilder::new(towpath_connect::Type::String).name(format!("io.debezium.time.{name}"));
        Temporal::from_schema(&schema.build().unwrap())?.read(value)
    }

    #[test]
    fn every_encoding_of_a_time_has_the_same_meaning() {
        let moment = Moment::new(-1, 500_000_000);
        let local = Time::Local(Wall(moment));
        let of_day = Time::OfDay(86_399_500_000_000);

        for (name, value, expected) in [
            ("Date", Value::Int32(19_782), Time::Date(19_782)),
            ("IsoDate", "2024-02-29Z".into(), Time::Date(19_782)),
            ("IsoDate", "-0001-12-31Z".into(), Time::Date(-719_529)),
            ("IsoDate", "+10000-01-01Z".into(), Time::Date(2_932_897)),
            ("Time", Value::Int32(86_399_500), of_day),
            ("MicroTime", Value::Int64(86_399_500_000), of_day),
            ("NanoTime", Value::Int64(86_399_500_000_000), of_day),
            ("IsoTime", "23:59:59.5Z".into(), of_day),
            ("Timestamp", Value::Int64(-500), local),
            ("MicroTimestamp", Value::Int64(-500_000), local),
            ("NanoTimestamp", Value::Int64(-500_000_000), local),
            ("IsoTimestamp", "1969-12-31T23:59:59.5Z".into(), local),
            (
                "ZonedTimestamp",
                "1970-01-01T00:59:59.5+01:00".into(),
                Time::Instant(moment),
            ),
        ] {
            assert_eq!(read(name, &value), Some(expected), "{name}");
        }
    }

    #[test]
    fn value_that_is_not_of_its_type_has_no_time() {
        for (name, value) in [
            ("IsoDate", "2023-02-29Z".into()),
            ("IsoTime", "25:00:00Z".into()),
            ("IsoTimestamp", "2024-02-29Z".into()),
            ("ZonedTimestamp", "infinity".into()),
            ("MicroTime", Value::Int64(i64::MAX)),
            ("MicroDuration", Value::Int64(1)),
            ("Date", "1".into()),
        ] {
            assert_eq!(read(name, &value), None, "{name}");
        }
    }
}
