//! Tests for the reader of `kcctl verify`, with change events and with plain records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use towpath_connect::error::Chain;
use towpath_connect::verify::{TargetChange, TargetReader, TargetRow};
use towpath_connect::{ConfigMap, Schema, SchemaBuilder, Struct, Type, Value};

use super::{
    RELOAD, Table, UNCHANGED, apply, config, create_index, decimal, documents, integer, log, number, text,
};
use crate::harness::{AIVEN, Search, Sink, connector, numbered, object, on_both_engines, record};

on_both_engines![
    reader_maps_an_event_to_its_stored_document_exactly,
    reader_maps_deletes_and_placeholders_without_creating_the_index,
    reader_maps_plain_records_as_the_task_does,
    reader_ignores_how_mysql_spells_json_and_timestamps,
    reader_scans_each_document_once_while_more_are_added,
    reader_reports_a_closed_index_as_an_error,
    reader_refuses_an_index_that_alters_documents,
    repair_overwrites_documents_that_were_edited_by_hand,
    reader_rejects_an_outdated_index_until_it_is_empty_or_backfilled,
    destination_is_the_same_at_another_address,
];

type Rows = BTreeMap<String, Vec<(String, Option<Value>)>>;

async fn reader(config: &ConfigMap) -> Box<dyn TargetReader> {
    connector(AIVEN).target_reader(config).await.unwrap().unwrap()
}

fn by_id(rows: impl IntoIterator<Item = TargetRow>) -> Rows {
    let entry = |TargetRow { key, cells }: TargetRow| {
        let cells = cells.into_iter().map(|(name, cell)| (name.to_string(), cell));
        (key.concat(), cells.collect::<Vec<_>>())
    };
    rows.into_iter().map(entry).collect()
}

#[track_caller]
fn written(change: &TargetChange) -> TargetRow {
    let TargetChange::Write(_, row) = change else {
        panic!("{change:?} is not a write")
    };
    row.clone()
}

async fn scan(reader: &mut dyn TargetReader, index: &str) -> Vec<TargetRow> {
    let mut rows = Vec::new();
    loop {
        let page = reader.scan(index).await.unwrap();
        if page.is_empty() {
            return rows;
        }
        rows.extend(page);
    }
}

async fn reader_maps_an_event_to_its_stored_document_exactly(search: Search) {
    let mut columns = [
        ("a", Schema::optional(Type::Int64)),
        ("b", text()),
        ("price", decimal(20)),
        ("ratio", Schema::optional(Type::Float64)),
        ("note", text()),
    ];
    let price = number("1234567890.12345678901234567891");
    let (big, ratio) = (Value::Int64(i64::MAX), Value::Float64(0.1));
    let mut values = [big.clone(), "x/\"y".into(), price.clone(), ratio, Value::Null];
    let event = Table::new(&search, 2, &columns).event("r", &values);
    apply(&search, &[], &log(0, [event.clone()])).await;
    // Document IDs keep the order of the key columns that the index was created with.
    columns.swap(0, 1);
    values.swap(0, 1);
    let reordered = Table::new(&search, 2, &columns).event("r", &values);

    let mut reader = reader(&config(&search, &[])).await;
    let changes = reader.changes(&[event, reordered]).await.unwrap();
    let row = written(&changes[0]);
    let keys = [row.key.clone(), vec!["absent".to_owned()]];

    assert_eq!(written(&changes[1]).key, row.key);
    let cells: Vec<_> = row.cells.iter().map(|(_, cell)| cell.clone().unwrap()).collect();
    assert_eq!(cells, [big, "x/\"y".into(), price, number("0.1"), Value::Null]);
    let expected = by_id([row]);
    assert_eq!(by_id(reader.fetch(&search.index, &keys).await.unwrap()), expected);
    assert_eq!(by_id(scan(&mut *reader, &search.index).await), expected);
}

async fn reader_maps_deletes_and_placeholders_without_creating_the_index(search: Search) {
    let table = Table::with_value(&search, text());
    let misnamed = Table::new(&search, 1, &[("id", integer()), ("a..b", text())]);
    let events = [
        table.write(1, UNCHANGED.into()),
        table.delete(1),
        table.tombstone(1),
        table.truncation(),
        misnamed.write(1, Value::Null),
    ];

    let mut reader = reader(&config(&search, &[])).await;
    let changes = reader.changes(&events).await.unwrap();

    assert_eq!(written(&changes[0]).cells[1].1, None);
    for change in &changes[1..3] {
        assert!(
            matches!(change, TargetChange::Delete(_, key) if key.concat() == "1"),
            "{change:?}"
        );
    }
    assert!(matches!(&changes[3], TargetChange::Truncate(index) if **index == *search.index));
    assert!(matches!(&changes[4], TargetChange::Reject(reason) if reason.contains("a..b")));
    let found = reader.fetch(&search.index, &[vec!["1".to_owned()]]).await;
    assert!(found.unwrap().is_empty());
    assert!(scan(&mut *reader, &search.index).await.is_empty());
    assert_eq!(search.get(&format!("/{}", search.index)).await["status"], 404);
}

async fn reader_maps_plain_records_as_the_task_does(search: Search) {
    let config = search.config(&[
        ("index.write.method", "upsert"),
        ("unavailable.value.placeholder", UNCHANGED),
        ("behavior.on.null.values", "ignore"),
        ("routing.type", "key"),
    ]);
    let definition = json!({ "mappings": { "_routing": { "required": true } } });
    create_index(&search, definition).await;
    let row = |large: &str| object(&[("n", Value::Null), ("large", large.into())]);
    let records = [
        record(&search.index, 0, "k".into(), row("text")),
        record(&search.index, 1, "k".into(), row(UNCHANGED)),
        record(&search.index, 2, "k".into(), Value::Null),
        record(&search.index, 3, Value::Null, row("text")),
    ];
    let mut sink = Sink::of_class(AIVEN, &config).await;
    sink.put(&records[..2]).await.unwrap();
    sink.finish().await.unwrap();

    let mut reader = reader(&config).await;
    let changes = reader.changes(&records).await.unwrap();

    let stored = reader.fetch(&search.index, &[vec!["k".to_owned()]]).await;
    assert_eq!(by_id(stored.unwrap()), by_id([written(&changes[0])]));
    let unchanged = [("n".to_owned(), Some(Value::Null)), ("large".to_owned(), None)];
    assert_eq!(by_id([written(&changes[1])])["k"], unchanged);
    assert!(matches!(
        changes[2..],
        [TargetChange::Nothing, TargetChange::Reject(_)]
    ));
}

async fn reader_ignores_how_mysql_spells_json_and_timestamps(search: Search) {
    let named = |name: &str| SchemaBuilder::new(Type::String).name(name).build().unwrap();
    let schema = SchemaBuilder::new_struct()
        .field("doc", named("io.debezium.data.Json"))
        .field("at", named("io.debezium.time.ZonedTimestamp"));
    let (schema, config, index) = (schema.build().unwrap(), search.config(&[]), &search.index);
    let records = [
        [
            r#"{"a b":10000000.09999999962747097015380859375}"#,
            "2026-01-10T10:00:10.050Z",
        ],
        [r#"{"a b": 10000000.1}"#, "2026-01-10T10:00:10.05Z"],
        [r#"{"ab": 10000000.1}"#, "2026-01-10T10:00:10.05Z"],
    ]
    .map(|texts| {
        let row = Struct::of(Arc::clone(&schema), texts.map(Value::from).to_vec()).unwrap();
        let mut typed = record(index, 0, "k".into(), Value::Struct(row));
        typed.record.value_schema = Some(Arc::clone(&schema));
        typed
    });
    let mut sink = Sink::start(&config).await;
    sink.put(&records[..1]).await.unwrap();
    sink.finish().await.unwrap();

    let mut reader = reader(&config).await;
    let changes = reader.changes(&records[1..]).await.unwrap();

    let stored = by_id(reader.fetch(index, &[vec!["k".to_owned()]]).await.unwrap());
    assert_eq!(by_id(scan(&mut *reader, index).await), stored);
    assert_eq!(by_id([written(&changes[0])]), stored);
    assert_ne!(by_id([written(&changes[1])]), stored);
}

async fn reader_scans_each_document_once_while_more_are_added(search: Search) {
    let settings = json!({ "number_of_shards": 2, "refresh_interval": -1 });
    create_index(&search, json!({ "settings": settings })).await;
    let (config, index) = (search.config(&[]), &search.index);
    let mut sink = Sink::start(&config).await;
    sink.put(&numbered(index, 0..2100)).await.unwrap();
    sink.finish().await.unwrap();

    let mut reader = reader(&config).await;
    let mut rows = reader.scan(index).await.unwrap();
    assert_eq!(rows.len(), 1000);
    sink.put(&numbered(index, 2100..2110)).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 2110);
    rows.extend(scan(&mut *reader, index).await);

    assert_eq!((rows.len(), by_id(rows).len()), (2100, 2100));
}

async fn reader_reports_a_closed_index_as_an_error(search: Search) {
    create_index(&search, json!({})).await;
    let close = format!("/{}/_close?wait_for_active_shards=0", search.index);
    assert_eq!(search.request("POST", &close, None).await["acknowledged"], true);

    let mut reader = reader(&search.config(&[])).await;
    let fetched = reader.fetch(&search.index, &[vec!["k".to_owned()]]).await;
    let scanned = reader.scan(&search.index).await;

    for outcome in [fetched, scanned] {
        let error = Chain(&outcome.unwrap_err()).to_string();
        assert!(error.contains("closed"), "{error}");
    }
}

async fn reader_refuses_an_index_that_alters_documents(search: Search) {
    for (definition, reason) in [
        (
            json!({ "mappings": { "_source": { "enabled": false } } }),
            "`_source`",
        ),
        (
            json!({ "mappings": { "_source": { "excludes": ["n"] } } }),
            "`_source`",
        ),
        (
            json!({ "settings": { "default_pipeline": "enrich" } }),
            "ingest pipeline",
        ),
    ] {
        let search = Search::at(&search.url, &search.index);
        create_index(&search, definition).await;
        let mut reader = reader(&search.config(&[])).await;
        let error = reader.changes(&numbered(&search.index, 0..1)).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

async fn repair_overwrites_documents_that_were_edited_by_hand(search: Search) {
    let table = Table::with_value(&search, text());
    let read = |id| table.event("r", &[Value::Int32(id), "right".into()]);
    let events = log(0, [read(1), read(2), read(2), read(1), table.delete(3)]);
    let mut sink = Sink::start(&config(&search, &[])).await;
    sink.put(&events[..2]).await.unwrap();
    sink.finish().await.unwrap();
    let path = |id: i32| format!("/{}/_doc/{id}", search.index);
    for id in [1, 2, 3].repeat(5) {
        search
            .request("PUT", &path(id), Some(json!({ "v": "wrong" })))
            .await;
    }
    search.request("DELETE", &path(1), None).await;
    // Versions advance with time, and a repair comes later than this.
    tokio::time::sleep(Duration::from_millis(200)).await;

    sink.put(&events[2..]).await.unwrap();
    sink.finish().await.unwrap();

    let expected = json!({ "1": { "id": 1, "v": "right" }, "2": { "id": 2, "v": "right" } });
    assert_eq!((documents(&search).await, sink.reported()), (expected, vec![]));
}

#[tokio::test]
async fn reader_refuses_a_sink_that_keeps_no_document_by_key() {
    let search = Search::shared("reader_refuses_a_sink").await;
    let by_value = [
        ("routing.type", "value"),
        ("routing.type.record.value.path", "/n"),
    ];
    for (keys, reason) in [
        (&[("key.ignore", "true")][..], "`key.ignore`"),
        (
            &[("data.stream.enabled", "true"), ("key.ignore", "false")][..],
            "data streams",
        ),
        (&by_value[..], "`routing.type`"),
    ] {
        let outcome = connector(AIVEN).target_reader(&search.config(keys)).await;
        let error = outcome.err().unwrap().to_string();
        assert!(
            error.contains("cannot compare") && error.contains(reason),
            "{error}"
        );
    }
    let mut reader = reader(&search.config(&[("topic.key.ignore", search.index.as_str())])).await;
    let error = reader.changes(&numbered(&search.index, 0..1)).await.unwrap_err();
    assert!(error.to_string().contains("`topic.key.ignore`"), "{error}");
}

async fn reader_rejects_an_outdated_index_until_it_is_empty_or_backfilled(search: Search) {
    let old = Table::with_value(&search, integer());
    let retyped = Table::with_value(&search, text());
    let renamed = Table::new(&search, 1, &[("code", integer()), ("v", text())]);
    let change = async |table: &Table| {
        let mut reader = reader(&config(&search, &[RELOAD])).await;
        reader
            .changes(&[table.write(1, "a".into())])
            .await
            .unwrap()
            .remove(0)
    };
    apply(&search, &[RELOAD], &[old.write(1, Value::Null)]).await;
    for table in [&retyped, &renamed] {
        let change = change(table).await;
        assert!(
            matches!(&change, TargetChange::Reject(reason) if reason.contains("backfill the table")),
            "{change:?}"
        );
    }

    apply(&search, &[RELOAD], &[retyped.write(1, "a".into())]).await;
    let stored = scan(&mut *reader(&config(&search, &[RELOAD])).await, &search.index).await;
    assert_eq!(by_id([written(&change(&retyped).await)]), by_id(stored));

    apply(&search, &[RELOAD], &[retyped.delete(1)]).await;
    assert_eq!(written(&change(&renamed).await).key, ["1"]);
}

async fn destination_is_the_same_at_another_address(search: Search) {
    let probe = (towpath_elasticsearch::plugins()[0].config_def)()
        .claim_probe()
        .unwrap();
    let alias = search.url.replace("127.0.0.1", "localhost");
    let own = probe(search.config(&[])).await.remove(0);
    assert_eq!(
        probe(search.config(&[("connection.url", alias.as_str())])).await,
        [own]
    );
}
