//! Converts a Connect schema to JSON Schema text, with keywords in the same order as Confluent's converter.

use serde_json::Value as Json;
use towpath_connect::data::logical;
use towpath_connect::{ConnectorError, Decimal, Field, Result, Schema, SchemaRef, Type};
use towpath_connector_kit::java_order;
use towpath_json::{DecimalFormat, Text};

use crate::names;
use crate::settings::Settings;
use crate::value::write::Writer;
use crate::variant;

const MAX_DEPTH: usize = 100;
const NULL: &str = "{\"type\":\"null\"}";

/// Converts a Connect schema to a JSON Schema.
///
/// # Errors
/// `Data` if the schema is nested too deeply or has an invalid default.
pub(crate) fn write(schema: &Schema, settings: &Settings) -> Result<String> {
    SchemaWriter { settings }.schema(schema, Nesting::default())
}

struct SchemaWriter<'s> {
    settings: &'s Settings,
}

/// The position of a schema within its parent, and its depth.
#[derive(Clone, Copy, Default)]
struct Nesting {
    /// The field index, if the parent is a struct.
    index: Option<usize>,
    depth: usize,
}

impl Nesting {
    fn part(self, index: Option<usize>) -> Self {
        Self {
            index,
            depth: self.depth + 1,
        }
    }
}

/// A builder for the text of a JSON object.
#[derive(Default)]
struct Object {
    members: String,
}

impl Object {
    fn member(&mut self, name: &str, text: &str) {
        if !self.members.is_empty() {
            self.members.push(',');
        }
        self.members.push_str(&quoted(name));
        self.members.push(':');
        self.members.push_str(text);
    }

    fn with_type(name: &str) -> Self {
        let mut object = Self::default();
        object.member("type", &quoted(name));
        object
    }

    fn text(&self) -> String {
        format!("{{{}}}", self.members)
    }
}

impl SchemaWriter<'_> {
    fn schema(&self, schema: &Schema, nesting: Nesting) -> Result<String> {
        if nesting.depth >= MAX_DEPTH {
            return Err(ConnectorError::data(format!(
                "the schema cannot be written as JSON Schema: it is nested deeper than {MAX_DEPTH} levels"
            )));
        }
        if schema.kind() == Type::Struct && names::is_union(schema) {
            return self.union(schema, nesting);
        }
        if !schema.is_optional() {
            return self.never_null(schema, nesting);
        }
        let inner = self.never_null(
            schema,
            Nesting {
                index: None,
                ..nesting
            },
        )?;
        Ok(one_of(&[NULL.to_owned(), inner], nesting))
    }

    /// Writes a `oneOf` with one branch per field of the struct.
    fn union(&self, schema: &Schema, nesting: Nesting) -> Result<String> {
        let mut choices = Vec::new();
        if schema.is_optional() {
            choices.push(NULL.to_owned());
        }
        for field in schema.fields() {
            let nesting = nesting.part(Some(field.index));
            let is_union = field.schema.kind() == Type::Struct && names::is_union(&field.schema);
            choices.push(if is_union {
                self.union(&field.schema, nesting)?
            } else {
                self.never_null(&field.schema, nesting)?
            });
        }
        Ok(one_of(&choices, nesting))
    }

    fn never_null(&self, schema: &Schema, nesting: Nesting) -> Result<String> {
        let mut object = match schema.kind() {
            Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => Object::with_type("integer"),
            Type::Float32 | Type::Float64 => Object::with_type("number"),
            Type::Boolean => Object::default(),
            Type::String if is_enum(schema) => self.enum_values(schema),
            Type::String => Object::with_type("string"),
            Type::Bytes if self.is_number(schema) => Object::with_type("number"),
            Type::Bytes => Object::with_type("string"),
            Type::Array => Object::with_type("array"),
            Type::Map if names::is_object_map(schema) => Object::with_type("object"),
            Type::Map => Object::with_type("array"),
            Type::Struct if variant::is_variant(schema) => Object::default(),
            Type::Struct => Object::with_type("object"),
        };

        let is_object = schema.kind() == Type::Struct && !variant::is_variant(schema);
        if is_object && !self.settings.additional_properties {
            object.member("additionalProperties", "false");
        }
        self.attributes(&mut object, schema, nesting.index)?;

        match schema.kind() {
            Type::Boolean => object.member("type", "\"boolean\""),
            Type::Array => object.member(
                "items",
                &self.part(schema, schema.value_schema(), nesting.part(None))?,
            ),
            Type::Map => self.map(&mut object, schema, nesting)?,
            Type::Struct if is_object => self.properties(&mut object, schema, nesting)?,
            _ => {}
        }
        Ok(object.text())
    }

    fn map(&self, object: &mut Object, schema: &Schema, nesting: Nesting) -> Result<()> {
        if names::is_object_map(schema) {
            let values = self.part(schema, schema.value_schema(), nesting.part(None))?;
            object.member("additionalProperties", &values);
            return Ok(());
        }
        let mut properties = Object::default();
        let value = self.part(schema, schema.value_schema(), nesting.part(Some(1)))?;
        properties.member(names::VALUE, &value);
        let key = self.part(schema, schema.key_schema(), nesting.part(Some(0)))?;
        properties.member(names::KEY, &key);
        let mut entry = Object::with_type("object");
        entry.member("properties", &properties.text());
        object.member("items", &entry.text());
        Ok(())
    }

    fn part(&self, whole: &Schema, part: Option<&SchemaRef>, nesting: Nesting) -> Result<String> {
        let part = part.ok_or_else(|| {
            ConnectorError::data(format!(
                "the schema {whole} cannot be written as JSON Schema: it does not say what its elements are"
            ))
        })?;
        self.schema(part, nesting)
    }

    fn properties(&self, object: &mut Object, schema: &Schema, nesting: Nesting) -> Result<()> {
        let is_property =
            |field: &&Field| !self.settings.preserve_additional_properties || !variant::is_additional(field);
        let mut fields: Vec<&Field> = schema.fields().iter().filter(is_property).collect();
        if fields.is_empty() {
            return Ok(());
        }
        let capacity = java_order::grown(fields.len());
        java_order::sort(&mut fields, capacity, |field| &field.name);
        let mut properties = Object::default();
        for field in fields {
            let text = self.schema(&field.schema, nesting.part(Some(field.index)))?;
            properties.member(&field.name, &text);
        }
        object.member("properties", &properties.text());
        Ok(())
    }

    fn is_number(&self, schema: &Schema) -> bool {
        schema.name() == Some(logical::DECIMAL) && self.settings.decimal_format == DecimalFormat::Numeric
    }

    fn enum_values(&self, schema: &Schema) -> Object {
        let prefix = if self.settings.general_sum_types {
            names::GENERAL_ENUM
        } else {
            names::ENUM
        };
        let symbols: Vec<String> = schema
            .parameters()
            .keys()
            .filter_map(|key| key.strip_prefix(prefix)?.strip_prefix('.'))
            .map(|symbol| match symbol {
                names::NULL => "null".to_owned(),
                symbol => quoted(symbol),
            })
            .collect();
        let mut object = Object::default();
        object.member("enum", &format!("[{}]", symbols.join(",")));
        object
    }

    /// Writes the schema's title, description, default and `connect.*` keywords.
    fn attributes(&self, object: &mut Object, schema: &Schema, index: Option<usize>) -> Result<()> {
        if let Some(name) = schema.name() {
            object.member("title", &quoted(name));
        }
        if let Some(doc) = schema.doc() {
            object.member("description", &quoted(doc));
        }
        if let Some(default) = schema.default_value() {
            let mut out = Text::default();
            Writer::new(&mut out, self.settings).value(schema, default)?;
            object.member("default", &default_text(&String::from_utf8_lossy(out.as_bytes())));
        }

        if let Some(index) = index {
            object.member(names::INDEX, &index.to_string());
        }
        if let Some(version) = schema.version() {
            object.member(names::VERSION, &version.to_string());
        }
        if let Some(connect_type) = connect_type(schema.kind()) {
            object.member(names::TYPE, &quoted(connect_type));
        }
        if let Some(parameters) = parameters(schema) {
            object.member(names::PARAMETERS, &parameters);
        }
        Ok(())
    }
}

fn one_of(choices: &[String], nesting: Nesting) -> String {
    let mut object = Object::default();
    if let Some(index) = nesting.index {
        object.member(names::INDEX, &index.to_string());
    }
    object.member("oneOf", &format!("[{}]", choices.join(",")));
    object.text()
}

fn is_enum(schema: &Schema) -> bool {
    schema.parameter(names::ENUM).is_some() || schema.parameter(names::GENERAL_ENUM).is_some()
}

/// Returns the `connect.type` value for types that JSON Schema cannot distinguish.
fn connect_type(kind: Type) -> Option<&'static str> {
    match kind {
        Type::Int8 => Some("int8"),
        Type::Int16 => Some("int16"),
        Type::Int32 => Some("int32"),
        Type::Int64 => Some("int64"),
        Type::Float32 => Some("float32"),
        Type::Float64 => Some("float64"),
        Type::Bytes => Some("bytes"),
        Type::Map => Some("map"),
        Type::Boolean | Type::String | Type::Array | Type::Struct => None,
    }
}

fn parameters(schema: &Schema) -> Option<String> {
    let mut parameters: Vec<(&str, &str)> = schema
        .parameters()
        .iter()
        .filter(|(name, _)| !name.starts_with(names::NAMESPACE))
        .map(|(name, value)| (name.as_ref(), value.as_ref()))
        .collect();
    if parameters.is_empty() {
        return None;
    }
    let count = parameters.len();
    for capacity in [java_order::grown(count), java_order::made_for(count)] {
        java_order::sort(&mut parameters, capacity, |(name, _)| name);
    }
    let mut object = Object::default();
    for (name, value) in parameters {
        object.member(name, &quoted(value));
    }
    Some(object.text())
}

/// Formats a default as the JSON library in Confluent's converter does: `1.0` becomes `1`, and object properties follow
/// Java's `HashMap` order.
fn default_text(text: &str) -> String {
    match serde_json::from_str::<Json>(text) {
        Ok(Json::Number(_)) => number_text(text),
        // Serialize the default again, to drop the extra escapes that Jackson uses only in record values.
        Ok(json) => in_java_order(json).to_string(),
        Err(_) => text.to_owned(),
    }
}

fn number_text(text: &str) -> String {
    let short = match text.split_once('.') {
        Some((_, fraction)) if !fraction.contains('E') => text.trim_end_matches('0').trim_end_matches('.'),
        _ => text,
    };
    short
        .parse::<Decimal>()
        .map_or_else(|_| text.to_owned(), |number| number.to_string())
}

fn in_java_order(json: Json) -> Json {
    match json {
        Json::Array(elements) => elements.into_iter().map(in_java_order).collect(),
        Json::Object(members) => {
            let capacity = java_order::grown(members.len());
            let mut members: Vec<_> = members.into_iter().collect();
            java_order::sort(&mut members, capacity, |(name, _)| name);
            Json::Object(
                members
                    .into_iter()
                    .map(|(name, json)| (name, in_java_order(json)))
                    .collect(),
            )
        }
        other => other,
    }
}

fn quoted(text: &str) -> String {
    Json::from(text).to_string()
}
