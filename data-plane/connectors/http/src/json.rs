//! A value as JSON, in the form that `JsonConverter` writes without schemas.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::{Error, Serialize, Serializer};
use towpath_connect::data::{java_text, logical};
use towpath_connect::{SchemaRef, Value};

#[derive(Clone, Copy)]
pub(crate) struct Json<'a> {
    pub(crate) schema: Option<&'a SchemaRef>,
    pub(crate) value: &'a Value,
    pub(crate) has_numeric_decimals: bool,
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let part = |schema, value| Self {
            schema,
            value,
            ..*self
        };
        let items = self.schema.and_then(|schema| schema.value_schema());
        match self.value {
            Value::Null => out.serialize_none(),
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => {
                self.value.as_integer().serialize(out)
            }
            Value::Float32(number) if number.is_finite() => number.serialize(out),
            Value::Float64(number) if number.is_finite() => number.serialize(out),
            Value::Float32(_) | Value::Float64(_) => java_text::to_string(self.value).serialize(out),
            Value::Boolean(value) => value.serialize(out),
            Value::String(text) => out.serialize_str(text),
            Value::Bytes(bytes) => STANDARD.encode(bytes).serialize(out),
            // A decimal without a schema comes from a JSON number that was too large for 64 bits.
            Value::Decimal(number) if self.has_numeric_decimals || self.schema.is_none() => number
                .to_string()
                .parse::<serde_json::Number>()
                .map_err(Error::custom)?
                .serialize(out),
            Value::Decimal(number) => STANDARD.encode(number.unscaled_bytes()).serialize(out),
            Value::Instant(millis) => match self.schema.and_then(|schema| schema.name()) {
                Some(logical::DATE) => millis.div_euclid(logical::MILLIS_PER_DAY).serialize(out),
                _ => millis.serialize(out),
            },
            Value::Array(values) => out.collect_seq(values.iter().map(|value| part(items, value))),
            Value::Map(map) => {
                let keys = self.schema.and_then(|schema| schema.key_schema());
                let entries = map
                    .iter()
                    .map(|(key, value)| (part(keys, key), part(items, value)));
                if map.iter().all(|(key, _)| key.as_str().is_some()) {
                    out.collect_map(entries)
                } else {
                    out.collect_seq(entries)
                }
            }
            Value::Struct(inner) => {
                let fields = inner.schema().fields().iter();
                out.collect_map(fields.zip(inner.values()).map(|(field, stored)| {
                    // The converter has decided whether a null becomes the default.
                    let value = if field.schema.is_optional() {
                        stored
                    } else {
                        inner.get_at(field.index)
                    };
                    (&*field.name, part(Some(&field.schema), value))
                }))
            }
        }
    }
}
