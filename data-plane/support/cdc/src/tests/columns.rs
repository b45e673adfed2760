//! Tests column filters, record keys, masks and values that cannot be converted.

use serde_json::{Value as Json, json};
use towpath_connect::{ErrorKind, Schema, Type, Value};
use towpath_testkit::cdc::to_json;

use super::{Fixture, settings, table};
use crate::Layout;
use crate::modes::FailureMode;

fn masked(rules: &str, value: impl Into<Value>) -> Json {
    to_json(&Fixture::new(rules).row(1, value).value)["v"].take()
}

#[test]
fn excluded_key_column_stays_in_the_key() {
    for filter in ["column.exclude.list=s.t.id", "column.include.list=S.T.V"] {
        let row = Fixture::new(filter).row(1, "a");
        assert_eq!(to_json(&row.key), json!({"id": 1}));
        assert_eq!(to_json(&row.value), json!({"v": "a"}));
    }
}

#[test]
fn excluded_column_is_marked_as_unused() {
    let layout = Fixture::new("column.exclude.list=s.t.*").layout;
    assert_eq!(layout.used_columns(), [true, false]);
}

#[test]
fn message_key_columns_replace_the_primary_key_in_their_order() {
    for (columns, key) in [
        ("s.t:v,id", r#"{"v":"a","id":1}"#),
        ("s.u:id;(.*).t:v", r#"{"v":"a"}"#),
        ("s.u:v", r#"{"id":1}"#),
    ] {
        let row = Fixture::new(&format!("message.key.columns={columns}")).row(1, "a");
        assert_eq!(to_json(&row.key).to_string(), key);
    }
}

#[test]
fn keyless_table_has_a_null_key_without_a_schema() {
    let mut table = table();
    table.key.clear();
    let fixture = Fixture::with_table("", &table);
    assert_eq!(fixture.row(1, "a").key, Value::Null);
    assert!(fixture.layout.key_schema.is_none());
}

#[test]
fn unsupported_type_is_omitted_from_the_row_but_rejected_in_the_key() {
    let mut table = table();
    table.columns[1].schema = None;
    let fixture = Fixture::with_table("", &table);
    assert_eq!(to_json(&fixture.row(1, "a").value), json!({"id": 1}));
    table.key = vec![1];
    let error = Layout::new(&table, &settings(""), fixture.source.schema()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
}

#[test]
fn name_adjustment_changes_schemas_and_fields_but_not_the_topic() {
    let mut table = table();
    table.columns[1].name = "a-b".to_owned();
    for (mode, name) in [("none", "a-b"), ("avro", "a_b"), ("avro_unicode", "a_u002db")] {
        let modes = format!("schema.name.adjustment.mode={mode} field.name.adjustment.mode={mode}");
        let fixture = Fixture::with_table(&format!("topic.prefix=a-b {modes}"), &table);
        assert_eq!(to_json(&fixture.row(1, "x").value)[name], "x");
        assert_eq!(&*fixture.layout.topic, "a-b.s.t");
        let schema = fixture.layout.envelope_schema;
        assert_eq!(schema.name().unwrap(), format!("{name}.s.t.Envelope"));
    }
}

#[test]
fn asterisks_replace_text() {
    assert_eq!(masked("column.mask.with.3.chars=s.t.v", "secret"), "***");
    assert_eq!(masked("column.mask.with.0.chars=s.t.v", "secret"), "");
}

#[test]
fn truncation_counts_utf16_units_and_keeps_characters_whole() {
    for (text, expected) in [("abcd", "abc"), ("ab", "ab"), ("éééé", "ééé"), ("😀😀", "😀")] {
        assert_eq!(masked("column.truncate.to.3.chars=s.t.v", text), expected);
    }
}

/// The digests are from Python's `hashlib`. Version 1 hashes Java's serialization of the string.
#[test]
fn hash_is_salted_and_cut_to_the_column_length() {
    for (algorithm, text, digest) in [
        ("v2.MD5", "hello", "9eb6a420a8ce68a4042e31f4bae0a7f9"),
        ("v2.SHA-1", "hello", "9bae0c0b53f9eb0d761833d69cf008214ae8bfde"),
        ("v2.SHA-256", "hello", "711394d33945fda478f3c0c38d0211ccf58e1f50"),
        ("v2.SHA-384", "hello", "21f5019938868a95bd4f68ecefd7a5b6b1d15cb5"),
        ("v2.SHA-512", "hello", "edcb11bece7fd52fd69ab9f125872d538d6693cb"),
        ("SHA-256", "hello", "aabd2fe7a97c53b45502d4592a8e255fd7d25c17"),
        ("SHA-256", "\0é😀", "cfd339669cfe7ff1de31dee0f3918088a80d60c0"),
    ] {
        let rule = format!("column.mask.hash.{algorithm}.with.salt.pepper=s.t.v");
        assert_eq!(masked(&rule, text), digest, "{algorithm}");
        assert_eq!(masked(&rule, Value::Null), Json::Null);
    }
}

#[test]
fn key_column_is_masked_only_by_a_whole_hash_that_equals_its_value() {
    let key = "message.key.columns=s.t:v";
    let row = Fixture::new(&format!("{key} column.mask.hash.v2.MD5.with.salt.pepper=s.t.v")).row(1, "hello");
    assert_eq!(
        to_json(&row.key),
        json!({"v": "9eb6a420a8ce68a4042e31f4bae0a7f9"})
    );
    assert_eq!(to_json(&row.value)["v"], to_json(&row.key)["v"]);

    for rules in [
        format!("{key} column.mask.with.3.chars=s.t.v"),
        format!("{key} column.mask.hash.v2.SHA-256.with.salt.pepper=s.t.v"),
        "column.mask.hash.v2.MD5.with.salt.pepper=s.t.id".to_owned(),
    ] {
        let error = Layout::new(&table(), &settings(&rules), Fixture::new("").source.schema()).unwrap_err();
        assert!(
            error.message().contains("is part of the record key"),
            "{rules}: {error}"
        );
    }
}

#[test]
fn hash_takes_precedence_over_type_propagation() {
    let hash = "column.mask.hash.v2.MD5.with.salt.x=s.t.v";
    let both = format!("column.propagate.source.type=.* {hash} datatype.propagate.source.type=.*");
    assert_eq!(masked(&both, "secret"), masked(hash, "secret"));
}

#[test]
fn type_propagation_adds_schema_parameters() {
    for rule in [
        "column.propagate.source.type=s.t.v",
        "datatype.propagate.source.type=s.t.VARCHAR",
    ] {
        let envelope = Fixture::new(rule).layout.envelope_schema;
        let fields = envelope.field("after").unwrap().schema.fields();
        assert!(fields[0].schema.parameters().is_empty());
        for (name, value) in [("type", "VARCHAR"), ("length", "40"), ("name", "v")] {
            let key = format!("__debezium.source.column.{name}");
            assert_eq!(fields[1].schema.parameter(&key), Some(value));
        }
    }
}

#[test]
fn unconvertible_value_becomes_null_only_in_an_optional_column_outside_the_key() {
    let optional = Schema::optional(Type::String);
    let required = Schema::required(Type::String);
    for (mode, schema, key, expected) in [
        (FailureMode::Warn, &optional, 0, Ok(Value::Null)),
        (FailureMode::Skip, &optional, 0, Ok(Value::Null)),
        (FailureMode::Fail, &optional, 0, Err(ErrorKind::Data)),
        (FailureMode::Skip, &required, 0, Err(ErrorKind::Data)),
        (FailureMode::Skip, &optional, 1, Err(ErrorKind::Data)),
    ] {
        let mut table = table();
        table.columns[1].schema = Some(schema.clone());
        table.key = vec![key];
        let outcome = mode.replace_value(&table, &Fixture::with_table("", &table).layout, 1, &"bad");
        assert_eq!(outcome.map_err(|error| error.kind()), expected);
    }
}
