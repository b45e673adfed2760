//! Serializes values as JSON directly into the record's buffer.

use towpath_connect::{ConnectorError, Map, Result, Schema, SchemaRef, Struct, Type, Value};
use towpath_json::Text;

use super::settings::Settings;
use crate::converters::big_integer;

pub(super) struct Writer<'a> {
    out: &'a mut Text,
    settings: &'a Settings,
}

impl<'a> Writer<'a> {
    pub(super) fn new(out: &'a mut Text, settings: &'a Settings) -> Self {
        Self { out, settings }
    }

    pub(super) fn value(&mut self, schema: Option<&SchemaRef>, value: &Value) -> Result<()> {
        let Some(schema) = schema else {
            return self.schemaless(value);
        };
        if value.is_null() {
            return self.null(schema);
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
            (Type::Map, Value::Map(map)) => {
                let as_object = schema.key_schema().is_some_and(|key| key.kind() == Type::String);
                self.map(Some(schema), map, as_object)
            }
            (Type::Struct, Value::Struct(inner)) => self.structure(schema, inner),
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

    fn schemaless(&mut self, value: &Value) -> Result<()> {
        if let Some(number) = big_integer(value) {
            self.out.number(number);
            return Ok(());
        }
        match value {
            Value::Null => {
                self.raw(b"null");
                Ok(())
            }
            Value::Array(elements) => self.array(None, elements),
            Value::Map(map) => {
                let as_object = map.iter().all(|(key, _)| key.as_str().is_some());
                self.map(None, map, as_object)
            }
            Value::Struct(_) => Err(ConnectorError::data("Mismatching schema.")),
            Value::Decimal(_) | Value::Instant(_) => Err(ConnectorError::data(format!(
                "Java class class {} does not have corresponding schema type.",
                value.java_class()
            ))),
            other => self.out.primitive(other),
        }
    }

    fn null(&mut self, schema: &SchemaRef) -> Result<()> {
        match schema.default_value() {
            Some(default) if self.settings.replace_null_with_default => self.value(Some(schema), default),
            _ if schema.is_optional() => {
                self.raw(b"null");
                Ok(())
            }
            _ => Err(ConnectorError::data(
                "Conversion error: null value for field that is required and has no default value",
            )),
        }
    }

    fn array(&mut self, element_schema: Option<&SchemaRef>, elements: &[Value]) -> Result<()> {
        self.raw(b"[");
        for (index, element) in elements.iter().enumerate() {
            self.comma(index);
            self.value(element_schema, element)?;
        }
        self.raw(b"]");
        Ok(())
    }

    fn map(&mut self, schema: Option<&SchemaRef>, map: &Map, as_object: bool) -> Result<()> {
        let key_schema = schema.and_then(|schema| schema.key_schema());
        let value_schema = schema.and_then(|schema| schema.value_schema());
        self.raw(if as_object { b"{" } else { b"[" });
        for (index, (key, value)) in map.iter().enumerate() {
            self.comma(index);
            if as_object {
                self.member_name(key_schema, key)?;
                self.value(value_schema, value)?;
            } else {
                self.raw(b"[");
                self.value(key_schema, key)?;
                self.raw(b",");
                self.value(value_schema, value)?;
                self.raw(b"]");
            }
        }
        self.raw(if as_object { b"}" } else { b"]" });
        Ok(())
    }

    fn member_name(&mut self, key_schema: Option<&SchemaRef>, key: &Value) -> Result<()> {
        let replaced = self.settings.replace_null_with_default;
        match key_schema {
            Some(schema)
                if key.is_null()
                    && schema.is_optional()
                    && !(replaced && schema.default_value().is_some()) =>
            {
                self.raw(b"\"null\"");
            }
            _ => self.value(key_schema, key)?,
        }
        self.raw(b":");
        Ok(())
    }

    fn structure(&mut self, schema: &SchemaRef, value: &Struct) -> Result<()> {
        if !Schema::same(schema, value.schema()) {
            return Err(ConnectorError::data("Mismatching schema."));
        }
        self.raw(b"{");
        for (field, value) in schema.fields().iter().zip(value.values()) {
            self.comma(field.index);
            self.out.string(&field.name);
            self.raw(b":");
            self.value(Some(&field.schema), value)?;
        }
        self.raw(b"}");
        Ok(())
    }

    fn comma(&mut self, index: usize) {
        if index > 0 {
            self.raw(b",");
        }
    }

    fn raw(&mut self, text: &[u8]) {
        self.out.push(text);
    }
}
