//! Decides from a column's schema how its values appear in a document, and writes them.

use towpath_connect::data::logical;
use towpath_connect::{Decimal, Schema, Type, Value};
use towpath_json::{Cursor, DecimalFormat, Format, MapFormat, Text};
use towpath_search_client::json::{self, number};
use towpath_search_client::kind::Kind;

use super::array_text;
use super::temporal::{self, Unit};

/// The schema parameter in which `lossy.type.handling.mode=string` names the source column's type.
const SOURCE_TYPE: &str = "__towpath.source.column.type";
/// The format of structs and maps, such as geometries.
const OBJECTS: Format = Format {
    decimals: DecimalFormat::Numeric,
    maps: MapFormat::Object,
    ..Format::LENIENT
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Boolean,
    Integer,
    Float,
    /// A decimal number, with its scale if all values have the same one.
    Decimal(Option<i32>),
    Text,
    Bytes,
    /// Binary digits, padded to this width.
    Bits(usize),
    Date,
    Timestamp(Unit),
    ZonedTimestamp,
    Time(Unit),
    ZonedTime,
    Duration(Unit),
    /// JSON text.
    Json,
    /// A struct or a map.
    Object,
    Array(Box<Form>),
    /// PostgreSQL's text of an array.
    ArrayText(Box<Form>),
}

impl Form {
    pub(super) fn from_schema(schema: &Schema) -> Self {
        if let Some(form) = Self::from_logical_type(schema) {
            return form;
        }
        match schema.kind() {
            Type::Boolean => Self::Boolean,
            Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => Self::Integer,
            Type::Float32 | Type::Float64 => Self::Float,
            Type::String => Self::from_source_type(schema.parameter(SOURCE_TYPE).unwrap_or_default()),
            Type::Bytes => Self::Bytes,
            Type::Array => {
                let element = schema.value_schema().map(|element| Self::from_schema(element));
                Self::Array(Box::new(element.unwrap_or(Self::Object)))
            }
            Type::Map | Type::Struct => Self::Object,
        }
    }

    fn from_logical_type(schema: &Schema) -> Option<Self> {
        Some(match schema.name()? {
            logical::DECIMAL => Self::Decimal(logical::decimal_scale(schema).ok()),
            logical::DATE => Self::Date,
            logical::TIME => Self::Time(Unit::Millis),
            logical::TIMESTAMP => Self::Timestamp(Unit::Millis),
            name => match name.strip_prefix("io.debezium.")? {
                "time.Date" | "time.IsoDate" => Self::Date,
                "time.Timestamp" | "time.IsoTimestamp" => Self::Timestamp(Unit::Millis),
                "time.MicroTimestamp" => Self::Timestamp(Unit::Micros),
                "time.NanoTimestamp" => Self::Timestamp(Unit::Nanos),
                "time.ZonedTimestamp" => Self::ZonedTimestamp,
                "time.Time" | "time.IsoTime" => Self::Time(Unit::Millis),
                "time.MicroTime" => Self::Time(Unit::Micros),
                "time.NanoTime" => Self::Time(Unit::Nanos),
                "time.ZonedTime" => Self::ZonedTime,
                "time.MicroDuration" => Self::Duration(Unit::Micros),
                "time.NanoDuration" => Self::Duration(Unit::Nanos),
                "data.Json" => Self::Json,
                "data.VariableScaleDecimal" => Self::Decimal(None),
                "data.Bits" => {
                    // Treat a length that does not fit in `u16` as unset. An unlimited `bit varying` has the maximum
                    // int32 as its length.
                    let length = schema
                        .parameter("length")
                        .and_then(|length| length.parse::<u16>().ok());
                    Self::Bits(length.map_or(1, usize::from))
                }
                _ => return None,
            },
        })
    }

    /// The form of a string that holds the database's own text for a type such as `time(3) with time zone`.
    fn from_source_type(name: &str) -> Self {
        let base = name.split(['(', ' ', '[']).next().unwrap_or_default();
        let has_zone = name.contains("with time zone");
        if !name.ends_with("[]") {
            return match base {
                "numeric" => Self::Decimal(fixed_scale(name)),
                "date" => Self::Date,
                "datetime" => Self::Timestamp(Unit::Micros),
                // This is MySQL's `TIMESTAMP`, because PostgreSQL's type of that name is never sent as plain text.
                "timestamp" => Self::ZonedTimestamp,
                "time" if has_zone => Self::ZonedTime,
                "time" => Self::Time(Unit::Micros),
                _ => Self::Text,
            };
        }
        Self::ArrayText(Box::new(match base {
            "boolean" => Self::Boolean,
            "smallint" | "integer" | "bigint" => Self::Integer,
            "real" | "double" => Self::Float,
            "numeric" => Self::Decimal(None),
            "date" => Self::Date,
            "timestamp" if has_zone => Self::ZonedTimestamp,
            "timestamp" => Self::Timestamp(Unit::Micros),
            "json" | "jsonb" => Self::Json,
            "text" | "character" | "uuid" => Self::Text,
            _ => return Self::Text,
        }))
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Boolean => Kind::Boolean,
            Self::Integer => Kind::Integer,
            Self::Float => Kind::Float,
            Self::Decimal(_) => Kind::Decimal,
            Self::Text | Self::Bits(_) | Self::Duration(_) => Kind::Text,
            Self::Bytes => Kind::Bytes,
            Self::Date | Self::Timestamp(_) | Self::ZonedTimestamp => Kind::Date,
            Self::Time(_) | Self::ZonedTime => Kind::Time,
            Self::Json | Self::Object => Kind::Json,
            // An array has its element's kind, because any field can hold several values.
            Self::Array(element) | Self::ArrayText(element) => element.kind(),
        }
    }

    /// Whether the values are numbers without a fraction.
    pub(super) fn is_whole(&self) -> bool {
        match self {
            Self::Array(element) | Self::ArrayText(element) => element.is_whole(),
            other => matches!(other, Self::Integer | Self::Decimal(Some(..=0))),
        }
    }

    /// Returns a name for this form, which two key columns share if equal values give equal document IDs. It is stored
    /// in the index's `_meta`.
    pub(super) fn id_type(&self) -> String {
        match self {
            Self::Boolean => "boolean".to_owned(),
            Self::Integer | Self::Decimal(Some(..=0)) => "integer".to_owned(),
            Self::Float => "float".to_owned(),
            Self::Decimal(Some(scale)) => format!("decimal({scale})"),
            Self::Decimal(None) => "decimal".to_owned(),
            Self::Text => "text".to_owned(),
            Self::Bytes => "bytes".to_owned(),
            Self::Bits(width) => format!("bits({width})"),
            Self::Date => "date".to_owned(),
            Self::Timestamp(_) => "timestamp".to_owned(),
            Self::ZonedTimestamp => "timestamptz".to_owned(),
            Self::Time(_) => "time".to_owned(),
            Self::ZonedTime => "timetz".to_owned(),
            Self::Duration(_) => "duration".to_owned(),
            Self::Json | Self::Object => "json".to_owned(),
            Self::Array(element) | Self::ArrayText(element) => format!("{}[]", element.id_type()),
        }
    }

    /// Appends the value as JSON. Returns `None`, possibly after partial output, if it does not have this form.
    pub(super) fn write(&self, out: &mut Text, value: &Value) -> Option<()> {
        match (self, value) {
            (_, Value::Null) => out.push(b"null"),
            (Self::Boolean, Value::Boolean(_))
            | (Self::Float, Value::Float32(_) | Value::Float64(_))
            | (Self::Text, Value::String(_))
            | (Self::Bytes, Value::Bytes(_)) => out.primitive(value).ok()?,
            (Self::Integer | Self::Float | Self::Decimal(_), Value::String(text)) => number(out, text),
            (Self::Integer, _) => out.integer(value.as_integer()?),
            (Self::Decimal(_), _) => number(out, &decimal_text(value)?),
            (Self::Bits(width), Value::Bytes(bytes)) => out.string(&binary_digits(bytes, *width)),
            (Self::Date, _) => out.string(&temporal::date(value)?),
            (Self::Timestamp(unit), _) => out.string(&temporal::timestamp(value, *unit)?),
            (Self::Time(unit), _) => out.string(&temporal::time(value, *unit)?),
            (Self::Duration(unit), _) => out.string(&temporal::duration(value, *unit)?),
            (Self::ZonedTimestamp, Value::String(text)) => out.string(&temporal::zoned_timestamp(text)),
            (Self::ZonedTime, Value::String(text)) => out.string(&temporal::without_trailing_zeros(text)),
            (Self::Json, Value::String(text)) if json::is_acceptable(Cursor::new(text)) => {
                json::append(out, text);
            }
            (Self::Json, Value::String(text)) => out.string(text),
            (Self::Object, _) => OBJECTS.write(out, None, value).ok()?,
            (Self::Array(element), Value::Array(values)) => {
                write_array(out, values, |out, value| element.write(out, value))?;
            }
            (Self::ArrayText(element), Value::String(text)) => {
                element.write_parsed(out, &array_text::parse(text)?)?;
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends a part of a PostgreSQL array, whose elements are text.
    fn write_parsed(&self, out: &mut Text, value: &Value) -> Option<()> {
        match (self, value) {
            (_, Value::Array(values)) => write_array(out, values, |out, value| self.write_parsed(out, value)),
            (Self::Boolean, Value::String(text)) => self.write(out, &Value::Boolean(text == "t")),
            (Self::Date | Self::Timestamp(_) | Self::ZonedTimestamp, Value::String(text)) => {
                self.write(out, &Value::string(temporal::from_postgres(text)?))
            }
            _ => self.write(out, value),
        }
    }
}

/// The scale of `numeric(p,s)`, if it is between 0 and the precision.
fn fixed_scale(name: &str) -> Option<i32> {
    let (precision, scale) = name
        .strip_prefix("numeric(")?
        .strip_suffix(')')?
        .split_once(',')?;
    let precision = precision.parse().ok()?;
    let scale = scale.parse().ok()?;
    (0..=precision).contains(&scale).then_some(scale)
}

fn write_array(
    out: &mut Text,
    values: &[Value],
    write: impl Fn(&mut Text, &Value) -> Option<()>,
) -> Option<()> {
    out.push_byte(b'[');
    for (position, value) in values.iter().enumerate() {
        if position > 0 {
            out.push_byte(b',');
        }
        write(out, value)?;
    }
    out.push_byte(b']');
    Some(())
}

fn decimal_text(value: &Value) -> Option<String> {
    if let Value::Decimal(number) = value {
        return Some(plain_notation(number));
    }
    let parts = value.as_struct()?;
    let scale = i32::try_from(parts.get("scale").ok()?.as_integer()?).ok()?;
    let Value::Bytes(bytes) = parts.get("value").ok()? else {
        return None;
    };
    Some(plain_notation(&logical::decimal_from_bytes(bytes, scale).ok()?))
}

fn plain_notation(number: &Decimal) -> String {
    let unscaled = number.unscaled().to_string();
    let Ok(places) = u16::try_from(number.scale().unsigned_abs()).map(usize::from) else {
        // Keep the default notation for a huge scale. No database has one, and writing its zeros could exhaust memory.
        return number.to_string();
    };
    let (sign, digits) = unscaled.split_at(usize::from(unscaled.starts_with('-')));
    match number.scale() {
        ..=0 if digits == "0" => unscaled,
        ..=0 => unscaled + &"0".repeat(places),
        _ => {
            let padded = "0".repeat((places + 1).saturating_sub(digits.len())) + digits;
            let (whole, fraction) = padded.split_at(padded.len() - places);
            format!("{sign}{whole}.{fraction}")
        }
    }
}

/// Formats little-endian bytes.
fn binary_digits(bytes: &[u8], width: usize) -> String {
    let bits = |byte: &u8| {
        let byte = *byte;
        (0..8)
            .rev()
            .map(move |bit| char::from(b'0' + ((byte >> bit) & 1)))
    };
    let digits: String = bytes.iter().rev().flat_map(bits).collect();
    format!("{:0>width$}", digits.trim_start_matches('0'))
}
