//! Derives an index mapping from a Connect schema.

use serde_json::{Map as Object, Value as Json, json};
use towpath_connect::data::{Schema, Type, Value, logical};
use towpath_connect::{ConnectorError, Result};
use towpath_search_client::kind::KEYWORD_LENGTH;

use crate::payload;

/// The formats of a `date` field. The default tries `strict_date_optional_time` before `epoch_millis`, so it reads a
/// number of four digits as a year, and OpenSearch also reads many negative numbers that way. `strict_date_time` is
/// first because it matches no number, and searches print dates in the first format.
const DATE_FORMATS: &str = "strict_date_time||epoch_millis||strict_date_optional_time";

/// Returns the request body that sets the mapping for values of `schema`.
///
/// # Errors
/// `Data` if such values cannot be documents.
pub(crate) fn from_schema(schema: &Schema) -> Result<Json> {
    match schema.kind() {
        Type::Struct | Type::Map => field(schema),
        kind => Err(ConnectorError::data(format!(
            "the value is a {kind}, so it cannot be a document; check the converter and the transforms"
        ))),
    }
}

/// Returns the part of the mapping `wanted` that `present` lacks, if any. It leaves out the objects for which the user
/// has decided how new fields are mapped.
pub(crate) fn lacking_in(present: &Json, mut wanted: Json) -> Option<Json> {
    let is_dynamic =
        matches!(&present["dynamic"], Json::Null | Json::Bool(true)) || present["dynamic"] == "true";
    let is_plain_object = present["type"].is_null() || present["type"] == "object";
    if !is_dynamic
        || !is_plain_object
        || present["enabled"] == false
        || present.get("dynamic_templates").is_some()
    {
        return None;
    }

    let fields = std::mem::take(wanted.get_mut("properties")?.as_object_mut()?);
    let lacking = fields.into_iter().filter_map(|(name, wanted)| {
        // The search engine reads a name with dots as a path.
        let known = name
            .split('.')
            .try_fold(present, |object, step| object["properties"].get(step));
        match known {
            Some(known) => Some((name, lacking_in(known, wanted)?)),
            None => Some((name, wanted)),
        }
    });
    let lacking: Object<String, Json> = lacking.collect();
    (!lacking.is_empty()).then(|| json!({ "properties": lacking }))
}

fn field(schema: &Schema) -> Result<Json> {
    let mut mapping = match logical_mapping(schema) {
        Some(mapping) => mapping,
        None => match schema.kind() {
            Type::Struct => {
                return properties(
                    schema
                        .fields()
                        .iter()
                        .map(|field| (field.name.as_ref(), &field.schema)),
                );
            }
            Type::Map => {
                return properties(
                    ["key", "value"]
                        .into_iter()
                        .zip(schema.key_schema().into_iter().chain(schema.value_schema())),
                );
            }
            // Mappings have no array type, because any field can hold multiple values.
            Type::Array => {
                return schema
                    .value_schema()
                    .map_or_else(|| Ok(json!({})), |elements| field(elements));
            }
            Type::String => {
                return Ok(json!({
                    "type": "text",
                    "fields": { "keyword": { "type": "keyword", "ignore_above": KEYWORD_LENGTH } }
                }));
            }
            Type::Bytes => return Ok(json!({ "type": "binary" })),
            Type::Boolean => json!({ "type": "boolean" }),
            Type::Int8 => json!({ "type": "byte" }),
            Type::Int16 => json!({ "type": "short" }),
            Type::Int32 => json!({ "type": "integer" }),
            Type::Int64 => json!({ "type": "long" }),
            Type::Float32 => json!({ "type": "float" }),
            Type::Float64 => json!({ "type": "double" }),
        },
    };

    if let (Some(default), Json::Object(entries)) = (schema.default_value(), &mut mapping)
        && !schema.is_optional()
    {
        entries.insert("null_value".to_owned(), null_value(schema, default)?);
    }
    Ok(mapping)
}

fn logical_mapping(schema: &Schema) -> Option<Json> {
    match schema.name()? {
        logical::DATE | logical::TIME | logical::TIMESTAMP => {
            Some(json!({ "type": "date", "format": DATE_FORMATS }))
        }
        logical::DECIMAL => Some(json!({ "type": "double" })),
        _ => None,
    }
}

fn properties<'a>(fields: impl Iterator<Item = (&'a str, &'a std::sync::Arc<Schema>)>) -> Result<Json> {
    let fields: Object<String, Json> = fields
        .map(|(name, schema)| Ok((name.to_owned(), field(schema)?)))
        .collect::<Result<_>>()?;
    Ok(json!({ "properties": fields }))
}

/// Returns the default value as it would be serialized in a document.
fn null_value(schema: &Schema, default: &Value) -> Result<Json> {
    let mut text = towpath_json::Text::default();
    payload::mapped(true).write(&mut text, Some(schema), default)?;
    serde_json::from_slice(text.as_bytes()).map_err(|cause| {
        ConnectorError::bug("the default of a field was not written as JSON").with_source(cause)
    })
}

#[cfg(test)]
mod tests;
