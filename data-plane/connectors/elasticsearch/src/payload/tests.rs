//! Tests for serializing values as JSON, with and without schemas.

use bytes::Bytes;
use proptest::prelude::*;
use towpath_connect::data::logical;
use towpath_connect::{Decimal, SchemaBuilder, SchemaRef, Struct, Type};

use super::*;

const PREPARED: Format = mapped(true);
const LISTED: Format = mapped(false);

fn text(schema: Option<&SchemaRef>, value: &Value, style: Format) -> String {
    try_text(schema, value, style).unwrap()
}

fn try_text(schema: Option<&SchemaRef>, value: &Value, style: Format) -> Result<String> {
    let mut out = Text::default();
    style.write(&mut out, schema.map(AsRef::as_ref), value)?;
    Ok(String::from_utf8(out.take()).unwrap())
}

fn map(entries: Vec<(Value, Value)>) -> Value {
    Value::Map(entries.into_iter().collect())
}

#[test]
fn schemaless_values_are_written_as_plain_json() {
    let cases = [
        (Value::Null, "null"),
        (Value::Int8(-5), "-5"),
        (Value::Int64(i64::MIN), "-9223372036854775808"),
        (Value::Float32(0.1), "0.1"),
        (Value::Float64(1.0), "1.0"),
        (Value::Float64(f64::NAN), "\"NaN\""),
        (Value::Float32(f32::NEG_INFINITY), "\"-Infinity\""),
        (Value::Boolean(true), "true"),
        (
            Value::from("a\"\\\n\u{1}ä😀/"),
            "\"a\\\"\\\\\\n\\u0001ä\\uD83D\\uDE00/\"",
        ),
        (Value::Bytes(Bytes::from_static(&[1, 2, 255])), "\"AQL/\""),
        (Value::Array(vec![Value::Int32(1), Value::Null]), "[1,null]"),
        (
            map(vec![("a".into(), Value::Int64(1)), ("b".into(), "x".into())]),
            "{\"a\":1,\"b\":\"x\"}",
        ),
        (map(vec![(Value::Int32(1), "x".into())]), "[[1,\"x\"]]"),
        (map(vec![]), "{}"),
    ];

    for (value, json) in cases {
        assert_eq!(text(None, &value, PREPARED), json);
        assert_eq!(text(None, &value, PLAIN), json);
    }
}

#[test]
fn a_timestamp_without_a_schema_is_written_in_milliseconds() {
    let value = map(vec![("at".into(), Value::Instant(1500))]);
    for style in [PREPARED, PLAIN] {
        assert_eq!(text(None, &value, style), r#"{"at":1500}"#);
    }
}

#[test]
fn a_decimal_keeps_all_its_digits() {
    let large: Decimal = "18446744073709551615".parse().unwrap();
    assert_eq!(text(None, &Value::Decimal(large), PLAIN), "18446744073709551615");
    let schema = logical::decimal(2).build().unwrap();
    let precise = Value::Decimal("12345678901234567890.12".parse().unwrap());
    assert_eq!(text(Some(&schema), &precise, PREPARED), "12345678901234567890.12");
}

#[test]
fn decimals_are_numbers_unless_the_schema_is_ignored() {
    let schema = logical::decimal(2).build().unwrap();
    let value = Value::Decimal(Decimal::new(1234, 2));
    assert_eq!(text(Some(&schema), &value, PREPARED), "12.34");
    assert_eq!(text(Some(&schema), &value, PLAIN), "\"BNI=\"");
    let other_scale = Value::Decimal(Decimal::new(1234, 1));
    assert!(try_text(Some(&schema), &other_scale, PLAIN).is_err());
}

#[test]
fn temporal_values_are_millis_but_dates_are_days_with_schema_ignore() {
    let day = 86_400_000;
    let number = |schema: SchemaBuilder, value: i64, style| {
        text(Some(&schema.build().unwrap()), &Value::Instant(value), style)
    };
    assert_eq!(number(logical::date(), 2 * day, PREPARED), "172800000");
    assert_eq!(
        number(logical::date(), 2 * day, PLAIN),
        "2",
        "nobody knows what the mapping is, and days are what it has had until now"
    );
    for style in [PREPARED, PLAIN] {
        assert_eq!(number(logical::time(), 61_000, style), "61000");
        assert_eq!(number(logical::timestamp(), -1, style), "-1");
    }
    let mut out = Text::default();
    let date = logical::date().build().unwrap();
    write_time(&mut out, Some(&date), &Value::Instant(2 * day), PLAIN).unwrap();
    assert_eq!(out.as_bytes(), b"172800000", "a timestamp is a point in time");
}

#[test]
fn maps_are_objects_or_lists_of_named_entries() {
    let schema = |keys: Type| {
        SchemaBuilder::map(Schema::required(keys), Schema::optional(Type::Int32))
            .build()
            .unwrap()
    };
    let texts = map(vec![("a".into(), Value::Int32(1))]);
    assert_eq!(text(Some(&schema(Type::String)), &texts, PREPARED), "{\"a\":1}");
    assert_eq!(text(Some(&schema(Type::String)), &texts, PLAIN), "{\"a\":1}");
    assert_eq!(
        text(Some(&schema(Type::String)), &texts, LISTED),
        "[{\"key\":\"a\",\"value\":1}]"
    );
    let numbers = map(vec![(Value::Int32(7), Value::Null)]);
    assert_eq!(
        text(Some(&schema(Type::Int32)), &numbers, PREPARED),
        "[{\"key\":7,\"value\":null}]"
    );
    assert_eq!(text(Some(&schema(Type::Int32)), &numbers, PLAIN), "[[7,null]]");
}

#[test]
fn null_struct_field_gets_its_default_only_if_required() {
    let with_default = SchemaBuilder::new(Type::Int32)
        .default_value(Value::Int32(7))
        .build()
        .unwrap();
    let note = SchemaBuilder::new(Type::String)
        .optional()
        .default_value("none".into())
        .build()
        .unwrap();
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int64))
        .field("note", note)
        .field("q", with_default)
        .build()
        .unwrap();

    let value = Struct::of(schema.clone(), vec![Value::Int64(5), Value::Null, Value::Null]).unwrap();
    assert_eq!(
        text(Some(&schema), &Value::Struct(value), PREPARED),
        "{\"id\":5,\"note\":null,\"q\":7}"
    );

    let missing = Struct::of(schema.clone(), vec![Value::Null, Value::Null, Value::Null]).unwrap();
    let error = try_text(Some(&schema), &Value::Struct(missing), PREPARED).unwrap_err();
    assert_eq!(
        error.to_string(),
        "Conversion error: null value for field that is required and has no default value"
    );
}

#[test]
fn write_members_omits_the_excluded_field() {
    let value = map(vec![
        ("a".into(), Value::Int32(1)),
        ("@timestamp".into(), Value::Int32(2)),
        ("b".into(), Value::Int32(3)),
    ]);
    let mut out = Text::default();
    PLAIN
        .write_members(&mut out, None, &value, Some("@timestamp"))
        .unwrap();
    assert_eq!(String::from_utf8(out.take()).unwrap(), "\"a\":1,\"b\":3");
}

#[test]
fn only_structs_and_maps_with_text_keys_are_documents() {
    assert!(PLAIN.is_object(None, &map(vec![])));
    assert!(!PLAIN.is_object(None, &map(vec![(Value::Int32(1), Value::Null)])));
    assert!(!PLAIN.is_object(None, &"text".into()));
    assert!(!PREPARED.is_object(None, &Value::Array(vec![])));
}

fn any_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::Int64),
        any::<f64>().prop_map(Value::Float64),
        any::<bool>().prop_map(Value::Boolean),
        any::<String>().prop_map(Value::string),
    ];
    leaf.prop_recursive(3, 24, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::Array),
            prop::collection::vec((any::<String>().prop_map(Value::string), inner), 0..6).prop_map(map),
        ]
    })
}

/// Whether the parsed JSON represents `value`.
fn agrees(value: &Value, json: &serde_json::Value) -> bool {
    match (value, json) {
        (Value::Null, json) => json.is_null(),
        (Value::Int64(n), json) => json.as_i64() == Some(*n),
        (Value::Float64(n), json) if n.is_finite() => json.as_f64() == Some(*n),
        (Value::Float64(_), json) => json.is_string(),
        (Value::Boolean(b), json) => json.as_bool() == Some(*b),
        (Value::String(text), json) => json.as_str() == Some(text),
        (Value::Array(values), serde_json::Value::Array(items)) => {
            values.len() == items.len() && values.iter().zip(items).all(|(v, j)| agrees(v, j))
        }
        (Value::Map(map), serde_json::Value::Object(members)) => {
            map.len() == members.len() && map.iter().all(|(k, v)| agrees(v, &members[k.as_str().unwrap()]))
        }
        _ => false,
    }
}

proptest! {
    #[test]
    fn payload_round_trips_as_single_line_json(value in any_value()) {
        let json = text(None, &value, PLAIN);
        prop_assert!(!json.contains('\n'));
        prop_assert!(agrees(&value, &serde_json::from_str(&json).unwrap()), "{}", json);
    }
}
