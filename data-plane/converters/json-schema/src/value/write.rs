//! Serializes values as JSON in a single pass, as Confluent's converter does. A null is replaced by its schema's
//! default, a map with non-string keys becomes an array of entries, and a union is written as its selected branch.

use towpath_connect::{ConnectorError, Map, Result, Schema, SchemaRef, Struct, Type, Value};
use towpath_json::Text;

use crate::convert_error::FieldPath;
use crate::names;
use crate::settings::Settings;
use crate::variant;

pub(crate) struct Writer<'a> {
    out: &'a mut Text,
    settings: &'a Settings,
    path: FieldPath,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(out: &'a mut Text, settings: &'a Settings) -> Self {
        Self {
            out,
            settings,
            path: FieldPath::default(),
        }
    }

    /// Appends a top-level value.
    ///
    /// # Errors
    /// `Data`, naming the field, if the value does not match the schema.
    pub(crate) fn root(&mut self, schema: &Schema, value: &Value) -> Result<()> {
        let written = self.value(schema, value);
        written.map_err(|error| self.path.locate(error))
    }

    /// Appends a schemaless value.
    ///
    /// # Errors
    /// `Data` if the value's type requires a schema.
    pub(crate) fn schemaless(&mut self, value: &Value) -> Result<()> {
        match value {
            Value::Null => self.out.push(b"null"),
            Value::Array(elements) => {
                self.out.push(b"[");
                for (index, element) in elements.iter().enumerate() {
                    self.comma(index > 0);
                    self.schemaless(element)?;
                }
                self.out.push(b"]");
            }
            Value::Map(map) => self.schemaless_map(map)?,
            Value::Struct(_) => return Err(ConnectorError::data("Mismatching schema.")),
            Value::Decimal(_) | Value::Instant(_) => {
                return Err(ConnectorError::data(format!(
                    "Java class class {} does not have corresponding schema type.",
                    value.java_class()
                )));
            }
            other => self.out.primitive(other)?,
        }
        Ok(())
    }

    fn schemaless_map(&mut self, map: &Map) -> Result<()> {
        let as_object = map.iter().all(|(key, _)| key.as_str().is_some());
        self.out.push(if as_object { b"{" } else { b"[" });
        for (index, (key, value)) in map.iter().enumerate() {
            self.comma(index > 0);
            self.out.push(if as_object { b"" } else { b"{\"key\":" });
            self.schemaless(key)?;
            self.out.push(if as_object { b":" } else { b",\"value\":" });
            self.schemaless(value)?;
            self.out.push(if as_object { b"" } else { b"}" });
        }
        self.out.push(if as_object { b"}" } else { b"]" });
        Ok(())
    }

    pub(crate) fn value(&mut self, schema: &Schema, value: &Value) -> Result<()> {
        if value.is_null() {
            return match self.settings.null_defaults.replacement(schema) {
                Some(default) => self.value(schema, default),
                None => {
                    self.out.push(b"null");
                    Ok(())
                }
            };
        }

        if let Some(name) = schema.name()
            && self
                .out
                .logical(name, schema, value, self.settings.decimal_format)?
        {
            return Ok(());
        }

        match (schema.kind(), value) {
            (Type::Array, Value::Array(elements)) => self.array(schema.value_schema(), elements),
            (Type::Map, Value::Map(map)) if names::is_object_map(schema) => self.object(schema, map),
            (Type::Map, Value::Map(map)) => self.entries(schema, map),
            (Type::Struct, Value::Struct(inner)) => self.structure(schema, inner),
            (Type::Bytes, Value::Decimal(number)) => {
                self.out.number(number);
                Ok(())
            }
            (kind, value) if value.natural_type() == Some(kind) => self.out.primitive(value),
            (kind, value) => {
                let kind = if kind == Type::Bytes {
                    "bytes type"
                } else {
                    kind.name()
                };
                Err(ConnectorError::data(format!(
                    "Invalid type for {kind}: class {}",
                    value.java_class()
                )))
            }
        }
    }

    fn array(&mut self, elements_schema: Option<&SchemaRef>, elements: &[Value]) -> Result<()> {
        let schema = elements_schema.ok_or_else(untyped)?;
        self.out.push(b"[");
        for (index, element) in elements.iter().enumerate() {
            self.comma(index > 0);
            self.value(schema, element)?;
        }
        self.out.push(b"]");
        Ok(())
    }

    fn object(&mut self, schema: &Schema, map: &Map) -> Result<()> {
        let value_schema = schema.value_schema().ok_or_else(untyped)?;
        self.out.push(b"{");
        for (index, (key, value)) in map.iter().enumerate() {
            self.comma(index > 0);
            match key {
                Value::String(name) => self.out.string(name),
                // Java writes a null key as the string "null".
                Value::Null => self.out.string("null"),
                other => {
                    return Err(ConnectorError::data(format!(
                        "Invalid type for STRING: class {}",
                        other.java_class()
                    )));
                }
            }
            self.out.push(b":");
            self.value(value_schema, value)?;
        }
        self.out.push(b"}");
        Ok(())
    }

    fn entries(&mut self, schema: &Schema, map: &Map) -> Result<()> {
        let key_schema = schema.key_schema().ok_or_else(untyped)?;
        let value_schema = schema.value_schema().ok_or_else(untyped)?;
        self.out.push(b"[");
        for (index, (key, value)) in map.iter().enumerate() {
            self.comma(index > 0);
            self.out.push(b"{\"key\":");
            self.value(key_schema, key)?;
            self.out.push(b",\"value\":");
            self.value(value_schema, value)?;
            self.out.push(b"}");
        }
        self.out.push(b"]");
        Ok(())
    }

    fn structure(&mut self, schema: &Schema, value: &Struct) -> Result<()> {
        let own = value.schema().as_ref();
        if !std::ptr::eq(own, schema) && own != schema {
            return Err(ConnectorError::data("Mismatching schema."));
        }

        if names::is_union(schema) {
            return self.write_union_member(schema, value);
        }
        if variant::is_variant(schema) {
            return variant::append(self.out, value);
        }

        self.out.push(b"{");
        let mut is_first = true;
        for (field, value) in schema.fields().iter().zip(value.values()) {
            if has_no_text(&field.schema, value, self.settings) {
                continue;
            }
            if self.settings.preserve_additional_properties && variant::is_additional(field) {
                self.additional(value, &mut is_first)?;
                continue;
            }

            self.comma(!is_first);
            is_first = false;
            self.out.string(&field.name);
            self.out.push(b":");
            let written = self.value(&field.schema, value);
            written.inspect_err(|_| self.path.push(&field.name))?;
        }
        self.out.push(b"}");
        Ok(())
    }

    /// Writes the preserved additional properties.
    fn additional(&mut self, members: &Value, is_first: &mut bool) -> Result<()> {
        for (name, value) in members.as_map().into_iter().flat_map(Map::iter) {
            let (Some(name), Some(value)) = (name.as_str(), value.as_struct()) else {
                continue;
            };
            self.comma(!*is_first);
            *is_first = false;
            self.out.string(name);
            self.out.push(b":");
            variant::append(self.out, value)?;
        }
        Ok(())
    }

    /// Writes the first field of a union that has a value.
    fn write_union_member(&mut self, schema: &Schema, value: &Struct) -> Result<()> {
        let mut fields = schema.fields().iter().zip(value.values());
        let chosen = fields.find(|(field, value)| {
            !value.is_null() || self.settings.null_defaults.replacement(&field.schema).is_some()
        });
        match chosen {
            Some((field, value)) => self.value(&field.schema, value),
            None => {
                self.out.push(b"null");
                Ok(())
            }
        }
    }

    fn comma(&mut self, wanted: bool) {
        if wanted {
            self.out.push(b",");
        }
    }
}

/// Whether the value is omitted from the JSON, which is the case for a null in a required schema without a default.
pub(crate) fn has_no_text(schema: &Schema, value: &Value, settings: &Settings) -> bool {
    value.is_null() && !schema.is_optional() && settings.null_defaults.replacement(schema).is_none()
}

fn untyped() -> ConnectorError {
    ConnectorError::data("the schema of an array or map does not say what its elements are")
}
