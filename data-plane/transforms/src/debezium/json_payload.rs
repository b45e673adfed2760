//! Expands a JSON string payload into a value with an inferred schema. Every inferred schema is optional, and all
//! elements of an array must agree on the type of each field.

use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::{Number, Value as Json};
use towpath_connect::{Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

/// The reason that a payload could not be expanded.
type ExpandError = String;

/// Parses a payload as a JSON object.
pub(super) fn read(text: &str) -> Result<Json, ExpandError> {
    // Reject anything but an object, because Debezium does not expand top-level arrays either.
    if !text.starts_with('{') {
        return Err("it is not a JSON object".to_owned());
    }
    // serde_json rejects documents nested more than 128 levels deep.
    serde_json::from_str(text).map_err(|_| "it is not valid JSON".to_owned())
}

/// Infers the schema of a document. `name`, if any, is the name of the outermost struct and the prefix for the names
/// of nested structs.
pub(super) fn schema(
    name: Option<&str>,
    document: &Json,
    keeps_nulls: bool,
) -> Result<SchemaRef, ExpandError> {
    schema_of(name, &[document], keeps_nulls)?.ok_or_else(|| "it has no schema".to_owned())
}

/// Converts a document to a value of the inferred schema.
pub(super) fn value(json: &Json, schema: &SchemaRef) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Boolean(*value),
        Json::String(text) => Value::string(text.as_str()),
        Json::Number(number) => match (schema.kind(), integer(number)) {
            (Type::Int32, Some(n)) => Value::Int32(i32::try_from(n).unwrap_or_default()),
            (Type::Int64, Some(n)) => Value::Int64(n),
            _ => Value::Float64(number.as_f64().unwrap_or(f64::NAN)),
        },
        Json::Array(elements) => {
            let of = schema.value_schema().unwrap_or(schema);
            Value::Array(elements.iter().map(|element| value(element, of)).collect())
        }
        Json::Object(members) => {
            let fields = schema.fields().iter();
            let values = fields.map(|field| {
                let member = members.get(field.name.as_ref());
                member.map_or(Value::Null, |member| value(member, &field.schema))
            });
            Struct::of(Arc::clone(schema), values.collect()).map_or(Value::Null, Value::Struct)
        }
    }
}

/// Infers one schema for all values at the same position. Returns `None` if they are all null or empty arrays.
fn schema_of(
    name: Option<&str>,
    samples: &[&Json],
    keeps_nulls: bool,
) -> Result<Option<SchemaRef>, ExpandError> {
    let samples: Vec<&Json> = samples
        .iter()
        .copied()
        .filter(|sample| !sample.is_null())
        .collect();
    let Some(first) = samples.first() else {
        return Ok(keeps_nulls.then(|| Schema::optional(Type::Bytes)));
    };

    let mut kind = kind(first)?;
    for sample in &samples {
        kind = common(kind, self::kind(sample)?)
            .ok_or_else(|| "elements of an array are of different types".to_owned())?;
    }
    let is_inexact = |number: i64| number.unsigned_abs() > 1 << f64::MANTISSA_DIGITS;
    if kind == Type::Float64
        && samples
            .iter()
            .filter_map(|sample| integer(sample.as_number()?))
            .any(is_inexact)
    {
        return Err("an array has fractions and an integer that is too large for a double".to_owned());
    }

    match kind {
        Type::Array => {
            let elements: Vec<&Json> = samples
                .iter()
                .filter_map(|array| array.as_array())
                .flatten()
                .collect();
            if elements.is_empty() {
                return Ok(None);
            }
            // Pass the field's name on to the element schema only if the elements are objects.
            let name = name.filter(|_| elements.iter().any(|element| element.is_object()));
            let element = schema_of(name, &elements, keeps_nulls)?
                .ok_or_else(|| "the element type of an array cannot be inferred".to_owned())?;
            built(SchemaBuilder::array(element)).map(Some)
        }
        Type::Struct => {
            let mut fields: IndexMap<&str, Vec<&Json>> = IndexMap::new();
            for (field, value) in samples.iter().filter_map(|object| object.as_object()).flatten() {
                fields.entry(field).or_default().push(value);
            }

            let mut builder = SchemaBuilder::new_struct();
            if let Some(name) = name {
                builder = builder.name(name);
            }
            for (field, samples) in fields {
                let inner = name.map_or_else(|| field.to_owned(), |name| format!("{name}.{field}"));
                if let Some(schema) = schema_of(Some(&inner), &samples, keeps_nulls)? {
                    builder = builder.field(field, schema);
                }
            }
            built(builder).map(Some)
        }
        primitive => Ok(Some(Schema::optional(primitive))),
    }
}

fn built(builder: SchemaBuilder) -> Result<SchemaRef, ExpandError> {
    builder
        .optional()
        .build()
        .map_err(|error| error.message().to_owned())
}

fn kind(json: &Json) -> Result<Type, ExpandError> {
    Ok(match json {
        Json::Null => Type::Bytes,
        Json::Bool(_) => Type::Boolean,
        Json::String(_) => Type::String,
        Json::Array(_) => Type::Array,
        Json::Object(_) => Type::Struct,
        Json::Number(number) => match integer(number) {
            Some(n) if i32::try_from(n).is_ok() => Type::Int32,
            Some(_) => Type::Int64,
            None if is_fraction(number) => Type::Float64,
            None => return Err("an integer in it is longer than 64 bits".to_owned()),
        },
    })
}

/// Returns a type that can hold values of both types.
fn common(one: Type, other: Type) -> Option<Type> {
    match (one, other) {
        _ if one == other => Some(one),
        (Type::Int32, Type::Int64) | (Type::Int64, Type::Int32) => Some(Type::Int64),
        (Type::Int32 | Type::Int64, Type::Float64) | (Type::Float64, Type::Int32 | Type::Int64) => {
            Some(Type::Float64)
        }
        _ => None,
    }
}

fn integer(number: &Number) -> Option<i64> {
    // Parse the text, so that `-0` counts as an integer. serde_json treats it as a float.
    number.as_str().parse().ok()
}

fn is_fraction(number: &Number) -> bool {
    number.as_str().contains(['.', 'e', 'E'])
}
