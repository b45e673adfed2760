//! The schemas of Debezium's logical types that several databases use. Those of dates and times are in
//! [`temporal`](crate::temporal).

use towpath_connect::data::logical;
use towpath_connect::{Result, Schema, SchemaBuilder, Type};

use crate::Release;

/// Names a logical type in `io.debezium.data`.
pub fn data(builder: SchemaBuilder, name: &str) -> SchemaBuilder {
    builder.name(format!("io.debezium.data.{name}")).version(1)
}

/// Starts a logical type in `io.debezium.time`.
pub fn time(kind: Type, name: &str) -> SchemaBuilder {
    SchemaBuilder::new(kind)
        .name(format!("io.debezium.time.{name}"))
        .version(1)
}

/// Starts a struct in `io.debezium.data`.
pub fn record(name: &str, doc: &str) -> SchemaBuilder {
    data(SchemaBuilder::new_struct(), name).doc(doc)
}

/// Adds required float64 fields.
pub fn with_doubles(builder: SchemaBuilder, names: &[&str]) -> SchemaBuilder {
    names.iter().fold(builder, |builder, name| {
        builder.field(*name, Schema::required(Type::Float64))
    })
}

/// Adds the fields `wkb` and `srid`.
pub fn with_wkb(builder: SchemaBuilder, is_required: bool) -> SchemaBuilder {
    let wkb = if is_required {
        Schema::required
    } else {
        Schema::optional
    };
    builder
        .field("wkb", wkb(Type::Bytes))
        .field("srid", Schema::optional(Type::Int32))
}

pub fn point() -> SchemaBuilder {
    with_wkb(
        with_doubles(record("geometry.Point", "Geometry (POINT)"), &["x", "y"]),
        false,
    )
}

/// The schema of any geometry, which is always optional.
///
/// # Errors
/// Never in practice: the schemas of its fields are fixed.
pub fn geometry(release: Release) -> Result<SchemaBuilder> {
    let named = SchemaBuilder::new_struct().name("io.debezium.data.geometry.Geometry");
    let geometry = with_wkb(named.doc("Geometry").optional(), true);
    if !release.is_at_least(3, 7) {
        return Ok(geometry.version(1));
    }
    let text = || Schema::required(Type::String);
    let extensions = SchemaBuilder::map(text(), text()).optional().build()?;
    Ok(geometry.version(2).field("extensions", extensions))
}

pub fn decimal(precision: i32, scale: i32) -> SchemaBuilder {
    logical::decimal(scale).parameter("connect.decimal.precision", precision.to_string())
}

pub fn bits(length: i32) -> SchemaBuilder {
    data(SchemaBuilder::new(Type::Bytes), "Bits").parameter("length", length.to_string())
}

pub fn float_vector() -> SchemaBuilder {
    data(
        SchemaBuilder::array(Schema::required(Type::Float32)),
        "FloatVector",
    )
}
