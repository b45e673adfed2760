//! The schemas of Debezium's logical types.

use towpath_cdc::modes::DecimalMode;
use towpath_connect::data::logical;
use towpath_connect::{Result, Schema, SchemaBuilder, Type};

use crate::TypeOptions;
use crate::mapping::{Kind, Shape, Unit};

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
        | Kind::DoubleText
        | Kind::Numeric(DecimalMode::String, _)
        | Kind::Money(DecimalMode::String, _) => plain(Type::String),
        Kind::Text(Some(name)) => data(plain(Type::String), name),
        Kind::Enum(labels) => data(plain(Type::String), "Enum").parameter("allowed", labels.join(",")),
        Kind::Bytea(mode) | Kind::Unknown(mode) | Kind::UnknownShape(mode) => plain(mode.kind()),
        Kind::Bits { length } => data(plain(Type::Bytes), "Bits").parameter("length", length.to_string()),
        Kind::BitArray(element) => builder(element, options)?,
        Kind::Numeric(DecimalMode::Precise, Some((precision, scale))) => {
            logical::decimal(i32::from(*scale)).parameter("connect.decimal.precision", precision.to_string())
        }
        Kind::Numeric(DecimalMode::Precise, None) => {
            record("VariableScaleDecimal", "Variable scaled decimal")
                .field("scale", Schema::required(Type::Int32))
                .field("value", Schema::required(Type::Bytes))
        }
        Kind::Money(DecimalMode::Precise, scale) => logical::decimal(i32::from(*scale)),
        Kind::Date(Unit::Connect, _) => logical::date(),
        Kind::Date(Unit::Iso, _) => time(Type::String, "IsoDate"),
        Kind::Date(..) => time(Type::Int32, "Date"),
        Kind::Time(Unit::Connect) => logical::time(),
        Kind::Time(Unit::Iso) => time(Type::String, "IsoTime"),
        Kind::Time(Unit::Millis) => time(Type::Int32, "Time"),
        Kind::Time(Unit::Micros) => time(Type::Int64, "MicroTime"),
        Kind::Time(Unit::Nanos) => time(Type::Int64, "NanoTime"),
        Kind::Timestamp(Unit::Connect, _) => logical::timestamp(),
        Kind::Timestamp(Unit::Iso, _) => time(Type::String, "IsoTimestamp"),
        Kind::Timestamp(Unit::Millis, _) => time(Type::Int64, "Timestamp"),
        Kind::Timestamp(Unit::Micros, _) => time(Type::Int64, "MicroTimestamp"),
        Kind::Timestamp(Unit::Nanos, _) => time(Type::Int64, "NanoTimestamp"),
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
        Kind::Shape(_) | Kind::Geometry => geometry(options)?,
        Kind::Geography => with_wkb(record("geometry.Geography", "Geography"), true),
        Kind::DoubleVector => data(
            SchemaBuilder::array(Schema::required(Type::Float64)),
            "DoubleVector",
        ),
        Kind::FloatVector => data(
            SchemaBuilder::array(Schema::required(Type::Float32)),
            "FloatVector",
        ),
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

fn data(builder: SchemaBuilder, name: &str) -> SchemaBuilder {
    builder.name(format!("io.debezium.data.{name}")).version(1)
}

fn time(kind: Type, name: &str) -> SchemaBuilder {
    SchemaBuilder::new(kind)
        .name(format!("io.debezium.time.{name}"))
        .version(1)
}

fn record(name: &str, doc: &str) -> SchemaBuilder {
    data(SchemaBuilder::new_struct(), name).doc(doc)
}

fn with_doubles(builder: SchemaBuilder, names: &[&str]) -> SchemaBuilder {
    names.iter().fold(builder, |builder, name| {
        builder.field(*name, Schema::required(Type::Float64))
    })
}

fn with_wkb(builder: SchemaBuilder, is_required: bool) -> SchemaBuilder {
    let wkb = if is_required {
        Schema::required
    } else {
        Schema::optional
    };
    builder
        .field("wkb", wkb(Type::Bytes))
        .field("srid", Schema::optional(Type::Int32))
}

fn point() -> SchemaBuilder {
    with_wkb(
        with_doubles(record("geometry.Point", "Geometry (POINT)"), &["x", "y"]),
        false,
    )
}

fn circle() -> Result<SchemaBuilder> {
    let circle = record("geometry.Circle", "Geometry (CIRCLE)").optional();
    Ok(with_doubles(
        circle.field("center", point().build()?),
        &["radius"],
    ))
}

fn geometry(options: &TypeOptions) -> Result<SchemaBuilder> {
    let named = SchemaBuilder::new_struct().name("io.debezium.data.geometry.Geometry");
    let geometry = with_wkb(named.doc("Geometry").optional(), true);
    if !options.is_since_3(7) {
        return Ok(geometry.version(1));
    }
    let text = || Schema::required(Type::String);
    let extensions = SchemaBuilder::map(text(), text()).optional().build()?;
    Ok(geometry.version(2).field("extensions", extensions))
}

fn sparse_vector() -> Result<SchemaBuilder> {
    let vector = SchemaBuilder::map(Schema::required(Type::Int16), Schema::required(Type::Float64));
    Ok(record("SparseDoubleVector", "Sparse double vector")
        .field("dimensions", Schema::required(Type::Int16))
        .field("vector", vector.build()?))
}
