//! Tests signals, the state of requested snapshots, and its form in an offset.

use serde_json::{Value as Json, json};
use towpath_connect::{ConnectorError, ErrorKind, OffsetMap, Result, Value};
use towpath_testkit::cdc::{offset_after, to_json};

use super::{Fixture, batch, offset, settings, table};
use crate::java_key::{self, JavaType};
use crate::requests::{ChunkBuffer, ChunkReader, ChunkRows, Cursor, Requests};
use crate::signals::Signal;
use crate::{Layout, Row};

const INTEGER: &[JavaType] = &[JavaType::Integer];

fn signal(kind: &str, data: &Json) -> Signal {
    serde_json::from_value(json!({"id": "1", "type": kind, "data": data})).unwrap()
}

fn serialized(key: &str) -> String {
    java_key::encode(INTEGER, &[key.to_owned()]).unwrap()
}

/// A capture that has carried out an `execute-snapshot` signal.
fn requested(data: &Json) -> Fixture {
    let mut fixture = Fixture::new(
        "notification.enabled.channels=sink notification.sink.topic.name=notes \
         event.processing.failure.handling.mode=skip debezium.version=3.6",
    );
    fixture.carry_out("execute-snapshot", data);
    fixture
}

/// A capture that has started to read `s.t`, whose greatest key is 9.
fn reading() -> Fixture {
    let mut fixture = requested(&json!({"data-collections": ["s.t", "s.u"]}));
    let cursor = &mut fixture.state.requests.cursor;
    cursor.bind("id", Some(INTEGER));
    cursor.maximum = Some(vec!["9".to_owned()]);
    fixture
}

impl Fixture {
    fn carry_out(&mut self, kind: &str, data: &Json) {
        let state = &mut self.state;
        let captured = ["s.t", "s.u", "x.a b"].map(str::to_owned);
        state.requests.receive(vec![signal(kind, data)]);
        state.requests.carry_out(&captured, "0/1", &mut state.notifier);
    }

    fn stored(&self) -> Json {
        json!(self.state.requests.store(&self.state.emitter, OffsetMap::new()))
    }

    fn restart(&mut self) {
        self.state.requests = Requests::from_offset(&offset(&self.stored())).unwrap();
    }

    /// The types of the notifications since the last call.
    fn notifications(&mut self) -> String {
        let values: Vec<_> = self
            .take()
            .iter()
            .map(|record| to_json(&record.record.value))
            .collect();
        values
            .iter()
            .filter_map(|value| value["type"].as_str())
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn emit_chunk(&mut self, ids: Vec<i32>, is_last: bool) -> bool {
        let rows = ids.into_iter();
        let position = OffsetMap::new().with("lsn", 1_i64);
        let state = &mut self.state;
        let mut chunk = ChunkRows { rows, is_last };
        let outcome = state.emit_chunk(&self.layout, &mut chunk, &Value::Null, position, &mut self.batch);
        outcome.unwrap()
    }
}

/// A row is its id. Those above 5 cannot be converted.
impl ChunkReader<i32> for Layout {
    fn layout(&self) -> &Layout {
        self
    }

    fn convert(&self, id: &i32) -> (Result<Row>, usize) {
        match id {
            ..=5 => (self.row(vec![Value::Int32(*id), Value::Null]), 4),
            _ => (Err(ConnectorError::data("bad")), 4),
        }
    }

    fn advance(&self, cursor: &mut Cursor, id: &i32, _ends_chunk: bool) {
        cursor.advance(vec![id.to_string()], Some(INTEGER));
    }
}

#[test]
fn signal_selects_each_table_once_by_name_or_expression() {
    let fixture = requested(&json!({"data-collections": ["s.u", "\"x\".\"a b\"", "S\\..*"]}));
    assert_eq!(fixture.state.requests.names(), ["s.u", "x.a b", "s.t"]);
}

#[test]
fn signal_condition_applies_only_to_its_table() {
    let conditions = json!([{"data-collection": "s.u", "filter": "id > 1"}]);
    let fixture = requested(&json!({"data-collections": ["s.*"], "additional-conditions": conditions}));
    let queue = fixture.state.requests.queue;
    let found: Vec<_> = queue.iter().map(|table| table.condition.as_deref()).collect();
    assert_eq!(found, [None, Some("id > 1")]);
}

#[test]
fn invalid_signal_is_skipped() {
    for data in [
        json!(null),
        json!("text"),
        json!({"data-collections": []}),
        json!({"data-collections": ["s.t"], "type": "other"}),
    ] {
        let mut fixture = requested(&data);
        fixture.carry_out("unknown", &data);
        assert!(!fixture.state.requests.has_work(), "{data}");
        assert_eq!(fixture.stored(), json!({}));
    }
}

#[test]
fn signal_table_row_is_a_signal_unless_it_is_a_watermark() {
    let mut table = table();
    table.columns = vec![table.columns[1].clone(); 3];
    for (column, name) in table.columns.iter_mut().zip(["id", "type", "data"]) {
        column.name = name.to_owned();
    }
    let layout = Fixture::with_table("", &table).layout;
    let read = |kind: &str| {
        let row = layout.row(vec!["1".into(), kind.into(), r#"{"message": "hi"}"#.into()]);
        json!(Signal::from_row(&row.unwrap()))
    };
    assert_eq!(
        read("log"),
        json!({"id": "1", "type": "log", "data": {"message": "hi"}})
    );
    assert_eq!(read("snapshot-window-open"), Json::Null);
}

#[tokio::test]
async fn signal_file_is_emptied_only_if_it_has_a_signal() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut signals = settings("").signals;
    signals.file = Some(file.path().to_owned());
    for (text, count, left) in [("x", 0, "x"), ("x\n{\"id\": \"1\", \"type\": \"log\"}", 1, "")] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(signals.take_from_file().await.len(), count);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), left);
    }
}

#[test]
fn pending_backfill_survives_a_restart_until_it_is_canceled() {
    let mut fixture = Fixture::new("");
    for (kind, expected) in [
        ("backfill", Some(1)),
        ("cancel-backfill", Some(0)),
        ("cancel-backfill", None),
    ] {
        let signal = signal(kind, &json!({"tables": ["s.t"]}));
        fixture.state.requests.receive(vec![signal]);
        fixture.restart();
        let pending = fixture.state.requests.pending_backfills();
        assert_eq!(pending.ok().map(|tables| tables.len()), expected);
    }
}

#[test]
fn pause_survives_a_restart() {
    let mut fixture = reading();
    for (kind, has_work) in [("pause-snapshot", false), ("resume-snapshot", true)] {
        fixture.carry_out(kind, &Json::Null);
        fixture.restart();
        assert_eq!(fixture.state.requests.has_work(), has_work);
    }
    assert_eq!(fixture.notifications(), "STARTED PAUSED RESUMED");
}

#[test]
fn stop_signal_resets_the_cursor_only_if_it_stops_the_current_table() {
    for (stopped, left) in [(json!(["s.u"]), "s.t"), (json!(["s.t"]), "s.u"), (json!([]), "")] {
        let mut fixture = reading();
        fixture.emit_chunk(vec![1], false);
        fixture.carry_out("stop-snapshot", &json!({"data-collections": stopped}));
        assert_eq!(fixture.state.requests.names().concat(), left);
        assert_eq!(fixture.state.requests.cursor.after.is_some(), left == "s.t");
        assert_eq!(fixture.notifications(), "STARTED IN_PROGRESS ABORTED");
    }
}

#[test]
fn chunk_offset_covers_only_the_rows_that_fit_into_the_batch() {
    let mut fixture = reading();
    fixture.batch = batch(2);
    assert!(!fixture.emit_chunk(vec![1, 2, 3], true));
    let records = fixture.take();
    assert_eq!(records[0].source_offset, None);
    let stored = json!(offset_after(&records));
    assert_eq!(stored["lsn"], 1);
    assert_eq!(stored["incremental_snapshot_primary_key"], serialized("2"));
    assert_eq!(stored["incremental_snapshot_maximum_key"], serialized("9"));
    assert_eq!(stored["incremental_snapshot_correlation_id"], "1");
    let cursor = r#"{"signature":"id","after":["2"],"maximum":["9"],"rows":2}"#;
    assert_eq!(stored["towpath_incremental_cursor"], cursor);
}

#[test]
fn skipped_rows_are_counted_across_restarts() {
    let mut fixture = reading();
    for ids in [vec![4], vec![5, 6], vec![7]] {
        assert!(fixture.emit_chunk(ids, false));
        fixture.restart();
    }
    let cursor = r#"{"signature":"id","after":["7"],"maximum":["9"],"rows":4,"skipped_rows":2}"#;
    assert_eq!(fixture.stored()["towpath_incremental_cursor"], cursor);
    fixture.take();
    assert_eq!(fixture.metric("snapshot", "NumberOfErroneousEvents"), 2.0);
}

#[test]
fn last_chunk_finishes_its_table_even_if_it_is_empty() {
    let mut fixture = reading();
    fixture.emit_chunk(vec![1], true);
    assert_eq!(
        fixture.notifications(),
        "STARTED IN_PROGRESS TABLE_SCAN_COMPLETED"
    );
    assert_eq!(fixture.state.requests.cursor.after, None);
    fixture.emit_chunk(Vec::new(), true);
    assert_eq!(fixture.notifications(), "TABLE_SCAN_COMPLETED COMPLETED");
    assert_eq!(fixture.stored(), json!({}));
}

#[test]
fn chunk_buffer_is_limited_to_16_mib() {
    let mut buffer = ChunkBuffer::default();
    for count in 1..=17 {
        buffer.push(1 << 20, ());
        assert_eq!(buffer.is_cut, count == 17);
    }
    assert_eq!(buffer.rows.len(), 16);
    assert!((1..16).contains(&buffer.next_size(1024)));
}

#[test]
fn cursor_is_discarded_if_the_key_has_changed() {
    let mut fixture = reading();
    fixture.emit_chunk(vec![1], false);
    fixture.restart();
    let cursor = &mut fixture.state.requests.cursor;
    assert!(!cursor.bind("id", Some(INTEGER)) && cursor.after.is_some());
    assert!(cursor.bind("other", Some(INTEGER)) && cursor.after.is_none());
}

#[test]
fn debezium_offset_is_resumed_only_if_its_key_matches_the_key_types() {
    let stored = offset(&json!({
        "incremental_snapshot_collections": r#"[{"incremental_snapshot_collections_id": "s.t"}]"#,
        "incremental_snapshot_primary_key": serialized("2"),
        "incremental_snapshot_maximum_key": serialized("9"),
    }));
    for (types, fits) in [
        (Some(INTEGER), true),
        (Some(&[JavaType::Integer; 2][..]), false),
        (None, false),
    ] {
        let mut cursor = Requests::from_offset(&stored).unwrap().cursor;
        assert_eq!(cursor.bind("id", types), !fits);
        assert_eq!(cursor.after, fits.then(|| vec!["2".to_owned()]));
    }
}

#[test]
fn table_names_that_debezium_cannot_parse_are_omitted_from_its_offset_field() {
    let mut fixture = requested(&json!({"data-collections": ["x.a b", "nothing.*"]}));
    assert_eq!(fixture.stored().get("incremental_snapshot_collections"), None);
    fixture.restart();
    assert_eq!(fixture.state.requests.names(), ["x.a b"]);
}

#[test]
fn malformed_offset_error_names_the_field() {
    for key in [
        "incremental_snapshot_collections",
        "towpath_incremental_cursor",
        "towpath_blocking_snapshots",
        "towpath_signals",
    ] {
        let error = Requests::from_offset(&OffsetMap::new().with(key, "[")).unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.message().contains(key));
    }
}

#[test]
fn blocking_snapshot_is_abandoned_after_three_attempts_across_restarts() {
    let mut fixture = requested(&json!({"data-collections": ["s.t"], "type": "BLOCKING"}));
    for is_retried in [true, true, false] {
        let outcome = fixture.state.end_blocking(Err(ConnectorError::retriable("lost")));
        fixture.restart();
        assert_eq!(outcome.is_err(), is_retried);
        assert_eq!(fixture.state.requests.has_work(), is_retried);
    }
    assert_eq!(fixture.notifications(), "ABORTED");
    assert_eq!(fixture.metric("snapshot", "SnapshotAborted"), 1.0);
}
