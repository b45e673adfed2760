//! Tests that null arrays and maps differ from empty ones.

use prost::Message;
use serde_json::json;

use super::*;

const MARKER: &str = "80c7ffff0f";

/// Writes a struct with an array, a map and a nested array, and returns the case that reads it back.
fn written(row: &Json, options: &[(&str, &str)]) -> Case {
    let text = json!({"type": "string"});
    let tags = json!({"field": "tags", "type": "array", "items": text, "optional": true});
    let fields = json!([
        tags,
        {"field": "labels", "name": "Labels", "type": "map", "keys": text, "values": text, "optional": true},
        {"field": "inner", "name": "Inner", "type": "struct", "fields": [tags]},
    ]);
    let schema = json!({"name": "Row", "type": "struct", "fields": fields});
    let mut case = json!({"write": {"schema": schema, "payload": row}, "message": "Row"});

    let settings = Settings::parse(&options.iter().copied().collect(), ConverterRole::Value).unwrap();
    let SchemaAndValue { schema, value } = Case(case.clone()).connect("write");
    let written = Written::new(&schema.unwrap(), &settings).unwrap();
    let mut bytes = Vec::new();
    written.write(&value, &mut bytes, &settings).unwrap();

    case["text"] = json!(&*written.text.text);
    case["hex"] = json!(hex::encode(bytes));
    Case(case)
}

fn nulls() -> Json {
    json!({"tags": null, "labels": null, "inner": {"tags": null}})
}

fn empties() -> Json {
    json!({"tags": [], "labels": {}, "inner": {"tags": []}})
}

fn read_text(case: &Case) -> String {
    java_text::to_string(&read(case).unwrap().value)
}

#[test]
fn null_and_empty_lists_both_survive() {
    let null = written(&nulls(), &[]);
    let empty = written(&empties(), &[]);

    assert_eq!(read_text(&null), "Struct{inner=Struct{}}");
    assert_eq!(
        read_text(&empty),
        "Struct{tags=[],labels={},inner=Struct{tags=[]}}"
    );
    assert_eq!(null.text("hex"), format!("{MARKER}01{MARKER}021a06{MARKER}01"));
}

#[test]
fn explicit_key_gives_the_same_schema_and_no_marker() {
    let original = written(&nulls(), &[("optional.for.nullables", "false")]);

    assert_eq!(original.text("hex"), "1a00");
    assert_eq!(original.text("text"), written(&nulls(), &[]).text("text"));
}

#[test]
fn another_library_reads_a_null_list_as_empty() {
    #[derive(Message)]
    struct Row {
        #[prost(string, repeated, tag = "1")]
        tags: Vec<String>,
    }

    let row = Row::decode(written(&nulls(), &[]).bytes()).unwrap();

    assert_eq!(row.tags, [""; 0]);
}

#[test]
fn elements_that_another_program_added_override_the_marker() {
    let mut case = written(&nulls(), &[]);
    // Append an element to `tags`, and merge another `inner` with an element.
    case.0["hex"] = json!(format!("{}0a01611a030a0162", case.text("hex")));

    assert_eq!(read_text(&case), "Struct{tags=[a],inner=Struct{tags=[b]}}");
}
