//! The canonical forms of MySQL's column types: what the server stores for the sink's literal, and what it returns.

use std::net::IpAddr;

use bytestring::ByteString;
use mysql_async::Value as RawValue;
use num_traits::ToPrimitive;
use towpath_connect::data::java_text;
use towpath_connect::{Decimal, Value};
use towpath_sql_client::database::Database;

use super::times::{self, DateTime, Fractions};
use crate::decimal;
use crate::sink;
use crate::sink::capacity::{Capacity, round_as_mysql};
use crate::sink::cell::{Cell, Kind};
use crate::sink::source_types::mysql_labels;
use crate::sink::store::TargetColumn;
use crate::sink::verify::session::{ColumnType, Role};
use crate::sink::verify::values::{self, JsonNumbers, Rounding};

#[derive(Clone, Debug)]
pub(crate) struct MySqlType {
    pub(super) form: Form,
    pub(super) role: Role,
    pub(super) fractions: Fractions,
}

#[derive(Clone, Debug)]
pub(super) enum Form {
    Integer,
    Year,
    Bit,
    /// A decimal with this scale.
    Decimal(i32),
    /// A float, with the scale of a `FLOAT(m,d)`.
    Float32(Option<i32>),
    Float64(Option<i32>),
    Char,
    /// Text, with its maximum length.
    Text(Option<usize>),
    Json(JsonNumbers),
    Enum(Vec<String>),
    Set(Vec<String>),
    Uuid,
    Inet,
    /// Bytes, with the length to which values are padded with zeros.
    Bytes(usize),
    Date,
    /// A time with this many digits after the seconds.
    Time(usize),
    DateTime(usize),
    Instant(usize),
}

impl Form {
    /// Returns `None` for an unknown type.
    pub(super) fn new(column: &TargetColumn, role: Role) -> Option<Self> {
        let capacity = Capacity::parse(Database::MySql, &column.declared);
        Some(match (column.sql_type.as_str(), capacity) {
            ("year", _) => Self::Year,
            ("bit", _) => Self::Bit,
            ("json", _) => Self::Json(JsonNumbers::Binary),
            ("enum", _) => Self::Enum(mysql_labels(&column.declared)?),
            ("set", _) => Self::Set(mysql_labels(&column.declared)?),
            ("inet4" | "inet6", _) => Self::Inet,
            ("char", _) => Self::Char,
            ("binary", Some(Capacity::Bytes(length))) => Self::Bytes(length?),
            ("float", Some(Capacity::Rounded(_, (_, scale)))) => Self::Float32(Some(scale)),
            (_, Some(Capacity::Rounded(_, (_, scale)))) => Self::Float64(Some(scale)),
            (_, Some(Capacity::Float32)) => Self::Float32(None),
            (_, Some(Capacity::Float64)) => Self::Float64(None),
            (_, Some(Capacity::Integer(_))) => Self::Integer,
            (_, Some(Capacity::Decimal(digits))) => Self::Decimal(digits?.1),
            (_, Some(Capacity::Text(_))) if role == Role::Json => Self::Json(JsonNumbers::Exact),
            (_, Some(Capacity::Text(length))) => Self::Text(length),
            (_, Some(Capacity::Bytes(_))) => Self::Bytes(0),
            (_, Some(Capacity::Uuid)) => Self::Uuid,
            (_, Some(Capacity::Date)) => Self::Date,
            (_, Some(Capacity::Time(digits))) => Self::Time(digits),
            (_, Some(Capacity::Timestamp(digits))) => Self::DateTime(digits),
            (_, Some(Capacity::Instant(digits))) => Self::Instant(digits),
            // Spatial values and vectors are written and read in their internal format.
            (_, None) if column.field_type.kind == Kind::Bytes && role != Role::Key => Self::Bytes(0),
            _ => return None,
        })
    }

    /// Whether it is known how the server converts a field of this kind for this column type.
    pub(super) fn takes(&self, kind: &Kind) -> bool {
        let is_integer = matches!(kind, Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64);
        let is_exact = is_integer || matches!(kind, Kind::Boolean | Kind::Decimal(_));
        let is_text = matches!(kind, Kind::Text | Kind::Json | Kind::Uuid);
        match self {
            Self::Integer | Self::Decimal(_) | Self::Float32(_) | Self::Float64(_) => {
                is_exact || is_text || matches!(kind, Kind::Float32 | Kind::Float64)
            }
            Self::Year => is_integer,
            Self::Bit => is_exact || *kind == Kind::Bytes,
            // Exclude bytes, which the server would interpret in the column's character set.
            Self::Char | Self::Text(_) => *kind != Kind::Bytes,
            Self::Json(_) | Self::Enum(_) | Self::Set(_) | Self::Uuid | Self::Inet => is_text,
            Self::Bytes(_) => true,
            Self::Time(_) => is_text || *kind == Kind::Time,
            Self::Date | Self::DateTime(_) | Self::Instant(_) => {
                is_text || matches!(kind, Kind::Date | Kind::Timestamp { .. } | Kind::Instant)
            }
        }
    }

    /// Whether the column can serve as a key, which requires literals that compare in the same order as the column
    /// sorts.
    pub(super) fn can_be_key(&self) -> bool {
        match self {
            // Reject labels with question marks, because the catalog shows some characters of a label that way.
            Self::Enum(labels) => !labels.iter().any(|label| label.contains('?')),
            _ => !matches!(
                self,
                Self::Set(_) | Self::Json(_) | Self::Float32(Some(_)) | Self::Float64(Some(_))
            ),
        }
    }
}

impl ColumnType for MySqlType {
    fn convert(&self, cell: &Cell, rounding: Rounding) -> Option<Value> {
        let reduced = |digits: usize| {
            Some(
                self.date_time(cell)?
                    .reduced(self.fractions, rounding.step(digits)),
            )
        };

        Some(match (&self.form, cell) {
            (Form::Year, Cell::Integer(year @ 1..=69)) => Value::Int64(year + 2000),
            (Form::Year, Cell::Integer(year @ 70..=99)) => Value::Int64(year + 1900),
            (Form::Integer | Form::Year, Cell::Integer(number)) => Value::Int64(*number),
            (Form::Bit, Cell::Integer(number)) => unsigned(number.cast_unsigned()),
            (Form::Bit, Cell::Bytes(bytes)) => bits(bytes)?,
            (Form::Integer | Form::Year | Form::Bit, _) => whole(rounding.decimal(decimal(cell)?, 0)?),
            (Form::Decimal(scale), _) => rounding.decimal(decimal(cell)?, *scale)?,
            (Form::Float32(None), Cell::Float32(number)) => values::float32(*number),
            (Form::Float32(None), _) => rounding.single(double(cell)?),
            (Form::Float32(Some(scale)), _) => {
                Rounding::AsColumn.single(round_as_mysql(double(cell)?, *scale))
            }
            (Form::Float64(None), _) => values::float64(double(cell)?),
            (Form::Float64(Some(scale)), _) => values::float64(round_as_mysql(double(cell)?, *scale)),
            (Form::Text(length), _) => values::within_length(text(cell)?, *length),
            (Form::Char | Form::Json(_) | Form::Uuid | Form::Inet, _) => self.canonical_text(text(cell)?)?,
            (Form::Enum(labels), _) => {
                let text = text(cell)?;
                find_label(labels, &text).map_or(Value::String(text), |index| labels[index].as_str().into())
            }
            (Form::Set(labels), _) => {
                let text = text(cell)?;
                members(labels, &text).unwrap_or(Value::String(text))
            }
            (Form::Bytes(length), Cell::Bytes(bytes)) if bytes.len() >= *length => {
                Value::Bytes(bytes.clone())
            }
            (Form::Bytes(length), _) => {
                let mut bytes = match cell {
                    Cell::Bytes(bytes) => bytes.to_vec(),
                    other => text(other)?.as_bytes().to_vec(),
                };
                bytes.resize(bytes.len().max(*length), 0);
                Value::Bytes(bytes.into())
            }
            (Form::Time(digits), _) => {
                let micros = match cell {
                    Cell::Time(nanos) => nanos / 1000,
                    other => times::parse_time(&text(other)?)?,
                };
                self.canonical_time(self.fractions.reduce(micros, rounding.step(*digits)))
            }
            (Form::Date, _) if rounding == Rounding::AsColumn => self.canonical_date(DateTime {
                micros: 0,
                ..reduced(0)?
            }),
            (Form::Date, _) => self.canonical_date(reduced(0)?),
            (Form::DateTime(digits) | Form::Instant(digits), _) => self.canonical_date(reduced(*digits)?),
        })
    }

    fn literal(&self, key: &str) -> Option<String> {
        let float = |number: f64| number.is_finite().then(|| format!("{number:e}"));
        match &self.form {
            Form::Integer | Form::Year | Form::Bit | Form::Decimal(_) => {
                Some(sink::text::decimal(&key.parse::<Decimal>().ok()?))
            }
            Form::Float32(_) => float(f64::from(key.parse::<f32>().ok()?)),
            Form::Float64(_) => float(key.parse().ok()?),
            // Use the label's number, because an enum sorts by that number but compares with text alphabetically. The
            // invalid value has the number 0.
            Form::Enum(labels) => Some(find_label(labels, key).map_or(0, |index| index + 1).to_string()),
            Form::Bytes(_) => values::bytes_literal(key),
            _ => Some(Database::MySql.literal(key)),
        }
    }
}

impl MySqlType {
    /// Returns the canonical form of a stored value.
    pub(super) fn value(&self, raw: RawValue) -> Option<Value> {
        Some(match raw {
            RawValue::NULL => Value::Null,
            RawValue::Int(number) => Value::Int64(number),
            RawValue::UInt(number) => unsigned(number),
            RawValue::Float(number) => values::float32(number),
            RawValue::Double(number) => values::float64(number),
            RawValue::Date(year, month, day, hour, minute, second, fraction) => {
                self.canonical_date(DateTime {
                    year: year.into(),
                    month: month.into(),
                    day: day.into(),
                    micros: times::micros(hour.into(), minute, second, fraction),
                })
            }
            RawValue::Time(is_negative, days, hours, minutes, seconds, fraction) => {
                let micros = times::micros(days * 24 + u32::from(hours), minutes, seconds, fraction);
                self.canonical_time(if is_negative { -micros } else { micros })
            }
            RawValue::Bytes(bytes) => match self.form {
                Form::Bytes(_) => Value::Bytes(bytes.into()),
                Form::Bit => bits(&bytes)?,
                Form::Decimal(_) => Value::Decimal(decimal::parse(&bytes)?),
                _ => self.canonical_text(ByteString::try_from(bytes).ok()?)?,
            },
        })
    }

    fn date_time(&self, cell: &Cell) -> Option<DateTime> {
        match (cell, &self.form) {
            (Cell::Date(days), _) => Some(DateTime::from_days(*days)),
            (Cell::Moment(moment, _), Form::Instant(_)) => Some(DateTime::from_moment(*moment)),
            (Cell::Moment(_, wall), _) => Some(DateTime::from_moment(wall.0)),
            (Cell::Text(text), _) => DateTime::parse(text),
            _ => None,
        }
    }

    fn canonical_text(&self, text: ByteString) -> Option<Value> {
        match self.form {
            Form::Char => Some(values::unpadded(&text)),
            Form::Json(numbers) => Some(values::json(&text, numbers)),
            Form::Uuid => values::uuid(&text),
            Form::Inet => Some(Value::string(text.parse::<IpAddr>().ok()?.to_string())),
            _ => Some(Value::String(text)),
        }
    }

    /// Returns the canonical form of a date. Only a key is formatted, because formatting is slow.
    fn canonical_date(&self, at: DateTime) -> Value {
        match self.form {
            _ if self.role != Role::Key => Value::Int64(at.packed()),
            Form::Date if at.micros == 0 => Value::string(at.date_text()),
            _ => Value::string(format!("{} {}", at.date_text(), times::time_text(at.micros))),
        }
    }

    fn canonical_time(&self, micros: i64) -> Value {
        if self.role == Role::Key {
            return Value::string(times::time_text(micros));
        }
        Value::Int64(micros)
    }
}

/// The number that the sink's literal for a cell denotes. The literal of a float has its shortest digits.
fn decimal(cell: &Cell) -> Option<Decimal> {
    match cell {
        Cell::Boolean(value) => Some(Decimal::new(u8::from(*value), 0)),
        Cell::Integer(number) => Some(Decimal::new(*number, 0)),
        Cell::Decimal(number) => Some(number.clone()),
        Cell::Float32(_) | Cell::Float64(_) | Cell::Text(_) => decimal::parse(text(cell)?.trim().as_bytes()),
        _ => None,
    }
}

fn double(cell: &Cell) -> Option<f64> {
    match cell {
        Cell::Float64(number) => Some(*number),
        other => Some(decimal(other)?.to_f64()),
    }
}

/// The text of the sink's literal for a text column.
fn text(cell: &Cell) -> Option<ByteString> {
    Some(match cell {
        Cell::Text(text) => text.clone(),
        Cell::Boolean(value) => u8::from(*value).to_string().into(),
        Cell::Float32(number) => java_text::float32(*number).into(),
        Cell::Float64(number) => java_text::float64(*number).into(),
        Cell::Bytes(bytes) => ByteString::try_from(bytes.clone()).ok()?,
        other => sink::text::format_cell(other)?.into(),
    })
}

/// Converts a decimal to the type that the server returns for an integer column.
fn whole(number: Value) -> Value {
    match number {
        Value::Decimal(number) if number.scale() == 0 => match number.unscaled().to_i64() {
            Some(integer) => Value::Int64(integer),
            None => Value::Decimal(number),
        },
        other => other,
    }
}

fn unsigned(number: u64) -> Value {
    whole(Value::Decimal(Decimal::new(number, 0)))
}

/// Reads big-endian bytes as a number.
fn bits(bytes: &[u8]) -> Option<Value> {
    let append = |number: u64, byte: &u8| Some(number.checked_mul(256)? | u64::from(*byte));
    bytes.iter().try_fold(0, append).map(unsigned)
}

/// Finds a label as the server does, ignoring trailing spaces and, as most collations do, case.
fn find_label(labels: &[String], text: &str) -> Option<usize> {
    let text = text.trim_end_matches(' ');
    labels.iter().position(|label| label == text).or_else(|| {
        let text = text.to_lowercase();
        labels.iter().position(|label| label.to_lowercase() == text)
    })
}

/// Lists the members of a `SET` once each, in the order of the labels. Returns `None` if one is not a label.
fn members(labels: &[String], text: &str) -> Option<Value> {
    let indexes = text.split(',').map(|member| find_label(labels, member));
    let mut indexes: Vec<usize> = indexes.collect::<Option<_>>()?;
    indexes.sort_unstable();
    indexes.dedup();
    let members: Vec<&str> = indexes.iter().map(|index| labels[*index].as_str()).collect();
    Some(Value::string(members.join(",")))
}
