//! Tests that the values of excluded and masked columns reach neither records nor offsets.

use serde_json::json;
use towpath_connect::Severity;
use towpath_testkit::cdc::scan_all;

use crate::ad_hoc_snapshots::with_backfill;
use crate::findings::restart;
use crate::support::{Database, lines, to_json};
use crate::verify::reader;

const EXCLUDED: &str = "column.exclude.list";

#[tokio::test]
async fn column_that_is_renamed_while_the_task_is_down_stays_hidden_until_its_rule_is_removed() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, pin text, ssn text); \
         CREATE TABLE p (id int PRIMARY KEY, pin text) PARTITION BY HASH (id); \
         CREATE TABLE part PARTITION OF p FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
    )
    .await;
    database.set(&[
        ("table.include.list", "public.t,public.p"),
        ("auto.backfill", "false"),
        (EXCLUDED, "public.t.pin,public.p.pin"),
        ("column.mask.with.2.chars", "public.t.ssn"),
        ("column.truncate.to.100.chars", "public.t.(code|tax)"),
    ]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let offset = task.offset.clone();
    task.stop().await;

    let migration = "ALTER TABLE t RENAME pin TO code; ALTER TABLE t RENAME ssn TO tax; ALTER TABLE p RENAME pin TO code; \
        INSERT INTO t VALUES (1, 'secret', 'secret'); INSERT INTO p VALUES (1, 'secret')";
    database.sql(migration).await;
    let mut task = database.start(offset).await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(lines(&records), [r#"t c {"id":1,"tax":"**"}"#, r#"p c {"id":1}"#]);
    let found = task.findings();
    assert!(
        found.iter().all(|finding| finding.severity == Severity::Notice),
        "{found:?}"
    );

    // A verification must expect the same values.
    let mut reader = reader(&database).await;
    assert!(reader.adopt_offset(task.offset.as_ref().unwrap()));
    let rows = scan_all(&mut *reader, "public.t").await;
    assert_eq!(
        to_json(&rows[0].event.value)["after"],
        json!({"id": 1, "tax": "**"})
    );

    let mut task = restart(&mut database, task, &[(EXCLUDED, "public.p.pin")]).await;
    database
        .sql("INSERT INTO t VALUES (2, 'public', 'secret'); INSERT INTO p VALUES (2, 'secret')")
        .await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(
        lines(&records),
        [r#"t c {"id":2,"code":"public","tax":"**"}"#, r#"p c {"id":2}"#]
    );
    task.stop().await;
}

#[tokio::test]
async fn column_that_is_renamed_and_dropped_while_the_task_is_down_stays_hidden() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY, pin text, v int, note text)").await;
    database.set(&[(EXCLUDED, "public.t.pin")]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let offset = task.offset.clone();
    task.stop().await;

    let migration = "ALTER TABLE t RENAME pin TO code; INSERT INTO t VALUES (1, 'secret', 2, 'n'); \
        ALTER TABLE t DROP code, DROP note";
    database.sql(migration).await;
    let mut task = database.start(offset).await;

    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":1,"v":2,"note":"n"}"#]
    );
    task.stop().await;
}

#[tokio::test]
async fn hashed_key_is_the_same_in_all_records_and_no_offset_shows_it() {
    let mut database = Database::create(
        "CREATE TABLE t (email text PRIMARY KEY, v int); INSERT INTO t SELECT 'secret' || n, n FROM generate_series(1, 5) n",
    )
    .await;
    database.set(&[
        ("column.mask.hash.v2.SHA-256.with.salt.pepper", "public.t.email"),
        ("max.batch.size", "2"),
        ("incremental.snapshot.chunk.size", "2"),
        ("notification.enabled.channels", "sink"),
        ("notification.sink.topic.name", "notifications"),
    ]);
    let mut task = database.start(None).await;
    let mut records = database.catch_up(&mut task).await;
    let offset = with_backfill(task, json!({"tables": ["public.t"]})).await;
    let mut task = database.start(Some(offset)).await;
    records.extend(task.until_idle().await);
    database.sql("DELETE FROM t WHERE v = 1").await;
    records.extend(database.catch_up(&mut task).await);
    task.stop().await;

    let all = format!("{records:?}");
    assert!(all.contains("last_processed_key") && all.contains("incremental_snapshot_primary_key"));
    // The second form is the first in a Java-serialized key.
    assert!(!all.contains("secret") && !all.contains("736563726574"), "{all}");

    let hash = database
        .sql("SELECT encode(sha256('peppersecret1'), 'hex')")
        .await
        .remove(0);
    let of_row = records
        .iter()
        .filter(|one| to_json(&one.record.key) == json!({"email": hash}));
    let operations: Vec<_> = of_row
        .map(|one| to_json(&one.record.value)["op"].take())
        .collect();
    assert_eq!(operations, [json!("r"), json!("r"), json!("d"), json!(null)]);
}
