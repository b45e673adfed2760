//! Generates record schemas. Field names come from the same list that the generated transforms use, so that the
//! transforms find their fields.

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value as Json, json};

use super::{CONVERTERS, pick, values};

/// The fields that records have.
pub(super) const FIELDS: [&str; 14] = [
    "id", "name", "ts", "price", "flag", "ratio", "data", "inner", "tags", "attrs", "a.b", "day", "time",
    "small",
];

const PRIMITIVES: [&str; 9] = [
    "int8", "int16", "int32", "int64", "float32", "float64", "boolean", "string", "bytes",
];

/// The structure shared by all keys, or all values, of a case.
#[derive(Debug)]
pub(super) enum Shape {
    /// Values of this schema, or occasionally null, even if the schema does not allow it.
    Schema(Json),
    /// A map without a schema.
    Free,
    /// A different schema for each record.
    Any,
}

/// Picks a shape, usually one that the converter can write.
pub(super) fn shape(rng: &mut StdRng, converter: &str) -> Shape {
    let of_converter = CONVERTERS
        .iter()
        .position(|other| *other == converter)
        .unwrap_or_default();
    let primitive = [
        "", "string", "bytes", "boolean", "int16", "int32", "int64", "float32", "float64",
    ][of_converter];
    if of_converter > 0 && rng.random_bool(0.8) {
        return Shape::Schema(if rng.random_bool(0.5) {
            primitive.into()
        } else {
            format!("{primitive}?").into()
        });
    }
    match rng.random_range(0..10) {
        0..5 => Shape::Schema(struct_of(rng)),
        5..8 => Shape::Free,
        8 => Shape::Schema(plain(rng)),
        _ => Shape::Any,
    }
}

impl Shape {
    /// Generates a schema (null for none) and a value.
    pub(super) fn value(&self, rng: &mut StdRng) -> (Json, Json) {
        if rng.random_bool(0.05) {
            return (Json::Null, Json::Null);
        }
        match self {
            Self::Schema(schema) => (schema.clone(), values::generate(rng, schema)),
            Self::Free => (Json::Null, values::free_map(rng)),
            Self::Any => {
                let schema = match rng.random_range(0..4) {
                    0 => Json::Null,
                    1 => plain(rng),
                    _ => struct_of(rng),
                };
                let value = if schema.is_null() {
                    values::free(rng, 2)
                } else {
                    values::generate(rng, &schema)
                };
                (schema, value)
            }
        }
    }
}

/// A primitive type without attributes.
pub(super) fn plain(rng: &mut StdRng) -> Json {
    let name = pick(rng, &PRIMITIVES);
    if rng.random_bool(0.4) {
        format!("{name}?").into()
    } else {
        name.into()
    }
}

/// Generates a named struct whose field names are valid in Avro.
pub(super) fn for_avro(rng: &mut StdRng) -> Json {
    let mut schema = struct_of(rng);
    if let Some(Json::Array(fields)) = schema.get_mut("fields") {
        // The resolver used with Apicurio's converter cannot register nested records, which maps with non-string keys
        // also need.
        fields.retain(|field| field[0] != "a.b" && field[0] != "inner");
        for field in fields
            .iter_mut()
            .filter(|field| field[0] == "attrs" || field[0] == "tags")
        {
            if field[0] == "attrs" {
                field[1]["keys"] = "string".into();
            }
            // Avoid arrays of doubles, which Apicurio's converter reads as floats.
            if field[1]["values"]
                .as_str()
                .is_some_and(|values| values.starts_with("float64"))
            {
                field[1]["values"] = "float32".into();
            }
            // Remove the default, because Apicurio's converter reads such defaults as null, or through narrower number
            // types.
            if let Some(attributes) = field[1].as_object_mut() {
                attributes.shift_remove("default");
            }
        }
    }

    schema["name"] = "com.acme.Order".into();
    // Make the record required, because Apicurio's converter writes an optional record without the union that its
    // schema declares.
    schema["optional"] = false.into();
    schema
}

fn struct_of(rng: &mut StdRng) -> Json {
    let mut fields = Vec::new();
    for name in FIELDS {
        if rng.random_bool(0.5) {
            fields.push(json!([name, field(rng, name)]));
        }
    }
    let mut schema = json!({ "type": "struct", "fields": fields });
    if rng.random_bool(0.4) {
        schema["name"] = "com.acme.Order".into();
        schema["version"] = rng.random_range(1..4).into();
    }
    if rng.random_bool(0.2) {
        schema["doc"] = "an order".into();
    }
    if rng.random_bool(0.2) {
        schema["parameters"] = json!({ "owner": "shop" });
    }
    if rng.random_bool(0.3) {
        schema["optional"] = true.into();
    }
    schema
}

fn field(rng: &mut StdRng, name: &str) -> Json {
    let mut schema = match name {
        "price" => json!({
            "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "version": 1,
            "parameters": { "scale": "2" }
        }),
        "ts" => match rng.random_range(0..4) {
            0 => json!({ "type": "int64" }),
            1 => json!({ "type": "string" }),
            _ => logical("int64", "Timestamp"),
        },
        "day" => logical("int32", "Date"),
        "time" => logical("int32", "Time"),
        "inner" => json!({ "type": "struct", "fields": [["x", "int32"], ["y", "string?"]] }),
        "tags" => json!({ "type": "array", "values": plain(rng) }),
        "attrs" => {
            json!({ "type": "map", "keys": pick(rng, &["string", "string", "int32"]), "values": plain(rng) })
        }
        "flag" => json!({ "type": "boolean" }),
        "ratio" => json!({ "type": pick(rng, &["float32", "float64"]) }),
        "data" => json!({ "type": "bytes" }),
        "small" => json!({ "type": pick(rng, &["int8", "int16"]) }),
        "id" => json!({ "type": pick(rng, &["int32", "int64", "int64", "string"]) }),
        _ => json!({ "type": "string" }),
    };

    if rng.random_bool(0.4) {
        schema["optional"] = true.into();
    }
    // Structs get no default, because the default's schema would differ from the schema that contains it.
    if name != "inner" && rng.random_bool(0.2) {
        let default = values::not_null(rng, &schema);
        schema["default"] = default;
    }
    schema
}

fn logical(base: &str, name: &str) -> Json {
    json!({ "type": base, "name": format!("org.apache.kafka.connect.data.{name}"), "version": 1 })
}
