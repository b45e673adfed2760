//! Converts default values to and from the JSON form used in Avro schemas.

use towpath_connect::data::{java_text, logical};
use towpath_connect::{ConnectorError, Decimal, Map, Result, Schema, SchemaRef, Struct, Type, Value};

use crate::connect_names;
use crate::names;
use crate::schema::Json;
use crate::settings::{Dialect, Settings};

/// Converts a Connect schema's default to JSON, for the `connect.default` property.
///
/// # Errors
/// `Data` if the value does not match the schema.
pub(crate) fn to_json(schema: &Schema, value: &Value, settings: &Settings) -> Result<Json> {
    let part = |schema: Option<&SchemaRef>, value: &Value| match schema {
        Some(schema) => to_json(schema, value, settings),
        None => Err(invalid(schema_name(None), value)),
    };
    Ok(match value {
        Value::Null => Json::Null,
        Value::Int8(n) => (*n).into(),
        Value::Int16(n) => (*n).into(),
        Value::Int32(n) => (*n).into(),
        Value::Int64(n) => (*n).into(),
        Value::Float32(n) => number(java_text::float32(*n)),
        Value::Float64(n) => number(java_text::float64(*n)),
        Value::Boolean(b) => (*b).into(),
        Value::String(text) => AsRef::<str>::as_ref(text).into(),
        Value::Bytes(bytes) => latin1(bytes),
        Value::Decimal(number) => latin1(&logical::decimal_to_bytes(schema, number)?),
        Value::Instant(millis) => match schema.name() {
            Some(logical::DATE) => logical::date_to_days(*millis)?.into(),
            Some(logical::TIME) => logical::time_to_millis(*millis)?.into(),
            _ => (*millis).into(),
        },
        Value::Array(elements) => {
            let elements = elements
                .iter()
                .map(|element| part(schema.value_schema(), element));
            Json::Array(elements.collect::<Result<_>>()?)
        }
        Value::Map(map) if connect_names::has_text_keys(schema, settings) => {
            let mut object = serde_json::Map::new();
            for (key, value) in map.iter() {
                let key = key.as_str().unwrap_or_default().to_owned();
                object.insert(key, part(schema.value_schema(), value)?);
            }
            Json::Object(object)
        }
        Value::Map(map) => {
            let entries = map.iter().map(|(key, value)| {
                let entry = vec![
                    part(schema.key_schema(), key)?,
                    part(schema.value_schema(), value)?,
                ];
                Ok(Json::Array(entry))
            });
            Json::Array(entries.collect::<Result<_>>()?)
        }
        Value::Struct(inner) if connect_names::is_union(schema) => {
            let mut members = schema.fields().iter().zip(inner.values());
            match members.find(|(_, value)| !value.is_null()) {
                Some((field, value)) => to_json(&field.schema, value, settings)?,
                None => Json::Null,
            }
        }
        Value::Struct(inner) => {
            let mut object = serde_json::Map::new();
            for (field, value) in schema.fields().iter().zip(inner.values()) {
                let name = names::of_field(&field.name, settings.scrub_names).into_owned();
                object.insert(name, to_json(&field.schema, value, settings)?);
            }
            Json::Object(object)
        }
    })
}

/// Returns the default for an Avro field, or `None` if Avro cannot express it. For example, maps with non-string keys
/// have a different representation in Avro.
///
/// # Errors
/// See [`to_json`].
pub(crate) fn of_field(schema: &Schema, value: &Value, settings: &Settings) -> Result<Option<Json>> {
    // Avro's Java parser reads "NaN" and "Infinity" for a plain float or double, but not within a union.
    let is_plain_float = matches!(value, Value::Float32(_) | Value::Float64(_)) && !schema.is_optional();
    if (is_plain_float && settings.dialect == Dialect::Confluent) || is_avro_default(schema, value, settings)
    {
        return to_json(schema, value, settings).map(Some);
    }
    tracing::warn!(schema = %schema, "omitting a default value that Avro cannot express");
    Ok(None)
}

fn is_avro_default(schema: &Schema, value: &Value, settings: &Settings) -> bool {
    let part = |schema: Option<&SchemaRef>, value: &Value| {
        schema.is_some_and(|schema| is_avro_default(schema, value, settings))
    };
    match value {
        Value::Float32(n) => n.is_finite(),
        Value::Float64(n) => n.is_finite(),
        Value::Array(elements) => elements.iter().all(|value| part(schema.value_schema(), value)),
        Value::Map(map) if connect_names::has_text_keys(schema, settings) => {
            map.iter().all(|(_, value)| part(schema.value_schema(), value))
        }
        Value::Map(map) => map.is_empty(),
        Value::Struct(inner) => {
            let mut members = schema.fields().iter().zip(inner.values());
            members.all(|(field, value)| is_avro_default(&field.schema, value, settings))
        }
        _ => true,
    }
}

/// Converts an Avro default to a Connect value. Returns `None` if it does not match the Connect schema.
pub(crate) fn from_json(schema: &SchemaRef, json: &Json, settings: &Settings) -> Option<Value> {
    if json.is_null() {
        return schema.is_optional().then_some(Value::Null);
    }
    if let Some(value) = logical_from_json(schema, json) {
        return value;
    }

    let part = |schema: Option<&SchemaRef>, json: &Json| from_json(schema?, json, settings);
    Some(match schema.kind() {
        Type::Int8 => Value::Int8(json.as_i64()?.try_into().ok()?),
        Type::Int16 => Value::Int16(json.as_i64()?.try_into().ok()?),
        Type::Int32 => Value::Int32(json.as_i64()?.try_into().ok()?),
        Type::Int64 => Value::Int64(json.as_i64()?),
        Type::Float32 => Value::Float32(java_text::parse_float32(&digits(json)?)?),
        Type::Float64 => Value::Float64(java_text::parse_float64(&digits(json)?)?),
        Type::Boolean => Value::Boolean(json.as_bool()?),
        Type::String => Value::string(json.as_str()?),
        Type::Bytes => Value::Bytes(from_latin1(json)?.into()),
        Type::Array => {
            let elements = json.as_array()?.iter();
            let elements = elements.map(|element| part(schema.value_schema(), element));
            Value::Array(elements.collect::<Option<_>>()?)
        }
        Type::Map => {
            let members = json.as_object()?.iter();
            let entries = members
                .map(|(key, json)| Some((Value::string(key.as_str()), part(schema.value_schema(), json)?)));
            Value::Map(entries.collect::<Option<Map>>()?)
        }
        Type::Struct if connect_names::is_union(schema) => {
            // A union's default belongs to its first branch.
            let mut values = vec![Value::Null; schema.fields().len()];
            *values.first_mut()? = from_json(&schema.fields().first()?.schema, json, settings)?;
            Value::Struct(Struct::of(SchemaRef::clone(schema), values).ok()?)
        }
        Type::Struct => {
            let object = json.as_object()?;
            let values = schema.fields().iter().map(|field| {
                let name = names::of_field(&field.name, settings.scrub_names);
                match object.get(name.as_ref()) {
                    Some(json) => from_json(&field.schema, json, settings),
                    None => field.schema.default_value().cloned(),
                }
            });
            Value::Struct(Struct::of(SchemaRef::clone(schema), values.collect::<Option<_>>()?).ok()?)
        }
    })
}

/// Converts the default of a logical type. The outer `None` means that the schema is not a logical type.
fn logical_from_json(schema: &Schema, json: &Json) -> Option<Option<Value>> {
    let int = || json.as_i64().and_then(|n| i32::try_from(n).ok());
    Some(match schema.name()? {
        logical::DECIMAL => from_latin1(json).and_then(|bytes| {
            let scale = logical::decimal_scale(schema).ok()?;
            Some(Value::Decimal(Decimal::from_bytes(&bytes, scale)))
        }),
        logical::DATE => int().map(|days| Value::Instant(logical::days_to_date(days))),
        logical::TIME => int().and_then(|millis| Some(Value::Instant(logical::millis_to_time(millis).ok()?))),
        logical::TIMESTAMP => json.as_i64().map(Value::Instant),
        _ => return None,
    })
}

/// Parses a number in Java's format. Values that JSON cannot express, such as NaN, become strings.
fn number(text: String) -> Json {
    match text.parse() {
        Ok(number) => Json::Number(number),
        Err(_) => Json::String(text),
    }
}

fn digits(json: &Json) -> Option<String> {
    match json {
        Json::Number(number) => Some(number.to_string()),
        Json::String(text) => Some(text.clone()),
        _ => None,
    }
}

/// Encodes bytes as a string with one code point per byte.
fn latin1(bytes: &[u8]) -> Json {
    Json::String(bytes.iter().map(|&byte| char::from(byte)).collect())
}

pub(crate) fn from_latin1(json: &Json) -> Option<Vec<u8>> {
    json.as_str()?.chars().map(|c| u8::try_from(c).ok()).collect()
}

fn schema_name(schema: Option<&Schema>) -> &'static str {
    schema.map_or("null", |schema| schema.kind().name())
}

fn invalid(kind: &str, value: &Value) -> ConnectorError {
    ConnectorError::data(format!(
        "Invalid type used for default value of {kind} field: class {}",
        value.java_class()
    ))
}
