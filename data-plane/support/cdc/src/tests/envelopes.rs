//! Tests change events, their counts, transaction metadata and heartbeats.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::{Instant, advance};
use towpath_connect::{ConnectorError, OffsetMap, Value};
use towpath_testkit::cdc::{lines, to_json};

use super::{Fixture, offset};
use crate::Change;
use crate::requests::Requests;

#[test]
fn envelope_schema_has_debeziums_names_and_field_order() {
    let mut fixture = Fixture::new("");
    let record = fixture.emit(fixture.update(1, "b")).remove(0).record;
    assert_eq!(record.key_schema.unwrap().name(), Some("db.s.t.Key"));

    let schema = record.value_schema.unwrap();
    assert_eq!(schema.name(), Some("db.s.t.Envelope"));
    assert_eq!(schema.version(), Some(2));
    let names = schema
        .fields()
        .iter()
        .map(|field| &*field.name)
        .collect::<Vec<_>>()
        .join(" ");
    assert_eq!(names, "before after source transaction op ts_ms ts_us ts_ns");
    for (field, name) in [
        ("before", "db.s.t.Value"),
        ("source", "io.debezium.connector.postgresql.Source"),
        ("transaction", "event.block"),
    ] {
        assert_eq!(schema.field(field).unwrap().schema.name(), Some(name));
    }
}

#[test]
fn before_and_after_fields_depend_on_the_operation() {
    let mut fixture = Fixture::new("skipped.operations=none");
    let a = json!({"id": 1, "v": "a"});
    let b = json!({"id": 1, "v": "b"});
    let before = None;
    let after = fixture.row(1, "b");

    for (change, expected) in [
        (Change::Read(fixture.row(1, "a")), json!(["r", null, a])),
        (Change::Create(fixture.row(1, "a")), json!(["c", null, a])),
        (fixture.update(1, "b"), json!(["u", a, b])),
        (Change::Update { before, after }, json!(["u", null, b])),
        (Change::Delete(fixture.row(1, "a")), json!(["d", a, null])),
        (Change::Truncate, json!(["t", null, null])),
    ] {
        let record = fixture.emit(change).remove(0).record;
        let value = to_json(&record.value);
        assert_eq!(json!([value["op"], value["before"], value["after"]]), expected);
        assert_eq!(record.key_schema.is_none(), value["op"] == "t");
        assert_eq!(value["transaction"], Json::Null);
    }
}

#[test]
fn source_block_has_the_release_and_the_time_in_three_units() {
    let mut fixture = Fixture::new("debezium.version=3.1.2.Final");
    let value = to_json(&fixture.emit(fixture.update(1, "b"))[0].record.value);
    let expected = json!({
        "version": "3.1.2.Final", "connector": "postgresql", "name": "db", "ts_ms": 1234, "snapshot": null,
        "db": "shop", "sequence": null, "ts_us": 1_234_567, "ts_ns": 1_234_567_000,
    });
    assert_eq!(value["source"].to_string(), expected.to_string());
    let marker = &fixture.source.schema().field("snapshot").unwrap().schema;
    assert_eq!(marker.default_value(), Some(&Value::from("false")));
}

#[test]
fn tombstone_follows_a_delete_unless_disabled() {
    let both = [r#"t d {"id":1}"#, r#"t tombstone {"id":1}"#];
    for (entries, count) in [("", 2), ("tombstones.on.delete=false", 1)] {
        let mut fixture = Fixture::new(entries);
        let records = fixture.emit(Change::Delete(fixture.row(1, "a")));
        assert_eq!(lines(&records), both[..count]);
    }
}

#[test]
fn key_change_emits_delete_and_create_with_new_and_old_key_headers() {
    let mut fixture = Fixture::new("");
    let records = fixture.emit(fixture.update(2, "a"));
    let expected = r#"t d {"id":1}; t tombstone {"id":1}; t c {"id":2,"v":"a"}"#;
    assert_eq!(lines(&records).join("; "), expected);
    for (index, name, id) in [(0, "__debezium.newkey", 2), (2, "__debezium.oldkey", 1)] {
        let header = records[index].record.headers.last_with_name(name).unwrap();
        assert_eq!(to_json(&header.value), json!({"id": id}));
    }
}

#[test]
fn context_headers_depend_on_the_release_and_their_setting() {
    for (entries, is_present) in [
        ("", true),
        ("debezium.version=3.1", false),
        ("extended.headers.enabled=false", false),
    ] {
        let mut fixture = Fixture::new(entries);
        let headers = fixture.emit(fixture.update(1, "b")).remove(0).record.headers;
        for (name, value) in [
            ("connectorLogicalName", "db"),
            ("taskId", "0"),
            ("connectorName", "postgresql"),
        ] {
            let header = headers.last_with_name(&format!("__debezium.context.{name}"));
            let found = header.map(|header| to_json(&header.value));
            assert_eq!(found, is_present.then(|| json!(value)), "{entries}");
        }
    }
}

#[test]
fn skipped_operations_give_no_record_and_count_as_filtered() {
    assert!(Fixture::new("").emit(Change::Truncate).is_empty());
    let mut fixture = Fixture::new("skipped.operations=c,d");
    assert!(fixture.emit(Change::Create(fixture.row(1, "a"))).is_empty());
    assert!(fixture.emit(Change::Delete(fixture.row(1, "a"))).is_empty());
    assert_eq!(fixture.emit(Change::Read(fixture.row(1, "a"))).len(), 1);
    assert_eq!(fixture.metric("streaming", "NumberOfEventsFiltered"), 2.0);
}

#[test]
fn update_of_only_excluded_columns_can_be_skipped() {
    for (entries, count) in [
        ("column.exclude.list=s.t.v", 1),
        ("skip.messages.without.change=true", 1),
        ("skip.messages.without.change=true column.exclude.list=s.t.v", 0),
    ] {
        let mut fixture = Fixture::new(entries);
        assert_eq!(fixture.emit(fixture.update(1, "b")).len(), count, "{entries}");
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_separate_snapshot_rows_from_changes() {
    let mut fixture = Fixture::new("");
    assert_eq!(fixture.metric("streaming", "MilliSecondsSinceLastEvent"), -1.0);
    for change in [Change::Read, Change::Create, Change::Create, Change::Delete] {
        fixture.emit(change(fixture.row(1, "a")));
    }
    advance(Duration::from_secs(2)).await;
    for (name, expected) in [
        ("TotalNumberOfEventsSeen", [1.0, 3.0]),
        ("TotalNumberOfCreateEventsSeen", [0.0, 2.0]),
        ("TotalNumberOfUpdateEventsSeen", [0.0, 0.0]),
        ("TotalNumberOfDeleteEventsSeen", [0.0, 1.0]),
        ("MilliSecondsSinceLastEvent", [2000.0, 2000.0]),
    ] {
        let found = ["snapshot", "streaming"].map(|context| fixture.metric(context, name));
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn failure_handling_mode_skips_only_data_errors() {
    for mode in ["fail", "warn", "skip", "ignore"] {
        let mut fixture = Fixture::new(&format!("event.processing.failure.handling.mode={mode}"));
        let emitter = &mut fixture.state.emitter;
        let skips = mode != "fail";
        let mut read =
            |error| emitter.emit_read(&fixture.layout, Err(error), Value::Null, &mut fixture.batch);
        assert!(read(ConnectorError::bug("bad")).is_err());
        assert_eq!(read(ConnectorError::data("bad")).ok(), skips.then_some(false));
        let change = emitter.skip_change(ConnectorError::data("bad"), "0/1");
        assert_eq!(change.is_ok(), skips);
        assert!(fixture.take().is_empty());
        for context in ["snapshot", "streaming"] {
            let count = fixture.metric(context, "NumberOfErroneousEvents");
            assert_eq!(count, f64::from(skips), "{mode}");
        }
    }
}

#[test]
fn transaction_has_begin_and_end_records_with_counts() {
    let fixture = Fixture::new("provide.transaction.metadata=true");
    let mut transactions = fixture.state.emitter.transactions.unwrap();
    transactions.set_label("7:100".to_owned());
    let begin = transactions.begin("7", 5).unwrap().unwrap();
    assert_eq!(&*begin.topic, "db.transaction");
    assert_eq!(to_json(&begin.key), json!({"id": "7:100"}));
    assert_eq!(to_json(&begin.value)["status"], "BEGIN");
    transactions.count(&"s.t".into()).unwrap();
    let expected = json!({
        "status": "END", "id": "7:100", "event_count": 1, "ts_ms": 6,
        "data_collections": [{"data_collection": "s.t", "event_count": 1}],
    });
    assert_eq!(to_json(&transactions.end(6).unwrap().unwrap().value), expected);
    assert!(transactions.end(7).unwrap().is_none());
}

#[test]
fn transaction_resumes_its_numbering_from_an_offset() {
    let mut fixture = Fixture::new("provide.transaction.metadata=true");
    let mut stored = json!({
        "transaction_id": "7",
        "transaction_data_collection_order_s.t": 2,
        "transaction_data_collection_order_s.u": 5,
    });
    Requests::restore(&mut fixture.state.emitter, Some(&offset(&stored))).unwrap();
    let transactions = fixture.state.emitter.transactions.as_mut().unwrap();
    transactions.set_label("7:100".to_owned());
    assert!(transactions.begin("7", 0).unwrap().is_none());
    let value = to_json(&fixture.emit(fixture.update(1, "b"))[0].record.value);
    let expected = json!({"id": "7:100", "total_order": 8, "data_collection_order": 3});
    assert_eq!(value["transaction"], expected);
    stored["transaction_data_collection_order_s.t"] = json!(3);
    stored["towpath_debezium_version"] = json!("3.7.1.Final");
    assert_eq!(json!(fixture.state.offset(OffsetMap::new())), stored);
}

#[tokio::test(start_paused = true)]
async fn heartbeat_is_sent_once_per_interval() {
    let mut fixture = Fixture::new("heartbeat.interval.ms=2000");
    let second = Duration::from_secs(1);
    let deadline = Instant::now() + second * 9;
    assert_eq!(Fixture::new("").state.wake_at(deadline), deadline);
    assert_eq!(fixture.state.wake_at(deadline), Instant::now() + second * 2);

    for is_due in [false, true, false, true] {
        advance(second).await;
        assert_eq!(fixture.state.beat_if_due(&mut fixture.batch).unwrap(), is_due);
    }

    let record = fixture.take().remove(1).record;
    assert_eq!(&*record.topic, "__debezium-heartbeat.db");
    assert_eq!(to_json(&record.key), json!({"serverName": "db"}));
    let schema = record.value_schema.unwrap();
    assert_eq!(schema.name(), Some("io.debezium.connector.common.Heartbeat"));
}
