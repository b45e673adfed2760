//! Reads schemas and values from the JSON notation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map as JsonMap, Value as Json};
use towpath_connect::data::java_text;
use towpath_connect::{ConnectorError, Decimal, Map, Result, SchemaBuilder, SchemaRef, Struct, Type, Value};

use super::{TYPES, elements, keys, plain_number};

fn wrong(what: &str, json: &Json) -> ConnectorError {
    ConnectorError::config(format!("the case has no {what} here: {json}"))
}

/// Reads a schema. Null means no schema.
///
/// # Errors
/// `Config` if the notation is invalid, `Data` if the schema is invalid.
pub(crate) fn schema(json: &Json) -> Result<Option<SchemaRef>> {
    match json {
        Json::Null => Ok(None),
        Json::String(text) => {
            let (name, optional) = match text.strip_suffix('?') {
                Some(name) => (name, true),
                None => (text.as_str(), false),
            };
            let builder = SchemaBuilder::new(kind(name, json)?).with_optional(optional);
            builder.build().map(Some)
        }
        _ => full_schema(json).map(Some),
    }
}

fn kind(name: &str, json: &Json) -> Result<Type> {
    let found = TYPES.iter().find(|(known, _)| *known == name);
    found.map(|(_, kind)| *kind).ok_or_else(|| wrong("type", json))
}

fn full_schema(json: &Json) -> Result<SchemaRef> {
    let text = |key: &str| json[key].as_str();
    let kind = kind(text("type").unwrap_or_default(), json)?;
    let mut builder = match kind {
        Type::Array | Type::Map => {
            SchemaBuilder::untyped(kind, schema(&json["keys"])?, schema(&json["values"])?)
        }
        _ => SchemaBuilder::new(kind),
    };

    for field in json["fields"].as_array().into_iter().flatten() {
        let of_field = schema(&field[1])?.ok_or_else(|| wrong("schema", field))?;
        builder = builder.field(field[0].as_str().unwrap_or_default(), of_field);
    }

    builder = builder.with_optional(json["optional"] == true);
    if let Some(name) = text("name") {
        builder = builder.name(name);
    }
    if let Some(version) = json["version"]
        .as_i64()
        .and_then(|version| i32::try_from(version).ok())
    {
        builder = builder.version(version);
    }
    if let Some(doc) = text("doc") {
        builder = builder.doc(doc);
    }
    for (key, parameter) in json["parameters"].as_object().into_iter().flatten() {
        builder = builder.parameter(key.as_str(), parameter.as_str().unwrap_or_default());
    }

    match json.get("default") {
        None => builder.build(),
        Some(default) => {
            // Read the default value using the same schema without its default.
            let without = schema_without_default(json)?;
            builder.default_value(value(without.as_ref(), default)?).build()
        }
    }
}

fn schema_without_default(json: &Json) -> Result<Option<SchemaRef>> {
    let mut json = json.clone();
    if let Some(attributes) = json.as_object_mut() {
        attributes.shift_remove("default");
    }
    schema(&json)
}

/// Reads a value of this schema.
///
/// # Errors
/// `Config` if the notation is invalid, `Data` if the value does not fit its struct field.
pub(crate) fn value(schema: Option<&SchemaRef>, json: &Json) -> Result<Value> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Boolean(*flag),
        Json::String(text) => Value::string(text.as_str()),
        Json::Number(number) => {
            let is_whole = number
                .to_string()
                .bytes()
                .all(|byte| byte == b'-' || byte.is_ascii_digit());
            of_type(plain_number(schema, is_whole), json)?
        }
        Json::Array(items) => {
            let items = items.iter().map(|item| value(elements(schema), item));
            Value::Array(items.collect::<Result<_>>()?)
        }
        Json::Object(members) => match members.iter().next() {
            Some((first, inner)) if first.starts_with('$') => tagged(schema, first, inner, json)?,
            _ => match schema {
                Some(schema) if schema.kind() == Type::Struct => struct_of(schema, members)?,
                _ => {
                    let entries = members.iter().map(|(key, member)| {
                        Ok((Value::string(key.as_str()), value(elements(schema), member)?))
                    });
                    Value::Map(Map::from_entries(entries.collect::<Result<_>>()?))
                }
            },
        },
    })
}

fn tagged(schema: Option<&SchemaRef>, tag: &str, inner: &Json, json: &Json) -> Result<Value> {
    Ok(match tag {
        "$struct" => {
            let own = super::read_schema(&json["schema"])?.ok_or_else(|| wrong("schema", json))?;
            struct_of(&own, inner.as_object().ok_or_else(|| wrong("struct", json))?)?
        }
        "$map" => {
            let pairs = inner.as_array().into_iter().flatten();
            let pairs =
                pairs.map(|pair| Ok((value(keys(schema), &pair[0])?, value(elements(schema), &pair[1])?)));
            Value::Map(Map::from_entries(pairs.collect::<Result<_>>()?))
        }
        "$date" => Value::Instant(inner.as_i64().ok_or_else(|| wrong("date", json))?),
        "$decimal" => {
            let decimal = inner.as_str().and_then(|text| text.parse::<Decimal>().ok());
            Value::Decimal(decimal.ok_or_else(|| wrong("decimal", json))?)
        }
        _ => of_type(kind(tag.trim_start_matches('$'), json)?, inner)?,
    })
}

/// Reads a number or bytes. Integers that are too large lose their high bits, as in Java.
fn of_type(kind: Type, json: &Json) -> Result<Value> {
    let integer = || json.as_i64().ok_or_else(|| wrong("integer", json));
    let bits = || integer().map(i64::to_le_bytes);
    let text = match json {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    Ok(match kind {
        Type::Int8 => bits().map(|bits| Value::Int8(i8::from_le_bytes([bits[0]])))?,
        Type::Int16 => bits().map(|bits| Value::Int16(i16::from_le_bytes([bits[0], bits[1]])))?,
        Type::Int32 => bits().map(|b| Value::Int32(i32::from_le_bytes([b[0], b[1], b[2], b[3]])))?,
        Type::Int64 => Value::Int64(integer()?),
        Type::Float32 => {
            Value::Float32(java_text::parse_float32(&text).ok_or_else(|| wrong("number", json))?)
        }
        Type::Float64 => {
            Value::Float64(java_text::parse_float64(&text).ok_or_else(|| wrong("number", json))?)
        }
        Type::Bytes => Value::Bytes(BASE64.decode(text).map_err(|_| wrong("Base64", json))?.into()),
        Type::Boolean | Type::String | Type::Array | Type::Map | Type::Struct => {
            return Err(wrong("value", json));
        }
    })
}

/// Reads a struct. Fields that are not listed stay unset.
fn struct_of(schema: &SchemaRef, members: &JsonMap<String, Json>) -> Result<Value> {
    let mut out = Struct::new(SchemaRef::clone(schema))?;
    for (name, member) in members {
        let field = schema.field(name).map(|field| SchemaRef::clone(&field.schema));
        out.put(name, value(field.as_ref(), member)?)?;
    }
    Ok(Value::Struct(out))
}
