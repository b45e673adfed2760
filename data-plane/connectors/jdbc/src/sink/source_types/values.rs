//! Converts the values whose form in a change event is not one that their column accepts.

use bytes::{BufMut, BytesMut};
use towpath_connect::NullDefaults;
use towpath_connect::Value;
use towpath_connector_kit::times::{Temporal, Unit};
use towpath_sql_client::database::Database;

use super::names::TypeName;
use super::{CopiedType, Engine};
use crate::sink::capacity::Capacity;
use crate::sink::cell::{Cell, Kind};
use crate::sink::layout::Field;
use crate::sink::reading::{Clocks, FieldType, Reading};
use crate::sink::store::TableColumn;
use crate::sink::text::postgres_text;

/// The notation in which a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// MySQL's internal format of a spatial value: the SRID, followed by WKB.
    Spatial,
    /// A spatial value for a PostGIS column: like `Spatial`, the SRID followed by WKB.
    PostGis,
    /// WKB in hex, because PostGIS accepts no SRID prefix for a `geography`.
    Geography,
    /// PostgreSQL's `point`.
    Point,
    /// MySQL's `VECTOR`: little-endian floats.
    Vector,
    /// Little-endian bytes as a number, because MySQL does not compare a `BIT` with bytes.
    BitNumber,
    Utf8,
    /// MySQL's text of a `TIMESTAMP` with its zone, UTC, because PostgreSQL would assume that of the session.
    Utc,
    /// PostgreSQL's text of a date, timestamp or timestamp with a zone.
    DateText,
    TimestampText(Unit),
    InstantText,
}

/// Returns `None` if the field's own conversion suits the column.
pub(crate) fn field_type(field: &Field, copied: &CopiedType, column: &TableColumn) -> Option<FieldType> {
    let source = TypeName::new(field.source_type.as_deref().unwrap_or_default());
    let capacity = Capacity::parse(copied.target, &column.declared);
    let is_text = matches!(capacity, Some(Capacity::Text(_)));
    let is_bytes = matches!(capacity, Some(Capacity::Bytes(_)));
    let is_postgres = copied.target == Database::Postgres;
    let reading = field.field_type.reading;

    let (kind, form) = match (copied.engine, reading) {
        (Engine::Postgres, Reading::Temporal(Temporal::Date))
            if is_text || (is_postgres && column.sql_type != "date") =>
        {
            (Kind::Text, Form::DateText)
        }
        (Engine::Postgres, Reading::Temporal(Temporal::Local(unit))) if is_text => {
            (Kind::Text, Form::TimestampText(unit))
        }
        (Engine::Postgres, Reading::Temporal(Temporal::Zoned)) if is_text => (Kind::Text, Form::InstantText),
        (Engine::Postgres, _) => return None,
        (_, Reading::Json) if source.is_spatial() => match column.sql_type.rsplit('.').next() {
            Some("geometry" | "geography") if is_postgres => (Kind::Text, Form::PostGis),
            Some("json" | "jsonb" | "longtext") => return None,
            _ => (Kind::Bytes, Form::Spatial),
        },
        _ if !is_postgres && column.sql_type == "vector" => (Kind::Bytes, Form::Vector),
        _ if source.base() == "bit" && field.field_type.kind == Kind::Bytes => match column.sql_type.as_str()
        {
            "bit" => (Kind::Decimal(Some(0)), Form::BitNumber),
            // Write the bits as a number, because MySQL can later convert a column of digits to `BIT`, but not a column
            // of bytes.
            _ if !is_postgres && column.declared == copied.catch_all() => {
                (Kind::Decimal(Some(0)), Form::BitNumber)
            }
            _ if is_bytes => return field.semantic.clone(),
            _ => return source.size().map(FieldType::bit_string),
        },
        _ if copied.has_fixed_text
            && source.base() == "timestamp"
            && column.sql_type == "timestamp with time zone" =>
        {
            (Kind::Text, Form::Utc)
        }
        _ if is_postgres && is_bytes && field.field_type.kind == Kind::Text => (Kind::Bytes, Form::Utf8),
        _ => return None,
    };

    Some(FieldType {
        kind,
        reading: Reading::Copied(form),
    })
}

impl Form {
    /// Converts a value, which must not be null, to this form.
    pub(crate) fn cell(self, value: &Value, clocks: &Clocks) -> Result<Cell, &'static str> {
        let time = |temporal| {
            FieldType {
                kind: Kind::Text,
                reading: Reading::Temporal(temporal),
            }
            .cell(value, clocks, NullDefaults::Required)
        };

        let cell = match (self, value) {
            (Self::Spatial, _) => {
                spatial(value).map(|(srid, wkb)| Cell::Bytes([&srid.to_le_bytes(), wkb].concat().into()))
            }
            (Self::PostGis, _) => spatial(value)
                .map(|(srid, wkb)| Cell::Text(format!("SRID={srid};{}", hex::encode(wkb)).into())),
            (Self::Geography, _) => spatial(value).map(|(_, wkb)| Cell::Text(hex::encode(wkb).into())),
            (Self::Point, _) => point(value),
            (Self::Vector, Value::Array(numbers)) => vector(numbers),
            (Self::BitNumber, Value::Bytes(bytes)) if bytes.len() <= 8 => {
                let number = bytes
                    .iter()
                    .rev()
                    .fold(0, |number, byte| (number << 8) | u64::from(*byte));
                number.to_string().parse().ok().map(Cell::Decimal)
            }
            (Self::Utf8, Value::String(text)) => Some(Cell::Bytes(text.as_bytes().clone())),
            (Self::Utc, Value::String(text)) => Some(Cell::Text(format!("{text}+00").into())),
            (Self::DateText, _) => Some(postgres_text(time(Temporal::Date)?, false)),
            (Self::TimestampText(unit), _) => Some(postgres_text(time(Temporal::Local(unit))?, false)),
            (Self::InstantText, _) => Some(postgres_text(time(Temporal::Zoned)?, true)),
            (Self::Vector | Self::BitNumber | Self::Utf8 | Self::Utc, _) => None,
        };
        cell.ok_or("a value that does not match its source type")
    }
}

fn spatial(value: &Value) -> Option<(u32, &[u8])> {
    let parts = value.as_struct()?;
    let srid = parts.get("srid").ok()?.as_integer().unwrap_or_default();
    match parts.get("wkb").ok()? {
        // An SRID is unsigned in MySQL, and an INT32 in the event.
        Value::Bytes(wkb) => Some((i32::try_from(srid).ok()?.cast_unsigned(), wkb)),
        _ => None,
    }
}

fn point(value: &Value) -> Option<Cell> {
    let parts = value.as_struct()?;
    let (Value::Float64(x), Value::Float64(y)) = (parts.get("x").ok()?, parts.get("y").ok()?) else {
        return None;
    };
    Some(Cell::Text(format!("({x:e},{y:e})").into()))
}

fn vector(numbers: &[Value]) -> Option<Cell> {
    let mut bytes = BytesMut::with_capacity(numbers.len() * 4);
    for number in numbers {
        let Value::Float32(number) = number else {
            return None;
        };
        bytes.put_f32_le(*number);
    }
    Some(Cell::Bytes(bytes.freeze()))
}
