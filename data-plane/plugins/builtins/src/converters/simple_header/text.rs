//! Formats header values as text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use towpath_connect::data::java_text;
use towpath_connect::data::logical::{self, MILLIS_PER_DAY};
use towpath_connect::{Schema, SchemaRef, Value};
use towpath_java_time::date_format::DateFormat;

pub(super) const DATE: &str = "yyyy-MM-dd";
pub(super) const TIME: &str = "HH:mm:ss.SSS'Z'";
pub(super) const TIMESTAMP: &str = "yyyy-MM-dd'T'HH:mm:ss.SSS'Z'";

/// Formats a value that is neither null nor a string.
pub(super) fn format_value(schema: Option<&SchemaRef>, value: &Value) -> String {
    let mut out = String::new();
    if let Value::Bytes(bytes) = value {
        STANDARD.encode_string(bytes, &mut out);
    } else {
        append(&mut out, schema, value);
    }
    out
}

/// Appends a value as it appears inside an array or map, with strings and bytes quoted.
fn append(out: &mut String, schema: Option<&SchemaRef>, value: &Value) {
    match value {
        Value::String(text) => append_quoted(out, text),
        Value::Bytes(bytes) => append_quoted(out, &STANDARD.encode(bytes)),
        Value::Instant(millis) => out.push_str(&instant(schema.map(AsRef::as_ref), *millis)),
        Value::Array(elements) => {
            out.push('[');
            for (index, element) in elements.iter().enumerate() {
                comma(out, index);
                append(out, schema.and_then(|schema| schema.value_schema()), element);
            }
            out.push(']');
        }
        Value::Map(map) => {
            out.push('{');
            for (index, (key, value)) in map.iter().enumerate() {
                comma(out, index);
                append(out, schema.and_then(|schema| schema.key_schema()), key);
                out.push(':');
                append(out, schema.and_then(|schema| schema.value_schema()), value);
            }
            out.push('}');
        }
        Value::Struct(inner) => {
            out.push('{');
            for field in inner.schema().fields() {
                comma(out, field.index);
                append_quoted(out, &field.name);
                out.push(':');
                append(out, Some(&field.schema), inner.get_at(field.index));
            }
            out.push('}');
        }
        other => java_text::append(out, other),
    }
}

fn comma(out: &mut String, index: usize) {
    if index > 0 {
        out.push(',');
    }
}

fn append_quoted(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        if matches!(c, '"' | '\\') {
            out.push('\\');
        }
        out.push(c);
    }
    out.push('"');
}

/// Formats a date, time or timestamp, choosing the format from the schema. Kafka Connect chooses it from `millis`
/// alone, and so formats every date up to 1970-01-01 as a time of day. Even without a schema, this function never
/// treats a negative number as a time of day.
pub(crate) fn instant(schema: Option<&Schema>, millis: i64) -> String {
    let pattern = match schema.and_then(Schema::name) {
        Some(logical::DATE) => DATE,
        Some(logical::TIME) => TIME,
        name if name != Some(logical::TIMESTAMP) && (0..MILLIS_PER_DAY).contains(&millis) => TIME,
        _ if millis % MILLIS_PER_DAY == 0 => DATE,
        _ => TIMESTAMP,
    };
    // The patterns are constants, so compiling them cannot fail.
    DateFormat::new(pattern).map_or_else(|_| String::new(), |format| format.format(millis))
}
