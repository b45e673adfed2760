//! Property tests: values round-trip, and no input makes the reader panic.

use proptest::collection::vec;
use proptest::prelude::*;
use towpath_connect::data::logical;
use towpath_connect::{Decimal, Map, Schema, SchemaBuilder, Struct, Type};

use super::*;

type Typed = (SchemaRef, Value);

fn scalar() -> impl Strategy<Value = Typed> {
    let of = |kind| move |value| (Schema::required(kind), value);
    prop_oneof![
        any::<i8>().prop_map(Value::Int8).prop_map(of(Type::Int8)),
        any::<i16>().prop_map(Value::Int16).prop_map(of(Type::Int16)),
        any::<i32>().prop_map(Value::Int32).prop_map(of(Type::Int32)),
        any::<i64>().prop_map(Value::Int64).prop_map(of(Type::Int64)),
        (-1e30_f32..1e30)
            .prop_map(Value::Float32)
            .prop_map(of(Type::Float32)),
        (-1e300..1e300)
            .prop_map(Value::Float64)
            .prop_map(of(Type::Float64)),
        any::<bool>().prop_map(Value::Boolean).prop_map(of(Type::Boolean)),
        any::<String>().prop_map(Value::string).prop_map(of(Type::String)),
        vec(any::<u8>(), 0..9).prop_map(|bytes| (Schema::required(Type::Bytes), Value::Bytes(bytes.into()))),
        (any::<i64>(), 0..9).prop_map(|(number, scale)| {
            let schema = logical::decimal(scale).build().unwrap();
            (schema, Value::Decimal(Decimal::new(number, scale)))
        }),
        any::<i64>().prop_map(|millis| (logical::timestamp().build().unwrap(), Value::Instant(millis))),
    ]
}

/// Randomly makes the schema optional, and then sometimes makes the value null.
fn optional(inner: impl Strategy<Value = Typed>) -> impl Strategy<Value = Typed> {
    (inner, 0..4).prop_map(|((schema, value), chance)| {
        if chance > 1 {
            return (schema, value);
        }
        let schema = SchemaBuilder::like(&schema).optional().build().unwrap();
        let value = match value {
            _ if chance == 0 => Value::Null,
            Value::Struct(inner) => {
                Value::Struct(Struct::of(SchemaRef::clone(&schema), inner.into_values()).unwrap())
            }
            other => other,
        };
        (schema, value)
    })
}

fn structure(fields: Vec<(String, Typed)>, name: Option<String>) -> Typed {
    let mut builder = SchemaBuilder::new_struct().version(2).doc("a struct");
    if let Some(name) = name {
        builder = builder.name(name);
    }
    let mut values = Vec::new();
    for (index, (field, (schema, value))) in fields.into_iter().enumerate() {
        builder = builder.field(format!("{field}{index}"), schema);
        values.push(value);
    }
    let schema = builder.build().unwrap();
    let value = Struct::of(SchemaRef::clone(&schema), values).unwrap();
    (schema, Value::Struct(value))
}

fn typed() -> impl Strategy<Value = Typed> {
    optional(scalar()).prop_recursive(4, 30, 5, |inner| {
        let whole = prop_oneof![
            (inner.clone(), 0..3_usize).prop_map(|((schema, value), count)| {
                (
                    SchemaBuilder::array(schema).build().unwrap(),
                    Value::Array(vec![value; count]),
                )
            }),
            (any::<String>(), inner.clone()).prop_map(|(key, (schema, value))| {
                let schema = SchemaBuilder::map(Schema::required(Type::String), schema)
                    .build()
                    .unwrap();
                (
                    schema,
                    Value::Map(Map::from_entries(vec![(Value::string(key), value)])),
                )
            }),
            (any::<i32>(), inner.clone()).prop_map(|(key, (schema, value))| {
                let schema = SchemaBuilder::map(Schema::required(Type::Int32), schema)
                    .build()
                    .unwrap();
                (
                    schema,
                    Value::Map(Map::from_entries(vec![(Value::Int32(key), value)])),
                )
            }),
            (
                vec(("[a-zA-Z]{0,9}", inner), 0..5),
                proptest::option::of("[A-Z][a-z.]{0,9}")
            )
                .prop_map(|(fields, name)| structure(fields, name)),
        ];
        optional(whole)
    })
}

/// Replaces `length` characters of `text`, starting at `at`, with `by`.
fn changed(text: &str, at: usize, length: usize, by: &str) -> String {
    let text: Vec<char> = text.chars().collect();
    let at = at % (text.len() + 1);
    let end = (at + length).min(text.len());
    text[..at]
        .iter()
        .copied()
        .chain(by.chars())
        .chain(text[end..].iter().copied())
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn random_schemas_and_values_round_trip((schema, value) in typed()) {
        let settings = settings(&[]);
        let text = crate::schema::write::write(&schema, &settings).unwrap();
        let back = read_schema(&text, &settings).unwrap();
        prop_assert_eq!(&back, &schema, "{}", text);
        let payload = written(&schema, &value, &settings);
        prop_assert_eq!(read_value(&payload, &back).unwrap(), value, "{}", payload);
    }

    #[test]
    fn corrupted_payload_or_schema_never_panics(
        (schema, value) in typed(),
        at in any::<usize>(),
        length in 0..9_usize,
        by in prop_oneof![Just(String::new()), "[\\[\\]{}\",:0-9a-z\\\\-]{0,4}", any::<String>()],
    ) {
        let settings = settings(&[("generalized.sum.type.support", "true")]);
        let payload = changed(&written(&schema, &value, &settings), at, length, &by);
        // The result is irrelevant as long as the call does not panic.
        drop(read_value(&payload, &schema));
        let text = crate::schema::write::write(&schema, &settings).unwrap();
        drop(read_schema(&changed(&text, at, length, &by), &settings));
    }
}
