//! Tests through the plugin API. `tests/suites/cel` checks CEL's standard behavior.

mod change_events;
mod expressions;
mod properties;
mod records;

use towpath_builtins::converters::JsonConverter;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, Converter, ConverterRole, ErrorKind, SchemaRef, Value};

use serde_json::{Value as Json, json};

fn converter(has_schemas: bool) -> JsonConverter {
    let config = [
        ("schemas.enable", if has_schemas { "true" } else { "false" }),
        ("decimal.format", "NUMERIC"),
    ];
    JsonConverter::new(&config.into_iter().collect(), ConverterRole::Value).unwrap()
}

/// Parses a schema such as `id int32, note? string`. Other types are in `JsonConverter`'s notation.
fn fields(text: &str) -> Json {
    let field = |text: &str| {
        let (name, kind) = text.trim().split_once(' ').unwrap();
        let mut schema = match kind {
            "decimal" => {
                json!({"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}})
            }
            "Date" => json!({"type": "int32", "name": "io.debezium.time.Date"}),
            "ZonedTimestamp" => json!({"type": "string", "name": "io.debezium.time.ZonedTimestamp"}),
            "MicroTimestamp" | "MicroTime" => {
                json!({"type": "int64", "name": format!("io.debezium.time.{kind}")})
            }
            "strings" => json!({"type": "array", "items": {"type": "string"}}),
            _ => json!({"type": kind}),
        };
        schema["field"] = name.trim_end_matches('?').into();
        schema["optional"] = name.ends_with('?').into();
        schema
    };
    json!({"type": "struct", "fields": Vec::from_iter(text.split(',').map(field))})
}

/// Returns a record with this value. A null schema makes it schemaless.
fn record(schema: &Json, payload: &Json) -> ConnectRecord {
    let bytes = json!({"schema": schema, "payload": payload}).to_string().into();
    let read = converter(true).to_connect("orders", Some(&bytes)).unwrap();
    ConnectRecord::of_value("orders".into(), read.schema, read.value)
}

fn to_json(schema: Option<&SchemaRef>, value: &Value, has_schemas: bool) -> Json {
    let bytes = converter(has_schemas)
        .from_connect("orders", schema, value)
        .unwrap();
    bytes.map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).unwrap())
}

fn value_of(record: &ConnectRecord) -> Json {
    if let Some(schema) = &record.value_schema {
        towpath_connect::data::validate::value(schema, &record.value).unwrap();
    }
    to_json(record.value_schema.as_ref(), &record.value, false)
}

/// Parses lines of `key=value`.
fn config(lines: &str) -> ConfigMap {
    lines
        .lines()
        .map(|line| line.trim().split_once('=').unwrap())
        .collect()
}

fn apply(lines: &str, record: ConnectRecord) -> Result<Option<ConnectRecord>, String> {
    let mut compute = crate::compute::new(&config(lines)).unwrap();
    compute.apply(record, RecordOrigin::Source).map_err(|error| {
        assert_eq!(error.kind(), ErrorKind::Data);
        error.message().to_owned()
    })
}

fn output(lines: &str, record: ConnectRecord) -> Json {
    value_of(&apply(lines, record).unwrap().unwrap())
}

#[track_caller]
fn assert_contains(message: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}
