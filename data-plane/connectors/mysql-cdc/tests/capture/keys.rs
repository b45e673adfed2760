//! Tests that different rows never share a key, whatever DDL does to indexes and to the order of columns.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, flavors, has_mysql, to_json};

#[tokio::test]
async fn generated_key_stays_first_only_while_it_is_invisible() {
    if !has_mysql().await {
        return;
    }
    let create = "SET sql_generate_invisible_primary_key = ON; CREATE TABLE t (name varchar(9))";
    for clause in ["COMMENT 'unchanged'", "ALTER my_row_id SET VISIBLE"] {
        let mut database = Database::create(Flavor::MySql, create).await;
        let mut task = database.start_streaming().await;
        database
            .changes(&mut task, &format!("ALTER TABLE t {clause}"))
            .await;
        let mut task = database.restart(task, &[]).await;
        let sql = "ALTER TABLE t ADD tenant bigint unsigned NOT NULL FIRST; \
                   INSERT INTO t (tenant, name) VALUES (77, 'a'), (77, 'b')";
        database.assert_inserts(&mut task, sql).await;
    }
}

#[tokio::test]
async fn key_follows_the_unique_indexes_across_a_restart() {
    let create = "CREATE TABLE t (a int NOT NULL, b int NOT NULL, UNIQUE KEY u (a))";
    for flavor in flavors().await {
        for (ddl, key) in [
            (
                "ALTER TABLE t DROP INDEX u, ADD UNIQUE KEY u (a, b)",
                r#"{"a":3,"b":4}"#,
            ),
            ("CREATE UNIQUE INDEX v ON t (b); DROP INDEX u ON t", r#"{"b":4}"#),
            ("DROP INDEX u ON t", "null"),
        ] {
            let mut database = Database::create(flavor, create).await;
            database.set(&[("schema.history.internal.store.only.captured.tables.ddl", "true")]);
            let mut task = database.start_streaming().await;
            database.changes(&mut task, ddl).await;
            let mut task = database.restart(task, &[]).await;
            database
                .assert_inserts(&mut task, "INSERT INTO t VALUES (1, 1), (1, 2)")
                .await;
            database.sql("INSERT INTO t VALUES (3, 4)").await;
            assert_eq!(to_json(&task.take(1).await[0].record.key).to_string(), key);
        }
    }
}

#[tokio::test]
async fn key_keeps_a_column_that_one_statement_drops_and_adds() {
    for flavor in flavors().await {
        for key in ["PRIMARY KEY", "UNIQUE KEY"] {
            let create = format!("CREATE TABLE t (a int NOT NULL, b int NOT NULL, {key} (a, b))");
            let mut database = Database::create(flavor, &create).await;
            let mut task = database.start_streaming().await;
            let sql = "ALTER TABLE t DROP b, ADD b int NOT NULL; INSERT INTO t VALUES (1, 1), (1, 2)";
            database.assert_inserts(&mut task, sql).await;
        }
    }
}

#[tokio::test]
async fn nullable_unique_column_never_merges_rows() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, "").await;
        let mut task = database.start_streaming().await;
        database
            .changes(&mut task, "CREATE TABLE t (id int, e varchar(9) UNIQUE)")
            .await;
        let offset = task.offset.clone();
        database
            .assert_inserts(&mut task, "INSERT INTO t VALUES (1, NULL), (2, NULL)")
            .await;
        task.stop().await;

        // Debezium and earlier releases have stored that column as the key.
        database.history.replace(
            r#""primaryKeyColumnNames":[]"#,
            r#""primaryKeyColumnNames":["e"]"#,
        );
        let message = database.failure(offset.clone()).await;
        assert!(
            message.contains(".t.e") && message.contains("`message.key.columns`"),
            "{message}"
        );
        database.set(&[("message.key.columns", "@.t:id")]);
        let mut task = database.start(offset).await;
        database.assert_inserts(&mut task, "").await;
    }
}
