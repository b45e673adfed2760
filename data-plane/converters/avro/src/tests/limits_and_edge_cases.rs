//! Tests for rejected input and for intentional differences from the Java converter.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{Map, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

use super::{avro, from_hex, message, read_by, settings, written};
use crate::anything;
use crate::read;
use crate::settings::{Dialect, Settings};
use crate::value_error::ValueError;
use crate::write::{self, Fit};

pub(super) fn record(name: &str, fields: &[(&str, SchemaRef)]) -> SchemaRef {
    let builder = SchemaBuilder::new_struct().name(name);
    let add =
        |builder: SchemaBuilder, (name, schema): &(&str, SchemaRef)| builder.field(*name, Arc::clone(schema));
    fields.iter().fold(builder, add).build().unwrap()
}

pub(super) fn value(schema: &SchemaRef, values: Vec<Value>) -> Value {
    Value::Struct(Struct::of(Arc::clone(schema), values).unwrap())
}

fn refusal(schema: &str, bytes: &str) -> String {
    let error = read_by(&avro(schema), &from_hex(bytes), &Settings::default()).unwrap_err();
    message(&error)
}

#[test]
fn different_structs_with_the_same_name_are_rejected() {
    let inner = |field| record("a.Inner", &[(field, Schema::required(Type::Int32))]);
    let outer = record("a.Outer", &[("one", inner("v")), ("two", inner("w"))]);
    let one = value(&inner("v"), vec![Value::Int32(1)]);
    let two = value(&inner("w"), vec![Value::Int32(2)]);

    let error = written(Some(&outer), &value(&outer, vec![one, two]), &Settings::default()).unwrap_err();

    assert!(
        message(&error).contains("different types with the same name"),
        "{}",
        message(&error)
    );
    assert!(message(&error).contains("field `two`"), "{}", message(&error));
}

#[test]
fn errors_name_the_field() {
    let schema = r#"{"type":"record","name":"a.R","fields":[{"name":"b","type":
        {"type":"record","name":"B","fields":[{"name":"n","type":"int"},{"name":"text","type":"string"}]}}]}"#;
    for (bytes, reason) in [
        ("", "the message ends too early"),
        ("02", "the message ends too early"),
        ("021061", "the message ends too early"),
        ("0201", "Length is negative"),
        ("ffffffffff7f", "Invalid int encoding"),
        ("ffffffffffffffffffff7f", "Invalid long encoding"),
    ] {
        let found = refusal(schema, bytes);
        assert!(found.contains(reason), "{bytes}: {found}");
        assert!(found.contains("at field `b."), "{bytes}: {found}");
    }
}

#[test]
fn array_count_too_large_for_the_payload_is_rejected() {
    let strings = r#"{"type":"array","items":"string"}"#;
    assert!(refusal(strings, "feffffff0f").contains("at most 0 can follow"));
    // A block of zero-length elements: a negative count, followed by the block size.
    let empty = r#"{"type":"array","items":{"type":"record","name":"E","fields":[]}}"#;
    assert!(
        refusal(empty, "ffffffff0f00").contains("can follow"),
        "{}",
        refusal(empty, "ffffffff0f00")
    );
    assert!(refusal(empty, "ffffffffffffffffff0100").contains("can follow"));
    let ten = read_by(&avro(empty), &from_hex("1400"), &Settings::default()).unwrap();
    assert!(matches!(ten.value, Value::Array(elements) if elements.len() == 10));
}

/// Builds 30 nested record types that each use the next type twice, so zero bytes expand to 2^30 values.
fn doubled(union: bool) -> String {
    let innermost = r#"{"type":"record","name":"R0","fields":[]}"#.to_owned();
    (1..=30).fold(innermost, |inner, level| {
        let again = format!("\"R{}\"", level - 1);
        let fields = match union {
            true => format!(r#"{{"name":"a","type":[{inner},{again}]}}"#),
            false => format!(r#"{{"name":"a","type":{inner}}},{{"name":"b","type":{again}}}"#),
        };
        format!(r#"{{"type":"record","name":"R{level}","fields":[{fields}]}}"#)
    })
}

#[test]
fn small_payload_that_expands_to_too_many_values_is_rejected() {
    let records = (0..3000).map(|n| format!(r#"{{"type":"record","name":"R{n}","fields":[]}}"#));
    let wide = format!(
        r#"{{"type":"array","items":[{}]}}"#,
        records.collect::<Vec<_>>().join(",")
    );
    // 1500 elements, each using the first of the 3000 branches.
    let bytes = format!("b817{}00", "00".repeat(1500));
    assert!(refusal(&wide, &bytes).contains("values that were not written"));

    let old = format!(
        r#"{{"type":"record","name":"R","fields":[{{"name":"gone","type":{}}}]}}"#,
        doubled(false)
    );
    let new = avro(r#"{"type":"record","name":"R","fields":[]}"#);
    let reader = read::compile(&avro(&old), &new, None, &Settings::default()).unwrap();
    let error = reader
        .read(&from_hex(""))
        .map_err(ValueError::into_error)
        .unwrap_err();
    assert!(message(&error).contains("values that were not written"));
}

#[test]
fn compatibility_check_rejects_an_exponentially_large_schema() {
    let once = (1..=30).fold(
        r#"{"type":"record","name":"R0","fields":[]}"#.to_owned(),
        |inner, level| {
            format!(r#"{{"type":"record","name":"R{level}","fields":[{{"name":"a","type":{inner}}}]}}"#)
        },
    );
    let error = read::can_read(&avro(&once), &avro(&doubled(true))).unwrap_err();
    assert!(message(&error).contains("too big"), "{}", message(&error));
}

#[test]
fn schemaless_value_beyond_the_nesting_limit_is_rejected() {
    let nested = (0..300).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    let error = written(None, &nested, &Settings::default()).unwrap_err();
    assert!(message(&error).contains("nested deeper than 200 levels"));
    let bytes = "0000000000000002 02".replace(' ', "").repeat(300);
    assert!(refusal(anything::TEXT, &bytes).contains("nested deeper than 200 levels"));
}

#[test]
fn array_blocks_with_a_byte_size_are_decoded() {
    let longs = avro(r#"{"type":"array","items":"long"}"#);
    // A block of two elements with a size of two bytes, a block of one element, and the end marker.
    let read = read_by(&longs, &from_hex("03040204020600"), &Settings::default()).unwrap();
    assert_eq!(
        read.value,
        Value::Array(vec![Value::Int64(1), Value::Int64(2), Value::Int64(3)])
    );
}

#[test]
fn null_in_a_top_level_union_is_read_as_null() {
    let read = read_by(&avro(r#"["null","int"]"#), &from_hex("00"), &Settings::default()).unwrap();
    assert_eq!(read.value, Value::Null);
    assert!(read.schema.unwrap().is_optional());
}

#[test]
fn extra_fields_in_the_registered_schema_must_have_defaults() {
    let schema = record("a.R", &[("n", Schema::required(Type::Int32))]);
    let latest = avro(
        r#"{"type":"record","name":"R","namespace":"a","fields":[{"name":"added","type":"string","default":"x"},
            {"name":"n","type":"long"},{"name":"later","type":["null","int"],"default":null},
            {"name":"color","type":{"type":"enum","name":"C","symbols":["RED","BLUE"]},"default":"BLUE"}]}"#,
    );
    let settings = Settings::default();
    let writer = write::compile(&schema, &latest, Fit::Other, &settings).unwrap();
    let mut out = Vec::new();
    writer
        .write(&value(&schema, vec![Value::Int32(5)]), &mut out)
        .map_err(ValueError::into_error)
        .unwrap();
    assert_eq!(hex::encode(&out), "02780a0002");

    let strict = avro(
        r#"{"type":"record","name":"a.R","fields":[{"name":"n","type":"int"},{"name":"must","type":"string"}]}"#,
    );
    let error = write::compile(&schema, &strict, Fit::Other, &settings).unwrap_err();
    assert!(
        message(&error).contains("`must` without a default"),
        "{}",
        message(&error)
    );
}

#[test]
fn milliseconds_are_not_written_as_microseconds() {
    let schema = logical::timestamp().build().unwrap();
    let compile = |text: &str| write::compile(&schema, &avro(text), Fit::Other, &Settings::default());
    assert!(compile(r#"{"type":"long","logicalType":"timestamp-millis"}"#).is_ok());
    let error = compile(r#"["null",{"type":"long","logicalType":"timestamp-micros"}]"#).unwrap_err();
    assert!(
        message(&error).ends_with("timestamp-micros"),
        "{}",
        message(&error)
    );
}

#[test]
fn values_are_resolved_against_an_evolved_reader_schema() {
    let old = avro(
        r#"{"type":"record","name":"R","fields":[{"name":"gone","type":{"type":"array","items":"string"}},
            {"name":"n","type":"int"},{"name":"old","type":"string"},{"name":"u","type":["int","string"]}]}"#,
    );
    let new = avro(
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"double"},{"name":"u","type":["null","string","long"]},
            {"name":"now","type":"string","aliases":["old"]},{"name":"added","type":"int","default":7}]}"#,
    );
    let settings = Settings::default();
    let reader = read::compile(&old, &new, None, &settings).unwrap();
    // The encoded fields are `["a"]`, 1, `"x"`, and 3 in the `int` branch.
    let read = reader
        .read(&from_hex("020261000202780006"))
        .map_err(ValueError::into_error)
        .unwrap();
    let Value::Struct(found) = read else { panic!() };
    assert_eq!(found.get("n").unwrap(), &Value::Float64(1.0));
    assert_eq!(found.get("now").unwrap(), &Value::from("x"));
    assert_eq!(found.get("added").unwrap(), &Value::Int32(7));
    let union = found.get("u").unwrap().as_struct().unwrap();
    assert_eq!(union.values(), [Value::Null, Value::Int64(3)]);

    assert!(read::can_read(&new, &old).is_ok());
    let error = read::can_read(&old, &new).unwrap_err();
    assert!(message(&error).contains("field `n`"), "{}", message(&error));
}

#[test]
fn null_map_key_is_rejected_even_with_allow_optional_map_keys() {
    let keys = Schema::optional(Type::String);
    let schema = SchemaBuilder::map(keys, Schema::required(Type::Int32))
        .build()
        .unwrap();
    let map: Map = [(Value::Null, Value::Int32(1))].into_iter().collect();
    let settings = settings("allow.optional.map.keys=true");
    assert!(written(Some(&schema), &Value::Map(map), &settings).is_err());
}

#[test]
fn schema_at_the_nesting_limit_does_not_overflow_the_stack() {
    let settings = Settings::default();
    let nested = |depth: usize| {
        let innermost = (Schema::required(Type::Int32), Value::Int32(5));
        (0..depth).fold(innermost, |(schema, inner), level| {
            let schema = record(&format!("a.R{level}"), &[("f", schema)]);
            let inner = value(&schema, vec![inner]);
            (schema, inner)
        })
    };
    let (schema, value) = nested(199);
    assert_eq!(
        hex::encode(written(Some(&schema), &value, &settings).unwrap()),
        "0a"
    );
    let (schema, value) = nested(200);
    let error = written(Some(&schema), &value, &settings).unwrap_err();
    assert!(message(&error).contains("nested deeper than 200 levels"));

    let arrays = format!(
        "{}\"int\"{}",
        r#"{"type":"array","items":"#.repeat(120),
        "}".repeat(120)
    );
    let bytes = "02".repeat(121) + &"00".repeat(120);
    assert!(read_by(&avro(&arrays), &from_hex(&bytes), &settings).is_ok());
}

#[test]
fn top_level_bytes_have_a_length_prefix_only_with_apicurio() {
    let schema = Schema::required(Type::Bytes);
    let value = Value::Bytes(from_hex("010203"));
    let confluent = Settings::default();
    let apicurio = Settings {
        dialect: Dialect::Apicurio,
        ..Settings::default()
    };
    for (settings, bytes) in [(confluent, "010203"), (apicurio, "06010203")] {
        assert_eq!(
            hex::encode(written(Some(&schema), &value, &settings).unwrap()),
            bytes
        );
        let read = read_by(&avro("\"bytes\""), &from_hex(bytes), &settings).unwrap();
        assert_eq!(read.value, value);
    }
}

#[test]
fn compatibility_check_scales_to_many_symbols_and_fields() {
    let symbols = |letter: &str| {
        let symbols: Vec<String> = (0..50_000).map(|n| format!("\"{letter}{n}\"")).collect();
        avro(&format!(
            r#"{{"type":"enum","name":"E","symbols":[{}]}}"#,
            symbols.join(",")
        ))
    };
    let error = read::can_read(&symbols("a"), &symbols("b")).unwrap_err();
    assert!(message(&error).contains("the enum symbol b0 is missing"));

    let fields = |letter: &str| {
        let field = |n: i32| format!(r#"{{"name":"{letter}{n}","type":"int","default":0}}"#);
        let fields: Vec<String> = (0..20_000).map(field).collect();
        avro(&format!(
            r#"{{"type":"record","name":"R","fields":[{}]}}"#,
            fields.join(",")
        ))
    };
    assert!(read::can_read(&fields("a"), &fields("b")).is_ok());
}

#[test]
fn schema_id_prefix_does_not_affect_decoded_values_or_errors() {
    let record = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"}]}"#;
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}"#;
    for schema in [record, decimal, r#""bytes""#].map(avro) {
        let reader = read::compile(&schema, &schema, None, &Settings::default()).unwrap();
        for payload in ["", "0261", "02ff", "0661"] {
            let read = |prefix: &str| {
                let bytes = from_hex(&format!("{prefix}{payload}"));
                let value = reader.read_from(&bytes, prefix.len() / 2);
                value.map_err(|error| message(&error.into_error()))
            };
            assert_eq!(read("0000000007"), read(""), "{payload}");
        }
    }
}
