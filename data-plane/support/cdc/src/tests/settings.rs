//! Tests table filters, topic names and the other common settings.

use bytes::Bytes;
use towpath_connect::Value;

use super::{id, settings, try_settings, warnings};
use crate::temporal::Unit;

#[test]
fn table_filters_match_whole_names_in_any_case() {
    for (entries, expected) in [
        ("", "s.t s.t2 x.t"),
        ("table.include.list=S.T", "s.t"),
        ("table.include.list=t", ""),
        (r"table.exclude.list=.*\.t", "s.t2"),
        ("schema.exclude.list=s", "x.t"),
        (r"schema.include.list=s table.include.list=.*\.t", "s.t"),
    ] {
        let filters = settings(entries).filters;
        let mut names = vec!["s.t", "s.t2", "x.t"];
        names.retain(|name| filters.admits_table(&id(name)));
        assert_eq!(names.join(" "), expected, "{entries}");
    }
}

#[test]
fn invalid_setting_is_reported_at_its_key() {
    for entries in [
        "topic.prefix=a/b",
        "table.exclude.list=a table.include.list=b",
        "schema.exclude.list=a schema.include.list=b",
        "column.exclude.list=a column.include.list=b",
        "message.key.columns=s.t",
        "skipped.operations=r",
        "skipped.operations=t auto.backfill=true",
        "auto.backfill=true skipped.operations=none snapshot.mode=initial_only",
        "snapshot.mode=custom",
        "snapshot.select.statement.overrides=s.t",
        "unavailable.value.placeholder=hex:abc",
        "column.mask.with.many.chars=s.t.v",
        "column.mask.hash.CRC.with.salt.x=s.t.v",
        "signal.enabled.channels=source,jmx",
        "notification.sink.topic.name= notification.enabled.channels=sink",
    ] {
        let (key, _) = entries.split_once('=').unwrap();
        assert_eq!(try_settings(entries).unwrap_err().key, key);
    }
}

#[test]
fn debezium1_key_is_an_error_only_if_it_cannot_be_ignored() {
    for (entries, is_error) in [
        ("database.server.name=db", false),
        ("database.server.name=db topic.prefix=", true),
        ("table.whitelist=a", true),
        ("table.whitelist=a table.include.list=a", false),
        ("table.blacklist=a table.include.list=b", true),
        ("column.blacklist=a", true),
        ("transaction.topic=t", false),
    ] {
        let (key, _) = entries.split_once('=').unwrap();
        let mut expected = vec![format!("warning {key}")];
        expected.extend(is_error.then(|| format!("error {key}")));
        assert_eq!(warnings(entries), expected, "{entries}");
    }
}

#[test]
fn topic_names_are_valid_in_kafka() {
    let naming = settings("").naming;
    assert_eq!(naming.topic(&id("my shop.Größe-1$")), "db.my_shop.Gr__e-1_");
    assert_eq!(naming.topic(&id(&format!("s.{}", "x".repeat(300)))).len(), 249);
}

#[test]
fn topic_delimiter_applies_to_every_topic() {
    let naming = settings("topic.delimiter=_ topic.transaction=tx topic.heartbeat.prefix=beat").naming;
    assert_eq!(naming.topic(&id("s.t")), "db_s_t");
    assert_eq!(&*naming.transaction_topic, "db_tx");
    assert_eq!(&*naming.heartbeat_topic, "beat_db");
}

#[test]
fn signal_table_is_used_only_if_the_source_channel_is_enabled() {
    for (channel, listens) in [("source", true), ("file", false)] {
        let entries = format!(r#"signal.data.collection="sys".t signal.enabled.channels={channel}"#);
        let signals = settings(&entries).signals;
        assert_eq!(signals.listens_to(&id("sys.t")), listens);
        assert!(signals.is_table(&id("sys.t")) && !signals.is_table(&id("sys.u")));
        assert!(signals.has_table_in("sys") && !signals.has_table_in("s"));
    }
}

#[test]
fn table_count_guardrail_fails_above_the_limit_only_if_action_is_fail() {
    let strict = settings("guardrail.collections.max=2 guardrail.collections.limit.action=fail");
    assert!(strict.check_table_count(2).is_ok() && strict.check_table_count(3).is_err());
    assert!(
        settings("guardrail.collections.max=2")
            .check_table_count(3)
            .is_ok()
    );
}

#[test]
fn binary_mode_selects_the_encoding() {
    for (mode, text) in [("base64", "+/8="), ("base64-url-safe", "-_8="), ("hex", "fbff")] {
        let binary = settings(&format!("binary.handling.mode={mode}")).modes.binary;
        assert_eq!(binary.encode(Bytes::from_static(b"\xfb\xff")), Value::from(text));
    }
}

#[test]
fn time_precision_mode_selects_the_timestamp_unit() {
    for (mode, digits, name, value) in [
        ("adaptive", 3, "time.Timestamp", Value::Int64(86_400_001)),
        ("adaptive", 4, "MicroTimestamp", Value::Int64(86_400_001_500)),
        (
            "nanoseconds",
            0,
            "NanoTimestamp",
            Value::Int64(86_400_001_500_000),
        ),
        ("connect", 6, "data.Timestamp", Value::Instant(86_400_001)),
        ("isostring", 6, "IsoTimestamp", "1970-01-02T00:00:00.0015Z".into()),
    ] {
        let modes = settings(&format!("time.precision.mode={mode}")).modes;
        let unit = Unit::new(modes.time, digits);
        let schema = unit.timestamp_schema().build().unwrap();
        assert!(schema.name().unwrap().ends_with(name), "{mode}");
        assert_eq!(unit.timestamp(1, 1500), Some(value));
    }
}
