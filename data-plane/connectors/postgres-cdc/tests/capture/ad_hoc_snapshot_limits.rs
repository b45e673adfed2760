//! Tests how requested snapshots are limited, refused and canceled.

use serde_json::{Value as Json, json};
use towpath_connect::{ErrorKind, OffsetMap, SourceRecord};

use crate::ad_hoc_snapshots::{
    SIGNAL_TABLE, TABLE, finish, notifications, of_t, read_ids, signal, start, with_backfill,
};
use crate::support::{DEADLINE, Database, connect, connector, lines, offset_after, printed_sql};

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
async fn incremental_snapshot_starts_while_sessions_contend_for_a_row() {
    const LOCK_ROW: &str = "BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE";
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}")).await;
    let mut task = start(&mut database, &SIGNALS_AND_NOTIFICATIONS[..1]).await;
    let (mut holder, mut waiter) = (connect(&database.config).await, connect(&database.config).await);
    holder.query(LOCK_ROW).await.unwrap();
    waiter.start_query(LOCK_ROW).await.unwrap();
    let queued = "SELECT 1 FROM pg_locks WHERE relation = 't'::regclass AND locktype = 'tuple' \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    let contention = async { while database.sql(queued).await.is_empty() {} };
    tokio::time::timeout(DEADLINE, contention).await.unwrap();
    let data = json!({"data-collections": ["public.t"]});
    signal(&mut database, "execute-snapshot", data).await;
    let records = finish(&mut database, &mut task).await;
    assert_eq!(read_ids(&records), Vec::from_iter(1..=20));
    drop((holder, waiter));
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn failing_blocking_snapshot_is_aborted_and_streaming_resumes() {
    let locked =
        "CREATE FUNCTION locked() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE lock_not_available; END'";
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}; {locked}")).await;
    let mut task = start(&mut database, &SIGNALS_AND_NOTIFICATIONS).await;
    let conditions = json!([{"data-collection": "public.t", "filter": "SELECT * FROM t WHERE locked()"}]);
    let data =
        json!({"type": "blocking", "data-collections": ["public.t"], "additional-conditions": conditions});
    signal(&mut database, "execute-snapshot", data).await;
    let (mut records, error) = task.until_error().await;
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    database.sql("INSERT INTO t VALUES (21, 0)").await;
    let count = |records: &[SourceRecord], kind: &str| {
        notifications(records).iter().filter(|note| *note == kind).count()
    };
    while of_t(&records).is_empty() && count(&records, "STARTED") <= 3 {
        records.extend(task.take(1).await);
    }
    assert_eq!((count(&records, "STARTED"), count(&records, "ABORTED")), (3, 1));
    assert_eq!(lines(&of_t(&records)), [r#"t c {"id":21,"v":0}"#]);
    let snapshot = task.metrics().mbeans().remove(1).attributes;
    for (name, value) in [
        ("SnapshotAborted", 1.0),
        ("SnapshotCompleted", 0.0),
        ("SnapshotRunning", 0.0),
    ] {
        assert!(snapshot.contains(&(name, None, value)), "{snapshot:?}");
    }
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn offset_omits_debezium_fields_for_table_names_debezium_cannot_parse() {
    let spaced = r#"CREATE TABLE "a b" (LIKE t INCLUDING ALL); INSERT INTO "a b" SELECT * FROM t"#;
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}; {spaced}")).await;
    database.set(&SIGNALS_AND_NOTIFICATIONS[..1]);
    let mut task = start(&mut database, &[("max.batch.size", "4")]).await;
    for (table, is_shared) in [("public.t", true), ("public.a b", false)] {
        signal(
            &mut database,
            "execute-snapshot",
            json!({"data-collections": [table, ".*nothing"]}),
        )
        .await;
        let mut records = task.take(2).await;
        task.stop().await;
        let offset = offset_after(&records);
        let stored = json!(offset);
        assert!(!stored.to_string().contains("nothing"), "{stored}");
        for field in ["collections", "primary_key", "maximum_key"] {
            assert_eq!(
                stored.get(format!("incremental_snapshot_{field}")).is_some(),
                is_shared,
                "{stored}"
            );
        }
        task = database.start(offset).await;
        records.extend(finish(&mut database, &mut task).await);
        assert_eq!(read_ids(&records), Vec::from_iter(1..=20));
    }
    task.stop().await;
    database.drop_slot().await;
}

/// Returns the reason why the connector refuses the offset, or nothing if it accepts it.
async fn refusal(database: &Database, offset: &OffsetMap) -> String {
    let change = [(Some(OffsetMap::new().with("server", "db")), Some(offset.clone()))];
    let outcome = connector().alter_offsets(&database.config, &change).await;
    outcome
        .err()
        .map(|error| error.message().to_owned())
        .unwrap_or_default()
}

fn with_signals(offset: &OffsetMap, signals: &[(&str, &[&str])]) -> OffsetMap {
    let signals = signals
        .iter()
        .map(|(kind, tables)| json!({"id": "b", "type": kind, "data": {"tables": tables}}));
    offset
        .clone()
        .with("towpath_signals", signals.collect::<Json>().to_string().as_str())
}

#[tokio::test]
async fn a_backfill_of_a_table_that_is_not_published_is_refused() {
    let mut database = Database::create(&format!(
        "{TABLE}; CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY); \
         CREATE TABLE root (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE leaf PARTITION OF root DEFAULT; \
         CREATE PUBLICATION dbz_publication FOR TABLE root"
    ))
    .await;
    let offset = OffsetMap::new().with("lsn", 1_i64);
    for (mode, table, fix) in [
        ("disabled", "public.t", Some(r#"ADD TABLE ONLY "public"."t";"#)),
        ("disabled", "public.root", None),
        ("disabled", "public.leaf", None),
        ("filtered", "public.t", None),
        ("filtered", "public.unlogged", Some("SET LOGGED")),
    ] {
        database.set(&[("publication.autocreate.mode", mode)]);
        let reason = refusal(&database, &with_signals(&offset, &[("backfill", &[table])])).await;
        assert!(
            fix.map_or(reason.is_empty(), |fix| reason.contains(fix)),
            "{mode}, {table}: {reason}"
        );
    }
    database
        .sql("CREATE TABLE indexed (id int NOT NULL UNIQUE)")
        .await;
    for (mode, table) in [("disabled", "public.indexed"), ("filtered", "public.unlogged")] {
        database.set(&[("publication.autocreate.mode", mode)]);
        let request = with_signals(&offset, &[("backfill", &[table])]);
        let reason = refusal(&database, &request).await;
        database.sql(printed_sql(&reason)[0]).await;
        assert_eq!(refusal(&database, &request).await, "");
        database.sql(&format!("UPDATE {table} SET id = 1")).await;
    }
}

#[tokio::test]
async fn a_backfill_or_a_blocking_snapshot_can_be_canceled() {
    let other = "CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (21)";
    let mut database = Database::create(&format!("{TABLE}; {other}")).await;
    let task = start(&mut database, &[("max.batch.size", "4")]).await;
    let idle = task.offset.clone().unwrap();
    let offset = with_backfill(task, json!({"tables": ["public.t", "public.u"]})).await;
    let mut task = database.start(Some(offset)).await;
    let running = offset_after(&task.take(4).await).unwrap();
    task.stop().await;
    for (offset, tables) in [(&idle, &[][..]), (&running, &["public.typo"][..])] {
        let reason = refusal(&database, &with_signals(offset, &[("cancel-backfill", tables)])).await;
        assert!(reason.contains("no unfinished backfill"), "{reason}");
    }
    let blocking = json!([{"tables": ["public.t", "public.u"], "statements": {}, "progress": null}]);
    let blocking = idle
        .clone()
        .with("towpath_blocking_snapshots", blocking.to_string().as_str());
    // A request for a table that has since been dropped must not prevent its own cancellation.
    let dropped = with_signals(&idle, &[("backfill", &["public.gone"]), ("cancel-backfill", &[])]);
    for (offset, expected) in [
        (
            with_signals(&running, &[("cancel-backfill", &["public.t"])]),
            &[21][..],
        ),
        (with_signals(&running, &[("cancel-backfill", &[])]), &[]),
        (
            with_signals(&blocking, &[("cancel-backfill", &["public.t"])]),
            &[21],
        ),
        (with_signals(&blocking, &[("cancel-backfill", &[])]), &[]),
        (dropped, &[]),
    ] {
        assert_eq!(refusal(&database, &offset).await, "");
        let mut task = database.start(Some(offset)).await;
        assert_eq!(read_ids(&finish(&mut database, &mut task).await), expected);
        task.stop().await;
    }
    database.drop_slot().await;
}

#[tokio::test]
async fn snapshot_reads_all_rows_when_duplicate_keys_exceed_the_chunk_size() {
    let keyless = "CREATE TABLE keyless AS SELECT n::int8 AS id, n / 6 AS part FROM generate_series(1, 12) n";
    let mut database = Database::create(&format!("{SIGNAL_TABLE}; {keyless}")).await;
    let mut task = start(&mut database, &SIGNALS_AND_NOTIFICATIONS[..1]).await;
    let data = json!({"data-collections": ["public.keyless"], "surrogate-key": "part"});
    signal(&mut database, "execute-snapshot", data).await;
    let mut ids = read_ids(&finish(&mut database, &mut task).await);
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(1..=12));
    task.stop().await;
    database.drop_slot().await;
}
