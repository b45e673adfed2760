//! Tests Confluent's transforms against their documentation and its examples.

use serde_json::{Value as Json, json};
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, Result, Type, Value};

use crate::tests::{Text, transform};

const PACKAGE: &str = "io.confluent.connect.transforms";

/// Builds a record with a schemaless key and value.
fn record(key: &Json, value: &Json) -> ConnectRecord {
    Text::new(Json::Null).record(&json!({ "topic": "bar", "key": [null, key], "value": [null, value] }))
}

fn apply(class: &str, config: &[(&str, &str)], record: ConnectRecord) -> Result<Option<ConnectRecord>> {
    let config: ConfigMap = config.iter().copied().collect();
    transform(&format!("{PACKAGE}.{class}"), &config)?.apply(record, RecordOrigin::Source)
}

#[test]
fn filter_includes_or_excludes_matching_records() {
    let condition = r#"$.key[?(@.nestedKey == "value1" || @.nestedKey == "value2")]"#;
    let matching = json!({ "key": { "nestedKey": "value2" } });
    let other = json!({ "key": { "nestedKey": "value3" } });
    let without = json!({ "other": 1 });
    for (kind, missing, kept) in [
        ("include", "fail", [Some(true), Some(false), None]),
        ("exclude", "include", [Some(false), Some(true), Some(true)]),
        ("include", "exclude", [Some(true), Some(false), Some(false)]),
    ] {
        let config = [
            ("filter.condition", condition),
            ("filter.type", kind),
            ("missing.or.null.behavior", missing),
        ];
        let result = [&matching, &other, &without].map(|value| {
            apply("Filter$Value", &config, record(&json!({}), value))
                .ok()
                .map(|kept| kept.is_some())
        });
        assert_eq!(result, kept, "{kind} {missing}");
    }
}

#[test]
fn filter_with_a_plain_path_tests_for_field_presence() {
    let config = [
        ("filter.condition", "$.after.topic_name"),
        ("filter.type", "include"),
    ];
    let keep = |value: Json, missing| {
        let config = [&config[..], &[("missing.or.null.behavior", missing)]].concat();
        apply("Filter$Key", &config, record(&value, &json!({}))).map(|kept| kept.is_some())
    };

    assert!(keep(json!({ "after": { "topic_name": "t" } }), "fail").unwrap());
    for value in [
        json!({ "after": { "topic_name": null } }),
        json!({ "after": null }),
        json!(null),
    ] {
        assert!(!keep(value.clone(), "exclude").unwrap(), "{value}");
        let error = keep(value, "fail").unwrap_err();
        assert!(error.message().contains("missing or null"), "{error}");
    }

    let refused = apply(
        "Filter$Key",
        &[("filter.condition", "$[a]"), ("filter.type", "include")],
        record(&json!(1), &json!(1)),
    );
    assert_eq!(
        refused.unwrap_err().message(),
        "Invalid value $[a] for configuration filter.condition: `a` in brackets is not an index; put quotes around a \
         name in brackets"
    );
}

#[test]
fn extract_topic_reads_the_topic_from_key_value_or_header() {
    let of = |class: &str, config: &[(&str, &str)], key: Json, value: Json| {
        let mut record = record(&key, &value);
        record.headers.add("h", None, Value::Int8(7));
        apply(class, config, record).map(|record| record.unwrap().topic.as_ref().to_owned())
    };

    let skip = ("skip.missing.or.null", "true");
    assert_eq!(of("ExtractTopic$Key", &[], json!("k"), json!({})).unwrap(), "k");
    assert_eq!(
        of(
            "ExtractTopic$Value",
            &[("field", "f2")],
            json!(1),
            json!({ "f2": "v" })
        )
        .unwrap(),
        "v"
    );
    assert_eq!(
        of("ExtractTopic$Header", &[("field", "h")], json!(1), json!(1)).unwrap(),
        "7"
    );

    let path = [("field", r#"$["f1"]["f3"]"#), ("field.format", "JSON_PATH")];
    assert_eq!(
        of(
            "ExtractTopic$Key",
            &path,
            json!({ "f1": { "f3": "x" } }),
            json!(1)
        )
        .unwrap(),
        "x"
    );

    for (class, field) in [("ExtractTopic$Value", "f3"), ("ExtractTopic$Header", "none")] {
        for value in [json!({ "f3": null }), json!({})] {
            assert_eq!(
                of(class, &[("field", field), skip], json!(1), value.clone()).unwrap(),
                "bar"
            );
            assert!(of(class, &[("field", field)], json!(1), value).is_err());
        }
    }

    let error = of(
        "ExtractTopic$Value",
        &[("field", "n"), skip],
        json!(1),
        json!({ "n": 1 }),
    )
    .unwrap_err();
    assert_eq!(
        error.message(),
        "the new topic name for a record from topic \"bar\" is not a string but java.lang.Long"
    );

    for config in [&[][..], &[("field", "h"), ("field.format", "json_path")]] {
        assert!(
            of("ExtractTopic$Header", config, json!(1), json!(1)).is_err(),
            "{config:?}"
        );
    }
    let several = [("field", "$..a"), ("field.format", "JSON_PATH")];
    assert!(of("ExtractTopic$Key", &several, json!({ "a": "x" }), json!(1)).is_err());
}

#[test]
fn message_timestamp_router_builds_the_topic_from_a_value_field() {
    let config = [
        ("topic.format", "foo-${topic}-${timestamp}"),
        ("message.timestamp.format", "yyyy-MM-dd"),
        ("topic.timestamp.format", "yyyy.MM.dd"),
        ("message.timestamp.keys", "timestamp,time,ts"),
    ];
    let routed = |value: Json| apply("MessageTimestampRouter", &config, record(&json!(1), &value));
    let record = routed(json!({ "time": "2019-08-06", "ts": "2020-01-01" }))
        .unwrap()
        .unwrap();
    assert_eq!(record.topic.as_ref(), "foo-bar-2019.08.06");
    assert_eq!(record.timestamp, Some(1000), "the record's own time stays");
    for value in [json!({}), json!({ "ts": "x" }), json!({ "ts": 1 }), json!("x")] {
        assert!(routed(value.clone()).is_err(), "{value}");
    }
}

#[test]
fn tombstone_handler_drops_tombstones_or_fails_as_configured() {
    let handled = |behavior, value| {
        apply(
            "TombstoneHandler",
            &[("behavior", behavior)],
            record(&json!(1), &value),
        )
        .map(|kept| kept.is_some())
    };
    for behavior in ["ignore", "warn", "fail"] {
        assert!(handled(behavior, json!({})).unwrap(), "{behavior}");
    }
    assert!(!handled("ignore", json!(null)).unwrap());
    assert!(!handled("warn", json!(null)).unwrap());
    assert!(handled("fail", json!(null)).is_err());
}

#[test]
fn drop_key_transform_applies_the_schema_behavior_setting() {
    let schemas = json!({ "int": { "type": "int32", "optional": false } });
    let record = || Text::new(schemas.clone()).record(&json!({ "key": ["int", 24], "value": [null, 1] }));
    let key_schema = |behavior| {
        let dropped = apply("Drop$Key", &[("schema.behavior", behavior)], record())?.unwrap();
        assert!(dropped.key.is_null() && !dropped.value.is_null());
        Ok::<_, towpath_connect::ConnectorError>(
            dropped
                .key_schema
                .map(|schema| (schema.kind(), schema.is_optional())),
        )
    };
    assert_eq!(key_schema("nullify").unwrap(), None);
    assert_eq!(key_schema("retain").unwrap(), Some((Type::Int32, false)));
    assert_eq!(key_schema("force_optional").unwrap(), Some((Type::Int32, true)));
    assert!(key_schema("validate").is_err(), "the schema is not optional");
}

#[test]
fn filter_applies_missing_or_null_behavior_to_missing_fields() {
    // `None` means that the field is missing or null, so `missing.or.null.behavior` decides.
    for (condition, value, matches) in [
        ("$[?(@.a == 1)]", json!({}), None),
        ("$[?(@.a != 1)]", json!({ "a": null }), None),
        ("$[?(!(@.a =~ /x/))]", json!({}), None),
        ("$[?(@.a == 1 || @.b == 1)]", json!({ "b": 2 }), None),
        ("$[?(@.a == 1 || @.b == 1)]", json!({ "b": 1 }), Some(true)),
        ("$[?(@.a && @.a == 1)]", json!({}), Some(false)),
        ("$[?(@.a == null)]", json!({ "a": null }), Some(true)),
        ("$.l[?(@.a == 1)]", json!({ "l": [{}, {}] }), None),
        ("$.l[?(@.a == 1)]", json!({ "l": [{}, { "a": 2 }] }), Some(false)),
        ("$.l[?(@.a == 1)]", json!({ "l": [] }), Some(false)),
        ("$..[?(@.a == 1)]", json!({ "o": { "a": 1 } }), Some(true)),
    ] {
        for (behavior, kept) in [("include", Some(true)), ("exclude", Some(false)), ("fail", None)] {
            let config = [
                ("filter.condition", condition),
                ("filter.type", "include"),
                ("missing.or.null.behavior", behavior),
            ];
            let outcome = apply("Filter$Value", &config, record(&json!(1), &value));
            assert_eq!(
                outcome.ok().map(|kept| kept.is_some()),
                matches.or(kept),
                "{condition} {value} {behavior}"
            );
        }
    }
}

#[test]
fn timestamp_router_parses_iso_8601_and_java_time_patterns() {
    for (pattern, time, expected) in [
        ("", "2024-03-10", Some("2024.03.10-00")),
        ("", "2024-03-10T07:30", Some("2024.03.10-07")),
        ("", "2024-03-10T07:30:00.123456Z", Some("2024.03.10-07")),
        ("", "2024-03-10T23:30:00-02:00", Some("2024.03.11-01")),
        ("", "2024-03-10 or so", None),
        ("uuuu-MM-dd", "2024-03-10", Some("2024.03.10-00")),
        (
            "uuuu-MM-dd HH:mm:ss[.SSS]xxx",
            "2024-03-10 07:30:00+01:00",
            Some("2024.03.10-06"),
        ),
        (
            "uuuu-MM-dd HH:mm:ss[.SSS]ZZZZZ",
            "2024-03-10 07:30:00.500+01:00",
            Some("2024.03.10-06"),
        ),
        ("'[u'dd/MM/yyyy']'", "[u10/03/2024]", Some("2024.03.10-00")),
    ] {
        let config = [
            ("message.timestamp.keys", "ts"),
            ("message.timestamp.format", pattern),
            ("topic.format", "${timestamp}"),
            ("topic.timestamp.format", "uuuu.MM.dd[-HH]"),
        ];
        let routed = apply(
            "MessageTimestampRouter",
            &config,
            record(&json!(1), &json!({ "ts": time })),
        );
        let topic = routed.ok().flatten().map(|record| record.topic);
        assert_eq!(topic.as_deref(), expected, "{pattern} {time}");
    }
}

#[test]
fn gzip_bytes_are_decompressed_up_to_a_limit() {
    let gzip = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, bytes).unwrap();
        encoder.finish().unwrap()
    };
    let decompressed = |value| {
        let record = ConnectRecord::of_value("t".into(), None, value);
        apply("GzipDecompress$Value", &[], record).map(|record| record.unwrap().value)
    };

    assert_eq!(
        decompressed(Value::Bytes(gzip(b"hello").into())).unwrap(),
        Value::Bytes("hello".into())
    );
    assert_eq!(decompressed(Value::Null).unwrap(), Value::Null);

    for (value, reason) in [
        ("text".into(), "ByteArrayConverter"),
        (Value::Bytes("plain".into()), "not valid gzip"),
        (Value::Bytes(gzip(&vec![0; 1 << 20]).repeat(65).into()), "64 MB"),
    ] {
        assert!(
            decompressed(value).unwrap_err().message().contains(reason),
            "{reason}"
        );
    }
}
