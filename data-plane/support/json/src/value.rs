//! Serializes a Connect value as JSON. JsonConverter and the sinks that write JSON differ only in their [`Format`].

use std::fmt::Write;

use bytes::Bytes;
use towpath_connect::data::logical;
use towpath_connect::{
    ConnectorError, Decimal, Map, NullDefaults, Result, Schema, SchemaRef, Struct, Type, Value,
};

use crate::escape::append_string;
use crate::member_name;
use crate::scan::Ends;
use crate::text::Text;
use crate::write::DecimalFormat;

/// How values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    /// How a decimal with a schema is written. A decimal without a schema is always a number.
    pub decimals: DecimalFormat,
    /// Whether a Date is written as epoch milliseconds instead of days.
    pub dates_as_millis: bool,
    pub maps: MapFormat,
    pub notation: Notation,
    pub nulls: Nulls,
    /// Whether a value must match its schema, as in JsonConverter. If false, each value is written according to its own
    /// type, so that structs, decimals and timestamps also work without a schema.
    pub is_strict: bool,
}

/// How maps are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapFormat {
    /// An object if the keys are strings, and `[[key, value]]` otherwise.
    Pairs,
    /// `[{"key": key, "value": value}]`, or an object if the keys are strings and `compact` is set. A map without a
    /// schema is written as for `Pairs`.
    Entries { compact: bool },
    /// Always an object. Keys are converted to strings.
    Object,
}

/// How a null with a schema is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nulls {
    /// A null that is not replaced needs an optional schema.
    Checked(NullDefaults),
    /// Always allows null. Only a struct's fields are replaced.
    Allowed(NullDefaults),
}

/// How numbers and strings are formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// As Jackson does: `1.0E7`, and escapes for characters outside the Basic Multilingual Plane.
    Jackson,
    /// A notation for text that is stored and searched: `10000000`, and only the required escapes. Decimals are written
    /// as strings, so that no JSON parser loses digits.
    Plain,
}

impl Format {
    /// The format of JsonConverter with `replace.null.with.default=false`, but without checking values against schemas.
    pub const LENIENT: Self = Self {
        decimals: DecimalFormat::Base64,
        dates_as_millis: false,
        maps: MapFormat::Pairs,
        notation: Notation::Jackson,
        nulls: Nulls::Allowed(NullDefaults::Required),
        is_strict: false,
    };

    /// Appends a value.
    ///
    /// # Errors
    /// `Data` if the value has no JSON form in this format.
    pub fn write(&self, out: &mut Text, schema: Option<&Schema>, value: &Value) -> Result<()> {
        Writer { out, format: self }.value(schema, value)
    }

    /// Appends the members of a value that [is an object](Self::is_object), omitting the braces and the member `skip`.
    ///
    /// # Errors
    /// See [`Self::write`].
    pub fn write_members(
        &self,
        out: &mut Text,
        schema: Option<&Schema>,
        value: &Value,
        skip: Option<&str>,
    ) -> Result<()> {
        let mut writer = Writer { out, format: self };
        match value {
            Value::Struct(inner) => writer.fields(inner, skip),
            Value::Map(map) => writer.entries(schema, map, skip),
            _ => Err(ConnectorError::bug("only a struct or a map has members")),
        }
    }

    /// Whether the value is written as a JSON object.
    pub fn is_object(&self, schema: Option<&Schema>, value: &Value) -> bool {
        match value {
            Value::Struct(_) => true,
            Value::Map(map) => self.is_object_map(schema, map),
            _ => false,
        }
    }

    fn is_object_map(&self, schema: Option<&Schema>, map: &Map) -> bool {
        match (self.maps, schema.and_then(Schema::key_schema)) {
            (MapFormat::Object, _) => true,
            (MapFormat::Entries { compact: false }, Some(_)) => false,
            (_, Some(keys)) => keys.kind() == Type::String,
            (_, None) => map.iter().all(|(key, _)| key.as_str().is_some()),
        }
    }
}

/// Returns the value if it is an integer too large for 64 bits, which Java holds as a `BigInteger`.
pub fn big_integer(value: &Value) -> Option<&Decimal> {
    match value {
        Value::Decimal(number) if number.scale() == 0 && number.to_i64().is_none() => Some(number),
        _ => None,
    }
}

struct Writer<'a> {
    out: &'a mut Text,
    format: &'a Format,
}

impl Writer<'_> {
    fn value(&mut self, schema: Option<&Schema>, value: &Value) -> Result<()> {
        let Some(schema) = schema else {
            return self.schemaless(value);
        };
        if value.is_null() {
            return self.null(schema);
        }
        if let Some(name) = schema.name()
            && self.checks_logical_type(name, value)
            && self.out.logical(name, schema, value, self.format.decimals)?
        {
            return Ok(());
        }

        match (schema.kind(), value) {
            (Type::Array, Value::Array(elements)) => self.array(part(schema.value_schema()), elements),
            (Type::Map, Value::Map(map)) => self.map(Some(schema), map),
            (Type::Struct, Value::Struct(inner)) if is_same(schema, inner.schema()) => self.structure(inner),
            (_, Value::Decimal(number)) if self.is_encoded_zero(number) => {
                self.out.primitive(&Value::Bytes(Bytes::from_static(&[0])))
            }
            _ if !self.format.is_strict => self.schemaless(value),
            (Type::Struct, Value::Struct(_)) => Err(ConnectorError::data("Mismatching schema.")),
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

    /// Whether to check and encode `value` as the logical type `name`, as JsonConverter does.
    fn checks_logical_type(&self, name: &str, value: &Value) -> bool {
        self.format.is_strict
            || match value {
                Value::Decimal(number) => {
                    self.format.notation == Notation::Jackson && !self.is_encoded_zero(number)
                }
                Value::Instant(_) => name == logical::DATE && !self.format.dates_as_millis,
                _ => false,
            }
    }

    /// Whether this is a zero in lenient Base64 output. Its scale need not match the schema, because zero has the same
    /// bytes at every scale. `MaskField` produces such zeros.
    fn is_encoded_zero(&self, number: &Decimal) -> bool {
        !self.format.is_strict
            && self.format.notation == Notation::Jackson
            && self.format.decimals == DecimalFormat::Base64
            && number.unscaled().bits() == 0
    }

    fn schemaless(&mut self, value: &Value) -> Result<()> {
        let is_plain = self.format.notation == Notation::Plain;
        match value {
            Value::Null => self.out.push(b"null"),
            Value::Array(elements) => return self.array(None, elements),
            Value::Map(map) => return self.map(None, map),
            Value::Struct(_) if self.format.is_strict => {
                return Err(ConnectorError::data("Mismatching schema."));
            }
            Value::Struct(inner) => return self.structure(inner),
            Value::Decimal(_) | Value::Instant(_)
                if self.format.is_strict && big_integer(value).is_none() =>
            {
                return Err(ConnectorError::data(format!(
                    "Java class class {} does not have corresponding schema type.",
                    value.java_class()
                )));
            }
            Value::Decimal(number) if is_plain => self.display(format_args!("\"{number}\"")),
            Value::Decimal(number) => self.out.number(number),
            Value::Instant(millis) => self.out.integer(*millis),
            Value::Float32(number) if is_plain && number.is_finite() => {
                self.display(format_args!("{number}"));
            }
            Value::Float64(number) if is_plain && number.is_finite() => {
                self.display(format_args!("{number}"));
            }
            Value::String(text) => self.string(text),
            other => return self.out.primitive(other),
        }
        Ok(())
    }

    fn null(&mut self, schema: &Schema) -> Result<()> {
        let (replacement, is_allowed) = match self.format.nulls {
            Nulls::Checked(defaults) => (defaults.replacement(schema), schema.is_optional()),
            Nulls::Allowed(_) => (None, true),
        };
        match replacement {
            Some(default) if !default.is_null() => self.value(Some(schema), default),
            _ if is_allowed => {
                self.out.push(b"null");
                Ok(())
            }
            _ => Err(ConnectorError::data(
                "Conversion error: null value for field that is required and has no default value",
            )),
        }
    }

    fn array(&mut self, element_schema: Option<&Schema>, elements: &[Value]) -> Result<()> {
        self.out.push_byte(b'[');
        for (index, element) in elements.iter().enumerate() {
            self.comma(index);
            self.value(element_schema, element)?;
        }
        self.out.push_byte(b']');
        Ok(())
    }

    fn map(&mut self, schema: Option<&Schema>, map: &Map) -> Result<()> {
        if self.format.is_object_map(schema, map) {
            self.out.push_byte(b'{');
            self.entries(schema, map, None)?;
            self.out.push_byte(b'}');
            return Ok(());
        }
        let [open, middle, close]: [&[u8]; 3] = match (self.format.maps, schema) {
            (MapFormat::Entries { .. }, Some(_)) => [b"{\"key\":", b",\"value\":", b"}"],
            _ => [b"[", b",", b"]"],
        };
        self.out.push_byte(b'[');
        for (index, (key, value)) in map.iter().enumerate() {
            self.comma(index);
            self.out.push(open);
            self.value(part(schema.and_then(Schema::key_schema)), key)?;
            self.out.push(middle);
            self.value(part(schema.and_then(Schema::value_schema)), value)?;
            self.out.push(close);
        }
        self.out.push_byte(b']');
        Ok(())
    }

    fn entries(&mut self, schema: Option<&Schema>, map: &Map, skip: Option<&str>) -> Result<()> {
        let kept = map
            .iter()
            .filter(|(key, _)| skip.is_none() || key.as_str() != skip);
        for (index, (key, value)) in kept.enumerate() {
            self.comma(index);
            self.member_name(part(schema.and_then(Schema::key_schema)), key)?;
            self.out.push_byte(b':');
            self.value(part(schema.and_then(Schema::value_schema)), value)?;
        }
        Ok(())
    }

    /// Writes a map key, and quotes it if it is a number, a boolean or null.
    fn member_name(&mut self, schema: Option<&Schema>, key: &Value) -> Result<()> {
        let start = self.out.as_bytes().len();
        self.value(schema, key)?;
        match self.out.as_bytes().get(start) {
            Some(b'"') => {}
            Some(b'[' | b'{') => {
                return Err(ConnectorError::data(
                    "a map key is an array, a map or a struct, which cannot be the name of a JSON member",
                ));
            }
            _ => {
                self.out.as_mut().insert(start, b'"');
                self.out.push_byte(b'"');
            }
        }
        Ok(())
    }

    fn structure(&mut self, value: &Struct) -> Result<()> {
        self.out.push_byte(b'{');
        self.fields(value, None)?;
        self.out.push_byte(b'}');
        Ok(())
    }

    fn fields(&mut self, value: &Struct, skip: Option<&str>) -> Result<()> {
        let schema = value.schema();
        let fields = schema
            .fields()
            .iter()
            .zip(schema.json_fields(member_name::prepare));
        let kept = fields
            .zip(value.values())
            .filter(|((field, _), _)| skip.is_none_or(|skip| *skip != *field.name));
        let is_jackson = self.format.notation == Notation::Jackson;

        for (index, ((field, prepared), value)) in kept.enumerate() {
            // Do not use the prepared name if a field is skipped, because whether it has a comma depends on its
            // position among all fields.
            if skip.is_some() || !member_name::append(self.out, prepared) {
                self.comma(index);
                self.string(&field.name);
                self.out.push_byte(b':');
            }
            // Write the most common fields directly. The checks in `value` would give the same result for them.
            match (value, prepared.plain) {
                (Value::String(text), Some(Type::String)) if is_jackson => self.out.string(text),
                (Value::Int32(n), Some(Type::Int32)) => self.out.integer(i64::from(*n)),
                (Value::Int64(n), Some(Type::Int64)) => self.out.integer(*n),
                (Value::Null, _) if prepared.keeps_null => self.out.push(b"null"),
                _ => self.field(&field.schema, value)?,
            }
        }
        Ok(())
    }

    fn field(&mut self, schema: &Schema, value: &Value) -> Result<()> {
        let value = match (value, self.format.nulls) {
            (Value::Null, Nulls::Allowed(defaults)) => defaults.replacement(schema).unwrap_or(value),
            _ => value,
        };
        self.value(Some(schema), value)
    }

    fn string(&mut self, text: &str) {
        match self.format.notation {
            Notation::Jackson => self.out.string(text),
            Notation::Plain => append_string(self.out, text, Ends::InJson),
        }
    }

    fn display(&mut self, text: std::fmt::Arguments<'_>) {
        let written = self.out.write_fmt(text);
        debug_assert!(written.is_ok(), "the buffer grows");
    }

    fn comma(&mut self, index: usize) {
        if index > 0 {
            self.out.push_byte(b',');
        }
    }
}

fn part(schema: Option<&SchemaRef>) -> Option<&Schema> {
    schema.map(AsRef::as_ref)
}

fn is_same(schema: &Schema, other: &Schema) -> bool {
    std::ptr::eq(schema, other) || schema == other
}

#[cfg(test)]
mod tests {
    use towpath_connect::SchemaBuilder;

    use super::*;

    fn json(format: Format, schema: &Schema, value: &Value) -> Result<String> {
        let mut out = Text::default();
        format.write(&mut out, Some(schema), value)?;
        Ok(String::from_utf8(out.take()).unwrap())
    }

    #[test]
    fn decimal_scale_must_match_the_schema_unless_the_value_is_zero() {
        let schema = logical::decimal(2).build().unwrap();
        let written = |unscaled: i32| {
            json(
                Format::LENIENT,
                &schema,
                &Value::Decimal(Decimal::new(unscaled, 0)),
            )
        };
        assert_eq!(written(0).unwrap(), "\"AA==\"");
        assert!(written(1).is_err(), "a reader would get 0.01");
    }

    #[test]
    fn null_is_replaced_by_the_default_in_struct_fields_but_not_in_arrays() {
        let text = SchemaBuilder::new(Type::String)
            .optional()
            .default_value("x".into())
            .build()
            .unwrap();
        let schema = SchemaBuilder::new_struct()
            .field("tags", SchemaBuilder::array(text.clone()).build().unwrap())
            .field("note", text)
            .field("id", Schema::required(Type::Int32))
            .build()
            .unwrap();
        let values = vec![Value::Array(vec![Value::Null]), Value::Null, Value::Null];
        let value = Value::Struct(Struct::of(schema.clone(), values).unwrap());

        for (defaults, expected) in [
            (NullDefaults::All, r#"{"tags":[null],"note":"x","id":null}"#),
            (NullDefaults::Required, r#"{"tags":[null],"note":null,"id":null}"#),
        ] {
            let format = Format {
                nulls: Nulls::Allowed(defaults),
                ..Format::LENIENT
            };
            assert_eq!(json(format, &schema, &value).unwrap(), expected);
        }
    }
}
