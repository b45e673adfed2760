//! The values that stand in for those that the server does not send.

use bytes::Bytes;
use md5::{Digest, Md5};
use towpath_cdc::modes::{DecimalMode, ValueModes};
use towpath_cdc::temporal::Unit;
use towpath_connect::{Map, Schema, SchemaRef, Type, Value};

use crate::ValueError;
use crate::mapping::{Kind, Shape};
use crate::parse::{self, geometry, hstore};

/// The value for an unchanged TOAST value, or `None` if the schema cannot hold a placeholder.
pub(crate) fn unchanged(kind: &Kind, schema: &Schema, modes: &ValueModes) -> Option<Value> {
    let placeholder = &modes.placeholder;
    let text = String::from_utf8_lossy(placeholder);
    match kind {
        Kind::Hstore { as_map } => Some(hstore::from_entries(
            vec![(text.to_string(), Some(text.to_string()))],
            *as_map,
        )),
        Kind::Bytea(_) | Kind::Unknown(_) | Kind::UnknownShape(_) if schema.kind() == Type::Bytes => {
            Some(Value::Bytes(placeholder.clone()))
        }
        Kind::Array { element, .. } => {
            let numbers = placeholder.iter().map(|byte| byte.cast_signed());
            Some(Value::Array(match **element {
                Kind::Int16 if modes.keeps_lossy_as_text => {
                    numbers.map(|number| Value::Int16(number.into())).collect()
                }
                Kind::Int32 | Kind::Date(Unit::Millis | Unit::Micros | Unit::Nanos, _) => {
                    numbers.map(|number| Value::Int32(number.into())).collect()
                }
                Kind::Int64 => numbers.map(|number| Value::Int64(number.into())).collect(),
                Kind::Text(Some("Uuid")) => {
                    let uuid = uuid::Builder::from_md5_bytes(Md5::digest(placeholder).into()).into_uuid();
                    vec![Value::string(uuid.to_string())]
                }
                _ => vec![unchanged(element, schema.value_schema()?, modes)?],
            }))
        }
        _ => (schema.kind() == Type::String).then(|| Value::string(&*text)),
    }
}

/// The value for NULL in a required column that has no default.
pub(crate) fn zero(kind: &Kind, schema: &SchemaRef) -> Result<Value, ValueError> {
    let text = match kind {
        Kind::Text(_) | Kind::Literal | Kind::Enum(_) | Kind::Unknown(_) | Kind::UnknownShape(_) => "",
        Kind::Boolean => "f",
        Kind::Bytea(_) => "\\x",
        Kind::BitArray(element) => return zero(element, schema),
        Kind::Money(DecimalMode::String, scale) => {
            return Ok(Value::string(
                towpath_connect::Decimal::new(0, i32::from(*scale)).to_string(),
            ));
        }
        Kind::Int16
        | Kind::Int32
        | Kind::Int64
        | Kind::Float32
        | Kind::Float64
        | Kind::Bit
        | Kind::Bits { .. }
        | Kind::Numeric(..)
        | Kind::Money(..)
        | Kind::DoubleText => "0",
        Kind::Date(..) | Kind::Timestamp(..) => "1970-01-01",
        Kind::ZonedTimestamp { .. } => return Ok("1970-01-01T00:00:00Z".into()),
        Kind::Time(_) | Kind::ZonedTime | Kind::Interval { .. } => "00:00:00",
        Kind::Hstore { as_map: true } => return Ok(Value::Map(Map::new())),
        Kind::Hstore { as_map: false } => return Ok("{}".into()),
        Kind::Shape(Shape::Point) => "(0,0)",
        Kind::Shape(Shape::Box) => "(0,0),(1,1)",
        Kind::Shape(Shape::Segment) => "[(0,0),(1,0)]",
        Kind::Shape(Shape::Path) => return geometry::zero_path(schema),
        Kind::Shape(Shape::Polygon) => "((0,0),(1,0),(0,1))",
        Kind::Shape(Shape::Circle) => "<(0,0),0>",
        Kind::Shape(Shape::Line) => "{0,1,0}",
        // An empty GEOMETRYCOLLECTION.
        Kind::Geometry | Kind::Geography => "010700000000000000",
        Kind::SparseVector => "{}/0",
        Kind::DoubleVector | Kind::FloatVector | Kind::Array { .. } => return Ok(Value::Array(Vec::new())),
    };

    parse::value(
        kind,
        schema,
        text.as_bytes(),
        &Bytes::from_static(text.as_bytes()),
    )
}
