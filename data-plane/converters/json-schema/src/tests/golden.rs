//! Compares with the output of Confluent's converter, recorded in `testdata/*.jsonl` with one case per line.

use serde_json::{Value as Json, json};

use super::*;

/// In each case, `write` is the input in JsonConverter's envelope format. `schema` and `payload` are the output, and
/// `back` is the result of reading that output.
const WRITTEN: &str = include_str!("../../testdata/written.jsonl");
/// In each case, `read` is a JSON Schema and `payload` is a value. The result is in `schema` and `back`, or in `error`.
const READ: &str = include_str!("../../testdata/read.jsonl");

fn cases(text: &str) -> impl Iterator<Item = Json> {
    text.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn text<'c>(case: &'c Json, name: &str) -> Option<&'c str> {
    case.get(name)?.as_str()
}

fn settings_of(case: &Json) -> Settings {
    let config = case["config"].as_object().unwrap();
    let config = config
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str().unwrap()));
    // Use Confluent's defaults, which differ from Towpath's.
    let config: Vec<(&str, &str)> = [
        ("use.optional.for.nonrequired", "false"),
        ("ignore.default.for.nullables", "false"),
    ]
    .into_iter()
    .chain(config)
    .collect();
    settings(&config)
}

fn parsed(text: &str) -> Json {
    serde_json::from_str(text).unwrap()
}

fn envelope(schema: &SchemaRef, value: &Value) -> Json {
    let bytes = envelopes()
        .from_connect("t", Some(schema), value)
        .unwrap()
        .unwrap();
    serde_json::from_slice(&bytes).unwrap()
}

#[test]
fn schemas_and_values_are_written_as_confluents_converter_writes_them() {
    for (number, case) in cases(WRITTEN).enumerate() {
        let settings = settings_of(&case);
        let SchemaAndValue { schema, value } = from_envelope(text(&case, "write").unwrap());
        let schema = schema.unwrap();
        let schema_text = crate::schema::write::write(&schema, &settings).unwrap();
        assert_eq!(
            schema_text,
            text(&case, "schema").unwrap(),
            "schema of case {number}"
        );
        let payload = written(&schema, &value, &settings);
        assert_eq!(
            payload,
            text(&case, "payload").unwrap(),
            "payload of case {number}"
        );

        let schema = read_schema(&schema_text, &settings).unwrap();
        let value = read_value(&payload, &schema).unwrap();
        let back = parsed(text(&case, "back").unwrap());
        assert_eq!(envelope(&schema, &value), back, "case {number} read again");
    }
}

/// Sorts fields by name, because Java does not order properties that lack an index.
fn without_order(mut schema: Json) -> Json {
    if let Some(fields) = schema.get_mut("fields").and_then(Json::as_array_mut) {
        fields.sort_by_key(|field| field["field"].to_string());
    }
    for part in ["fields", "items", "keys", "values"] {
        match schema.get_mut(part) {
            Some(Json::Array(parts)) => parts
                .iter_mut()
                .for_each(|part| *part = without_order(part.take())),
            Some(part) => *part = without_order(part.take()),
            None => {}
        }
    }
    schema
}

/// Describes a schema in JsonConverter's format.
fn described(schema: &SchemaRef) -> Json {
    let kind = match schema.kind() {
        Type::Float32 => "float".to_owned(),
        Type::Float64 => "double".to_owned(),
        kind => kind.name().to_lowercase(),
    };
    let mut out = json!({"type": kind, "optional": schema.is_optional()});

    if let Some(name) = schema.name() {
        out["name"] = json!(name);
    }
    if let Some(version) = schema.version() {
        out["version"] = json!(version);
    }
    if let Some(doc) = schema.doc() {
        out["doc"] = json!(doc);
    }
    for (name, value) in schema.parameters() {
        out["parameters"][name.as_ref()] = json!(value.as_ref());
    }
    if let Some(default) = schema.default_value() {
        out["default"] = envelope(schema, default)["payload"].clone();
    }

    let part = |part: Option<&SchemaRef>| part.map(described);
    match schema.kind() {
        Type::Array => out["items"] = json!(part(schema.value_schema())),
        Type::Map => {
            out["keys"] = json!(part(schema.key_schema()));
            out["values"] = json!(part(schema.value_schema()));
        }
        Type::Struct => {
            let fields = schema.fields().iter().map(|field| {
                let mut described = described(&field.schema);
                described["field"] = json!(field.name.as_ref());
                described
            });
            out["fields"] = fields.collect();
        }
        _ => {}
    }
    out
}

#[test]
fn foreign_schemas_and_values_are_read_as_confluents_converter_reads_them() {
    let mut differences = Vec::new();
    for (number, case) in cases(READ).enumerate() {
        let here = read_case(&case);
        let java = match (text(&case, "schema"), text(&case, "error")) {
            (Some(schema), error) => {
                let schema = without_order(parsed(schema));
                let back = text(&case, "back").map(|back| parsed(back)["payload"].clone());
                (Some(schema), back, error.map(str::to_owned))
            }
            (None, error) => (None, None, error.map(str::to_owned)),
        };

        // Towpath rejects a value of the wrong type, whereas Confluent's converter replaces it.
        let is_refused = here
            .2
            .as_ref()
            .is_some_and(|error| error.starts_with("the message has "));
        let is_replaced = || java.1 != text(&case, "payload").map(parsed);
        if here.0 != java.0 || (here.1 != java.1 && !(is_refused && is_replaced())) {
            differences.push(format!("{number}: {case}\n  here {here:?}"));
        }
    }

    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
}

/// Returns the schema, the value in JsonConverter's format, and any error.
fn read_case(case: &Json) -> (Option<Json>, Option<Json>, Option<String>) {
    let settings = settings_of(case);
    let references = case.get("references").and_then(Json::as_object);
    let references: Vec<(&str, &str)> = references
        .into_iter()
        .flatten()
        .map(|(name, text)| (name.as_str(), text.as_str().unwrap()))
        .collect();

    let version = case
        .get("version")
        .and_then(Json::as_i64)
        .map(|version| i32::try_from(version).unwrap());
    let schema = Documents::parse(text(case, "read").unwrap(), references.into_iter())
        .and_then(|documents| crate::schema::read::read(&documents, version, &settings));

    let schema = match schema {
        Ok(schema) => schema,
        Err(error) => return (None, None, Some(error_text(&error))),
    };
    let shape = Some(without_order(described(&schema)));

    let Some(payload) = text(case, "payload") else {
        return (shape, None, None);
    };
    let value = match read_value(payload, &schema) {
        Ok(value) => value,
        Err(error) => return (shape, None, Some(error)),
    };

    match envelopes().from_connect("t", Some(&schema), &value) {
        Ok(bytes) => {
            let envelope: Json = serde_json::from_slice(&bytes.unwrap()).unwrap();
            (shape, Some(envelope["payload"].clone()), None)
        }
        Err(error) => (shape, None, Some(error_text(&error))),
    }
}
