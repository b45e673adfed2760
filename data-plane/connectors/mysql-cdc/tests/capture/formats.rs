//! Tests values, and the forms in which a session can make the server log them.

use serde_json::{Value as Json, json};
use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE, flavors, has_mysql, lines, to_json, with_causes};

#[tokio::test]
async fn max_unsigned_values_and_latin1_text_match_in_snapshot_and_stream() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, a tinyint unsigned, b smallint unsigned, c mediumint unsigned, \
                 d int unsigned, e bigint unsigned, f varchar(9), g text, h char(4), i enum('é', '€')) CHARSET latin1";
    let insert = |id| {
        format!(
            "INSERT INTO t VALUES ({id}, 255, 65535, 16777215, 4294967295, 18446744073709551615, 'Zoë €', _latin1 x'81ff', \
             'ß ', '€')"
        )
    };
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{table}; {}", insert(1))).await;
        database.set(&[("bigint.unsigned.handling.mode", "long")]);
        let mut task = database.start(None).await;
        let mut records = database.catch_up(&mut task).await;
        database.sql(&insert(2)).await;
        records.extend(database.catch_up(&mut task).await);
        let row = |id| {
            json!({"id": id, "a": 255, "b": 65535, "c": 16_777_215, "d": 4_294_967_295_u32, "e": -1, "f": "Zoë €",
                   "g": "\u{81}ÿ", "h": "ß", "i": "€"})
        };
        assert_eq!(
            lines(&records),
            [format!("t r {}", row(1)), format!("t c {}", row(2))]
        );
    }
}

#[tokio::test]
async fn partial_json_updates_arrive_complete() {
    if !has_mysql().await {
        return;
    }
    let mut database = Database::create(Flavor::MySql, "CREATE TABLE t (id int PRIMARY KEY, j json)").await;
    let mut task = database.start_streaming().await;
    let (file, position) = database.log_end().await;
    let pad = "x".repeat(200);
    let sql = format!(r#"INSERT INTO t VALUES (1, '{{"a": [1, 2], "b": "old", "pad": "{pad}"}}')"#);
    database.sql(&sql).await;
    let sql = "SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET j = JSON_SET(j, '$.b', 'new'); \
               UPDATE t SET j = JSON_REMOVE(JSON_REPLACE(j, '$.a[1]', 3), '$.a[0]', '$.b')";
    database.sql(sql).await;
    let records = database.catch_up(&mut task).await;
    let documents: Vec<Json> = records
        .iter()
        .map(|record| {
            serde_json::from_str(to_json(&record.record.value)["after"]["j"].as_str().unwrap()).unwrap()
        })
        .collect();
    let expected = [
        json!({"a": [1, 2], "b": "new", "pad": pad}),
        json!({"a": [3], "pad": pad}),
    ];
    assert_eq!(documents[1..], expected);
    assert!(database.has_event(&file, position, "Update_rows_partial").await);
}

/// Asserts that the statements fail the task with an error that names the setting, and that its advice skips them.
async fn assert_fails_until_skipped(database: &mut Database, sql: &str, setting: &str) {
    let offset = database.start_streaming().await.offset;
    database.sql(&format!("{sql}; INSERT INTO t VALUES (9, 0)")).await;
    let mut task = database.start(offset.clone()).await;
    let (records, error) = task.until_error().await;
    let message = with_causes(&error);
    assert!(records.is_empty(), "{:?}", lines(&records));
    let table = format!("{}.t", database.name);
    assert!(message.contains(&table) && message.contains(setting), "{message}");
    task.stop().await;
    database.set(&[("event.processing.failure.handling.mode", "warn")]);
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":9,"v":0}"#]
    );
}

#[tokio::test]
async fn a_minimal_row_image_fails_the_task_instead_of_giving_nulls() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, &format!("{TABLE}; INSERT INTO t VALUES (1, 0)")).await;
        let sql = "SET binlog_row_image = MINIMAL; UPDATE t SET v = 1; SET binlog_row_image = FULL";
        assert_fails_until_skipped(&mut database, sql, "`binlog_row_image=FULL`").await;
    }
}

#[tokio::test]
async fn statement_format_change_fails_the_task_only_for_a_captured_table() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        let as_statement = |sql| format!("SET binlog_format = STATEMENT; {sql}; SET binlog_format = ROW");
        let mut task = database.start_streaming().await;
        let sql = as_statement("INSERT INTO @_other.marks SELECT id FROM t UNION SELECT 1");
        assert_eq!(database.changes(&mut task, &sql).await, [""; 0]);
        let sql = as_statement("UPDATE @_other.marks m LEFT JOIN t ON t.id = m.n SET m.n = 5");
        assert_eq!(database.changes(&mut task, &sql).await, [""; 0]);
        task.stop().await;
        let sql = as_statement("INSERT INTO t VALUES (1, 0)");
        assert_fails_until_skipped(&mut database, &sql, "`binlog_format=ROW`").await;
    }
}

#[tokio::test]
async fn logged_delete_of_all_rows_is_a_truncation_only_for_a_memory_table() {
    for flavor in flavors().await {
        let create = format!("{TABLE}; CREATE TABLE m (id int) ENGINE = MEMORY; INSERT INTO m VALUES (1)");
        let mut database = Database::create(flavor, &create).await;
        database.set(&[("skipped.operations", "none")]);
        let mut task = database.start_streaming().await;
        // MySQL 5.7 logs this statement after a restart.
        let sql = "SET binlog_format = STATEMENT; DELETE FROM `@`.`m`; SET binlog_format = ROW";
        assert_eq!(database.changes(&mut task, sql).await, ["m t null"]);
        task.stop().await;
        database.sql("INSERT INTO t VALUES (1, 0)").await;
        assert_fails_until_skipped(&mut database, &sql.replace("`m`", "`t`"), "`binlog_format=ROW`").await;
    }
}

#[tokio::test]
async fn heartbeat_query_is_committed_although_autocommit_is_off() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[
            ("database.user", "app"),
            ("database.initial.statements", "SET autocommit = 0"),
            ("heartbeat.interval.ms", "10"),
            ("heartbeat.action.query", "INSERT IGNORE INTO @.t VALUES (1, 0)"),
        ]);
        let mut task = database.start_streaming().await;
        // The query follows each heartbeat.
        task.take(3).await;
        assert_eq!(database.sql("SELECT id FROM t").await, ["1"]);
    }
}

#[tokio::test]
async fn rewritten_table_is_read_again_and_unlogged_deletes_are_reported_for_mirrors() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY, v decimal(5, 2)); CREATE TABLE carts (id int PRIMARY KEY); \
                  CREATE TABLE child (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE); \
                  INSERT INTO t VALUES (1, 2.75), (2, 0)";
    for flavor in flavors().await {
        let mut database = Database::create(flavor, tables).await;
        database.set(&[("decimal.handling.mode", "string")]);
        database.config.remove("auto.backfill");
        let mut task = database.start(None).await;
        database.catch_up(&mut task).await;

        database.sql("TRUNCATE carts; DELETE FROM t WHERE id = 2").await;
        database.catch_up(&mut task).await;
        let has_both = |found: &[towpath_connect::Finding]| {
            let has = |words: [&str; 2]| {
                let mut for_mirrors = found.iter().filter(|finding| finding.is_for_mirrors);
                for_mirrors.any(|finding| words.iter().all(|word| finding.message.contains(word)))
            };
            has(["truncated", ".carts"]) && has(["CASCADE", ".child"])
        };
        task.until_findings(has_both).await;

        database.sql("ALTER TABLE t MODIFY v decimal(5, 0)").await;
        let mut found = Vec::new();
        while !found.iter().any(|line| line == r#"t r {"id":1,"v":"3"}"#) {
            found.extend(lines(&task.take(1).await));
        }
        task.stop().await;
    }
}
