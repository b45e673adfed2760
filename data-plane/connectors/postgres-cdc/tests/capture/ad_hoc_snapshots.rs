//! Tests snapshots on request, signals, notifications and the reselection of columns.

use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::{ErrorKind, OffsetMap, SourceRecord, Value};
use towpath_postgres_wire::Connection;
use towpath_testkit::{Service, Services};

use crate::support::{DEADLINE, Database, Task, connect, connector, lines, offset_after, to_json};

pub(crate) const TABLE: &str =
    "CREATE TABLE t (id bigint PRIMARY KEY, v int); INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) n";
pub(crate) const SIGNAL_TABLE: &str =
    "CREATE TABLE signals (id text PRIMARY KEY, type text NOT NULL, data text)";
/// Java's serialization of an array with one `Long`, without the number.
const JAVA_LONG: &str = "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c0200007870000000017372000e\
    6a6176612e6c616e672e4c6f6e673b8be490cc8f23df0200014a000576616c7565787200106a6176612e6c616e672e4e756d62657286ac951d0b94\
    e08b0200007870";

/// Starts a task that has not read the existing rows.
pub(crate) async fn start(database: &mut Database, settings: &[(&str, &str)]) -> Task {
    database.set(&[
        ("snapshot.mode", "no_data"),
        ("incremental.snapshot.chunk.size", "4"),
    ]);
    database.set(settings);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    task
}

/// Stops the task, and returns its offset with the request that `kcctl backfill` adds.
pub(crate) async fn with_backfill(task: Task, data: Json) -> OffsetMap {
    let offset = task.offset.clone().unwrap();
    task.stop().await;
    let signals = json!([{"id": "b", "type": "backfill", "data": data}]);
    offset.with("towpath_signals", signals.to_string().as_str())
}

pub(crate) async fn signal(database: &mut Database, kind: &str, data: Json) {
    let sql = format!("INSERT INTO signals SELECT 's' || count(*), '{kind}', $j${data}$j$ FROM signals");
    database.sql(&sql).await;
}

/// Returns the records up to the end of all requests that have been made.
pub(crate) async fn finish(database: &mut Database, task: &mut Task) -> Vec<SourceRecord> {
    let (mut records, deadline) = (database.catch_up(task).await, Instant::now() + DEADLINE);
    let is_request = |key: &str| {
        ["incremental_", "blocking_", "signals"]
            .iter()
            .any(|part| key.contains(part))
    };
    while task
        .offset
        .as_ref()
        .unwrap()
        .iter()
        .any(|(key, _)| is_request(key))
    {
        assert!(Instant::now() < deadline, "unfinished: {:?}", task.offset);
        records.extend(task.poll().await.unwrap());
    }
    records.extend(database.catch_up(task).await);
    records
}

pub(crate) fn of_t(records: &[SourceRecord]) -> Vec<SourceRecord> {
    let records = records
        .iter()
        .filter(|record| record.record.topic.ends_with(".t"));
    records.cloned().collect()
}

/// The `id` of each row that a snapshot read.
pub(crate) fn read_ids(records: &[SourceRecord]) -> Vec<i64> {
    let values = records.iter().map(|record| to_json(&record.record.value));
    let reads = values.filter(|value| value["op"] == "r");
    reads
        .map(|value| value["after"]["id"].as_i64().unwrap())
        .collect()
}

/// The type of each notification, with its status and number of rows if it has them.
pub(crate) fn notifications(records: &[SourceRecord]) -> Vec<String> {
    let line = |record: &SourceRecord| {
        let Value::Struct(value) = &record.record.value else {
            return None;
        };
        let [_, kind, _, Value::Map(data), _] = value.values() else {
            return None;
        };
        let words = [Some(kind), data.get("status"), data.get("total_rows_scanned")];
        let words = words
            .into_iter()
            .flatten()
            .map(|word| to_json(word).as_str().unwrap().to_owned());
        Some(words.collect::<Vec<_>>().join(" "))
    };
    records.iter().filter_map(line).collect()
}

#[tokio::test]
async fn backfill_is_validated_and_resumes_after_its_last_row() {
    let mut database = Database::create(&format!(
        "{TABLE}; CREATE TABLE keyless (a int); CREATE TABLE other ()"
    ))
    .await;
    let task = start(
        &mut database,
        &[("table.exclude.list", "public.other"), ("max.batch.size", "3")],
    )
    .await;
    let offset = with_backfill(
        task,
        json!({"tables": ["public.t"], "condition": "id <> 2 -- comment"}),
    )
    .await;
    for (from, to, reason) in [
        ("public.t", "public.other", "is not captured"),
        ("public.t", "public.keyless", "has no key"),
        ("id <> 2", "missing", "does not exist"),
    ] {
        let wrong = serde_json::from_str(&json!(offset).to_string().replace(from, to)).unwrap();
        let change = [(Some(OffsetMap::new().with("server", "db")), Some(wrong))];
        let error = connector()
            .alter_offsets(&database.config, &change)
            .await
            .unwrap_err();
        crate::support::assert_permanent(&error, reason);
    }
    let mut task = database.start(Some(offset)).await;
    let mut records = task.take(5).await;
    drop(task);
    let source = &to_json(&records[0].record.value)["source"];
    assert_eq!(
        (&source["snapshot"], &source["lsn"]),
        (&json!("incremental"), &Json::Null)
    );
    let mut task = database.start(offset_after(&records)).await;
    records.extend(finish(&mut database, &mut task).await);
    assert_eq!(read_ids(&records), Vec::from_iter((1..=20).filter(|id| *id != 2)));
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn incremental_snapshot_resumes_from_a_debezium_offset_or_restarts() {
    let mut database = Database::create(TABLE).await;
    let task = start(&mut database, &[("max.batch.size", "4")]).await;
    let collections = json!([{
        "incremental_snapshot_collections_id": "public.t",
        "incremental_snapshot_collections_additional_condition": null,
        "incremental_snapshot_collections_surrogate_key": null,
    }]);
    let key = |number: u64| format!("{JAVA_LONG}{number:016x}");
    let offset = task.offset.clone().unwrap();
    let offset = offset
        .with(
            "incremental_snapshot_collections",
            collections.to_string().as_str(),
        )
        .with("incremental_snapshot_maximum_key", key(18).as_str());
    task.stop().await;
    for (last, expected) in [(key(5), 6..=18), (key(5).replace("4c6f6e67", "44617465"), 1..=20)] {
        let stored = offset
            .clone()
            .with("incremental_snapshot_primary_key", last.as_str());
        let mut task = database.start(Some(stored)).await;
        let mut records = task.take(4).await;
        let stored = json!(offset_after(&records));
        let (first, end) = (expected.start(), expected.end());
        assert_eq!(stored["incremental_snapshot_primary_key"], key(first + 3));
        assert_eq!(stored["incremental_snapshot_maximum_key"], key(*end));
        records.extend(finish(&mut database, &mut task).await);
        assert_eq!(read_ids(&records), Vec::from_iter(expected.map(u64::cast_signed)));
        task.stop().await;
    }
    database.drop_slot().await;
}

#[tokio::test]
async fn a_table_whose_query_times_out_is_skipped() {
    let mut database = Database::create(TABLE).await;
    let task = start(&mut database, &[("database.query.timeout.ms", "5000")]).await;
    let data = json!({"tables": ["public.t"], "condition": "pg_sleep(60) IS NULL"});
    let offset = with_backfill(task, data).await;
    database.sql("INSERT INTO t VALUES (21, 0)").await;
    let mut task = database.start(Some(offset)).await;
    let records = finish(&mut database, &mut task).await;
    assert_eq!(lines(&records), [r#"t c {"id":21,"v":0}"#]);
    task.stop().await;
    database.drop_slot().await;
}

pub(crate) async fn wait_for(database: &mut Database, sql: &str) {
    let deadline = Instant::now() + DEADLINE;
    while database.sql(sql).await.is_empty() {
        assert!(Instant::now() < deadline, "`{sql}` returns no row");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

pub(crate) const HELD: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Returns a database, and a connection whose commits are logged but stay invisible until they are canceled.
pub(crate) async fn with_missing_standby() -> (Database, Connection) {
    let mut database = Database::on(Services::private(&[Service::Postgres]).await.unwrap(), TABLE).await;
    database.sql("ALTER SYSTEM SET synchronous_commit = local").await;
    database
        .sql("ALTER SYSTEM SET synchronous_standby_names = nobody")
        .await;
    database.sql("SELECT pg_reload_conf()").await;
    wait_for(
        &mut database,
        "SELECT 1 WHERE current_setting('synchronous_standby_names') <> ''",
    )
    .await;
    // The checkpointer puts the setting into effect.
    database.sql("CHECKPOINT").await;
    let mut writer = connect(&database.config).await;
    writer.query("SET synchronous_commit = on").await.unwrap();
    (database, writer)
}

#[tokio::test]
async fn column_reselect_waits_until_a_logged_commit_is_visible() {
    let (mut database, mut writer) = with_missing_standby().await;
    let settings = [
        ("post.processors", "again"),
        (
            "post.processors.again.type",
            "io.debezium.processors.reselect.ReselectColumnsPostProcessor",
        ),
    ];
    let mut task = start(&mut database, &settings).await;
    writer
        .start_query("UPDATE t SET v = NULL WHERE id = 1")
        .await
        .unwrap();
    wait_for(&mut database, &format!("SELECT 1 {HELD}")).await;
    let (records, error) = task.until_error().await;
    assert!(
        records.is_empty() && error.kind() == ErrorKind::Retriable,
        "{error}"
    );
    database
        .sql(&format!("SELECT pg_cancel_backend(pid) {HELD}"))
        .await;
    assert_eq!(lines(&task.take(1).await), [r#"t u {"id":1,"v":null}"#]);
    task.stop().await;
}

#[tokio::test]
async fn logged_but_not_yet_visible_commit_supersedes_the_snapshot_chunk() {
    let (mut database, mut writer) = with_missing_standby().await;
    let mut task = start(&mut database, &[("max.batch.size", "4")]).await;
    for is_streamed_by_earlier_task in [true, false] {
        let (update, mut records) = ("UPDATE t SET v = v + 1 WHERE id = 19", Vec::new());
        if is_streamed_by_earlier_task {
            writer.start_query(update).await.unwrap();
            records.extend(task.take(1).await);
        }
        let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
        task = database.start(Some(offset)).await;
        if !is_streamed_by_earlier_task {
            records.extend(task.take(4).await);
            writer.start_query(update).await.unwrap();
        }
        wait_for(&mut database, &format!("SELECT 1 {HELD}")).await;
        // These polls would be enough for the whole table.
        for _ in 0..30 {
            records.extend(task.poll().await.unwrap());
        }
        assert!(lines(&records).iter().any(|line| line.starts_with("t u")));
        database
            .sql(&format!("SELECT pg_cancel_backend(pid) {HELD}"))
            .await;
        records.extend(finish(&mut database, &mut task).await);
        database.assert_folds_to_table(&records).await;
    }
    task.stop().await;
}

#[tokio::test]
async fn changes_during_a_snapshot_keep_their_order_and_toast_values() {
    let large = "ALTER TABLE t ADD large text; ALTER TABLE t ALTER large SET STORAGE EXTERNAL; UPDATE t SET large = repeat('x', 3000)";
    let mut database = Database::create(&format!("{TABLE}; {large}")).await;
    let task = start(&mut database, &[("max.batch.size", "3")]).await;
    let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
    let (mut task, mut records) = (database.start(Some(offset)).await, Vec::new());
    for round in 0..12 {
        database.sql("UPDATE t SET v = v + 1 WHERE id IN (3, 10)").await;
        database.sql("UPDATE t SET v = v + 1 WHERE id IN (3, 20)").await;
        if round == 6 {
            database
                .sql("DELETE FROM t WHERE id = 15; ALTER TABLE t ADD added int DEFAULT 7")
                .await;
        }
        records.extend(task.take(1).await);
    }
    records.extend(finish(&mut database, &mut task).await);
    database.assert_folds_to_table(&records).await;
    for id in [3, 10, 20] {
        let rows = records
            .iter()
            .map(|record| to_json(&record.record.value)["after"].take());
        let rows: Vec<_> = rows.filter(|row| row["id"] == id).collect();
        assert!(
            rows.is_sorted_by_key(|row| row["v"].as_i64()),
            "{id} went back in time"
        );
        assert!(
            rows.iter().any(|row| row["large"] == "x".repeat(3000)),
            "{id} lost its value"
        );
        assert_eq!(rows.last().unwrap()["added"], 7);
    }
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn signals_start_pause_resume_and_stop_snapshots_with_notifications() {
    let keyless = "CREATE TABLE keyless AS SELECT n::int8 AS id, n / 6 AS part FROM generate_series(1, 12) n";
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}; {keyless}")).await;
    database.set(&[
        ("table.include.list", "public.t,public.keyless"),
        ("signal.data.collection", "public.signals"),
        ("notification.enabled.channels", "sink,log"),
        ("notification.sink.topic.name", "notes"),
        ("incremental.snapshot.chunk.size", "4"),
    ]);
    database
        .sql("INSERT INTO signals VALUES ('old', 'log', NULL)")
        .await;
    let mut task = database.start(None).await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(read_ids(&records).len(), 32);
    let scans = [
        "IN_PROGRESS",
        "TABLE_SCAN_COMPLETED SUCCEEDED 20",
        "IN_PROGRESS",
        "TABLE_SCAN_COMPLETED SUCCEEDED 12",
    ];
    assert_eq!(
        notifications(&records),
        [
            &["STARTED", "DATA_COLLECTIONS_RESOLVED"],
            &scans[..],
            &["COMPLETED"]
        ]
        .concat()
    );

    let conditions = json!([{"data-collection": "public.t", "filter": "id > 17"}]);
    let data = json!({"data-collections": ["public.*"], "additional-conditions": conditions});
    database.sql("BEGIN").await;
    signal(&mut database, "unknown", json!(1)).await;
    signal(&mut database, "execute-snapshot", data).await;
    signal(&mut database, "pause-snapshot", Json::Null).await;
    database.sql("COMMIT").await;
    let records = task.take(6).await;
    assert_eq!(
        notifications(&records),
        ["STARTED", "DATA_COLLECTIONS_RESOLVED", "PAUSED"]
    );
    task.stop().await;
    let mut task = database.start(offset_after(&records)).await;
    assert_eq!(notifications(&task.poll().await.unwrap()), ["SKIPPED"]);
    let gone = json!({"data-collections": ["public.gone"]});
    signal(&mut database, "execute-snapshot", gone.clone()).await;
    signal(&mut database, "stop-snapshot", gone).await;
    signal(&mut database, "resume-snapshot", Json::Null).await;
    let records = finish(&mut database, &mut task).await;
    assert_eq!(read_ids(&records), [18, 19, 20]);
    let scans = [
        "TABLE_SCAN_COMPLETED NO_PRIMARY_KEY 0",
        "IN_PROGRESS",
        "TABLE_SCAN_COMPLETED SUCCEEDED 3",
    ];
    assert_eq!(
        notifications(&records),
        [&["ABORTED", "RESUMED"], &scans[..], &["COMPLETED"]].concat()
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn a_failed_or_killed_blocking_snapshot_leaves_no_gap() {
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}")).await;
    let settings = [
        ("signal.data.collection", "public.signals"),
        ("max.batch.size", "3"),
    ];
    let mut task = start(&mut database, &settings).await;
    let failing = json!([{"data-collection": "public.t", "filter": "SELECT id, 1 / (id - 5) AS v FROM t WHERE id = 5"}]);
    let mut data =
        json!({"type": "BLOCKING", "data-collections": ["public.t"], "additional-conditions": failing});
    signal(&mut database, "execute-snapshot", data.clone()).await;
    database.sql("INSERT INTO t VALUES (21, 0)").await;
    let records = of_t(&finish(&mut database, &mut task).await);
    assert_eq!(lines(&records), [r#"t c {"id":21,"v":0}"#]);

    data["additional-conditions"] = json!([]);
    signal(&mut database, "execute-snapshot", data).await;
    let mut records = task.take(7).await;
    database
        .sql("DELETE FROM t WHERE id = 1; UPDATE t SET v = 1 WHERE id IN (2, 20)")
        .await;
    drop(task);
    let mut task = database.start(offset_after(&records)).await;
    records.extend(finish(&mut database, &mut task).await);
    assert_eq!(read_ids(&records), Vec::from_iter(1..=21));
    database.assert_folds_to_table(&of_t(&records)).await;
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn a_signal_file_is_read_once() {
    let mut database = Database::create(TABLE).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = [
        ("signal.enabled.channels", "file"),
        ("signal.file", file.path().to_str().unwrap()),
        ("signal.poll.interval.ms", "1"),
    ];
    let mut task = start(&mut database, &settings).await;
    let signal = json!({"id": "f", "type": "execute-snapshot", "data": {"data-collections": ["public.t"]}});
    std::fs::write(&file, format!("not a signal\n{signal}\n")).unwrap();
    let mut records = task.take(1).await;
    records.extend(finish(&mut database, &mut task).await);
    assert_eq!(read_ids(&records), Vec::from_iter(1..=20));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "");
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unchanged_large_values_are_reselected() {
    let mut database = Database::create(
        "CREATE TABLE t (id text PRIMARY KEY, v int, a text, b text); ALTER TABLE t ALTER a SET STORAGE EXTERNAL, \
         ALTER b SET STORAGE EXTERNAL; INSERT INTO t VALUES ('it''s', 0, repeat('a', 3000), repeat('b', 3000))",
    )
    .await;
    let settings = [
        ("post.processors", "again"),
        (
            "post.processors.again.type",
            "io.debezium.processors.reselect.ReselectColumnsPostProcessor",
        ),
        (
            "post.processors.again.reselect.columns.include.list",
            "public.t:a",
        ),
        ("post.processors.again.reselect.error.handling.mode", "fail"),
    ];
    let mut task = start(&mut database, &settings).await;
    database.sql("UPDATE t SET v = 1").await;
    let row = to_json(&task.take(1).await[0].record.value)["after"].take();
    assert_eq!(
        row,
        json!({"id": "it's", "v": 1, "a": "a".repeat(3000), "b": "__debezium_unavailable_value"})
    );
    database.sql("UPDATE t SET v = 2; DELETE FROM t").await;
    let (_, error) = task.until_error().await;
    assert!(error.message().contains("no longer exists"), "{error}");
    let offset = task.offset.clone();
    task.stop().await;
    let (key, value) = error
        .message()
        .split('`')
        .find_map(|code| code.split_once('='))
        .unwrap();
    database.set(&[(&format!("post.processors.again.{key}"), value)]);
    let mut task = database.start(offset).await;
    assert_eq!(to_json(&task.take(1).await[0].record.value)["after"]["v"], 2);
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unsupported_channels_and_too_many_tables_are_refused() {
    let mut database = Database::create(&format!("{TABLE}; {SIGNAL_TABLE}")).await;
    database.set(&[("guardrail.collections.limit.action", "fail")]);
    let valid = database.config.clone();
    for (key, value) in [
        ("signal.enabled.channels", "source,jmx"),
        ("notification.enabled.channels", "jmx"),
        ("post.processors", "custom"),
        ("guardrail.collections.max", "1"),
    ] {
        database.config = valid.clone();
        database.set(&[(key, value)]);
        let error = database.try_start(None).await.err().unwrap();
        assert!(
            error.kind() == ErrorKind::Config && error.message().contains(key),
            "{error}"
        );
    }
}

#[tokio::test]
async fn backfill_skips_no_row_if_key_operators_are_outside_the_search_path() {
    let mut database = Database::create(
        "CREATE SCHEMA hidden; CREATE EXTENSION citext SCHEMA hidden; CREATE TABLE t (k hidden.citext PRIMARY KEY, id int); \
         INSERT INTO t SELECT k, id FROM unnest('{a,B,c,d,E,F,g,H,i,J}'::text[]) WITH ORDINALITY u (k, id)",
    )
    .await;
    let task = start(&mut database, &[]).await;
    let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
    let mut task = database.start(Some(offset)).await;
    let mut ids = read_ids(&finish(&mut database, &mut task).await);
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(1..=10));
    task.stop().await;
    database.drop_slot().await;
}
