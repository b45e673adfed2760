//! Writes schemas and values in the JSON notation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map as JsonMap, Value as Json, json};
use towpath_connect::data::java_text;
use towpath_connect::{Map, Schema, SchemaRef, Struct, Type, Value};

use super::{elements, keys, name_of, plain_number};

/// Writes a schema, or null if there is none.
pub(crate) fn schema(schema: Option<&SchemaRef>) -> Json {
    schema.map_or(Json::Null, one_schema)
}

fn one_schema(schema: &SchemaRef) -> Json {
    let name = name_of(schema.kind());
    let is_plain = schema.kind().is_primitive()
        && schema.name().is_none()
        && schema.version().is_none()
        && schema.doc().is_none()
        && schema.default_value().is_none()
        && schema.parameters().is_empty();
    if is_plain {
        let optional = if schema.is_optional() { "?" } else { "" };
        return Json::String(format!("{name}{optional}"));
    }

    let mut out = json!({ "type": name });
    if schema.is_optional() {
        out["optional"] = true.into();
    }
    let mut put = |key: &str, member: Option<Json>| {
        if let Some(member) = member {
            out[key] = member;
        }
    };
    put("name", schema.name().map(Json::from));
    put("version", schema.version().map(Json::from));
    put("doc", schema.doc().map(Json::from));
    if !schema.parameters().is_empty() {
        let parameters = schema.parameters().iter();
        put(
            "parameters",
            Some(
                parameters
                    .map(|(key, text)| (key.to_string(), Json::from(&**text)))
                    .collect(),
            ),
        );
    }
    put(
        "default",
        schema.default_value().map(|default| value(Some(schema), default)),
    );

    match schema.kind() {
        Type::Struct => {
            let fields = schema
                .fields()
                .iter()
                .map(|field| json!([&*field.name, one_schema(&field.schema)]));
            put("fields", Some(fields.collect()));
        }
        Type::Map | Type::Array => {
            if schema.kind() == Type::Map {
                put("keys", Some(self::schema(schema.key_schema())));
            }
            put("values", Some(self::schema(schema.value_schema())));
        }
        _ => {}
    }
    out
}

/// Writes a value of this schema.
pub(crate) fn value(schema: Option<&SchemaRef>, value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(flag) => Json::Bool(*flag),
        Value::String(text) => Json::String(text.to_string()),
        Value::Int8(n) => number(schema, Type::Int8, n.to_string()),
        Value::Int16(n) => number(schema, Type::Int16, n.to_string()),
        Value::Int32(n) => number(schema, Type::Int32, n.to_string()),
        Value::Int64(n) => number(schema, Type::Int64, n.to_string()),
        Value::Float32(n) => number(schema, Type::Float32, java_text::float32(*n)),
        Value::Float64(n) => number(schema, Type::Float64, java_text::float64(*n)),
        Value::Bytes(bytes) => json!({ "$bytes": BASE64.encode(bytes) }),
        Value::Decimal(decimal) => json!({ "$decimal": decimal.to_string() }),
        Value::Instant(millis) => json!({ "$date": millis }),
        Value::Array(items) => items
            .iter()
            .map(|item| self::value(elements(schema), item))
            .collect(),
        Value::Map(map) => map_of(schema, map),
        Value::Struct(inner) => struct_of(schema, inner),
    }
}

/// Writes a number. NaN and the infinities, which JSON lacks, are written as strings.
fn number(schema: Option<&SchemaRef>, kind: Type, text: String) -> Json {
    let is_whole = !matches!(kind, Type::Float32 | Type::Float64);
    match serde_json::from_str::<Json>(&text) {
        Ok(number) if plain_number(schema, is_whole) == kind => number,
        Ok(number) => json!({ format!("${}", name_of(kind)): number }),
        Err(_not_finite) => json!({ format!("${}", name_of(kind)): text }),
    }
}

fn map_of(schema: Option<&SchemaRef>, map: &Map) -> Json {
    let is_object = map
        .iter()
        .all(|(key, _)| key.as_str().is_some_and(|key| !key.starts_with('$')));
    if is_object {
        let members = map.iter().map(|(key, member)| {
            (
                key.as_str().unwrap_or_default().to_owned(),
                value(elements(schema), member),
            )
        });
        return Json::Object(members.collect());
    }
    let pairs = map
        .iter()
        .map(|(key, member)| json!([value(keys(schema), key), value(elements(schema), member)]));
    json!({ "$map": pairs.collect::<Vec<_>>() })
}

fn struct_of(schema: Option<&SchemaRef>, inner: &Struct) -> Json {
    let fields = inner.schema().fields().iter().zip(inner.values());
    let fields = fields.map(|(field, stored)| (field.name.to_string(), value(Some(&field.schema), stored)));
    let fields: JsonMap<String, Json> = fields.collect();
    if schema.is_some_and(|schema| Schema::same(schema, inner.schema())) {
        return Json::Object(fields);
    }
    json!({ "$struct": fields, "schema": one_schema(inner.schema()) })
}
