//! Tests how requested snapshots are limited, refused and canceled.

use serde_json::{Value as Json, json};
use towpath_connect::OffsetMap;

use crate::requests::{
    SIGNAL_TABLE, TABLE, finish, notifications, of_t, read_ids, signal, start, with_backfill,
};
use crate::support::{Database, connector, lines, offset_after};

const SIGNALS_AND_NOTIFICATIONS: [(&str, &str); 3] = [
    ("signal.data.collection", "public.signals"),
    ("notification.enabled.channels", "sink"),
    ("notification.sink.topic.name", "notes"),
];

#[tokio::test]
async fn large_rows_make_chunks_smaller() {
    let large = "ALTER TABLE t ADD large text, ADD part int; UPDATE t SET large = repeat('x', 1 << 20), part = id / 3";
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}; {large}")).await;
    database.set(&SIGNALS_AND_NOTIFICATIONS);
    let mut task = start(&mut database, &[("incremental.snapshot.chunk.size", "1024")]).await;
    // The key is unique, shared by three rows, and shared by all rows.
    for (key, count, status) in [
        ("id", 20, "SUCCEEDED 20"),
        ("part", 20, "SUCCEEDED 20"),
        ("v", 0, "SQL_EXCEPTION 0"),
    ] {
        let data = json!({"data-collections": ["public.t"], "surrogate-key": key});
        signal(&mut database, "execute-snapshot", data).await;
        let records = finish(&mut database, &mut task).await;
        let (mut ids, notes) = (read_ids(&records), notifications(&records));
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(1..=count), "{key}");
        assert!(
            notes.contains(&format!("TABLE_SCAN_COMPLETED {status}")),
            "{notes:?}"
        );
        let chunks = notes.iter().filter(|note| *note == "IN_PROGRESS").count();
        assert_eq!(chunks > 1, count > 0, "{notes:?}");
    }
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn a_blocking_snapshot_that_keeps_failing_gives_way_to_the_stream() {
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}")).await;
    let mut task = start(&mut database, &SIGNALS_AND_NOTIFICATIONS[..1]).await;
    // A canceled statement is a transient error.
    let filter = "SELECT * FROM t WHERE pg_cancel_backend(pg_backend_pid()) AND pg_sleep(60) IS NULL";
    let conditions = json!([{"data-collection": "public.t", "filter": filter}]);
    let data =
        json!({"type": "blocking", "data-collections": ["public.t"], "additional-conditions": conditions});
    signal(&mut database, "execute-snapshot", data).await;
    database.sql("INSERT INTO t VALUES (21, 0)").await;
    let mut records = task.take(2).await;
    records.extend(finish(&mut database, &mut task).await);
    assert_eq!(lines(&of_t(&records)), [r#"t c {"id":21,"v":0}"#]);
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn the_offset_has_only_names_that_debezium_can_parse() {
    let odd = r#"CREATE TABLE "a ""b"".c" (id int PRIMARY KEY); INSERT INTO "a ""b"".c" VALUES (21)"#;
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}; {odd}")).await;
    database.set(&SIGNALS_AND_NOTIFICATIONS[..1]);
    let mut task = start(&mut database, &[("max.batch.size", "4")]).await;
    let data = json!({"data-collections": ["public.t", ".*nothing", "public.a.*"]});
    signal(&mut database, "execute-snapshot", data).await;
    let mut records = task.take(2).await;
    task.stop().await;
    let offset = offset_after(&records);
    let stored = json!(offset)["incremental_snapshot_collections"].take();
    let stored: Vec<Json> = serde_json::from_str(stored.as_str().unwrap()).unwrap();
    let names: Vec<_> = stored
        .iter()
        .map(|table| table["incremental_snapshot_collections_id"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["public.t", r#""public"."a ""b"".c""#]);
    let mut task = database.start(offset).await;
    records.extend(finish(&mut database, &mut task).await);
    assert_eq!(read_ids(&records), Vec::from_iter(1..=21));
    task.stop().await;
    database.drop_slot().await;
}
