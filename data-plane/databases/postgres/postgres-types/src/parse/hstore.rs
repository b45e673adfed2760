//! Parses `hstore`, such as `"a"=>"1", "b"=>NULL`.

use towpath_cdc::modes::hex;
use towpath_connect::{Map, Value};
use towpath_connector_kit::java_order;

use super::{Parsed, read_quoted};
use crate::ValueError;

pub(super) fn parse(as_map: bool, mut rest: &[u8]) -> Parsed {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let key = string(&mut rest)?;
        rest = rest.strip_prefix(b"=>").ok_or(ValueError::Malformed)?;
        let value = match rest.strip_prefix(b"NULL") {
            Some(after) => {
                rest = after;
                None
            }
            None => Some(string(&mut rest)?),
        };
        entries.push((key, value));
        rest = rest.strip_prefix(b", ").unwrap_or(rest);
    }
    Ok(from_entries(entries, as_map))
}

fn string(rest: &mut &[u8]) -> Parsed<String> {
    let (content, after) = read_quoted(rest.strip_prefix(b"\"").ok_or(ValueError::Malformed)?)?;
    *rest = after;
    String::from_utf8(content.into_owned()).map_err(|_| ValueError::Malformed)
}

pub(crate) fn from_entries(mut entries: Vec<(String, Option<String>)>, as_map: bool) -> Value {
    let capacity = java_order::grown(entries.len());
    java_order::sort(&mut entries, capacity, |(key, _)| key);
    if as_map {
        let entry = |(key, value): (String, Option<String>)| {
            (Value::string(key), value.map_or(Value::Null, Value::string))
        };
        return Value::Map(Map::from_entries(entries.into_iter().map(entry).collect()));
    }
    let mut json = String::from("{");
    for (index, (key, value)) in entries.iter().enumerate() {
        json.extend((index > 0).then_some(','));
        append_json(&mut json, key);
        json.push(':');
        match value {
            Some(value) => append_json(&mut json, value),
            None => json.push_str("null"),
        }
    }
    json.push('}');
    Value::string(json)
}

/// Appends a JSON string as Jackson writes it to a `Writer`. Unlike its UTF-8 output, which `towpath-json` imitates,
/// that does not escape characters outside the Basic Multilingual Plane.
fn append_json(json: &mut String, text: &str) {
    json.push('"');
    for character in text.chars() {
        match u8::try_from(character) {
            Ok(b'"' | b'\\') => json.extend(['\\', character]),
            Ok(8) => json.push_str("\\b"),
            Ok(b'\t') => json.push_str("\\t"),
            Ok(b'\n') => json.push_str("\\n"),
            Ok(12) => json.push_str("\\f"),
            Ok(b'\r') => json.push_str("\\r"),
            Ok(control @ ..b' ') => json.extend(["\\u00", &hex(&[control]).to_ascii_uppercase()]),
            _ => json.push(character),
        }
    }
    json.push('"');
}
