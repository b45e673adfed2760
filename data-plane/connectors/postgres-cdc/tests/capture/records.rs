//! Tests the content of records. The oracle compares far more of it with Debezium.

use serde_json::json;
use towpath_connect::data::validate;
use towpath_connect::error::Chain;

use crate::support::{Database, lines, to_json};

const LARGE: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)";

#[tokio::test]
async fn a_snapshot_is_followed_by_changes_tombstones_and_key_changes() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')").await;
    database.set(&[("skipped.operations", "none")]);
    let mut task = database.start(None).await;
    let mut records = task.take(1).await;
    database.sql("INSERT INTO t VALUES (2, 'b'); UPDATE t SET v = 'c' WHERE id = 1; UPDATE t SET id = 3 WHERE id = 2; TRUNCATE t").await;
    records.extend(database.catch_up(&mut task).await);
    let expected = [
        r#"t r {"id":1,"v":"a"}"#,
        r#"t c {"id":2,"v":"b"}"#,
        r#"t u {"id":1,"v":"c"}"#,
        r#"t d {"id":2}"#,
        r#"t tombstone {"id":2}"#,
        r#"t c {"id":3,"v":"b"}"#,
        "t t null",
    ];
    assert_eq!(lines(&records), expected);
    let header =
        |index: usize, name| to_json(&records[index].record.headers.last_with_name(name).unwrap().value);
    assert_eq!(header(3, "__debezium.newkey"), json!({"id": 3}));
    assert_eq!(header(5, "__debezium.oldkey"), json!({"id": 2}));
    assert_eq!(&*records[0].record.topic, "db.public.t");
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unchanged_toast_value_is_a_placeholder_without_replica_identity_full() {
    let mut database = Database::create(&format!(
        "CREATE TABLE a (id int PRIMARY KEY, n int, large text); CREATE TABLE b (LIKE a INCLUDING ALL); \
         ALTER TABLE b REPLICA IDENTITY FULL; INSERT INTO a SELECT 1, 0, {LARGE}; INSERT INTO b SELECT * FROM a"
    ))
    .await;
    let mut task = database.start(None).await;
    database.sql("UPDATE a SET n = 1; UPDATE b SET n = 1").await;
    let records = database.catch_up(&mut task).await;
    let large: Vec<_> = records
        .iter()
        .map(|record| to_json(&record.record.value)["after"]["large"].clone())
        .collect();
    assert_eq!(
        large[2..],
        [json!("__debezium_unavailable_value"), large[1].clone()]
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unchanged_toast_value_without_a_placeholder_is_read_from_the_table() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, v int, large int2[] NOT NULL); \
         ALTER TABLE t ALTER large SET STORAGE EXTERNAL; INSERT INTO t VALUES (1, 0, array_fill(7, '{2000}'))",
    )
    .await;
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;

    database.sql("UPDATE t SET v = 1").await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(
        to_json(&records[0].record.value)["after"]["large"],
        json!(vec![7; 2000])
    );
    task.stop().await;
}

#[tokio::test]
async fn column_of_an_unknown_type_is_optional_text() {
    let mut database = Database::create(
        "CREATE TYPE pair AS (a int, b text); CREATE TABLE t (id int PRIMARY KEY, p pair NOT NULL, i interval[]); \
         INSERT INTO t VALUES (1, '(1,x)', '{1 day}')",
    )
    .await;
    let mut task = database.start(None).await;
    let mut records = database.catch_up(&mut task).await;
    database
        .sql("INSERT INTO t VALUES (2, '(2,y)'); DELETE FROM t WHERE id = 1")
        .await;
    records.extend(database.catch_up(&mut task).await);

    assert_eq!(
        lines(&records[..2]),
        [
            r#"t r {"id":1,"p":"(1,x)","i":"{\"1 day\"}"}"#,
            r#"t c {"id":2,"p":"(2,y)","i":null}"#
        ]
    );
    assert_eq!(
        to_json(&records[2].record.value)["before"],
        json!({"id": 1, "p": null, "i": null})
    );
    task.stop().await;
}

#[tokio::test]
async fn partition_with_reordered_columns_maps_values_to_the_right_fields() {
    for (via_root, topic) in [("true", "parent"), ("false", "part")] {
        let mut database = Database::create(
            "CREATE TABLE parent (id int PRIMARY KEY, a text, b text) PARTITION BY RANGE (id); \
             CREATE TABLE part (b text, a text, id int NOT NULL); ALTER TABLE parent ATTACH PARTITION part DEFAULT",
        )
        .await;
        database.set(&[("publish.via.partition.root", via_root)]);
        let mut task = database.start(None).await;
        database.sql("INSERT INTO parent VALUES (1, 'a', 'b')").await;
        let records = database.catch_up(&mut task).await;
        let after = &to_json(&records[0].record.value)["after"];
        assert_eq!(
            [&after["id"], &after["a"], &after["b"]],
            [&json!(1), &json!("a"), &json!("b")]
        );
        assert_eq!(*records[0].record.topic, format!("db.public.{topic}"));
        task.stop().await;
        database.drop_slot().await;
    }
}

#[tokio::test]
async fn unconvertible_value_fails_the_task_without_skipping_its_row() {
    let mut database = Database::create("CREATE TABLE t (id int PRIMARY KEY, v numeric(5, 2))").await;
    database.set(&[("event.converting.failure.handling.mode", "fail")]);
    let mut task = database.start(None).await;
    database
        .sql("INSERT INTO t VALUES (1, NULL), (2, 'NaN'), (3, NULL)")
        .await;
    let (records, error) = task.until_error().await;
    assert_eq!(lines(&records), [r#"t c {"id":1,"v":null}"#]);
    assert!(Chain(&error).to_string().contains("public.t.v"), "{error:?}");
    let offset = task.offset.clone();
    task.stop().await;
    database.set(&[("event.converting.failure.handling.mode", "warn")]);
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":2,"v":null}"#, r#"t c {"id":3,"v":null}"#]
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn multidimensional_array_fails_the_task_until_the_advice_is_followed() {
    let mut database = Database::create("CREATE TABLE t (id int PRIMARY KEY, v int[])").await;
    let mut task = database.start(None).await;
    database
        .sql("INSERT INTO t VALUES (1, NULL), (2, '{{1,2},{3,4}}')")
        .await;
    let (_, error) = task.until_error().await;
    let message = Chain(&error).to_string();
    for part in [
        "public.t.v",
        "`lossy.type.handling.mode=string`",
        "TYPE integer[][]",
    ] {
        assert!(message.contains(part), "{message}");
    }
    let offset = task.offset.clone();
    task.stop().await;

    database.set(&[("lossy.type.handling.mode", "string")]);
    database.sql("ALTER TABLE t ALTER v TYPE integer[][]").await;
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":2,"v":"{{1,2},{3,4}}"}"#]
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn older_debezium_version_omits_newer_source_fields_and_context_headers() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    database.set(&[
        ("debezium.version", "3.0.6.Final"),
        ("snapshot.mode", "initial_only"),
    ]);
    let mut task = database.start(None).await;
    let record = task.take(1).await.remove(0).record;
    let source = &to_json(&record.value)["source"];
    assert_eq!(source["version"], "3.0.6.Final");
    assert!(source.get("origin").is_none() && record.headers.is_empty());
    assert_eq!(
        record
            .value_schema
            .unwrap()
            .field("source")
            .unwrap()
            .schema
            .version(),
        None
    );
    assert_eq!(
        database.slot("slot_name").await,
        "",
        "`initial_only` must not create a slot"
    );
}

#[tokio::test]
async fn records_match_their_schemas_when_source_types_are_propagated() {
    let mut database = Database::create(
        "CREATE TABLE t (id numeric PRIMARY KEY, p point); INSERT INTO t VALUES (1.5, '(1,2)')",
    )
    .await;
    database.set(&[("column.propagate.source.type", ".*")]);
    let mut task = database.start(None).await;
    let record = task.take(1).await.remove(0).record;
    validate::value(record.key_schema.as_ref().unwrap(), &record.key).unwrap();
    validate::value(record.value_schema.as_ref().unwrap(), &record.value).unwrap();
    assert!(to_json(&record.value)["after"]["p"].is_object());
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unchanged_row_check_treats_nan_as_equal_and_negative_zero_as_changed() {
    let mut database = Database::create(
        "CREATE TABLE t (id real PRIMARY KEY, v float8); ALTER TABLE t REPLICA IDENTITY FULL; \
         INSERT INTO t VALUES ('NaN', 0)",
    )
    .await;
    database.set(&[("skip.messages.without.change", "true")]);
    let mut task = database.start(None).await;
    task.take(1).await;
    database.sql("UPDATE t SET v = v; UPDATE t SET v = '-0'").await;
    let lines = lines(&database.catch_up(&mut task).await);
    assert!(
        matches!(&lines[..], [only] if only.starts_with("t u ")),
        "{lines:?}"
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn skipped_primary_key_update_still_deletes_the_old_key() {
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, v numeric(4) NOT NULL); INSERT INTO t VALUES (1, 1), (2, 1)";
    let mut database = Database::create(table).await;
    database.set(&[("event.processing.failure.handling.mode", "warn")]);
    let mut task = database.start(None).await;
    task.take(2).await;
    database
        .sql("UPDATE t SET id = 3, v = 'NaN' WHERE id = 1; UPDATE t SET v = 'NaN' WHERE id = 2")
        .await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(lines(&records), [r#"t d {"id":1}"#, r#"t tombstone {"id":1}"#]);
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn unconvertible_key_is_not_replaced_by_the_column_default() {
    let mut database =
        Database::create("CREATE TABLE t (id numeric(4) PRIMARY KEY DEFAULT 7); INSERT INTO t VALUES (1)")
            .await;
    database.set(&[("event.processing.failure.handling.mode", "warn")]);
    let mut task = database.start(None).await;
    task.take(1).await;
    database.sql("UPDATE t SET id = 'NaN'").await;
    assert_eq!(lines(&database.catch_up(&mut task).await), [""; 0]);
    task.stop().await;
}

#[tokio::test]
async fn change_event_keeps_values_whose_column_types_were_dropped() {
    let mut database = Database::create(
        "CREATE TYPE mood AS ENUM ('a', 'b'); CREATE DOMAIN amount AS int; \
         CREATE TABLE t (id int PRIMARY KEY, m mood NOT NULL, n amount); INSERT INTO t VALUES (1, 'b', 5)",
    )
    .await;
    database.set(&[("auto.backfill", "false")]);
    let migration = |id| {
        format!(
            "BEGIN; INSERT INTO t VALUES ({id}, 'a', 7); \
             ALTER TYPE mood RENAME TO old_mood; ALTER DOMAIN amount RENAME TO old_amount; \
             CREATE TYPE mood AS ENUM ('b', 'a'); CREATE DOMAIN amount AS int; \
             ALTER TABLE t ALTER m TYPE mood USING m::text::mood, ALTER n TYPE amount; \
             DROP TYPE old_mood; DROP DOMAIN old_amount; COMMIT"
        )
    };
    let mut task = database.start(None).await;
    database.sql("CREATE TABLE idle ()").await;
    database.catch_up(&mut task).await;
    database.sql(&migration(2)).await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(lines(&records), [r#"t c {"id":2,"m":"a","n":7}"#]);
    let row = records[0]
        .record
        .value_schema
        .as_ref()
        .unwrap()
        .field("after")
        .unwrap();
    assert_eq!(
        row.schema.field("m").unwrap().schema.name(),
        Some("io.debezium.data.Enum")
    );

    let offset = task.offset.clone();
    task.stop().await;
    database.wait_for_release().await;
    database.sql(&migration(3)).await;
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":3,"m":"a","n":7}"#]
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn delete_uses_the_primary_key_in_effect_when_it_was_logged() {
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, next int NOT NULL); INSERT INTO t VALUES (1, 10), (2, 0)";
    let mut database = Database::create(table).await;
    let mut task = database.start(None).await;
    task.take(2).await;
    let replace_key = "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (next)";
    database
        .sql(&format!(
            "DELETE FROM t WHERE id = 1; {replace_key}; DELETE FROM t"
        ))
        .await;
    let records = database.catch_up(&mut task).await;
    let expected = [
        r#"t d {"id":1}"#,
        r#"t tombstone {"id":1}"#,
        r#"t d {"next":0}"#,
        r#"t tombstone {"next":0}"#,
    ];
    assert_eq!(lines(&records), expected);
    task.stop().await;
    database.drop_slot().await;
}
