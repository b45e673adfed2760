//! Property tests: random schemas and values round-trip, and random bytes never cause a panic.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use towpath_connect::data::logical;
use towpath_connect::{Decimal, Map, Schema, SchemaBuilder, SchemaRef, Struct, Type, Value};

use super::{read_by, written};
use crate::from_connect;
use crate::schema;
use crate::settings::Settings;

/// A schema and a matching value.
type Pair = (SchemaRef, Value);

fn primitive() -> impl Strategy<Value = Pair> {
    let required = Schema::required;
    prop_oneof![
        any::<i8>().prop_map(move |n| (required(Type::Int8), Value::Int8(n))),
        any::<i16>().prop_map(move |n| (required(Type::Int16), Value::Int16(n))),
        any::<i32>().prop_map(move |n| (required(Type::Int32), Value::Int32(n))),
        any::<i64>().prop_map(move |n| (required(Type::Int64), Value::Int64(n))),
        any::<f32>()
            .prop_filter("a NaN equals nothing", |n| !n.is_nan())
            .prop_map(move |n| (required(Type::Float32), Value::Float32(n))),
        any::<f64>()
            .prop_filter("a NaN equals nothing", |n| !n.is_nan())
            .prop_map(move |n| (required(Type::Float64), Value::Float64(n))),
        any::<bool>().prop_map(move |b| (required(Type::Boolean), Value::Boolean(b))),
        any::<String>().prop_map(move |text| (required(Type::String), Value::string(text))),
        any::<Vec<u8>>().prop_map(move |bytes| (required(Type::Bytes), Value::Bytes(bytes.into()))),
        (any::<i128>(), -3..9_i32).prop_map(|(unscaled, scale)| {
            let schema = logical::decimal(scale).build().unwrap();
            (schema, Value::Decimal(Decimal::new(unscaled, scale)))
        }),
        any::<i64>().prop_map(|millis| (logical::timestamp().build().unwrap(), Value::Instant(millis))),
        any::<i32>().prop_map(|days| {
            (
                logical::date().build().unwrap(),
                Value::Instant(logical::days_to_date(days)),
            )
        }),
    ]
}

/// Wraps a generated schema in an optional, array, map or struct. The value holds copies of the generated value, or is
/// null or empty.
fn container(inner: impl Strategy<Value = Pair> + Clone) -> impl Strategy<Value = Pair> {
    let optional = (inner.clone(), any::<bool>()).prop_map(|((schema, value), is_null)| {
        let schema = SchemaBuilder::like(&schema).optional().build().unwrap();
        let value = if is_null {
            Value::Null
        } else {
            with_schema(value, &schema)
        };
        (schema, value)
    });

    let array = (inner.clone(), 0..4_usize).prop_map(|((schema, value), count)| {
        (
            SchemaBuilder::array(schema).build().unwrap(),
            Value::Array(vec![value; count]),
        )
    });

    let map = (inner.clone(), any::<bool>(), 0..4_i32).prop_map(|((schema, value), by_text, count)| {
        let key = |n: i32| {
            if by_text {
                Value::string(n.to_string())
            } else {
                Value::Int32(n)
            }
        };
        let keys = Schema::required(if by_text { Type::String } else { Type::Int32 });
        // Each distinct map with non-string keys in a schema needs a unique name.
        let name = format!("a.M{}", fingerprint(&schema));
        let map: Map = (0..count).map(|n| (key(n), value.clone())).collect();
        (
            SchemaBuilder::map(keys, schema).name(name).build().unwrap(),
            Value::Map(map),
        )
    });

    let record = proptest::collection::vec(inner, 0..5).prop_map(|fields| {
        let (schemas, values): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
        let fields = schemas.into_iter().enumerate();
        let builder = fields.fold(SchemaBuilder::new_struct(), |builder, (index, schema)| {
            builder.field(format!("f{index}"), schema)
        });
        let schema = builder.build().unwrap();
        let value = Struct::of(Arc::clone(&schema), values).unwrap();
        (schema, Value::Struct(value))
    });

    prop_oneof![optional, array, map, record]
}

fn fingerprint(schema: &Schema) -> String {
    format!("{schema:?}")
        .bytes()
        .fold(0_u64, |sum, byte| {
            sum.wrapping_mul(31).wrapping_add(u64::from(byte))
        })
        .to_string()
}

fn pair() -> impl Strategy<Value = Pair> {
    primitive().prop_recursive(4, 24, 4, |inner| container(inner).boxed())
}

/// Rebuilds a struct value with `schema`, because a struct carries its own schema.
fn with_schema(value: Value, schema: &SchemaRef) -> Value {
    match value {
        Value::Struct(inner) => Value::Struct(Struct::of(Arc::clone(schema), inner.into_values()).unwrap()),
        other => other,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn random_schemas_and_values_round_trip((schema, value) in pair()) {
        let settings = Settings::default();
        prop_assume!(!value.is_null());
        let text = schema::to_text(&from_connect::avro_schema(&schema, &settings).unwrap());
        let avro = Arc::new(schema::parse(&text, std::iter::empty()).unwrap());
        let bytes = written(Some(&schema), &value, &settings).unwrap();
        let found = read_by(&avro, &bytes, &settings).unwrap();
        let expected = SchemaBuilder::like(&schema);
        let expected = match (schema.version(), schema.is_optional()) {
            // Reading sets the schema's version to the registry version, which is 1 here.
            (None, false) => expected.version(1),
            _ => expected,
        };
        let expected = expected.build().unwrap();
        prop_assert_eq!(found.schema.as_ref(), Some(&expected));
        prop_assert_eq!(found.value, with_schema(value, &expected));
    }

    #[test]
    fn corrupted_payload_never_panics(
        (schema, value) in pair(),
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        length in any::<prop::sample::Index>(),
        noise in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        let settings = Settings::default();
        prop_assume!(!value.is_null());
        let avro = Arc::new(from_connect::avro_schema(&schema, &settings).unwrap());
        let mut bytes = written(Some(&schema), &value, &settings).unwrap().to_vec();
        for (place, byte) in damage {
            if !bytes.is_empty() {
                let place = place.index(bytes.len());
                bytes[place] = byte;
            }
        }
        bytes.truncate(length.index(bytes.len() + 1));
        for bytes in [bytes, noise] {
            if let Err(error) = read_by(&avro, &Bytes::from(bytes), &settings) {
                prop_assert!(!error.message().is_empty());
            }
        }
    }

    #[test]
    fn random_bytes_read_as_a_schemaless_value_never_panic(noise in proptest::collection::vec(0..4_u8, 0..200)) {
        let anything = super::avro(crate::anything::TEXT);
        if let Err(error) = read_by(&anything, &Bytes::from(noise), &Settings::default()) {
            prop_assert!(!error.message().is_empty());
        }
    }
}
