//! Converts MySQL and MariaDB row values to Connect values.

use bytes::Bytes;
use bytestring::ByteString;
use mysql_async::Value as RawValue;
use towpath_connect::Value;
use towpath_java_time::moment::{Civil, Moment, Wall, days_from_civil};
use towpath_sql_client::error::FieldError;
use towpath_sql_client::mysql::options::{Behaviour, ZeroDates};

use super::metadata::{Kind, Wire};
use crate::decimal;
use crate::source::number;
use crate::source::rows::Row;
use crate::source::temporal::Temporal;
use crate::source::types::Target;

/// A result row. Each value can be taken only once.
pub(super) struct MySqlRow<'a> {
    values: Vec<Option<RawValue>>,
    kinds: &'a [Kind],
    behaviour: &'a Behaviour,
}

impl<'a> MySqlRow<'a> {
    pub(super) fn new(row: mysql_async::Row, kinds: &'a [Kind], behaviour: &'a Behaviour) -> Self {
        Self {
            values: row.unwrap_raw(),
            kinds,
            behaviour,
        }
    }

    fn wire(&self, column: usize) -> Wire {
        self.kinds.get(column).map_or(Wire::Plain, |kind| kind.wire)
    }
}

impl Row for MySqlRow<'_> {
    fn moment(&self, column: usize, temporal: &Temporal) -> Result<Option<Moment>, FieldError> {
        match self.values.get(column).and_then(Option::as_ref) {
            None | Some(RawValue::NULL) => Ok(None),
            Some(value) => match wall(value) {
                Some(wall) if self.wire(column) == Wire::Moment => Ok(Some(wall.0)),
                Some(wall) => Ok(Some(temporal.zone.moment(wall))),
                None => Err(FieldError::Unfit("a value that is not a timestamp")),
            },
        }
    }

    fn value(&mut self, column: usize, target: &Target, temporal: &Temporal) -> Result<Value, FieldError> {
        let value = self
            .values
            .get_mut(column)
            .and_then(Option::take)
            .unwrap_or(RawValue::NULL);
        let wire = self.wire(column);

        match value {
            RawValue::NULL => Ok(Value::Null),
            RawValue::Int(year) if wire == Wire::Year && *target == Target::Date => {
                Ok(temporal.date(days_from_civil(year, 1, 1)))
            }
            RawValue::Int(number) => number::integer(number, target),
            RawValue::UInt(number) => {
                number::integer(i64::try_from(number).map_err(|_| FieldError::TooWide)?, target)
            }
            RawValue::Float(number) => Ok(Value::Float32(number)),
            RawValue::Double(number) => Ok(Value::Float64(number)),
            RawValue::Bytes(bytes) if wire == Wire::Bits && *target != Target::Bytes => bits(&bytes, target),
            RawValue::Bytes(bytes) => from_bytes(bytes, target),
            RawValue::Date(..) => match wall(&value) {
                Some(wall) if wire == Wire::Moment => temporal.timestamp(wall.0),
                Some(wall) => temporal.wall(wall, target),
                None => zero_date(&value, self.behaviour.zero_dates, target, temporal),
            },
            RawValue::Time(negative, days, hours, minutes, seconds, micros) => {
                if negative {
                    return Err(FieldError::Unfit("a time outside the range of a day"));
                }
                let hours = i64::from(days) * 24 + i64::from(hours);
                let seconds = hours * 3600 + i64::from(minutes) * 60 + i64::from(seconds);
                temporal.time((seconds * 1_000_000 + i64::from(micros)) * 1000)
            }
        }
    }
}

/// Converts a BIT value to a number. Up to eight bits become a signed byte, as with the Java driver.
fn bits(bytes: &[u8], target: &Target) -> Result<Value, FieldError> {
    if let (Target::Int8, [byte]) = (target, bytes) {
        return Ok(Value::Int8(byte.cast_signed()));
    }
    let number = bytes
        .iter()
        .fold(0, |number, byte| (number << 8) | i64::from(*byte));
    number::integer(number, target)
}

fn from_bytes(bytes: Vec<u8>, target: &Target) -> Result<Value, FieldError> {
    match target {
        Target::Text => ByteString::try_from(Bytes::from(bytes))
            .map(Value::String)
            .map_err(|_| FieldError::Unfit("text that is not UTF-8")),
        Target::Bytes => Ok(Value::Bytes(Bytes::from(bytes))),
        _ => {
            let number = decimal::parse(&bytes).ok_or(FieldError::Unfit("a value that is not a number"))?;
            number::encode(number, target)
        }
    }
}

fn zero_date(
    value: &RawValue,
    zero_dates: ZeroDates,
    target: &Target,
    temporal: &Temporal,
) -> Result<Value, FieldError> {
    match zero_dates {
        ZeroDates::Null => Ok(Value::Null),
        ZeroDates::NullIfAllZero if *value == RawValue::Date(0, 0, 0, 0, 0, 0, 0) => Ok(Value::Null),
        ZeroDates::Round => {
            let first_day = Civil {
                year: 1,
                month: 1,
                day: 1,
                hour: 0,
                minute: 0,
                second: 0,
                nanos: 0,
            };
            temporal.wall(Wall::from_civil(&first_day), target)
        }
        ZeroDates::Refuse | ZeroDates::NullIfAllZero => Err(FieldError::Unfit(
            "a zero date (the connection property `zeroDateTimeBehavior=CONVERT_TO_NULL` converts them to null)",
        )),
    }
}

/// Converts to a local date-time. Returns `None` for zero dates and for values of other types.
pub(super) fn wall(value: &RawValue) -> Option<Wall> {
    match *value {
        RawValue::Date(year, month, day, hour, minute, second, micros) if month > 0 && day > 0 => {
            Some(Wall::from_civil(&Civil {
                year: i64::from(year),
                month: u32::from(month),
                day: u32::from(day),
                hour: u32::from(hour),
                minute: u32::from(minute),
                second: u32::from(second),
                nanos: micros * 1000,
            }))
        }
        _ => None,
    }
}

/// Converts a local date-time to a bind value with microsecond precision, clamped to the database's range of years.
pub(super) fn wall_value(wall: Wall) -> RawValue {
    let civil = wall.civil();
    let part = |n: u32| u8::try_from(n).unwrap_or_default();
    match u16::try_from(civil.year) {
        Ok(year @ 0..=9999) => RawValue::Date(
            year,
            part(civil.month),
            part(civil.day),
            part(civil.hour),
            part(civil.minute),
            part(civil.second),
            civil.nanos / 1000,
        ),
        Err(_) if civil.year < 0 => RawValue::Date(0, 1, 1, 0, 0, 0, 0),
        Ok(_) | Err(_) => RawValue::Date(9999, 12, 31, 23, 59, 59, 999_999),
    }
}

#[cfg(test)]
mod tests {
    use towpath_java_time::moment::Calendar;
    use towpath_java_time::zone::UTC;

    use super::*;
    use crate::source::keys::choices::Granularity;
    use crate::source::types::SqlType;

    const TEMPORAL: Temporal = Temporal {
        zone: UTC,
        calendar: Calendar::Legacy,
        granularity: Granularity::ConnectLogical,
    };

    fn behaviour(zero_dates: ZeroDates) -> Behaviour {
        Behaviour {
            tiny_int_1_is_bit: true,
            transformed_bit_is_boolean: false,
            year_is_date: true,
            zero_dates,
            only_current_database: true,
        }
    }

    fn decode(
        value: RawValue,
        wire: Wire,
        target: &Target,
        zero_dates: ZeroDates,
    ) -> Result<Value, FieldError> {
        let kind = Kind {
            sql_type: SqlType::Text,
            wire,
        };
        let mut row = MySqlRow {
            values: vec![Some(value)],
            kinds: &[kind],
            behaviour: &behaviour(zero_dates),
        };
        row.value(0, target, &TEMPORAL)
    }

    #[test]
    fn zero_dates_follow_zero_date_time_behavior() {
        let zero = RawValue::Date(0, 0, 0, 0, 0, 0, 0);
        let value = |zero_dates| decode(zero.clone(), Wire::Plain, &Target::Timestamp, zero_dates);
        assert!(value(ZeroDates::Refuse).is_err());
        assert_eq!(value(ZeroDates::Null).unwrap(), Value::Null);
        assert_eq!(
            value(ZeroDates::Round).unwrap(),
            Value::Instant(-719_164 * 86_400_000)
        );
    }

    #[test]
    fn negative_times_and_times_over_24_hours_are_rejected() {
        let time = |negative, days, hours| {
            let time = RawValue::Time(negative, days, hours, 0, 1, 500_000);
            decode(time, Wire::Plain, &Target::Time, ZeroDates::Refuse)
        };
        assert_eq!(time(false, 0, 1).unwrap(), Value::Instant(3_601_500));
        assert!(time(false, 1, 0).is_err());
        assert!(time(true, 0, 1).is_err());
    }

    #[test]
    fn bit_columns_decode_losslessly_and_integer_overflow_is_an_error() {
        let bits = |bytes: &[u8], target| {
            let wired = RawValue::Bytes(bytes.to_vec());
            decode(wired, Wire::Bits, &target, ZeroDates::Refuse).unwrap()
        };
        assert_eq!(bits(&[0b1000_0001], Target::Int8), Value::Int8(-127));
        assert_eq!(bits(&[0b1000, 1], Target::Int16), Value::Int16(2049));
        let all = [0xff; 8];
        assert_eq!(
            bits(&all, Target::Bytes),
            Value::Bytes(Bytes::copy_from_slice(&all))
        );
        let large = RawValue::UInt(u64::MAX);
        let error = decode(large, Wire::Plain, &Target::Int64, ZeroDates::Refuse).unwrap_err();
        assert_eq!(error, FieldError::TooWide);
    }

    #[test]
    fn timestamp_parameter_is_clamped_to_years_0_through_9999() {
        let year = |seconds| match wall_value(Wall(Moment::new(seconds, 0))) {
            RawValue::Date(year, ..) => year,
            other => panic!("{other:?}"),
        };
        assert_eq!(year(0), 1970);
        assert_eq!(year(-100_000_000_000), 0);
        assert_eq!(year(1_000_000_000_000), 9999);
    }
}
