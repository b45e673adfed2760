//! Tests for deserializing JSON.

use bytes::Bytes;
use proptest::prelude::*;
use towpath_connect::{Map, Schema, Type};

use super::*;
use crate::describe;

const VECTORS: &str = include_str!("../../../../testdata/json_read.tsv");

/// Inputs where Kafka Connect truncates a number to its low bits. Towpath keeps the full value or rejects it.
const LOW_BITS: [&str; 14] = [
    "9223372036854775808",
    "18446744073709551617",
    r#"{"schema":{"type":"int32"},"payload":4294967297}"#,
    r#"{"schema":{"type":"int32"},"payload":4294967297.5}"#,
    r#"{"schema":{"type":"int32"},"payload":18446744073709551619}"#,
    r#"{"schema":{"type":"int8"},"payload":70000}"#,
    "-9223372036854775809",
    r#"{"schema":{"type":"int32"},"payload":1e100}"#,
    r#"{"schema":{"type":"int8"},"payload":300}"#,
    r#"{"schema":{"type":"int16"},"payload":70000}"#,
    r#"{"schema":{"type":"int64"},"payload":1e30}"#,
    r#"{"schema":{"type":"int64"},"payload":9.99e18}"#,
    r#"{"schema":{"type":"int64"},"payload":123456789012345678901234567890}"#,
    r#"{"schema":{"type":"int64","name":"org.apache.kafka.connect.data.Timestamp"},"payload":99999999999999999999}"#,
];

/// An input whose value Kafka Connect reads as 0.
const NOT_A_NUMBER: &str = r#"{"schema":{"type":"double"},"payload":"NaN"}"#;

fn answer(config: &str, text: &str) -> String {
    let config = config
        .split(';')
        .filter_map(|entry| entry.split_once('='))
        .collect();
    let read = JsonConverter::new(&config, ConverterRole::Value)
        .and_then(|mut converter| converter.to_connect("t", Some(&Bytes::copy_from_slice(text.as_bytes()))));
    match read {
        Ok(read) => format!(
            "{}\t{}",
            describe::schema(read.schema.as_ref()),
            describe::value(&read.value)
        ),
        Err(error) => format!("ERROR {}", error.message()),
    }
}

fn read(converter: &mut JsonConverter, text: &str) -> SchemaAndValue {
    let bytes = Bytes::copy_from_slice(text.as_bytes());
    converter.to_connect("t", Some(&bytes)).unwrap()
}

#[test]
fn json_deserialization_matches_kafka_connect() {
    let mut wrong = Vec::new();
    let mut seen = 0;
    for vector in VECTORS.lines().filter(|line| !line.starts_with('#')) {
        // The input may itself contain a tab, which is invalid in JSON.
        let (config, rest) = vector.split_once('\t').unwrap();
        let Some((text, expected)) = split_vector(rest) else {
            panic!("a vector without an answer: {vector}");
        };
        seen += 1;
        let got = answer(&format!("replace.null.with.default=true;{config}"), text);
        let is_fine = match expected.strip_prefix("ERROR ") {
            // Towpath may append a hint to Kafka Connect's message.
            Some(_) => got.starts_with(expected),
            None => (got == expected) != (LOW_BITS.contains(&text) || text == NOT_A_NUMBER),
        };
        if !is_fine {
            wrong.push(format!("{config} {text}: {got:?}, Kafka Connect: {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(seen > 250, "all vectors were tried");
}

fn split_vector(rest: &str) -> Option<(&str, &str)> {
    if let Some(at) = rest.find("\tERROR ") {
        return Some((rest.get(..at)?, rest.get(at + 1..)?));
    }
    let (before_value, _) = rest.rsplit_once('\t')?;
    let (text, _) = before_value.rsplit_once('\t')?;
    Some((text, rest.get(text.len() + 1..)?))
}

#[test]
fn special_floats_keep_their_values_in_fields_and_defaults() {
    let mut converter = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value).unwrap();
    for (json_type, variant) in [("float", "Float32"), ("double", "Float64")] {
        for (literal, expected) in [
            (r#""NaN""#, "NaN"),
            (r#""Infinity""#, "inf"),
            (r#""-Infinity""#, "-inf"),
            ("-0.0", "-0.0"),
            (r#""nan""#, "0.0"),
        ] {
            let fields = format!(
                r#"[{{"field":"a","type":"{json_type}"}},{{"field":"b","type":"{json_type}","default":{literal}}}]"#
            );
            let text = format!(
                r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{{"a":{literal},"b":null}}}}"#
            );

            // The second read uses the cached schema and the fast paths.
            for _ in 0..2 {
                let read = read(&mut converter, &text);
                assert_eq!(
                    format!("{:?}", read.value.as_struct().unwrap().values()),
                    format!("[{variant}({expected}), {variant}({expected})]")
                );
            }
        }
    }
}

/// Members in field order use a fast path, which must not change the result.
#[test]
fn struct_fields_are_matched_by_name_in_any_order() {
    let fields = r#"[{"field":"a","type":"int32"},{"field":"b\":1,\"c","type":"int32","default":7},
        {"field":"c","type":"int32","optional":true}]"#;
    let mut converter = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value).unwrap();
    for (payload, expected) in [
        (r#"{"a":1,"b\":1,\"c":2,"c":3}"#, [1, 2, 3]),
        // This text contains the second field's name verbatim, but it is two separate members.
        (r#"{"a":1,"b":1,"c":3}"#, [1, 7, 3]),
        (r#"{"c":3,"x":[4],"a":1}"#, [1, 7, 3]),
        (r#"{ "a" :1 , "c":4,"a":2,"c":3}"#, [2, 7, 3]),
        (r#"{"\u0061":1,"c":3}"#, [1, 7, 3]),
    ] {
        let text = format!(r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{payload}}}"#);
        let read = read(&mut converter, &text);
        let values = read.value.as_struct().unwrap().values();
        assert_eq!(values, expected.map(Value::Int32), "{payload}");
    }
}

#[test]
fn struct_with_two_invalid_fields_reports_the_first_in_schema_order() {
    let fields = r#"[{"field":"a","type":"struct","fields":[]},{"field":"b","type":"struct","fields":[]}]"#;
    for (payload, expected) in [
        (r#"{"a":null,"b":1}"#, "Invalid null value"),
        (r#"{"b":1}"#, "Invalid null value"),
        (r#" { "b":1, "a": true}"#, "found BOOLEAN"),
        (r#"{"b":1,"a":{}}"#, "found NUMBER"),
    ] {
        let text = format!(r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{payload}}}"#);
        let error = answer("", &text);
        assert!(error.contains(expected), "{payload}: {error}");
    }
}

/// A converter that has learned a layout uses the fast paths, and a new converter does not.
#[test]
fn a_learned_layout_does_not_change_results_or_errors() {
    let literals = r#"0 -0 007 -12345678 123456789012345678 1234567890123456789 2147483648 12345678.5 1234567.5 1. 1e3
        12345678x - true truex false null nul "" "é" "a\"b" "a [1,{"a":2}] {} 1}"#;
    let envelope = |kind| {
        let fields =
            ["a", "b"].map(|name| format!(r#"{{"type":"{kind}","optional":true,"field":"{name}"}}"#));
        let start = format!(
            r#"{{"schema":{{"type":"struct","fields":[{}]}},"payload":"#,
            fields.join(",")
        );
        ("true", start, "}")
    };
    let envelopes = ["int32", "int64", "double", "boolean", "string"].map(envelope);

    for (schemas, start, end) in envelopes.into_iter().chain([("false", String::new(), "")]) {
        let message = |a, b| Bytes::from(format!(r#"{start}{{"a":{a},"b":{b}}}{end}"#));
        for literal in literals.split_whitespace() {
            for text in [message(literal, "null"), message("null", literal)] {
                let mut used = converter(&[("schemas.enable", schemas)]);
                used.to_connect("t", Some(&message("null", "null"))).unwrap();
                let [fast, general] =
                    [used, converter(&[("schemas.enable", schemas)])].map(|mut converter| {
                        let read = converter.to_connect("t", Some(&text));
                        read.map(|read| describe::value(&read.value))
                            .map_err(|error| towpath_connect::error::Chain(&error).to_string())
                    });
                assert_eq!(fast, general, "{text:?}");
            }
        }
    }
}

#[test]
fn an_integer_of_more_than_64_bits_keeps_its_value() {
    let mut converter = converter(&[("schemas.enable", "false")]);
    for number in [
        "18446744073709551615",
        "9223372036854775808",
        "-9223372036854775809",
    ] {
        let text = format!("{{\"id\":{number}}}");
        let value = read(&mut converter, &text).value;
        assert_eq!(describe::value(&value), format!("{{\"id\"=dec:{number}}}"));
        let written = converter.from_connect("t", None, &value).unwrap();
        assert_eq!(written.unwrap(), text);
    }
    for number in [i64::MIN, i64::MAX] {
        let value = read(&mut converter, &number.to_string()).value;
        assert_eq!(value, towpath_connect::Value::Int64(number));
    }
}

#[test]
fn out_of_range_number_error_names_the_value_and_type() {
    for (kind, number) in [
        ("int8", "300"),
        ("int16", "-32769"),
        ("int32", "4294967295"),
        ("int64", "18446744073709551615"),
        ("int64", "1e30"),
    ] {
        let text = format!(r#"{{"schema":{{"type":"{kind}"}},"payload":{number}}}"#);
        let refused = answer("schemas.enable=true", &text);
        let upper = kind.to_uppercase();
        assert!(
            refused.starts_with(&format!("ERROR the number {number} is out of range for {upper}")),
            "{refused}"
        );
    }
}

#[test]
fn missing_envelope_error_names_the_key_or_value_converter() {
    for (role, key) in [
        (ConverterRole::Key, "`key.converter`"),
        (ConverterRole::Value, "`value.converter`"),
    ] {
        let mut converter = JsonConverter::new(&towpath_connect::ConfigMap::new(), role).unwrap();
        let refused = converter
            .to_connect("t", Some(&Bytes::from_static(b"{}")))
            .unwrap_err();
        assert!(refused.message().contains(key), "{refused}");
    }
}

#[test]
fn null_input_deserializes_to_null_with_and_without_schemas() {
    for enable in ["true", "false"] {
        let read = converter(&[("schemas.enable", enable)])
            .to_connect("t", None)
            .unwrap();
        assert_eq!(read, SchemaAndValue::default());
    }
}

#[test]
fn syntax_error_reports_the_position_without_the_payload() {
    let bytes = Bytes::from_static(b"{\"secret\":tru}");
    let error = converter(&[("schemas.enable", "false")])
        .to_connect("t", Some(&bytes))
        .unwrap_err();
    let chain = towpath_connect::error::Chain(&error).to_string();
    assert_eq!(
        chain,
        "Converting byte[] to Kafka Connect data failed due to serialization error: invalid JSON at byte 10: \
         expected null, true or false"
    );
}

#[test]
fn schema_registry_wire_format_is_identified_in_the_error() {
    for bytes in [&b"\0\0\0\0\x11\x06one"[..], b"\0\0\0\x01\xff{}"] {
        let error = converter(&[])
            .to_connect("t", Some(&Bytes::from_static(bytes)))
            .unwrap_err();
        let chain = towpath_connect::error::Chain(&error).to_string();
        assert!(chain.contains("the Schema Registry wire format"), "{chain}");
    }
}

#[test]
fn text_without_escapes_is_a_slice_of_the_record() {
    let bytes = Bytes::from_static(b"{\"name\":\"value without escapes\"}");
    let read = converter(&[("schemas.enable", "false")])
        .to_connect("t", Some(&bytes))
        .unwrap();
    let value = read
        .value
        .as_map()
        .unwrap()
        .get("name")
        .unwrap()
        .as_str()
        .unwrap()
        .as_ptr();
    assert!(bytes.as_ptr_range().contains(&value));
}

#[test]
fn identical_schema_texts_share_a_cached_schema() {
    let mut converter = converter(&[]);
    let one = r#"{"schema":{"type":"int32"},"payload":1}"#;
    let other = r#"{"schema":{"type":"string"},"payload":"x"}"#;
    let first = read(&mut converter, one).schema.unwrap();
    assert!(SchemaRef::ptr_eq(
        &first,
        &read(&mut converter, one).schema.unwrap()
    ));
    assert_eq!(read(&mut converter, other).schema.unwrap().kind(), Type::String);
    assert!(SchemaRef::ptr_eq(
        &first,
        &read(&mut converter, one).schema.unwrap()
    ));
}

#[test]
fn deserialization_is_correct_when_the_schema_cache_overflows() {
    let mut converter = converter(&[("schemas.cache.size", "2")]);
    for round in 0..3 {
        for version in 0..5 {
            let text = format!(r#"{{"schema":{{"type":"int32","version":{version}}},"payload":{round}}}"#);
            let read = read(&mut converter, &text);
            assert_eq!(read.schema.unwrap().version(), Some(version));
            assert_eq!(read.value, towpath_connect::Value::Int32(round));
        }
    }
}

#[test]
fn cached_schema_followed_by_garbage_is_rejected() {
    let mut converter = converter(&[]);
    let schema = r#"{"type":"struct","fields":[{"type":"int32","field":"a"}]}"#;
    read(
        &mut converter,
        &format!(r#"{{"schema":{schema},"payload":{{"a":1}}}}"#),
    );
    let error = converter
        .to_connect(
            "t",
            Some(&Bytes::from(format!(
                r#"{{"schema":{schema}5,"payload":{{"a":1}}}}"#
            ))),
        )
        .unwrap_err();
    assert!(error.message().starts_with("Converting byte[]"), "{error}");
}

#[test]
fn malformed_utf8_is_an_error_unless_it_comes_after_the_value() {
    let mut converter = converter(&[("schemas.enable", "false")]);
    for bad in [&b"\"a\xff\""[..], b"[\"\xc3\"]", b"\xff1"] {
        assert!(
            converter.to_connect("t", Some(&Bytes::from_static(bad))).is_err(),
            "{bad:?}"
        );
    }
    let after = converter
        .to_connect("t", Some(&Bytes::from_static(b"1 \xff")))
        .unwrap();
    assert_eq!(after.value, towpath_connect::Value::Int64(1));
}

#[test]
fn excessive_nesting_is_an_error_not_a_stack_overflow() {
    let mut converter = converter(&[("schemas.enable", "false")]);
    let nested = |depth: usize| Bytes::from(format!("{}{}", "[".repeat(depth), "]".repeat(depth)));
    assert!(converter.to_connect("t", Some(&nested(1000))).is_ok());
    assert!(converter.to_connect("t", Some(&nested(1001))).is_err());
    assert!(
        converter
            .to_connect("t", Some(&Bytes::from("{\"a\":".repeat(1_000_000))))
            .is_err()
    );
    let read = converter.to_connect("t", Some(&nested(1000))).unwrap();
    let written = converter.from_connect("t", None, &read.value).unwrap().unwrap();
    assert_eq!(written, nested(1000));
}

#[test]
fn too_deeply_nested_schema_is_rejected() {
    let schema = |depth: usize| {
        let open = r#"{"type":"array","items":"#.repeat(depth);
        format!(
            r#"{{"schema":{open}{{"type":"int8"}}{},"payload":[]}}"#,
            "}".repeat(depth)
        )
    };
    let mut converter = converter(&[]);
    assert!(converter.to_connect("t", Some(&Bytes::from(schema(150)))).is_ok());
    let error = converter
        .to_connect("t", Some(&Bytes::from(schema(400))))
        .unwrap_err();
    assert_eq!(error.message(), "the schema is nested too deep");
}

#[test]
fn object_with_100000_fields_is_deserialized() {
    let members: Vec<String> = (0..100_000).map(|n| format!("\"{n}\":{n}")).collect();
    let text = format!("{{{}}}", members.join(","));
    let read = read(&mut converter(&[("schemas.enable", "false")]), &text);
    assert_eq!(read.value.as_map().map(Map::len), Some(100_000));
}

fn json() -> impl Strategy<Value = towpath_connect::Value> {
    use towpath_connect::Value;
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Boolean),
        any::<i64>().prop_map(Value::Int64),
        (-1e300..1e300).prop_map(Value::Float64),
        any::<String>().prop_map(|text| Value::from(text.as_str())),
    ];
    leaf.prop_recursive(4, 64, 8, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..8).prop_map(Value::Array),
            prop::collection::vec((any::<String>(), inner), 0..20).prop_map(|entries| {
                Value::Map(
                    entries
                        .into_iter()
                        .map(|(k, v)| (Value::from(k.as_str()), v))
                        .collect(),
                )
            }),
        ]
    })
}

/// Without a limit on decoded values, a kilobyte of `{}` would exhaust memory if the schema has many fields or a large
/// default.
#[test]
fn expansion_of_default_and_null_fields_is_limited() {
    let field = |n: usize| format!(r#"{{"field":"f{n}","type":"int8","optional":true}}"#);
    let wide = (0..3000).map(field).collect::<Vec<_>>().join(",");
    let zeros = vec!["0"; 3000].join(",");
    let long = format!(r#"{{"field":"a","type":"array","items":{{"type":"int8"}},"default":[{zeros}]}}"#);
    for fields in [wide, long] {
        let read = |count: usize| {
            let elements = vec!["{}"; count].join(",");
            let schema = format!(r#"{{"type":"array","items":{{"type":"struct","fields":[{fields}]}}}}"#);
            answer("", &format!(r#"{{"schema":{schema},"payload":[{elements}]}}"#))
        };
        assert!(!read(100).starts_with("ERROR"));
        assert!(read(1500).starts_with("ERROR Converting byte[] to Kafka Connect data failed"));
    }
}

proptest! {
    #[test]
    fn schemaless_values_round_trip(value in json()) {
        for enable in ["true", "false"] {
            let mut converter = converter(&[("schemas.enable", enable)]);
            let written = converter.from_connect("t", None, &value).unwrap();
            let read = converter.to_connect("t", written.as_ref()).unwrap();
            prop_assert_eq!(&read.value, &value);
        }
    }

    #[test]
    fn parser_never_panics_and_accepts_all_valid_json(text in "[\\[\\]{},:\"\\\\a1.eE+-]{0,24}|\\PC{0,24}") {
        let bytes = Bytes::from(text);
        let schemaless = converter(&[("schemas.enable", "false")]).to_connect("t", Some(&bytes));
        let by_serde = serde_json::from_slice::<serde_json::Value>(&bytes);
        // This parser must accept everything that a strict parser accepts.
        prop_assert!(by_serde.is_err() || schemaless.is_ok());
    }

    #[test]
    fn structs_round_trip(a in any::<i32>(), b in any::<Option<String>>(), c in any::<bool>()) {
        use towpath_connect::{SchemaBuilder, Struct, Value};
        let schema = SchemaBuilder::new_struct()
            .field("a", Schema::required(Type::Int32))
            .field("b \"é", Schema::optional(Type::String))
            .field("c", Schema::required(Type::Boolean))
            .build()
            .unwrap();
        let values = vec![Value::Int32(a), b.map_or(Value::Null, |b| b.as_str().into()), Value::Boolean(c)];
        let value = Value::Struct(Struct::of(SchemaRef::clone(&schema), values).unwrap());
        let mut converter = converter(&[]);
        let written = converter.from_connect("t", Some(&schema), &value).unwrap();
        let read = converter.to_connect("t", written.as_ref()).unwrap();
        prop_assert_eq!(read, SchemaAndValue { schema: Some(schema), value });
    }
}
