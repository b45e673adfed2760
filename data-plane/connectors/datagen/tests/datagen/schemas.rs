//! Custom schemas and their annotations.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::seq::IndexedRandom;
use serde_json::{Value as Json, json};
use towpath_connect::data::{java_text, logical};
use towpath_connect::{ErrorKind, Type, Value};
use towpath_testkit::conformance::{self, SourceRun};

use crate::source::{config, generate, plugin};

fn annotated(name: &str, annotations: Json) -> Json {
    json!({ "type": name, "arg.properties": annotations })
}

fn schema(field: &Json) -> String {
    json!({ "type": "record", "name": "Row", "fields": [{ "name": "f", "type": field }] }).to_string()
}

async fn values(field: &Json) -> Vec<String> {
    let records = generate(&[("schema.string", &schema(field)), ("schema.keyfield", "f")]).await;
    records
        .iter()
        .map(|record| java_text::to_string(&record.record.key))
        .collect()
}

#[tokio::test]
async fn annotations_constrain_the_generated_values() {
    let seven = annotated("int", json!({ "options": [7] }));
    let side = json!({ "type": "enum", "name": "a.Side", "symbols": ["LEFT"] });
    for (field, expected) in [
        (
            annotated("int", json!({ "range": { "min": -1, "max": 2 } })),
            "-1 0 1",
        ),
        (annotated("boolean", json!({ "odds": 1 })), "true"),
        (
            annotated(
                "string",
                json!({ "regex": "[ab]c?", "prefix": "<", "suffix": ">" }),
            ),
            "<a> <ac> <b> <bc>",
        ),
        (json!(["null", seven]), "7 null"),
        (json!([side, seven]), "Struct{Side=LEFT} Struct{int=7}"),
        (
            json!({ "type": "array", "items": seven, "arg.properties": { "length": { "max": 2 } } }),
            "[7] []",
        ),
        (
            json!({ "type": "map", "values": seven, "arg.properties": { "keys": { "options": ["k"] } } }),
            "{k=7}",
        ),
        (
            json!({ "type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2,
                    "arg.properties": { "range": { "min": 1.5, "max": 1.52 } } }),
            "1.50 1.51",
        ),
        (
            json!({ "type": "record", "name": "a.Pair", "fields": [
                { "name": "x", "type": side }, { "name": "y", "type": "Side", "default": "LEFT" },
            ] }),
            "Struct{x=LEFT,y=LEFT}",
        ),
    ] {
        let distinct = BTreeSet::from_iter(values(&field).await);
        assert_eq!(Vec::from_iter(distinct).join(" "), expected);
    }
}

#[tokio::test]
async fn iterations_count_and_wrap_around() {
    for (name, iteration, expected) in [
        (
            "int",
            json!({ "start": 1, "restart": 4, "initial": 2 }),
            "2 3 1 2",
        ),
        ("long", json!({ "start": 1, "restart": -2 }), "1 0 -1 1"),
        ("double", json!({ "start": 0, "step": 0.1 }), "0.0 0.1 0.2 0.3"),
        (
            "float",
            json!({ "start": 10.5, "step": 5, "initial": 0 }),
            "0.0 5.0 10.0 15.0",
        ),
        (
            "double",
            json!({ "start": 0, "step": 1e-12 }),
            "0.0 1.0E-12 2.0E-12 3.0E-12",
        ),
        ("string", json!({ "start": 5, "step": 5 }), "5 10 15 20"),
        ("boolean", json!({ "start": true }), "true false true false"),
    ] {
        let values = values(&annotated(name, json!({ "iteration": iteration }))).await;
        assert_eq!(values[..4].join(" "), expected);
    }
}

#[tokio::test]
async fn schemas_and_options_are_read_from_files_in_utf_16() {
    let folder = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| {
        let path = folder.path().join(name);
        let bytes: Vec<u8> = format!("\u{feff}{text}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        std::fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let options = json!({ "options": { "file": save("cities", "\"Zürich\""), "encoding": "json" } });
    let file = save("row.avsc", &schema(&annotated("string", options)));
    let records = generate(&[("schema.filename", &file), ("schema.keyfield", "f")]).await;
    assert_eq!(records[0].record.key, Value::from("Zürich"));
}

#[tokio::test]
async fn invalid_schema_is_rejected_with_the_reason() {
    for (field, reason) in [
        (json!("integer"), "in field \"f\", `integer` is neither"),
        (json!(["null", "Row"]), "recursive"),
        (
            annotated("int", json!({ "range": { "min": 2, "max": 2 } })),
            "`range`",
        ),
        (
            annotated("int", json!({ "range": { "min": "-10", "max": 2 } })),
            "`min` of `range` must not be a string",
        ),
        (json!("null"), "`null` must be in a union"),
        (annotated("int", json!({ "options": [1, "two"] })), "option 2"),
        (
            annotated("string", json!({ "regex": "(a{9999}){9999}" })),
            "16 MB",
        ),
    ] {
        let problems = conformance::validate(&plugin(), &config(&[("schema.string", &schema(&field))])).await;
        assert!(problems[0].1.contains(reason), "{problems:?}");
    }
}

#[tokio::test]
async fn random_annotations_are_refused_or_give_valid_records() {
    let mut random = rand::rngs::StdRng::seed_from_u64(21);
    let mut pick = |list: &Json| list.as_array().unwrap().choose(&mut random).unwrap().clone();
    let numbers = json!([
        0,
        1,
        2,
        -1,
        -5,
        0.5,
        1e308,
        -1e308,
        i32::MAX,
        i64::MIN,
        i64::MAX,
        "x"
    ]);
    let types = json!(["int", "long", "float", "string", "bytes", "boolean", "array"]);
    let mut accepted = 0;
    for _ in 0..200 {
        let [a, b] = [(); 2].map(|()| pick(&numbers));
        let field = json!({
            "type": pick(&types), "items": "int", "precision": 3, "scale": 1,
            "logicalType": pick(&json!([null, "date", "time-millis", "decimal"])),
            "arg.properties": pick(&json!([
                { "range": { "min": a, "max": b } }, { "length": { "min": a } }, { "odds": a }, { "options": [a] },
                { "iteration": { "start": a, "step": b } }, { "iteration": { "start": 1, "restart": a, "initial": b } },
            ])),
        });
        match SourceRun::start(&plugin(), &config(&[("schema.string", &schema(&field))]), &[]).await {
            Ok(mut run) => {
                run.take(50)
                    .await
                    .unwrap_or_else(|error| panic!("{field}: {error:?}"));
                accepted += 1;
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::Config, "{field}"),
        }
    }
    assert!(accepted > 50, "only {accepted} schemas reached the generator");
}

#[tokio::test]
async fn patterns_are_read_as_by_the_java_generator() {
    for (annotations, expected) in [
        (json!({ "regex": "room-<9-11>" }), "room-10 room-11 room-9"),
        (json!({ "regex": "<09-10>" }), "09 10"),
        (json!({ "regex": "$[12]" }), "$1 $2"),
        (json!({ "regex": "^[12]$" }), "1 2"),
        (json!({ "regex": r#""a.b"\Q+\E\<"# }), "a.b+<"),
        (json!({ "regex": "[a-b[]" }), "[ a b"),
        (json!({ "regex": "7+", "length": 16 }), "7777777777777777"),
        (json!({ "regex": "a{2,}", "length": { "max": 4 } }), "aa aaa"),
        (json!({ "regex": "a{3}", "length": 1 }), "aaa"),
        (json!({ "options": ["a"], "prefix": "x" }), "a"),
    ] {
        let distinct = BTreeSet::from_iter(values(&annotated("string", annotations)).await);
        assert_eq!(Vec::from_iter(distinct).join(" "), expected);
    }
}

#[tokio::test]
async fn options_annotation_supports_unions_and_unicode_text_for_bytes() {
    let record = json!({
        "type": "record", "name": "Inner", "fields": [{ "name": "u", "type": ["null", "int", "string"] }],
        "arg.properties": { "options": [{ "u": 1 }, { "u": "a" }, { "u": { "int": 2 } }] },
    });
    let expected = ["int=1", "int=2", "string=a"].map(|branch| format!("Struct{{u=Struct{{{branch}}}}}"));
    assert_eq!(
        BTreeSet::from_iter(values(&record).await),
        BTreeSet::from(expected)
    );
    let bytes = schema(&annotated("bytes", json!({ "options": ["é€"] })));
    let records = generate(&[("schema.string", &bytes), ("schema.keyfield", "f")]).await;
    assert_eq!(records[0].record.key, Value::Bytes("é€".into()));
}

#[tokio::test]
async fn connect_name_and_connect_type_determine_the_schema() {
    for (field, kind, name) in [
        (
            json!({ "type": "long", "connect.name": logical::TIMESTAMP }),
            Type::Int64,
            Some(logical::TIMESTAMP),
        ),
        (
            json!({ "type": "int", "connect.name": logical::DATE }),
            Type::Int32,
            Some(logical::DATE),
        ),
        (
            json!({ "type": "string", "connect.name": "a.Uuid" }),
            Type::String,
            Some("a.Uuid"),
        ),
        (
            json!({ "type": "int", "connect.type": "int16" }),
            Type::Int16,
            None,
        ),
    ] {
        let records = generate(&[("schema.string", &schema(&field)), ("schema.keyfield", "f")]).await;
        let schema = records[0].record.key_schema.as_ref().unwrap();
        assert_eq!((schema.kind(), schema.name()), (kind, name));
    }
}

#[test]
fn an_annotation_without_effect_gives_a_warning() {
    for (field, expected) in [
        (
            json!({ "type": "long", "format_as_time": "unix_long" }),
            &["`format_as_time`"][..],
        ),
        (
            annotated("string", json!({ "options": ["a"], "prefix": "x" })),
            &["`prefix`"],
        ),
        (annotated("string", json!({ "regex": "a+", "length": 2 })), &[]),
    ] {
        let warnings = (plugin().config_def)().warnings(&config(&[("schema.string", &schema(&field))]));
        let names = warnings
            .iter()
            .filter_map(|warning| warning.message.split(' ').next());
        assert_eq!(Vec::from_iter(names), expected);
    }
}
