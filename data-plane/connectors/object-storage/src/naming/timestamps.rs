//! Timestamp extractors (`timestamp.extractor`): the wall clock, the record's timestamp, or a record field.

use chrono::{DateTime, NaiveDate, NaiveTime, Utc};
use towpath_connect::{ConnectRecord, ConnectorError, Result, Type, Value};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::times::Temporal;
use towpath_java_time::zone::parse_offset;

use crate::settings::{Values, class_name};

pub(crate) enum Timestamps {
    WallClock,
    Record,
    Field(String),
}

impl Timestamps {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let key = "timestamp.extractor";
        match class_name(values, key).trim_end_matches("TimestampExtractor") {
            "Wallclock" => Ok(Self::WallClock),
            "Record" => Ok(Self::Record),
            "RecordField" => Ok(Self::Field(values.text("timestamp.field").to_owned())),
            _ => Err(SettingError::unknown_class(
                key,
                "`Wallclock`, `Record` or `RecordField`",
            )),
        }
    }

    /// Returns the record's timestamp in milliseconds since 1970.
    pub(super) fn extract(&self, record: &ConnectRecord, now: i64) -> Result<i64> {
        match self {
            Self::WallClock => Ok(now),
            Self::Field(name) if !record.value.is_null() => {
                field_time(record, name).ok_or_else(|| {
                    let message = format!(
                        "field \"{name}\" of `timestamp.field` must be a timestamp, a date, milliseconds since 1970, or ISO 8601 text"
                    );
                    super::field_error(record, name, message, |schema| {
                        schema.kind().is_primitive()
                            && schema.kind() != Type::Boolean
                            && Temporal::from_schema(schema).is_none_or(Temporal::has_date)
                    })
                })
            }
            Self::Record | Self::Field(_) => record.timestamp.ok_or_else(|| {
                ConnectorError::data("the record has no timestamp; partition by a field or by the wall clock")
            }),
        }
    }
}

fn field_time(record: &ConnectRecord, name: &str) -> Option<i64> {
    let value = super::field(&record.value, name)?;
    let schema = record.value_schema.as_deref();
    let declared = schema.and_then(|schema| super::field_schemas(schema, name).next());
    match declared.and_then(Temporal::from_schema) {
        Some(temporal) => temporal.epoch_millis(value),
        None => time(value),
    }
}

/// Reads a value whose schema declares no unit.
fn time(value: &Value) -> Option<i64> {
    match value {
        Value::Instant(time) => Some(*time),
        Value::String(text) => text.parse().ok().or_else(|| iso_8601(text)),
        Value::Float64(millis) => whole(*millis),
        Value::Float32(millis) => whole((*millis).into()),
        Value::Decimal(millis) => millis.truncated().try_into().ok(),
        _ => value.as_integer(),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the fraction is dropped, as in Java"
)]
fn whole(number: f64) -> Option<i64> {
    number.is_finite().then_some(number as i64)
}

/// Parses an ISO 8601 timestamp as milliseconds since 1970. The zone defaults to UTC.
fn iso_8601(text: &str) -> Option<i64> {
    let complete = text
        .parse::<DateTime<Utc>>()
        .or_else(|_| text.parse().map(|time: chrono::NaiveDateTime| time.and_utc()));
    if let Ok(time) = complete {
        return Some(time.timestamp_millis());
    }
    let (date, time) = text.split_once(['T', 't']).unwrap_or((text, ""));
    let (clock, offset) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let offset_seconds = match offset {
        "" | "Z" | "z" => 0,
        offset => parse_offset(offset)?,
    };
    let midnight = parse_date(date)?.and_time(NaiveTime::MIN).and_utc();
    Some(midnight.timestamp_millis() + millis_of_day(clock.trim_end())? - i64::from(offset_seconds) * 1000)
}

/// Parses an ISO 8601 calendar, ordinal or week date. The day defaults to the first of the month or week.
fn parse_date(text: &str) -> Option<NaiveDate> {
    let (text, format) = match text.split('-').collect::<Vec<_>>()[..] {
        [_, week] if week.starts_with('W') => (format!("{text}-1"), "%G-W%V-%u"),
        [_, week, _] if week.starts_with('W') => (text.to_owned(), "%G-W%V-%u"),
        [_, day] if day.len() == 3 => (text.to_owned(), "%Y-%j"),
        [_, _] => (format!("{text}-01"), "%F"),
        _ => (text.to_owned(), "%F"),
    };
    NaiveDate::parse_from_str(&text, format).ok()
}

/// Reads hours, then optional minutes and seconds. The last of them may have a fraction.
fn millis_of_day(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }
    let (clock, fraction) = text.split_once(['.', ',']).unwrap_or((text, "0"));
    let mut units = [(24, 3_600_000), (60, 60_000), (60, 1000)].into_iter();
    let mut millis = 0;
    let mut last_unit = 0;
    for digits in clock.split(':') {
        let (limit, unit) = units.next()?;
        millis += i64::from(number_below(digits, limit)?) * unit;
        last_unit = unit;
    }
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let billionths: i64 = format!("{fraction:0<9.9}").parse().ok()?;
    Some(millis + billionths * last_unit / 1_000_000_000)
}

/// Parses an unsigned number of one or two digits that is below `limit`.
fn number_below(digits: &str, limit: i32) -> Option<i32> {
    let is_plain = digits.len() <= 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|number| is_plain && *number < limit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use towpath_connect::{SchemaBuilder, Struct};

    use super::*;

    /// 2024-01-05T10:00:00Z, a Friday.
    const TEN: i64 = 1_704_448_800_000;
    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_field_is_read_in_the_unit_of_its_schema() {
        let extract = |name: &str, value: i64| {
            let at = SchemaBuilder::new(Type::Int64).name(format!("io.debezium.time.{name}"));
            let row = SchemaBuilder::new_struct().field("at", at.build().unwrap());
            let row = row.build().unwrap();
            let mut after = Struct::new(row.clone()).unwrap();
            after.put("at", Value::Int64(value)).unwrap();
            let schema = SchemaBuilder::new_struct().field("after", row).build().unwrap();
            let mut event = Struct::new(schema.clone()).unwrap();
            event.put("after", Value::Struct(after)).unwrap();
            let record = ConnectRecord::of_value("t".into(), Some(schema), Value::Struct(event));
            Timestamps::Field("after.at".to_owned()).extract(&record, 0).ok()
        };

        for (name, value, expected) in [
            ("Timestamp", TEN, Some(TEN)),
            ("MicroTimestamp", TEN * 1000 + 999, Some(TEN)),
            ("MicroTimestamp", -1, Some(-1)),
            ("NanoTimestamp", TEN * 1_000_000, Some(TEN)),
            ("Date", 19_727, Some(TEN - 10 * HOUR)),
            ("MicroTime", 1, None),
            ("Year", 2024, None),
        ] {
            assert_eq!(extract(name, value), expected, "{name}");
        }
    }

    #[test]
    fn shortened_iso_8601_forms_and_fractional_times_are_parsed() {
        for (value, expected) in [
            (Value::Float64(1_704_448_800_123.456), TEN + 123),
            (Value::Decimal("1704448800123.9".parse().unwrap()), TEN + 123),
            ("2024-01-05T10".into(), TEN),
            ("2024-01-05T10.5".into(), TEN + HOUR / 2),
            ("2024-01-05T12+02".into(), TEN),
            ("2024-01-05T08:30-0130".into(), TEN),
            ("2024-01-05T10:00:00,25Z".into(), TEN + 250),
            ("2024-005T10".into(), TEN),
            ("2024-W01-5T10".into(), TEN),
            ("2024-01".into(), TEN - 106 * HOUR),
        ] {
            assert_eq!(time(&value), Some(expected), "{value:?}");
        }

        for text in [
            "",
            "soon",
            "2024-13",
            "2024-01-05T25",
            "2024-01-05T10:00:00:00",
            "2024-01-05T10,",
        ] {
            assert_eq!(time(&text.into()), None, "{text}");
        }
        assert_eq!(time(&Value::Float64(f64::NAN)), None);
    }

    proptest! {
        #[test]
        fn iso_8601_calendar_ordinal_and_week_dates_round_trip(millis in 0..4_000_000_000_000_i64, hours in -12..=12) {
            let zone = chrono::FixedOffset::east_opt(hours * 3600).unwrap();
            let local = DateTime::from_timestamp_millis(millis).unwrap().with_timezone(&zone);
            for (format, unit) in [("%FT%T,%3f%z", 1), ("%Y-%jT%R%:z", 60_000), ("%G-W%V-%uT%H%:::z", HOUR)] {
                prop_assert_eq!(iso_8601(&local.format(format).to_string()), Some(millis - millis % unit));
            }
        }

        #[test]
        fn any_parsed_time_is_within_48_hours_of_its_date(rest in "[0-9:.,Zé+-]{0,12}") {
            let time = iso_8601(&format!("2024-01-05T{rest}"));
            prop_assert!(time.is_none_or(|time| (time - TEN).abs() < 48 * HOUR));
        }
    }
}
