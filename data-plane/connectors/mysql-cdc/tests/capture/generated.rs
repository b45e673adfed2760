//! Tests the generated columns that MariaDB 11.8 omits from updates and deletes.

use serde_json::{Value as Json, json};
use towpath_connect::{ErrorKind, SourceRecord};
use towpath_mysql_wire::Flavor;

use crate::ordered::follower::Follower;
use crate::support::{Database, Task, gaps, lines, to_json};

const COLUMNS: &str = "n int, doubled bigint AS (n * 2) STORED, label text AS (concat('#', n)) VIRTUAL";

async fn database(key: &str) -> Database {
    let sql =
        format!("CREATE TABLE t (id int {key}, {COLUMNS}); INSERT INTO t (id, n) VALUES (1, 1), (2, 2)");
    Database::create(Flavor::MariaDb, &sql).await
}

/// Returns the database of a table without a key, and a stopped task's offset before an update. Returns `None` if the
/// server logs generated columns.
async fn omitted_update() -> Option<(Database, Option<towpath_connect::OffsetMap>)> {
    let mut database = database("").await;
    if !omits_generated(&mut database).await {
        return None;
    }
    let offset = database.start_streaming().await.offset;
    database.sql("UPDATE t SET n = 4 WHERE id = 1").await;
    Some((database, offset))
}

async fn omits_generated(database: &mut Database) -> bool {
    let version = database.sql("SELECT version()").await.remove(0);
    let omits = !version.starts_with("10.");
    if !omits {
        println!("skipped, because MariaDB {version} may log generated columns");
    }
    omits
}

fn new_rows(records: &[SourceRecord]) -> Vec<Json> {
    let rows = records
        .iter()
        .map(|one| to_json(&one.record.value)["after"].clone());
    rows.filter(|row| !row.is_null()).collect()
}

fn row(id: i32, n: i32) -> Json {
    json!({"id": id, "n": n, "doubled": n * 2, "label": format!("#{n}")})
}

async fn assert_waits(task: &mut Task, cause: &str) {
    let (records, error) = task.until_error().await;
    assert_eq!(lines(&records), [""; 0]);
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    assert!(error.message().contains(cause), "{error}");
}

#[tokio::test]
async fn updates_have_generated_values_and_deletes_continue() {
    let mut database = database("PRIMARY KEY").await;
    let mut task = database.start_streaming().await;

    database.sql("UPDATE t SET n = n + 3").await;
    assert_eq!(
        new_rows(&database.catch_up(&mut task).await),
        [row(1, 4), row(2, 5)]
    );

    database
        .sql("UPDATE t SET id = 3, n = 7 WHERE id = 1; DELETE FROM t WHERE id = 2")
        .await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(new_rows(&records), [row(3, 7)]);
    let deletes = lines(&records)
        .into_iter()
        .filter(|line| line.starts_with("t d "));
    assert_eq!(deletes.count(), 2);
}

#[tokio::test]
async fn rows_are_found_by_keys_of_every_exact_type() {
    let keys = [
        ("bigint unsigned", "9223372036854775807"),
        ("tinyint unsigned", "200"),
        ("decimal(30,10)", "-12345678901234567890.5"),
        ("char(9) CHARSET latin1", "'it''s é'"),
        ("varchar(9) CHARSET cp1251", "'ключ'"),
        ("binary(4)", "x'00ff'"),
        ("enum('2','1')", "'1'"),
        ("date", "'2026-01-05'"),
        ("datetime(3)", "'2026-01-05 10:00:00.125'"),
        ("timestamp(6)", "'2026-01-05 10:00:00.000001'"),
        ("time(2)", "'-100:00:00.25'"),
        ("year", "2026"),
        ("bit(9)", "257"),
        ("uuid", "'123e4567-e89b-12d3-a456-426655440000'"),
    ];
    let columns = Vec::from_iter(
        keys.iter()
            .enumerate()
            .map(|(index, (kind, _))| format!("k{index} {kind}")),
    );
    let names = Vec::from_iter((0..keys.len()).map(|index| format!("k{index}"))).join(", ");
    let values = keys.map(|(_, value)| value).join(", ");
    let sql = format!(
        "CREATE TABLE t ({}, {COLUMNS}, PRIMARY KEY ({names})); INSERT INTO t ({names}, n) VALUES ({values}, 1)",
        columns.join(", ")
    );
    let mut database = Database::create(Flavor::MariaDb, &sql).await;

    let mut task = database.start_streaming().await;
    database.sql("UPDATE t SET n = 4").await;
    assert_eq!(new_rows(&database.catch_up(&mut task).await)[0]["doubled"], 8);
    task.stop().await;

    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    database.sql("UPDATE t SET n = 5").await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.replica("t").loads, 1);
}

#[tokio::test]
async fn update_waits_for_its_xa_commit_and_for_a_locked_table() {
    let mut database = database("PRIMARY KEY").await;
    if !omits_generated(&mut database).await {
        return;
    }
    let mut task = database.start_streaming().await;

    let prepare = "XA START '@x'; UPDATE t SET n = 4 WHERE id = 1; XA END '@x'; XA PREPARE '@x'";
    database.sql(prepare).await;
    assert_waits(&mut task, "XA transaction").await;

    database.sql("XA COMMIT '@x'").await;
    assert_eq!(new_rows(&database.catch_up(&mut task).await), [row(1, 4)]);

    database
        .sql("LOCK TABLES t WRITE; UPDATE t SET n = 5 WHERE id = 1")
        .await;
    assert_waits(&mut task, "locked the table").await;

    database.sql("UNLOCK TABLES").await;
    assert_eq!(new_rows(&database.catch_up(&mut task).await), [row(1, 5)]);
}

#[tokio::test]
async fn table_without_a_key_stops_with_advice_that_loses_nothing() {
    let Some((mut database, offset)) = omitted_update().await else {
        return;
    };

    for (key, cause) in [("", "no unique key"), ("@.t:doubled", "key is unknown")] {
        database.set(&[("message.key.columns", key)]);
        let message = database.failure(offset.clone()).await;
        for words in ["generated column", ".t.doubled", cause, "`message.key.columns`"] {
            assert!(message.contains(words), "{message}");
        }
    }

    database.set(&[("message.key.columns", "@.t:id")]);
    let mut task = database.start(offset).await;
    assert_eq!(new_rows(&database.catch_up(&mut task).await), [row(1, 4)]);
}

#[tokio::test]
async fn column_that_was_dropped_before_it_is_read_is_a_known_loss() {
    let Some((mut database, offset)) = omitted_update().await else {
        return;
    };
    database.set(&[("message.key.columns", "@.t:id")]);
    database.sql("ALTER TABLE t DROP doubled").await;

    let mut task = database.start(offset).await;
    let rows = new_rows(&database.catch_up(&mut task).await);

    assert_eq!(rows, [json!({"id": 1, "n": 4, "doubled": null, "label": null})]);
    assert!(gaps(&task.findings(), "generated-column").keys().eq(["t"]));
}

#[tokio::test]
async fn ordered_copy_reloads_no_table() {
    let mut database = database("PRIMARY KEY").await;
    let keyless =
        format!("CREATE TABLE keyless ({COLUMNS}); INSERT INTO keyless (n) VALUES (1), (1), (NULL), (7)");
    database.sql(&keyless).await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    let changes = "UPDATE t SET n = n + 3; UPDATE t SET id = 3 WHERE id = 1; DELETE FROM t WHERE id = 2; \
                   UPDATE keyless SET n = n + 1 LIMIT 3; DELETE FROM keyless WHERE n = 7 OR n IS NULL";
    database.sql(changes).await;
    follower.assert_equal(&mut database).await;

    assert_eq!(follower.replica("t").lines(), ["3 4 8 #4"]);
    assert_eq!(follower.replica("t").loads, 1);
    assert_eq!(follower.replica("keyless").lines(), ["2 4 #2", "2 4 #2"]);
    assert_eq!(follower.replica("keyless").loads, 1);
}

#[tokio::test]
async fn ordered_copy_computes_generated_columns_from_inputs_of_any_type() {
    let inputs = [
        ("float", "1.1", "3.4e38"),
        ("double", "-1e-300", "0.1"),
        ("decimal(30,10)", "-0.5", "12345678901234567890.1"),
        ("bigint unsigned", "18446744073709551615", "0"),
        ("char(9) CHARACTER SET latin1", "'é '", "''"),
        ("text COLLATE utf8mb4_bin", "'🙂\\\\'", "'it''s'"),
        ("text COMPRESSED", "repeat('x', 500)", "NULL"),
        ("binary(3)", "X'01'", "X'ff00ff'"),
        ("blob", "X'00ff'", "''"),
        ("bit(64)", "b'10'", "18446744073709551615"),
        ("enum('2','1')", "'1'", "'2'"),
        ("set('a','b')", "'a,b'", "''"),
        ("year", "0", "2155"),
        ("date", "'0000-00-00'", "'2024-02-29'"),
        ("time(3)", "'-838:59:59'", "'00:00:00.5'"),
        ("timestamp(6) NULL", "NULL", "'2024-01-01 00:00:00.000001'"),
        ("uuid", "uuid()", "uuid()"),
        ("inet6", "'::1'", "'::ffff:1.2.3.4'"),
        ("point", "point(1, 2)", "point(0, -1)"),
    ];
    let mut database = database("PRIMARY KEY").await;
    for (number, (kind, first, _)) in inputs.iter().enumerate() {
        let plain = kind.trim_end_matches(" COMPRESSED").trim_end_matches(" NULL");
        let sql = format!(
            "CREATE TABLE k{number} (same {plain} AS (`a b`), `a b` {kind}, size decimal(9,1) AS (length(same) / 3)); \
             INSERT INTO k{number} (`a b`) VALUES ({first}), ({first})"
        );
        database.sql(&sql).await;
    }
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    for (number, (_, _, second)) in inputs.iter().enumerate() {
        let sql = format!("UPDATE k{number} SET `a b` = {second}; DELETE FROM k{number} LIMIT 1");
        database.sql(&sql).await;
    }
    follower.assert_equal(&mut database).await;

    for (number, input) in inputs.iter().enumerate() {
        assert_eq!(follower.replica(&format!("k{number}")).loads, 1, "{input:?}");
    }
}

#[tokio::test]
async fn ordered_copy_names_the_expression_that_it_cannot_read() {
    let sql = "CREATE TABLE t (n int, face text AS (concat(n, '🙂'))); INSERT INTO t (n) VALUES (1)";
    let mut database = Database::create(Flavor::MariaDb, sql).await;
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;

    database.sql("UPDATE t SET n = 2").await;
    follower.assert_equal(&mut database).await;

    if omits_generated(&mut database).await {
        assert!(
            follower
                .finding("the expression of \"face\" has a character")
                .is_some()
        );
    }
}
