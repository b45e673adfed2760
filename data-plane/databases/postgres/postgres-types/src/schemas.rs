//! The schemas of Debezium's logical types.

use towpath_cdc::modes::DecimalMode;
use towpath_cdc::schemas::{
    bits, data, decimal, float_vector, geometry, point, record, time, with_doubles, with_wkb,
};
use towpath_connect::data::logical;
use towpath_connect::{Result, Schema, SchemaBuilder, Type};

use crate::TypeOptions;
use crate::mapping::{Kind, Shape};

/// Starts the schema of a kind. It is not optional, except for the geometric types that always are.
pub(crate) fn builder(kind: &Kind, options: &TypeOptions) -> Result<SchemaBuilder> {
    let plain = SchemaBuilder::new;
    Ok(match kind {
        Kind::Boolean | Kind::Bit => plain(Type::Boolean),
        Kind::Int16 => plain(Type::Int16),
        Kind::Int32 => plain(Type::Int32),
        Kind::Int64 => plain(Type::Int64),
        Kind::Float32 => plain(Type::Float32),
        Kind::Float64 | Kind::Numeric(DecimalMode::Double, _) | Kind::Money(DecimalMode::Double, _) => {
            plain(Type::Float64)
        }
        Kind::Text(None)
        | Kind::Literal
        | Kind::DoubleText
        | Kind::Numeric(DecimalMode::String, _)
        | Kind::Money(DecimalMode::String, _) => plain(Type::String),
        Kind::Text(Some(name)) => data(plain(Type::String), name),
        Kind::Enum(labels) => data(plain(Type::String), "Enum").parameter("allowed", labels.join(",")),
        Kind::Bytea(mode) | Kind::Unknown(mode) | Kind::UnknownShape(mode) => plain(mode.kind()),
        Kind::Bits { length } => bits(*length),
        Kind::BitArray(element) => builder(element, options)?,
        Kind::Numeric(DecimalMode::Precise, Some((precision, scale))) => {
            decimal(*precision, i32::from(*scale))
        }
        Kind::Numeric(DecimalMode::Precise, None) => {
            record("VariableScaleDecimal", "Variable scaled decimal")
                .field("scale", Schema::required(Type::Int32))
                .field("value", Schema::required(Type::Bytes))
        }
        Kind::Money(DecimalMode::Precise, scale) => logical::decimal(i32::from(*scale)),
        Kind::Date(unit, _) => unit.date_schema(),
        Kind::Time(unit) => unit.time_schema(),
        Kind::Timestamp(unit, _) => unit.timestamp_schema(),
        Kind::ZonedTime => time(Type::String, "ZonedTime"),
        Kind::ZonedTimestamp { .. } => time(Type::String, "ZonedTimestamp"),
        Kind::Interval { as_string: true } => time(Type::String, "Interval"),
        Kind::Interval { as_string: false } => time(Type::Int64, "MicroDuration"),
        Kind::Hstore { as_map: true } => {
            SchemaBuilder::map(Schema::required(Type::String), Schema::optional(Type::String))
        }
        Kind::Hstore { as_map: false } => data(plain(Type::String), "Json"),
        Kind::Shape(Shape::Point) => point(),
        Kind::Shape(Shape::Circle) => circle()?,
        Kind::Shape(Shape::Line) => with_doubles(
            record("geometry.Line", "Geometry (LINE)").optional(),
            &["a", "b", "c"],
        ),
        Kind::Shape(_) | Kind::Geometry => geometry(options.modes.release)?,
        Kind::Geography => with_wkb(record("geometry.Geography", "Geography"), true),
        Kind::DoubleVector => data(
            SchemaBuilder::array(Schema::required(Type::Float64)),
            "DoubleVector",
        ),
        Kind::FloatVector => float_vector(),
        Kind::SparseVector => sparse_vector()?,
        Kind::Array {
            element, allows_null, ..
        } => array(element, *allows_null, options)?,
    })
}

fn array(element: &Kind, allows_null: bool, options: &TypeOptions) -> Result<SchemaBuilder> {
    let element = builder(element, options)?.with_optional(allows_null);
    Ok(SchemaBuilder::array(element.build()?))
}

fn circle() -> Result<SchemaBuilder> {
    let circle = record("geometry.Circle", "Geometry (CIRCLE)").optional();
    Ok(with_doubles(
        circle.field("center", point().build()?),
        &["radius"],
    ))
}

fn sparse_vector() -> Result<SchemaBuilder> {
    let vector = SchemaBuilder::map(Schema::required(Type::Int16), Schema::required(Type::Float64));
    Ok(record("SparseDoubleVector", "Sparse double vector")
        .field("dimensions", Schema::required(Type::Int16))
        .field("vector", vector.build()?))
}
