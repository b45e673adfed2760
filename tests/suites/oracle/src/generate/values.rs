//! Values for schemas, in the notation of `notation.rs`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map as JsonMap, Value as Json, json};

use super::pick;
use super::schemas::FIELDS;
use super::texts::TEXTS;

const DAY_MS: i64 = 86_400_000;
/// Floats with few digits, because Java versions format some longer ones differently.
const FLOATS: [&str; 12] = [
    "0.0",
    "1.0",
    "-1.5",
    "0.1",
    "127.9",
    "-129.25",
    "3.5",
    "1.0E10",
    "2.5E-5",
    "1234567.5",
    "0.001",
    "1.0E20",
];
const EDGES: [i64; 12] = [
    0,
    1,
    -1,
    7,
    127,
    128,
    255,
    300,
    32767,
    40000,
    2_147_483_647,
    -2_147_483_648,
];

/// Generates a value for a schema, occasionally null if the schema allows it.
pub(super) fn generate(rng: &mut StdRng, schema: &Json) -> Json {
    let is_optional = schema["optional"] == true || schema.as_str().is_some_and(|text| text.ends_with('?'));
    if (is_optional || schema.get("default").is_some()) && rng.random_bool(0.25) {
        return Json::Null;
    }
    not_null(rng, schema)
}

pub(super) fn not_null(rng: &mut StdRng, schema: &Json) -> Json {
    let name = schema["name"]
        .as_str()
        .and_then(|name| name.rsplit('.').next())
        .unwrap_or_default();
    let kind = schema
        .as_str()
        .or_else(|| schema["type"].as_str())
        .unwrap_or_default()
        .trim_end_matches('?');

    match (name, kind) {
        ("Decimal", _) => {
            // Occasionally use the wrong scale.
            let text = format!(
                "{}.{:02}",
                rng.random_range(-1000..100_000),
                rng.random_range(0..100)
            );
            json!({ "$decimal": if rng.random_bool(0.05) { "1.5".to_owned() } else { text } })
        }
        ("Date", _) => json!({ "$date": rng.random_range(-100..20_000) * DAY_MS }),
        ("Time", _) => json!({ "$date": rng.random_range(0..DAY_MS) }),
        ("Timestamp", _) => {
            json!({ "$date": pick(rng, &[0_i64, -1, 1_566_570_894_346, 1_566_518_400_000, 52_494_346]) })
        }
        (_, "struct") => {
            let fields = schema["fields"].as_array().into_iter().flatten();
            let fields = fields.map(|field| {
                (
                    field[0].as_str().unwrap_or_default().to_owned(),
                    generate(rng, &field[1]),
                )
            });
            // Leave null fields unset so that their default applies. An explicit null would be invalid.
            let fields = fields.filter(|(_, value)| !value.is_null());
            Json::Object(fields.collect())
        }
        (_, "array") => (0..rng.random_range(0..3))
            .map(|_| generate(rng, &schema["values"]))
            .collect(),
        (_, "map") => map(rng, schema),
        _ => primitive(rng, kind),
    }
}

fn map(rng: &mut StdRng, schema: &Json) -> Json {
    let count = rng.random_range(0..3);
    if schema["keys"] == "string" {
        let entries = (0..count).map(|number| (format!("k{number}"), generate(rng, &schema["values"])));
        return Json::Object(entries.collect());
    }
    let pairs: Vec<Json> = (0..count)
        .map(|number| json!([number, generate(rng, &schema["values"])]))
        .collect();
    json!({ "$map": pairs })
}

fn primitive(rng: &mut StdRng, kind: &str) -> Json {
    let most = match kind {
        "int8" => i64::from(i8::MAX),
        "int16" => i64::from(i16::MAX),
        "int32" => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    match kind {
        "boolean" => rng.random_bool(0.5).into(),
        "string" => pick(rng, &TEXTS).into(),
        "bytes" => {
            let bytes: Vec<u8> = (0..rng.random_range(0..4)).map(|_| rng.random()).collect();
            json!({ "$bytes": BASE64.encode(bytes) })
        }
        "float32" | "float64" if rng.random_bool(0.05) => {
            json!({ format!("${kind}"): pick(rng, &["NaN", "Infinity"]) })
        }
        "float32" | "float64" => serde_json::from_str(pick(rng, &FLOATS)).unwrap_or_default(),
        _ => {
            let number = if rng.random_bool(0.8) {
                pick(rng, &EDGES)
            } else {
                rng.random()
            };
            (if (-most - 1..=most).contains(&number) {
                number
            } else {
                number % most
            })
            .into()
        }
    }
}

/// A map without a schema, of the fields that transforms look for.
pub(super) fn free_map(rng: &mut StdRng) -> Json {
    let mut members = JsonMap::new();
    for name in FIELDS {
        if rng.random_bool(0.4) {
            members.insert(name.to_owned(), free(rng, 2));
        }
    }
    Json::Object(members)
}

/// Generates any schemaless value, nested at most `depth` levels deep.
pub(super) fn free(rng: &mut StdRng, depth: usize) -> Json {
    match rng.random_range(0..12) {
        0 => Json::Null,
        1 if depth > 0 => free_map_of(rng, depth - 1),
        2 if depth > 0 => (0..rng.random_range(0..3))
            .map(|_| free(rng, depth - 1))
            .collect(),
        3..6 => primitive(rng, "string"),
        6 | 7 => primitive(rng, "int64"),
        8 => primitive(rng, "float64"),
        9 => primitive(rng, "boolean"),
        10 => json!({ "$int32": rng.random_range(0..1000) }),
        _ => primitive(rng, "bytes"),
    }
}

fn free_map_of(rng: &mut StdRng, depth: usize) -> Json {
    let names = ["x", "y"].into_iter();
    Json::Object(names.map(|name| (name.to_owned(), free(rng, depth))).collect())
}
