//! Tests every transform against results recorded from a running Kafka Connect.

use std::collections::HashMap;

use bytes::Bytes;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigMap, ConnectRecord, Converter, ConverterRole, Map, Plugin, Schema, SchemaBuilder, SchemaRef,
    Struct, Type,
};

use super::*;
use crate::converters::JsonConverter;
use crate::describe;

/// The recorded results. Each line starts with its type:
/// - `R`, a record: name, flags, and the value as JSON with a schema
/// - `T`, a transform: class, configuration, record name and result
/// - `V`, a validation: class, configuration, errors, and the exception from `configure`
const ANSWERS: &str = include_str!("../../testdata/transforms.tsv");
const PACKAGE: &str = "org.apache.kafka.connect.transforms.";
/// Marks a case that crashes Kafka Connect because of a bug. Towpath must return an error for it.
const CRASH: &str = "CRASH";

fn lines(kind: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    ANSWERS
        .lines()
        .filter_map(move |line| line.strip_prefix(kind)?.strip_prefix('\t'))
        .map(|line| line.split('\t').collect())
}

fn config(text: &str) -> ConfigMap {
    let mut config = ConfigMap::new();
    for entry in text.split(';').filter(|entry| !entry.is_empty()) {
        match entry.split_once('=') {
            Some((key, value)) => config.insert(key, value),
            None => config.insert_null(entry),
        }
    }
    config
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('\n', "\\n")
        .replace('\t', "\\t")
}

/// Parses the value of an `R` line.
fn read(json: &str) -> (Option<SchemaRef>, Value) {
    if json == "-" {
        return (None, Value::Null);
    }
    let mut converter = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let bytes = Bytes::copy_from_slice(json.as_bytes());
    let read = converter.to_connect("t", Some(&bytes)).unwrap();
    match read.schema {
        Some(schema) => {
            let value = unset(&schema, read.value);
            (Some(schema), value)
        }
        None => (None, typed(read.value)),
    }
}

/// Replaces each value that equals its default with null. The test data writes an unset field as its default.
fn unset(schema: &SchemaRef, value: Value) -> Value {
    match value {
        value if schema.default_value() == Some(&value) => Value::Null,
        Value::Struct(inner) => {
            let values = schema.fields().iter().zip(inner.into_values());
            let values = values.map(|(field, value)| unset(&field.schema, value)).collect();
            Value::Struct(Struct::of(SchemaRef::clone(schema), values).unwrap())
        }
        other => other,
    }
}

/// Decodes markers such as `#i8:5`, which represent schemaless values that JSON cannot express.
fn typed(value: Value) -> Value {
    let text = match value {
        Value::Array(elements) => return Value::Array(elements.into_iter().map(typed).collect()),
        Value::Map(map) => {
            let entries = map.into_iter().map(|(key, value)| (typed(key), typed(value)));
            return Value::Map(entries.collect::<Map>());
        }
        Value::String(text) if text.starts_with('#') => text,
        other => return other,
    };

    match text.split_once(':').unwrap_or((&text, "")) {
        ("#i8", n) => Value::Int8(n.parse().unwrap()),
        ("#i16", n) => Value::Int16(n.parse().unwrap()),
        ("#i32", n) => Value::Int32(n.parse().unwrap()),
        ("#f32", n) => Value::Float32(n.parse().unwrap()),
        ("#dec", n) => Value::Decimal(n.parse().unwrap()),
        ("#date", n) => Value::Instant(n.parse().unwrap()),
        ("#bytes", _) => Value::Bytes(Bytes::from_static(&[1, 2])),
        ("#struct", _) => {
            let schema = SchemaBuilder::new_struct().field("x", Schema::required(Type::Int32));
            Value::Struct(Struct::of(schema.build().unwrap(), vec![Value::Int32(1)]).unwrap())
        }
        _ => panic!("{text}"),
    }
}

/// Builds the record for an `R` line, with the test value in the key or the value, depending on the class.
fn record(line: &[&str], class: &str) -> (ConnectRecord, RecordOrigin) {
    let flags = line[1];
    let json = line[2];
    let (schema, value) = read(json);
    let other = (Some(Schema::required(Type::String)), Value::from("other"));
    let ((key_schema, key), (value_schema, value)) = if class.ends_with("$Key") {
        ((schema, value), other)
    } else {
        (other, (schema, value))
    };

    let mut record = ConnectRecord {
        key_schema,
        key,
        partition: (!flags.contains("no-partition")).then_some(3),
        timestamp: match flags {
            _ if flags.contains("no-timestamp") => None,
            _ if flags.contains("old") => Some(-1),
            _ => Some(1_566_570_894_346),
        },
        ..ConnectRecord::of_value("t".into(), value_schema, value)
    };

    let text = Some(Schema::required(Type::String));
    record.headers.add("h", text, "x".into());
    record
        .headers
        .add("g", Some(Schema::required(Type::Int32)), Value::Int32(5));
    record.headers.add("h", None, Value::Null);

    let origin = if flags.contains("source") {
        RecordOrigin::Source
    } else {
        RecordOrigin::Sink { offset: 7 }
    };
    (record, origin)
}

fn parts(record: &ConnectRecord) -> Vec<(&'static str, String)> {
    let described = |schema: &Option<SchemaRef>, value| {
        format!("{} {}", describe::schema(schema.as_ref()), describe::value(value))
    };
    let headers: Vec<String> = record
        .headers
        .iter()
        .map(|header| format!("{}={}", header.key, described(&header.schema, &header.value)))
        .collect();
    vec![
        ("topic", record.topic.as_ref().to_owned()),
        ("partition", format!("{:?}", record.partition)),
        ("timestamp", format!("{:?}", record.timestamp)),
        ("key", described(&record.key_schema, &record.key)),
        ("value", described(&record.value_schema, &record.value)),
        ("headers", headers.join(", ")),
    ]
}

/// Applies a transform and describes what it changed.
fn applied(transform: &mut dyn Transform, record: ConnectRecord, origin: RecordOrigin) -> String {
    let before = parts(&record);
    match transform.apply(record, origin) {
        Err(error) => format!("ERROR {}", error.message()),
        Ok(None) => "dropped".to_owned(),
        Ok(Some(after)) => {
            let changed: Vec<String> = parts(&after)
                .into_iter()
                .filter(|part| !before.contains(part))
                .map(|(name, part)| format!("{name}: {part}"))
                .collect();
            if changed.is_empty() {
                "unchanged".to_owned()
            } else {
                changed.join("; ")
            }
        }
    }
}

fn found(class: &str) -> Plugin {
    let mut plugins = plugins().into_iter();
    plugins
        .find(|plugin| plugin.class.strip_prefix(PACKAGE) == Some(class))
        .unwrap()
}

fn made(class: &str, text: &str) -> Result<Box<dyn Transform>> {
    match found(class).factory {
        PluginFactory::Transform(new) => new(&config(text)),
        _ => panic!("{class} is no transform"),
    }
}

/// Creates the plugin and describes the outcome, for comparison with Java's `configure`.
fn configured(class: &str, text: &str) -> String {
    let made = match found(class).factory {
        PluginFactory::Predicate(new) => new(&config(text)).map(|_| ()),
        _ => made(class, text).map(|_| ()),
    };
    match made {
        Ok(()) => "ok".to_owned(),
        Err(error) => format!("ERROR {}", escaped(error.message())),
    }
}

fn agree(expected: &str, got: &str) -> bool {
    expected == got || (expected.starts_with(CRASH) && got.starts_with("ERROR"))
}

#[test]
fn records_are_changed_as_kafka_connect_does() {
    let records: HashMap<&str, Vec<&str>> = lines("R").map(|line| (line[0], line)).collect();
    let mut wrong = Vec::new();
    for line in lines("T") {
        let class = line[0];
        let config = line[1];
        let name = line[2];
        let expected = line[3];
        let got = match made(class, &format!("replace.null.with.default=true;{config}")) {
            Err(error) => vec![format!("CONFIG ERROR {}", error.message())],
            // Apply the transform twice, so that the second run uses the schema cache.
            Ok(mut transform) => (0..2)
                .map(|_| {
                    let (record, origin) = record(&records[name], class);
                    applied(transform.as_mut(), record, origin)
                })
                .collect(),
        };
        if let Some(got) = got.iter().find(|got| !agree(expected, &escaped(got))) {
            wrong.push(format!(
                "{class} {config} {name}\n  java {expected}\n  here {got}"
            ));
        }
    }

    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn configurations_are_checked_as_kafka_connect_does() {
    let mut wrong = Vec::new();
    for line in lines("V") {
        let class = line[0];
        let text = line[1];
        let expected = line[2];
        let thrown = line[3];

        let mut errors: Vec<String> = (found(class).config_def)()
            .validate(&config(text))
            .into_iter()
            .flat_map(|key| key.errors)
            .map(|error| escaped(&error))
            .collect();
        errors.sort();
        let mut of_java: Vec<&str> = expected.split(" ; ").filter(|&error| error != "ok").collect();
        of_java.sort_unstable();

        let got = configured(class, text);
        // Accept a match of the prefix, because Java throws only the first error.
        let is_same = got.starts_with(thrown) || agree(thrown, &got);
        if errors != of_java || !is_same {
            wrong.push(format!(
                "{class} {text}\n  java {expected} | {thrown}\n  here {errors:?} | {got}"
            ));
        }
    }

    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn schemaless_integer_beyond_int64_is_treated_as_an_integer() {
    let great = || Value::Decimal("18446744073709551615".parse().unwrap());
    let map = |value| Value::Map([("v".into(), value)].into_iter().collect());
    for (class, config, expected) in [
        ("MaskField$Value", "fields=v", Value::Int64(0)),
        ("MaskField$Value", "fields=v;replacement=7", Value::Int64(7)),
        ("Flatten$Value", "", great()),
    ] {
        let record = ConnectRecord::of_value("t".into(), None, map(great()));
        let after = made(class, config).unwrap().apply(record, RecordOrigin::Source);
        assert_eq!(after.unwrap().unwrap().value, map(expected), "{class} {config}");
    }
}
