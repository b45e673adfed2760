//! Tests for writing with a registered schema that differs from the record's, as with `use.latest.version`.

use towpath_connect::data::logical;
use towpath_connect::{Schema, SchemaRef, Type, Value};

use super::limits_and_edge_cases::{record, value};
use super::{avro, message};
use crate::settings::Settings;
use crate::write::{self, Fit};

fn write(schema: &SchemaRef, value: &Value, registered: &str) -> Result<String, String> {
    let writer = write::compile(schema, &avro(registered), Fit::Other, &Settings::default());
    let mut out = Vec::new();
    let written = writer.map_err(|error| message(&error))?.write(value, &mut out);
    written.map_err(|error| message(&error.into_error()))?;
    Ok(hex::encode(&out))
}

/// Writes a struct whose fields have these names and the values 1, 2 and so on.
fn write_fields(names: &[&str]) -> Result<String, String> {
    let fields: Vec<_> = names
        .iter()
        .map(|name| (*name, Schema::required(Type::Int32)))
        .collect();
    let schema = record("R", &fields);
    let values = (1..).map(Value::Int32).take(names.len()).collect();
    let registered = r#"{"type":"record","name":"R","fields":[{"name":"name","type":"int","default":0},
        {"name":"town","aliases":["city"],"type":"int","default":0}]}"#;
    write(&schema, &value(&schema, values), registered)
}

#[test]
fn fields_match_by_name_then_alias_then_case_insensitively() {
    for (names, bytes) in [
        (&["NAME", "city"][..], "0204"),
        (&["CITY", "name"], "0402"),
        (&["NAME", "city", "town", "name"], "0806"),
        (&["town"], "0002"),
    ] {
        assert_eq!(write_fields(names).unwrap(), bytes, "{names:?}");
    }
}

#[test]
fn unmatched_field_is_rejected_if_another_field_would_get_its_default() {
    let error = write_fields(&["name", "place"]).unwrap_err();
    assert!(error.contains("`place`") && error.contains("`town`"), "{error}");
}

#[test]
fn integer_is_promoted_to_float_or_double_only_without_precision_loss() {
    let long = |number, registered| write(&Schema::required(Type::Int64), &Value::Int64(number), registered);
    assert_eq!(
        long(-3, r#""double""#).unwrap(),
        hex::encode((-3.0_f64).to_le_bytes())
    );
    assert_eq!(long(0, r#"["null","float"]"#).unwrap(), "0200000000");
    assert_eq!(
        long((1 << 24) - 1, r#""float""#).unwrap(),
        hex::encode(16_777_215_f32.to_le_bytes())
    );
    assert!(
        long((1 << 24) + 1, r#""float""#)
            .unwrap_err()
            .contains("more digits")
    );
    assert!(
        long((1 << 53) + 1, r#""double""#)
            .unwrap_err()
            .contains("more digits")
    );

    let int = Schema::required(Type::Int32);
    assert_eq!(
        write(&int, &Value::Int32(1), r#"["double","long"]"#).unwrap(),
        "0202"
    );
    let timestamp = logical::timestamp().build().unwrap();
    assert!(write(&timestamp, &Value::Instant(1), r#""double""#).is_err());
}

#[test]
fn date_or_time_is_rejected_if_the_registered_type_has_another_unit() {
    let date = logical::date().build().unwrap();
    let time = logical::time().build().unwrap();
    for (schema, registered) in [
        (&date, r#"{"type":"long","logicalType":"timestamp-millis"}"#),
        (
            &date,
            r#"["null",{"type":"long","logicalType":"timestamp-micros"}]"#,
        ),
        (&time, r#"{"type":"int","logicalType":"date"}"#),
    ] {
        let error = write(schema, &Value::Instant(0), registered).unwrap_err();
        assert!(error.contains("another unit"), "{registered}: {error}");
    }

    let written = write(
        &date,
        &Value::Instant(86_400_000),
        r#"{"type":"int","logicalType":"date"}"#,
    );
    assert_eq!(written.unwrap(), "02");
}
