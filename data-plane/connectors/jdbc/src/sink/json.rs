//! Serializes structs, maps and arrays for JSON columns.

use std::fmt::Write as _;

use bytestring::ByteString;
use towpath_connect::Value;
use towpath_connect::data::java_text;

/// Serializes a value as JSON.
pub(crate) fn text(value: &Value) -> Result<ByteString, &'static str> {
    let mut out = String::new();
    append(&mut out, value)?;
    Ok(out.into())
}

fn append(out: &mut String, value: &Value) -> Result<(), &'static str> {
    // Writing to a `String` cannot fail.
    match value {
        Value::Null => out.push_str("null"),
        Value::Int8(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Int16(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Int32(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Int64(number) | Value::Instant(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Float32(number) if number.is_finite() => write!(out, "{number}").unwrap_or_default(),
        Value::Float64(number) if number.is_finite() => write!(out, "{number}").unwrap_or_default(),
        // JSON has no number for NaN and infinity.
        Value::Float32(_) | Value::Float64(_) => quote(out, &java_text::to_string(value)),
        Value::Boolean(value) => write!(out, "{value}").unwrap_or_default(),
        Value::String(text) => quote(out, text),
        Value::Bytes(bytes) => quote(out, &openssl::base64::encode_block(bytes)),
        // A string keeps all digits, regardless of the JSON parser.
        Value::Decimal(number) => quote(out, &number.to_string()),
        Value::Array(elements) => {
            let mut before = '[';
            for element in elements {
                out.push(before);
                append(out, element)?;
                before = ',';
            }
            out.push_str(if elements.is_empty() { "[]" } else { "]" });
        }
        Value::Map(map) => {
            out.push('{');
            for (index, (key, value)) in map.iter().enumerate() {
                member(out, index, &name(key)?, value)?;
            }
            out.push('}');
        }
        Value::Struct(inner) => {
            out.push('{');
            for field in inner.schema().fields() {
                member(out, field.index, &field.name, inner.get_at(field.index))?;
            }
            out.push('}');
        }
    }
    Ok(())
}

fn member(out: &mut String, index: usize, name: &str, value: &Value) -> Result<(), &'static str> {
    if index > 0 {
        out.push(',');
    }
    quote(out, name);
    out.push(':');
    append(out, value)
}

/// Converts a map key to a JSON member name.
fn name(key: &Value) -> Result<String, &'static str> {
    match key {
        Value::String(text) => Ok(text.to_string()),
        Value::Struct(_) | Value::Map(_) | Value::Array(_) => Err("a map with non-primitive keys"),
        other => {
            let mut out = String::new();
            append(&mut out, other)?;
            Ok(out.trim_matches('"').to_owned())
        }
    }
}

fn quote(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => {
                out.push('\\');
                out.push(c);
            }
            c if c < ' ' => write!(out, "\\u{:04x}", u32::from(c)).unwrap_or_default(),
            c => out.push(c),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use towpath_connect::{Map, Schema, SchemaBuilder, Struct, Type};

    use super::*;

    #[test]
    fn nan_and_infinity_are_kept_as_text() {
        let numbers = vec![Value::Float64(f64::NAN), Value::Float32(f32::NEG_INFINITY)];
        assert_eq!(&*text(&Value::Array(numbers)).unwrap(), r#"["NaN","-Infinity"]"#);
    }

    #[test]
    fn values_in_values_are_one_text() {
        let schema = SchemaBuilder::new_struct()
            .field("a", Schema::optional(Type::Float32))
            .field("b", Schema::optional(Type::String))
            .build()
            .unwrap();
        let inner = Struct::of(schema, vec![Value::Float32(0.1), Value::from("\"\\\n🦀")]).unwrap();
        let entries = vec![
            (Value::Int32(1), Value::Struct(inner)),
            (
                Value::from("x"),
                Value::Array(vec![Value::Null, Value::Boolean(true)]),
            ),
            (Value::from("y"), Value::Array(Vec::new())),
        ];
        let found = text(&Value::Map(Map::from_entries(entries))).unwrap();
        let expected = "{\"1\":{\"a\":0.1,\"b\":\"\\\"\\\\\\u000a🦀\"},\"x\":[null,true],\"y\":[]}";
        assert_eq!(&*found, expected);
    }
}
