//! Property tests: random values round-trip, and random bytes never cause a panic.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use towpath_connect::data::logical;
use towpath_connect::{
    ConfigMap, ConverterRole, Decimal, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value,
};
use towpath_schema_registry::{KnownSchema, Payload, SchemaText, SchemaType};

use crate::readers::Readers;
use crate::settings::Settings;
use crate::written::Written;

/// A schema with every kind of field.
const ALL: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/timestamp.proto";
    import "google/type/date.proto";
    import "confluent/type/decimal.proto";
    message All {
        int32 a = 1; sint64 b = 2; fixed32 c = 3; double d = 4; bool e = 5; string f = 6; bytes g = 7;
        repeated int32 h = 8; repeated string i = 9; map<string, Node> j = 10; repeated Node k = 11;
        oneof choice { int32 l = 12; Node m = 13; Color n = 14; }
        google.protobuf.Timestamp o = 15; google.type.Date p = 16; confluent.type.Decimal q = 17;
        google.protobuf.Any r = 18; optional float s = 19; repeated Color t = 20;
        message Node { int32 a = 1; Node b = 2; repeated bool c = 3; }
        enum Color { RED = 0; BLUE = 1; }
    }
"#;

fn settings() -> Settings {
    Settings::parse(&ConfigMap::new(), ConverterRole::Value).expect("defaults")
}

fn registered(text: &str) -> Arc<KnownSchema> {
    Arc::new(KnownSchema {
        id: 1,
        guid: None,
        schema: Arc::new(SchemaText::new(SchemaType::Protobuf, text)),
        referenced: Vec::new(),
        version: None,
    })
}

fn read(
    readers: &mut Readers,
    schema: &Arc<KnownSchema>,
    bytes: &Bytes,
) -> Result<(SchemaRef, Value), String> {
    let payload = Payload {
        schema: Arc::clone(schema),
        reader: None,
        bytes: bytes.clone(),
        message_indexes: vec![0],
    };
    let plan = readers
        .get(&payload, &settings())
        .map_err(|error| error.into_cause().to_string())?;
    let value = plan
        .read(bytes)
        .map_err(|error| error.into_error(&plan.name).to_string())?;
    Ok((SchemaRef::clone(&plan.schema), value))
}

fn write(schema: &SchemaRef, value: &Value) -> Result<(Written, Bytes), String> {
    let written = Written::new(schema, &settings()).map_err(|error| error.to_string())?;
    let mut out = Vec::new();
    written
        .write(value, &mut out, &settings())
        .map_err(|error| error.into_error(&written.message).to_string())?;
    Ok((written, out.into()))
}

/// Generates a schema and a matching value. It has no nulls, because most Protobuf fields cannot distinguish null from
/// zero.
fn pair() -> impl Strategy<Value = (SchemaRef, Value)> {
    let plain = |kind| Schema::required(kind);
    let named = |builder: SchemaBuilder| builder.build().expect("a schema");
    let leaf = prop_oneof![
        any::<i8>().prop_map(move |n| (plain(Type::Int8), Value::Int8(n))),
        any::<i16>().prop_map(move |n| (plain(Type::Int16), Value::Int16(n))),
        any::<i32>().prop_map(move |n| (plain(Type::Int32), Value::Int32(n))),
        any::<i64>().prop_map(move |n| (plain(Type::Int64), Value::Int64(n))),
        any::<f64>().prop_map(move |n| (plain(Type::Float64), Value::Float64(n))),
        any::<bool>().prop_map(move |b| (plain(Type::Boolean), Value::Boolean(b))),
        any::<String>().prop_map(move |text| (plain(Type::String), Value::string(text))),
        any::<Vec<u8>>().prop_map(move |bytes| (plain(Type::Bytes), Value::Bytes(bytes.into()))),
        (any::<i128>(), 0..9).prop_map(move |(number, scale)| {
            (
                named(logical::decimal(scale)),
                Value::Decimal(Decimal::new(number, scale)),
            )
        }),
        (-700_000..4_000_000_i64).prop_map(move |day| (
            named(logical::date()),
            Value::Instant(day * logical::MILLIS_PER_DAY)
        )),
        (-62_135_596_800_000..253_402_300_799_999_i64)
            .prop_map(move |millis| (named(logical::timestamp()), Value::Instant(millis))),
    ];

    leaf.prop_recursive(4, 40, 6, |inner| {
        // Protobuf has no nested lists, and a map of lists is read back as a list of entries.
        let is_list = |schema: &SchemaRef| matches!(schema.kind(), Type::Array | Type::Map);
        let single = inner
            .clone()
            .prop_filter("a list", move |(schema, _)| !is_list(schema));
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(structure),
            (single.clone(), 0..40_usize).prop_map(|((schema, value), count)| {
                let list = SchemaBuilder::array(schema).build().expect("a schema");
                (list, Value::Array(vec![value; count]))
            }),
            (single, prop::collection::btree_set(any::<i64>(), 0..5)).prop_map(|((schema, value), keys)| {
                let map = SchemaBuilder::map(Schema::required(Type::Int64), schema).build();
                let entries = keys.into_iter().map(|key| (Value::Int64(key), value.clone()));
                (map.expect("a schema"), Value::Map(entries.collect()))
            }),
        ]
    })
}

fn structure(fields: Vec<(SchemaRef, Value)>) -> (SchemaRef, Value) {
    let mut schema = SchemaBuilder::new_struct();
    let mut values = Vec::new();
    for (index, (field, value)) in fields.into_iter().enumerate() {
        schema = schema.field(format!("f{index}"), field);
        values.push(value);
    }
    let schema = schema.build().expect("a schema");
    let value = Struct::of(SchemaRef::clone(&schema), values).expect("as many values as fields");
    (schema, Value::Struct(value))
}

/// Strips the schemas from a value, because they change slightly in a round trip.
fn bare(value: &Value) -> Value {
    match value {
        Value::Struct(value) => Value::Array(value.values().iter().map(bare).collect()),
        Value::Array(elements) => Value::Array(elements.iter().map(bare).collect()),
        Value::Map(map) => Value::Map(
            map.iter()
                .map(|(key, value)| (key.clone(), bare(value)))
                .collect(),
        ),
        other => other.clone(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn random_values_round_trip((schema, value) in prop::collection::vec(pair(), 0..8).prop_map(structure)) {
        let (written, bytes) = write(&schema, &value).expect("Protobuf has all of these");
        let (_, back) = read(&mut Readers::new(1), &registered(&written.text.text), &bytes).expect("our own bytes");
        prop_assert_eq!(format!("{:?}", bare(&back)), format!("{:?}", bare(&value)));
    }

    #[test]
    fn decodable_random_bytes_round_trip(
        parts in prop::collection::vec((1..24_u8, 0..6_u8, prop::collection::vec(any::<u8>(), 0..12)), 0..12)
    ) {
        // Use mostly valid field tags, so that decoding gets past the first byte.
        let mut bytes = Vec::new();
        for (number, wire, part) in parts {
            bytes.extend(if number < 16 { vec![number << 3 | wire] } else { vec![(number & 15) << 3 | 0x80 | wire, 1] });
            if wire == 2 {
                bytes.push(u8::try_from(part.len()).unwrap());
            }
            bytes.extend(part);
        }
        let mut readers = Readers::new(2);
        let all = registered(ALL);
        if let Ok((schema, value)) = read(&mut readers, &all, &bytes.into())
            && let Ok((_, again)) = write(&schema, &value)
        {
            let (_, back) = read(&mut readers, &all, &again).expect("our own bytes");
            prop_assert_eq!(format!("{back:?}"), format!("{value:?}"));
        }
    }

    #[test]
    fn corrupted_proto_file_never_panics(at in 0..ALL.len(), length in 0..40_usize, text in "[ -~]{0,20}") {
        let mut damaged = ALL.as_bytes().to_vec();
        damaged.splice(at..(at + length).min(ALL.len()), text.bytes());
        let damaged = String::from_utf8(damaged).expect("ASCII");
        let read = read(&mut Readers::new(1), &registered(&damaged), &Bytes::from_static(b"\x08\x01"));
        prop_assert!(read.is_ok() || read.is_err_and(|error| !error.is_empty()));
    }
}
