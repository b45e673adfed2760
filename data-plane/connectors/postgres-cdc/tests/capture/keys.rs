//! Tests that no record gets a key that belongs to another row.

use towpath_connect::{OffsetMap, SourceRecord};

use crate::support::{Database, assert_permanent, lines, printed_sql, to_json, warnings};

const MODE: &str = "unreliable.key.handling.mode";
const KEY_COLUMNS: &str = "message.key.columns";

/// Asserts that a change after the snapshot fails the task, also after a restart. Returns all records and the offset.
async fn fail(database: &mut Database, change: &str, words: &str) -> (Vec<SourceRecord>, Option<OffsetMap>) {
    let mut task = database.start(None).await;
    let mut records = database.catch_up(&mut task).await;
    database.sql(change).await;
    let (streamed, error) = task.until_error().await;
    assert_permanent(&error, words);
    records.extend(streamed);
    let offset = task.offset.clone();
    task.stop().await;
    let (repeated, error) = database.start(offset.clone()).await.until_error().await;
    assert_permanent(&error, words);
    assert!(repeated.is_empty(), "{:?}", lines(&repeated));
    (records, offset)
}

async fn resume(
    database: &mut Database,
    offset: &Option<OffsetMap>,
    setting: (&str, &str),
) -> Vec<SourceRecord> {
    database.set(&[setting, ("tombstones.on.delete", "false")]);
    let mut task = database.start(offset.clone()).await;
    let records = database.catch_up(&mut task).await;
    task.stop().await;
    records
}

#[tokio::test]
async fn key_outside_the_replica_identity_is_not_invented() {
    let configured = "CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL)";
    let indexed = "CREATE TABLE t (id int NOT NULL UNIQUE, code int NOT NULL UNIQUE); \
                   ALTER TABLE t REPLICA IDENTITY USING INDEX t_id_key";
    for (table, key) in [(configured, "public.t:code"), (indexed, "")] {
        let mut database = Database::create(&format!("{table}; INSERT INTO t VALUES (1, 0), (2, 5)")).await;
        database.set(&[
            (KEY_COLUMNS, key),
            ("event.processing.failure.handling.mode", "warn"),
        ]);
        let found = warnings(&database.config).await;
        assert!(found.contains("the old key: public.t;"), "{found}");
        let change = "DELETE FROM t WHERE id = 2; UPDATE t SET id = 3";
        let (records, offset) = fail(
            &mut database,
            change,
            "public.t has no value in the key column `code`",
        )
        .await;
        assert_eq!(records.len(), 2);

        let skipped = resume(&mut database, &offset, (MODE, "skip_delete")).await;
        assert_eq!(lines(&skipped), [r#"t u {"id":3,"code":0}"#]);
        let allowed = resume(&mut database, &offset, (MODE, "allow")).await;
        assert_eq!(lines(&allowed)[0], r#"t d {"code":0}"#);
        database.set(&[(MODE, "fail")]);
        let fixed = resume(&mut database, &offset, (KEY_COLUMNS, "public.t:id")).await;
        assert_eq!(
            lines(&fixed),
            [r#"t d {"id":2}"#, r#"t d {"id":1}"#, r#"t c {"id":3,"code":0}"#]
        );
    }
}

#[tokio::test]
async fn unchanged_toast_value_does_not_become_a_key() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, v int, url text); ALTER TABLE t ALTER url SET STORAGE EXTERNAL; \
         INSERT INTO t VALUES (1, 0, repeat('x', 3000))",
    )
    .await;
    database.set(&[(KEY_COLUMNS, "public.t:url")]);
    let (_, offset) = fail(&mut database, "UPDATE t SET v = 1", "lacks the key column `url`").await;
    let reselect = "io.debezium.processors.reselect.ReselectColumnsPostProcessor";
    database.set(&[("post.processors.r.type", reselect)]);
    let fixed = resume(&mut database, &offset, ("post.processors", "r")).await;
    assert_eq!(to_json(&fixed[0].record.key)["url"], "x".repeat(3000));
}

#[tokio::test]
async fn advice_for_an_unlogged_key_gets_past_the_delete_and_keeps_later_ones() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL); INSERT INTO t VALUES (1, 4), (2, 5)";
    let mut database = Database::create(table).await;
    database.set(&[(KEY_COLUMNS, "public.t:code")]);
    let (_, offset) = fail(
        &mut database,
        "DELETE FROM t WHERE id = 1",
        "add `d` to `skipped.operations`",
    )
    .await;
    let (_, error) = database.start(offset.clone()).await.until_error().await;
    let advice = towpath_connect::error::Chain(&error).to_string();
    database.sql(printed_sql(&advice)[0]).await;
    database.sql("DELETE FROM t; INSERT INTO t VALUES (3, 6)").await;
    assert_eq!(warnings(&database.config).await, "");
    let expected = [r#"t d {"code":5}"#, r#"t c {"id":3,"code":6}"#];
    assert_eq!(
        lines(&resume(&mut database, &offset, ("skipped.operations", "d")).await),
        expected[1..]
    );
    database.config.remove("skipped.operations");
    let setting = advice.split('`').find_map(|code| code.split_once('=')).unwrap();
    assert_eq!(lines(&resume(&mut database, &offset, setting).await), expected);
}

#[tokio::test]
async fn generated_key_column_is_not_dropped_from_the_key() {
    let mut database = Database::create(
        "CREATE TABLE t (tenant int, name text, login text GENERATED ALWAYS AS (lower(name)) STORED, \
         PRIMARY KEY (tenant, login)); CREATE PUBLICATION dbz_publication FOR ALL TABLES",
    )
    .await;
    let words = "public.t lack the key column `login`";
    assert!(warnings(&database.config).await.contains(words));
    let (_, offset) = fail(&mut database, "INSERT INTO t VALUES (1, 'A')", words).await;
    let fixed = resume(&mut database, &offset, (KEY_COLUMNS, "public.t:tenant,name")).await;
    assert_eq!(lines(&fixed), [r#"t c {"tenant":1,"name":"A"}"#]);
}

#[tokio::test]
async fn partial_unique_index_is_not_used_as_a_key() {
    let mut database = Database::create(
        "CREATE TABLE t (id int, v int, is_live bool); CREATE UNIQUE INDEX ON t (v) WHERE is_live; \
         ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 7, true), (2, 7, false)",
    )
    .await;
    let words = "public.t comes from a partial unique index";
    assert!(warnings(&database.config).await.contains(words));
    assert_permanent(&database.try_start(None).await.unwrap_err(), words);
    database.set(&[("snapshot.mode", "no_data")]);
    let (_, offset) = fail(&mut database, "DELETE FROM t WHERE id = 2", words).await;
    let fixed = resume(&mut database, &offset, (KEY_COLUMNS, "public.t:id")).await;
    assert_eq!(lines(&fixed), [r#"t d {"id":2}"#]);
}

#[tokio::test]
async fn shifted_deferrable_keys_do_not_delete_each_other() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, v int); ALTER TABLE t REPLICA IDENTITY FULL; \
         INSERT INTO t VALUES (11, 1), (12, 2), (13, 3)",
    )
    .await;
    // In the first transaction, no two rows share a key.
    let change = "BEGIN; UPDATE t SET id = id - 10; UPDATE t SET v = -v; COMMIT; UPDATE t SET id = id + 1";
    let (mut records, offset) = fail(&mut database, change, "deferrable key of the table public.t").await;
    assert_eq!(lines(&records).last().unwrap(), r#"t c {"id":2,"v":-1}"#);
    records.extend(resume(&mut database, &offset, (MODE, "skip_delete")).await);
    database.assert_folds_to_table(&records).await;
}

#[tokio::test]
async fn migration_that_fills_a_new_key_column_deletes_no_row() {
    let mut database = Database::create(
        "CREATE TABLE t (v int); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (0), (1)",
    )
    .await;
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database
        .sql("ALTER TABLE t ADD id int; UPDATE t SET id = v; ALTER TABLE t ADD PRIMARY KEY (id)")
        .await;
    let records = database.catch_up(&mut task).await;
    database.assert_folds_to_table(&records).await;
    task.stop().await;
}
