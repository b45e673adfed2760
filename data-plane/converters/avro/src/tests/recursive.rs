//! Tests for recursive schemas.

use towpath_connect::data::java_text;

use super::{avro, from_hex, message, read_by, written};
use crate::settings::Settings;

const LIST: &str = r#"{"type":"record","name":"a.List","fields":[{"name":"next","type":["null","a.List"]}]}"#;
const TREE: &str = r#"{"type":"record","name":"Tree","fields":[{"name":"n","type":"int"},
    {"name":"children","type":{"type":"array","items":"Tree"},"default":[]}]}"#;

#[test]
fn recursive_tree_round_trips() {
    let settings = Settings::default();
    for (bytes, expected) in [
        ("0200", "Struct{n=1,children=[]}"),
        ("0202040000", "Struct{n=1,children=[Struct{n=2,children=[]}]}"),
    ] {
        let read = read_by(&avro(TREE), &from_hex(bytes), &settings).unwrap();
        assert_eq!(java_text::to_string(&read.value), expected);
        let again = written(read.schema.as_ref(), &read.value, &settings).unwrap();
        assert_eq!(hex::encode(&again), bytes);
    }
}

#[test]
fn value_deeper_than_the_recursion_limit_is_rejected() {
    let settings = Settings::default();
    let nested = |depth| "02".repeat(depth) + "00";
    let deepest = read_by(&avro(LIST), &from_hex(&nested(8)), &settings).unwrap();
    let again = written(deepest.schema.as_ref(), &deepest.value, &settings).unwrap();
    assert_eq!(hex::encode(&again), nested(8));

    let error = read_by(&avro(LIST), &from_hex(&nested(9)), &settings).unwrap_err();
    assert!(
        message(&error).contains("nested deeper than its recursive schema"),
        "{error}"
    );
}

#[test]
fn type_with_many_self_references_is_readable() {
    let fields: Vec<_> = (0..12)
        .map(|n| format!(r#"{{"name":"f{n}","type":["null","Wide"]}}"#))
        .collect();
    let schema = format!(
        r#"{{"type":"record","name":"Wide","fields":[{}]}}"#,
        fields.join(",")
    );
    let bytes = format!("02{}", "00".repeat(23));
    let read = read_by(&avro(&schema), &from_hex(&bytes), &Settings::default()).unwrap();
    assert_eq!(java_text::to_string(&read.value), "Struct{f0=Struct{}}");
}
