//! `schema.compatibility`: converts a value to the schema of the open object, so that mixed versions can share it.

use std::cmp::Ordering;
use std::sync::Arc;

use towpath_connect::{Field, SchemaRef, Struct, Type, Value};

/// The parameters that mark an enum. Each symbol has a parameter whose name begins with the marker.
const ENUM_MARKERS: [&str; 3] = [
    "io.confluent.connect.avro.Enum",
    "io.confluent.connect.protobuf.Enum",
    "org.apache.kafka.connect.data.Enum",
];

/// Projects `value` onto the schema `to`, or returns `None` if the value needs a separate object. The version of `from`
/// must be older than that of `to` if `wanted` is `Less`, and newer if it is `Greater`.
pub(crate) fn to_version(value: &Value, from: &SchemaRef, to: &SchemaRef, wanted: Ordering) -> Option<Value> {
    (from.version()?.cmp(&to.version()?) == wanted).then(|| project(value, from, to))?
}

fn project(value: &Value, from: &SchemaRef, to: &SchemaRef) -> Option<Value> {
    if value.is_null() {
        return to.is_optional().then_some(Value::Null);
    }
    if from.name() != to.name() || !keeps_meaning(value, from, to) {
        return None;
    }

    let item = |item| project(item, from.value_schema()?, to.value_schema()?);
    Some(match (value, to.kind()) {
        (Value::Struct(inner), Type::Struct) => {
            let field = |target: &Field| match inner.schema().field(&target.name) {
                Some(source) => project(&inner.values()[source.index], &source.schema, &target.schema),
                None => absent(&target.schema),
            };
            Value::Struct(
                Struct::of(
                    Arc::clone(to),
                    to.fields().iter().map(field).collect::<Option<_>>()?,
                )
                .ok()?,
            )
        }
        (Value::Array(items), Type::Array) => Value::Array(items.iter().map(item).collect::<Option<_>>()?),
        (Value::Map(map), Type::Map) => {
            let entry =
                |(key, value)| Some((project(key, from.key_schema()?, to.key_schema()?)?, item(value)?));
            Value::Map(map.iter().map(entry).collect::<Option<_>>()?)
        }
        (_, kind) if kind == from.kind() => value.clone(),
        (_, Type::Int16) => Value::Int16(value.as_integer()?.try_into().ok()?),
        (_, Type::Int32) => Value::Int32(value.as_integer()?.try_into().ok()?),
        (_, Type::Int64) => Value::Int64(value.as_integer()?),
        (Value::Float32(number), Type::Float64) => Value::Float64((*number).into()),
        (_, kind) => exact_float(value.as_integer()?, kind)?,
    })
}

/// Converts an integer to a floating-point type, unless that could round it.
#[expect(clippy::cast_precision_loss, reason = "the number fits the mantissa")]
fn exact_float(number: i64, kind: Type) -> Option<Value> {
    let fits = |digits: u32| number.unsigned_abs() <= 1 << digits;
    match kind {
        Type::Float32 if fits(f32::MANTISSA_DIGITS) => Some(Value::Float32(number as f32)),
        Type::Float64 if fits(f64::MANTISSA_DIGITS) => Some(Value::Float64(number as f64)),
        _ => None,
    }
}

/// Whether `value` means the same under both schemas' parameters, such as a scale. Struct parameters are only
/// documentation.
fn keeps_meaning(value: &Value, from: &SchemaRef, to: &SchemaRef) -> bool {
    if to.kind() == Type::Struct || from.parameters() == to.parameters() {
        return true;
    }
    let is_in_both = |marker: &&str| from.parameter(marker).is_some() && to.parameter(marker).is_some();
    let Some(marker) = ENUM_MARKERS.into_iter().find(is_in_both) else {
        return false;
    };
    match value.as_str() {
        Some(symbol) => to.parameter(&format!("{marker}.{symbol}")).is_some(),
        // An enum given as a number is safe only if no symbol was renumbered.
        None => from
            .parameters()
            .iter()
            .all(|(key, number)| to.parameter(key) == Some(&**number)),
    }
}

fn absent(schema: &SchemaRef) -> Option<Value> {
    schema
        .default_value()
        .cloned()
        .or(schema.is_optional().then_some(Value::Null))
}
