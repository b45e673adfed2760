//! The schemas that a transform declares for what it adds, retypes or removes.

use serde_json::{Value as Json, json};
use towpath_builtins::converters::JsonConverter;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Converter, ConverterRole, Result, SchemaBuilder, SchemaRef, Type};

/// Paths such as `value.after.total` in the order of declaration, each with its schema, or `None` if it is removed.
#[derive(Clone, Debug)]
pub(super) struct Declared(Vec<(String, Option<SchemaRef>)>);

impl Declared {
    pub(super) fn parse(schemas: &serde_json::Map<String, Json>) -> Result<Self> {
        let mut declared = Vec::new();
        for (path, json) in schemas {
            let invalid = |problem: &str| {
                ConnectorError::config(format!(
                    "the transform declares `{path}` in `schemas`, but {problem}"
                ))
            };
            if !matches!(path.split('.').next(), Some("key" | "value")) {
                return Err(invalid("a path must start with `key` or `value`"));
            }

            let schema = match json {
                Json::Null if path.contains('.') => None,
                Json::Object(members) => {
                    let unreadable = |error| invalid(&format!("its schema is invalid: {}", Chain(&error)));
                    Some(parse_schema(members.clone()).map_err(unreadable)?)
                }
                _ => return Err(invalid("not with a schema such as {\"type\": \"string\"}")),
            };
            declared.push((path.clone(), schema));
        }
        Ok(Self(declared))
    }

    pub(super) fn schema(&self, path: &str) -> Option<&SchemaRef> {
        self.find(path)?.as_ref()
    }

    /// Applies the declarations below `path` to the schema at that path.
    pub(super) fn amend(&self, path: &str, input: &SchemaRef) -> Result<SchemaRef> {
        let prefix = format!("{path}.");
        let below: Vec<_> = self
            .0
            .iter()
            .filter_map(|(declared, schema)| Some((declared.strip_prefix(&prefix)?, schema)))
            .collect();
        if input.kind() != Type::Struct || below.is_empty() {
            return Ok(input.clone());
        }

        let mut builder =
            SchemaBuilder::copy_basics(input, SchemaBuilder::new_struct()).with_optional(input.is_optional());
        for field in input.fields() {
            let path = format!("{prefix}{}", field.name);
            let schema = match self.find(&path) {
                Some(Some(declared)) => declared.clone(),
                Some(None) => continue,
                None => self.amend(&path, &field.schema)?,
            };
            builder = builder.field(field.name.clone(), schema);
        }
        for (name, schema) in below {
            if let Some(schema) = schema
                && !name.contains('.')
                && input.field(name).is_none()
            {
                builder = builder.field(name, schema.clone());
            }
        }

        // Keep the input if no declaration applied, because the copy lacks its default.
        let output = builder.build()?;
        Ok(if output.fields() == input.fields() {
            input.clone()
        } else {
            output
        })
    }

    fn find(&self, path: &str) -> Option<&Option<SchemaRef>> {
        let found = self.0.iter().find(|(declared, _)| declared == path);
        found.map(|(_, schema)| schema)
    }
}

/// Parses a schema in JsonConverter's notation. It is optional by default, which makes a new field a compatible change.
fn parse_schema(mut members: serde_json::Map<String, Json>) -> Result<SchemaRef> {
    members.entry("optional").or_insert(Json::Bool(true));

    // The converter parses a schema only together with a value, and an empty array fits any element schema.
    let envelope = json!({"schema": {"type": "array", "items": members}, "payload": []});
    let mut converter = JsonConverter::new(&towpath_connect::ConfigMap::new(), ConverterRole::Value)?;
    let array = converter.to_connect("", Some(&envelope.to_string().into()))?;

    let schema = array.schema.and_then(|array| array.value_schema().cloned());
    schema.ok_or_else(|| ConnectorError::bug("an array schema has no element schema"))
}
