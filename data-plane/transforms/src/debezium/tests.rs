//! Tests what the oracle cannot compare with Debezium 3.7: older releases, intended differences and topic rules.

use serde_json::{Value as Json, json};
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConverterRole, ErrorKind, PluginFactory, PluginKind, PluginSet, Result, Schema,
    Type, Value,
};

use crate::tests::{Text, transform};

const NOON: &str = "2024-01-01T12:00:00Z";
const SHIFTED: &str = "2024-01-01T14:00:00+02:00";

/// Parses space-separated `key=value` pairs.
fn config(text: &str) -> ConfigMap {
    text.split_whitespace()
        .map(|pair| pair.split_once('=').unwrap())
        .collect()
}

/// An event in the topic `t` for the table `orders`, with the headers `b` and `a`.
fn event(before: Json, after: Json) -> ConnectRecord {
    let logical = |field, kind, name| json!({"field": field, "type": kind, "optional": true, "name": format!("io.debezium.{name}")});
    let mut unset = logical("unset", "string", "time.ZonedTimestamp");
    unset["default"] = NOON.into();
    let columns = json!([
        logical("at", "string", "time.ZonedTimestamp"),
        unset,
        logical("time", "string", "time.ZonedTime"),
        logical("micros", "int64", "time.MicroTimestamp"),
        logical("nanos", "int64", "time.NanoTimestamp"),
        logical("bits", "bytes", "data.Bits"),
        {"field": "binary", "type": "bytes", "optional": true},
        {"field": "point", "type": "struct", "optional": true,
            "fields": [{"field": "x", "type": "int32"}, {"field": "wkb", "type": "bytes"}]},
    ]);

    let row = |name| json!({"field": name, "type": "struct", "optional": true, "fields": columns});
    let source = json!({"field": "source", "type": "struct",
        "fields": [{"field": "table", "type": "string"}, {"field": "ts_ms", "type": "int64"}]});
    let schema =
        json!({"type": "struct", "name": "t.Envelope", "fields": [row("before"), row("after"), source]});
    let value = json!({"before": before, "after": after, "source": {"table": "orders", "ts_ms": 0}});
    let mut record = Text::new(json!({"event": schema})).record(&json!({"value": ["event", value]}));

    for name in ["b", "a"] {
        record
            .headers
            .add(name, Some(Schema::required(Type::String)), name.into());
    }
    record
}

fn insert(after: Json) -> ConnectRecord {
    event(Json::Null, after)
}

fn apply(class: &str, settings: &str, record: ConnectRecord) -> Result<ConnectRecord> {
    let applied = transform(class, &config(settings))?.apply(record, RecordOrigin::Source)?;
    Ok(applied.unwrap())
}

/// Returns the stored value at a dotted path, or `None` if the schema has no such field.
fn at(record: &ConnectRecord, path: &str) -> Option<Value> {
    let mut names = path.split('.');
    let found = names.try_fold(&record.value, |value, name| {
        value.as_struct()?.get_without_default(name).ok()
    });
    found.cloned()
}

#[test]
fn timezone_converter_follows_topic_rules_and_the_release() {
    for (settings, path, expected) in [
        ("include.list=topic:t", "after.at", SHIFTED.into()),
        ("include.list=topic:orders", "after.at", NOON.into()),
        ("include.list=topic:u,orders", "after.at", NOON.into()),
        ("include.list=t:at", "after.at", SHIFTED.into()),
        (
            "include.list=source:orders:at,topic:t:micros",
            "after.at",
            NOON.into(),
        ),
        ("exclude.list=topic:t:at", "after.at", NOON.into()),
        (
            "include.list=topic:u debezium.version=3.0.4.Final",
            "after.at",
            SHIFTED.into(),
        ),
        (
            "include.list=topic:u debezium.version=3.0.5.Final",
            "after.at",
            NOON.into(),
        ),
        (
            "include.list=topic:u debezium.version=3.0",
            "after.at",
            NOON.into(),
        ),
        (
            "include.list=t:source.ts_ms debezium.version=3.3",
            "source.ts_ms",
            Value::Int64(0),
        ),
        (
            "include.list=t:source.ts_ms debezium.version=3.4",
            "source.ts_ms",
            Value::Int64(7_200_000),
        ),
        ("debezium.version=3.6", "after.unset", Value::Null),
    ] {
        let settings = format!("converted.timezone=+02:00 {settings}");
        let record = apply("TimezoneConverter", &settings, insert(json!({"at": NOON}))).unwrap();
        assert_eq!(at(&record, path), Some(expected), "{settings}");
    }
}

#[test]
fn timezone_converter_keeps_infinity_and_rejects_overflow() {
    let convert = |row| apply("TimezoneConverter", "converted.timezone=-09:00", insert(row));
    for infinity in [i64::MAX, i64::MIN, 9_223_372_036_825_200_000] {
        let record = convert(json!({"at": "-infinity", "micros": infinity, "time": "24:00:00Z"})).unwrap();
        assert_eq!(at(&record, "after.at"), Some("-infinity".into()));
        assert_eq!(at(&record, "after.micros"), Some(Value::Int64(infinity)));
        assert_eq!(at(&record, "after.time"), Some("15:00:00-09:00".into()));
    }
    for row in [
        json!({"nanos": i64::MAX - 1_000_000_000}),
        json!({"at": "secret"}),
    ] {
        let error = convert(row).unwrap_err();
        assert!(
            error.kind() == ErrorKind::Data && !error.message().contains("secret"),
            "{error}"
        );
    }
}

/// The expected hashes are Java's, for a `ByteBuffer`, a `byte[]` and a list.
#[test]
fn partition_routing_hashes_binary_columns_and_structs_by_content() {
    for (column, function, hash) in [
        ("binary", "java", 32_613),
        ("binary", "murmur", -1_459_025_727),
        ("bits", "java", 32_613),
        ("bits", "murmur", -637_758_913),
        ("point", "java", 33_636),
        ("point", "murmur", 2_058_972_613),
    ] {
        let settings = format!(
            "partition.payload.fields=change.{column} partition.hash.function={function} partition.topic.num={}",
            i32::MAX
        );
        let row = json!({"binary": "Af4D", "bits": "Af4D", "point": {"x": 2, "wkb": "Af4D"}});
        let record = apply("PartitionRouting", &settings, insert(row)).unwrap();
        assert_eq!(record.partition, Some(hash & i32::MAX), "{settings}");
    }
}

#[test]
fn changed_columns_header_follows_the_release() {
    let changed = |version: &str, record| {
        let settings = format!("header.changed.name=changed debezium.version={version}");
        let record = apply("ExtractChangedRecordState", &settings, record).unwrap();
        record
            .headers
            .last_with_name("changed")
            .map(|header| header.value.clone())
    };
    let list = |names: &[&str]| Some(Value::Array(names.iter().copied().map(Value::from).collect()));
    assert_eq!(changed("3.0", insert(json!({}))), None);
    assert_eq!(changed("3.1", insert(json!({}))), list(&[]));
    let update = || event(json!({}), json!({"unset": NOON}));
    assert_eq!(changed("3.0.7.Final", update()), list(&[]));
    assert_eq!(changed("3.0.8.Final", update()), list(&["unset"]));
}

#[test]
fn header_to_value_follows_the_release() {
    for (version, added) in [
        ("3.0", &["x", "y"][..]),
        ("3.4", &["y", "x"]),
        ("3.6", &["y", "x", "new"]),
    ] {
        let settings = format!("headers=a,b,c fields=x,y,new.z operation=copy debezium.version={version}");
        let mut record = insert(json!({}));
        record
            .headers
            .add("c", Some(Schema::optional(Type::String)), Value::Null);
        let schema = apply("HeaderToValue", &settings, record)
            .unwrap()
            .value_schema
            .unwrap();
        let names: Vec<&str> = schema.fields()[3..].iter().map(|field| &*field.name).collect();
        assert_eq!(names, added, "{version}");
    }
}

#[test]
fn header_to_value_keeps_nulls_and_adapts_to_each_record() {
    let settings = config("headers=a,b fields=after.new.deep,y operation=move");
    let mut transform = transform("HeaderToValue", &settings).unwrap();
    let mut apply = |record| transform.apply(record, RecordOrigin::Source).unwrap().unwrap();

    let mut without_b = insert(json!({}));
    without_b.headers.remove("b");
    let first = apply(without_b);
    assert_eq!(
        (at(&first, "after.new.deep"), at(&first, "y")),
        (Some("a".into()), None)
    );
    assert_eq!(at(&first, "after.unset"), Some(Value::Null));

    let second = apply(insert(json!({})));
    assert_eq!(at(&second, "y"), Some("b".into()));
    assert!(second.headers.is_empty());

    let delete = apply(event(json!({}), Json::Null));
    assert_eq!(at(&delete, "after"), Some(Value::Null));
    delete.value.as_struct().unwrap().validate().unwrap();
}

#[test]
fn kept_tombstone_gets_the_headers_of_its_delete_only_in_a_source() {
    let settings = config("delete.tombstone.handling.mode=rewrite-with-tombstone add.headers=table");
    for (origin, key, expected) in [
        (RecordOrigin::Source, "k", Some("orders".into())),
        (RecordOrigin::Source, "other", None),
        (RecordOrigin::Sink { offset: 0 }, "k", None),
    ] {
        let mut transform = transform("ExtractNewRecordState", &settings).unwrap();
        let mut delete = event(json!({}), Json::Null);
        delete.key = "k".into();
        let mut tombstone = ConnectRecord::of_value("t".into(), None, Value::Null);
        tombstone.key = key.into();

        transform.apply(delete, origin).unwrap();
        let tombstone = transform.apply(tombstone, origin).unwrap().unwrap();

        let header = tombstone.headers.last_with_name("__table");
        assert_eq!(
            header.map(|header| header.value.clone()),
            expected,
            "{origin:?} {key}"
        );
        assert!(!transform.is_stateless());
    }
}

#[test]
fn ineffective_settings_are_reported() {
    let set = PluginSet::new(crate::plugins());
    for (class, settings, key, is_blocking) in [
        (
            "TimezoneConverter",
            "include.list=a:b exclude.list=c:d",
            "exclude.list",
            true,
        ),
        (
            "TimezoneConverter",
            "include.list=table:a:b",
            "include.list",
            false,
        ),
        (
            "PartitionRouting",
            "partition.hash.function=murmur3",
            "partition.hash.function",
            false,
        ),
        ("HeaderToValue", "headers=a,b fields=x", "fields", true),
        ("HeaderToValue", "headers=a,a fields=x,y", "headers", false),
        ("ExtractChangedRecordState", "", "header.changed.name", false),
    ] {
        let def = (set.find(PluginKind::Transformation, class).unwrap().config_def)();
        let warnings = def.warnings(&config(settings));
        assert!(
            matches!(&warnings[..], [only] if only.key == key && only.is_blocking == is_blocking),
            "{settings}: {warnings:?}"
        );
    }
}

#[test]
fn binary_data_converter_has_its_old_name_and_asks_for_a_delegate() {
    let set = PluginSet::new([crate::plugins(), towpath_builtins::plugins()].concat());
    let find = |name| set.find(PluginKind::Converter, name).unwrap();
    assert!(find("ByteArrayConverter").class.starts_with("org.apache.kafka."));
    let PluginFactory::Converter(new) = find("io.debezium.converters.ByteArrayConverter").factory else {
        panic!("not a converter");
    };
    let mut converter = new(&ConfigMap::new(), ConverterRole::Value).unwrap();
    let error = converter.from_connect("t", None, &"secret".into()).unwrap_err();
    let message = error.message();
    assert!(message.contains("`value.converter.delegate.converter.type`") && !message.contains("secret"));
}
