//! Generates JSON messages as they appear in topics, with or without a schema envelope. Some are corrupted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value as Json, json};
use towpath_connect::Decimal;

use super::pick;

const DAY_MS: i64 = 86_400_000;

/// The replacements for a character when a message is corrupted.
const DAMAGE: [&str; 12] = ["", "\"", "{", "[", ",", "0", "-", "null", "x", "\\", " ", "1.5"];

/// Generates a message for this value.
pub(super) fn generate(rng: &mut StdRng, schema: &Json, value: &Json, has_schemas: bool) -> Json {
    let payload = payload(schema, value);
    let is_tombstone = schema.is_null() && value.is_null();
    let text = match (has_schemas, is_tombstone) {
        (_, true) => return Json::Null,
        (true, _) => json!({ "schema": envelope(schema), "payload": payload }).to_string(),
        (false, _) => payload.to_string(),
    };
    Json::String(if rng.random_bool(0.15) {
        damaged(rng, &text)
    } else {
        text
    })
}

fn damaged(rng: &mut StdRng, text: &str) -> String {
    let place = rng.random_range(0..text.chars().count().max(1));
    let mut characters: Vec<String> = text.chars().map(String::from).collect();
    if let Some(character) = characters.get_mut(place) {
        pick(rng, &DAMAGE).clone_into(character);
    }
    characters.concat()
}

/// Converts a schema from the test notation to the JSON converter's format.
fn envelope(schema: &Json) -> Json {
    if let Some(text) = schema.as_str() {
        let name = text.trim_end_matches('?');
        return json!({ "type": type_name(name), "optional": name.len() < text.len() });
    }
    if schema.is_null() {
        return Json::Null;
    }

    let kind = schema["type"].as_str().unwrap_or_default();
    let mut out = json!({ "type": type_name(kind), "optional": schema["optional"] == true });
    for attribute in ["name", "version", "doc", "parameters"] {
        if let Some(member) = schema.get(attribute) {
            out[attribute] = member.clone();
        }
    }
    if let Some(default) = schema.get("default") {
        out["default"] = payload(schema, default);
    }

    match kind {
        "struct" => {
            let fields = schema["fields"].as_array().into_iter().flatten().map(|field| {
                let mut out = envelope(&field[1]);
                out["field"] = field[0].clone();
                out
            });
            out["fields"] = fields.collect();
        }
        "array" => out["items"] = envelope(&schema["values"]),
        "map" => {
            out["keys"] = envelope(&schema["keys"]);
            out["values"] = envelope(&schema["values"]);
        }
        _ => {}
    }
    out
}

fn type_name(name: &str) -> &str {
    match name {
        "float32" => "float",
        "float64" => "double",
        other => other,
    }
}

/// Converts a value from the test notation to plain JSON.
fn payload(schema: &Json, value: &Json) -> Json {
    let of_field = |name: &str| {
        let mut fields = schema["fields"].as_array().into_iter().flatten();
        fields
            .find(|field| field[0] == *name)
            .map_or(&schema["values"], |field| &field[1])
    };
    match value {
        Json::Array(items) => items
            .iter()
            .map(|item| payload(&schema["values"], item))
            .collect(),
        Json::Object(members) => match members.iter().next() {
            Some((tag, inner)) if tag.starts_with('$') => tagged(schema, tag, inner),
            _ => {
                let members = members
                    .iter()
                    .map(|(name, member)| (name.clone(), payload(of_field(name), member)));
                Json::Object(members.collect())
            }
        },
        other => other.clone(),
    }
}

fn tagged(schema: &Json, tag: &str, inner: &Json) -> Json {
    let millis = inner.as_i64().unwrap_or_default();
    match tag {
        "$date" if schema["name"] == "org.apache.kafka.connect.data.Date" => (millis / DAY_MS).into(),
        "$map" => {
            let pairs = inner.as_array().into_iter().flatten();
            pairs
                .map(|pair| json!([pair[0], payload(&schema["values"], &pair[1])]))
                .collect()
        }
        "$decimal" => {
            let decimal = inner.as_str().and_then(|text| text.parse::<Decimal>().ok());
            decimal.map_or(Json::Null, |decimal| {
                BASE64.encode(decimal.unscaled_bytes()).into()
            })
        }
        _ => inner.clone(),
    }
}
