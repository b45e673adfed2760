//! Tests that `auto.backfill` keeps a copy equal to its source, or reports the table.

mod statements;
mod unlogged;

use tokio::time::Instant;
use towpath_cdc::requests::Requests;
use towpath_mysql_wire::Flavor;
use towpath_testkit::cdc::{DEADLINE, missing_data};

use crate::support::{Database, TABLE, Task, flavors, lines, offset_after, to_json};

const ROWS: &str = "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6), (7, 7)";

/// The text that the task's status shows, which is also in its offset.
fn problem(task: &Task) -> Option<String> {
    missing_data(&Requests::from_offset(task.offset.as_ref()?).unwrap().findings())
}

pub(crate) async fn database(flavor: Flavor, sql: &str) -> Database {
    let mut database = Database::create(flavor, sql).await;
    configure(&mut database);
    database
}

pub(crate) fn configure(database: &mut Database) {
    database.set(&[
        ("auto.backfill", "true"),
        ("skipped.operations", "none"),
        ("tombstones.on.delete", "false"),
        ("boolean.handling.mode", "tinyint"),
        ("incremental.snapshot.chunk.size", "3"),
    ]);
    database
        .config
        .remove("schema.history.internal.kafka.bootstrap.servers");
}

#[tokio::test]
async fn table_without_a_key_is_reported_and_withheld_until_it_has_one() {
    for flavor in flavors().await {
        let mut database = database(
            flavor,
            &format!("{TABLE}; CREATE TABLE u (n int); INSERT INTO u VALUES (1)"),
        )
        .await;
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        let mut task = database.restart(task, &[]).await;
        database
            .sql("INSERT INTO u VALUES (2); INSERT INTO t VALUES (1, 1)")
            .await;
        records.extend(database.settle(&mut task).await);
        assert_eq!(lines(&records), ["t t null", r#"t c {"id":1,"v":1}"#]);
        let report = problem(&task).unwrap();
        assert!(
            report.contains(".u ") && report.contains("add a primary key"),
            "{report}"
        );
        assert_eq!(task.missing_data().as_deref(), Some(&*report));

        database.run_advised_sql(&report).await;
        database.sql("INSERT INTO u VALUES (2)").await;
        let rows = database.connect().await.query("SELECT * FROM u").await.unwrap();
        assert_eq!((rows.len(), rows[0].cells().count()), (3, 1));
        records.extend(database.settle(&mut task).await);
        database.assert_copied("u", &records, "with a key").await;
        assert_eq!((problem(&task), task.missing_data()), (None, None));

        database
            .sql("ALTER TABLE u DROP towpath_row_id; DROP DATABASE @; CREATE DATABASE @; USE @")
            .await;
        database
            .sql(&format!("{TABLE}; INSERT INTO t VALUES (2, 2)"))
            .await;
        records.extend(database.settle(&mut task).await);
        database.assert_copied("t", &records, "in a new database").await;
        assert_eq!(problem(&task), None);
    }
}

#[tokio::test]
async fn table_without_the_select_privilege_is_reported_and_reloaded_after_a_grant() {
    for flavor in flavors().await {
        let tables = format!("{TABLE}; {ROWS}; CREATE TABLE u LIKE t; INSERT INTO u SELECT * FROM t");
        let mut database = database(flavor, &tables).await;
        let grants = "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO @; \
                      GRANT SELECT ON t TO @; GRANT INSERT ON u TO @";
        database.sql(grants).await;
        database.set(&[
            ("database.user", "@"),
            ("database.password", "p"),
            ("auto.backfill.interval.ms", "100"),
        ]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        database.assert_copied("t", &records, "readable").await;
        let report = problem(&task).unwrap();
        assert!(
            report.contains(".u ") && report.contains("grant `SELECT`"),
            "{report}"
        );

        task.commit(&task.offset.clone().unwrap()).await;
        database
            .sql("DELETE FROM u WHERE id = 1; GRANT SELECT ON u TO @")
            .await;
        records.extend(task.take(1).await);
        records.extend(database.settle(&mut task).await);
        database.assert_copied("u", &records, "granted").await;
        assert_eq!(problem(&task), None);
        task.stop().await;
        database.sql("DROP USER @").await;
    }
}

#[tokio::test]
async fn changed_configuration_reloads_only_the_tables_that_it_affects() {
    for flavor in flavors().await {
        for only_captured in ["false", "true"] {
            let tables = format!("{TABLE}; {ROWS}; CREATE TABLE u LIKE t; INSERT INTO u SELECT * FROM t");
            let mut database = database(flavor, &tables).await;
            let history = "schema.history.internal.store.only.captured.tables.ddl";
            database.set(&[("auto.backfill", "false"), (history, only_captured)]);
            database.set(&[("schema.history.internal.kafka.bootstrap.servers", "memory:9092")]);
            let mut task = database.start(None).await;
            let mut records = database.settle(&mut task).await;
            let mut task = database.restart(task, &[("auto.backfill", "true")]).await;
            assert_eq!(lines(&database.settle(&mut task).await), [""; 0]);

            let mut task = database.restart(task, &[("table.exclude.list", "@.u")]).await;
            database.sql("DELETE FROM u WHERE id = 1").await;
            assert_eq!(lines(&database.settle(&mut task).await), [""; 0]);
            for change in [("table.exclude.list", ""), ("message.key.columns", "@.u:v")] {
                task = database.restart(task, &[change]).await;
                let added = database.settle(&mut task).await;
                assert!(lines(&added).iter().all(|line| line.starts_with("u ")));
                records.extend(added);
                database.sql("UPDATE u SET v = v + 10 WHERE id = 2").await;
                records.extend(database.settle(&mut task).await);
                database.assert_copied("u", &records, change.0).await;
            }
        }
    }
}

#[tokio::test]
async fn statement_during_a_backfill_restarts_it() {
    for flavor in flavors().await {
        let mut database = database(flavor, &format!("{TABLE}; {ROWS}")).await;
        database.set(&[("max.batch.size", "1")]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        // Each number of rows puts the second statement at another place relative to a chunk.
        for rows in 1..5 {
            database.sql("ALTER TABLE t DROP v, ADD v int DEFAULT 8").await;
            records.extend(task.take(rows).await);
            // The definition stays the same, so only the stream can tell that the rows have changed.
            database
                .sql("UPDATE t SET v = 0; ALTER TABLE t DROP v, ADD v int DEFAULT 8")
                .await;
            records.extend(database.settle(&mut task).await);
            database
                .assert_copied("t", &records, &format!("after {rows} rows"))
                .await;
        }
    }
}

#[tokio::test]
async fn server_needs_full_row_images_and_may_ignore_the_case_of_names() {
    let mut database = Database::private(Flavor::MariaDb, "--lower-case-table-names=1", "").await;
    configure(&mut database);
    database.sql("SET GLOBAL binlog_row_image = NOBLOB").await;
    let message = database.failure(None).await;
    database.run_advised_sql(&message).await;
    database.set(&[("table.include.list", r"(?-i)@\.mixed")]);
    let mut task = database.start_streaming().await;
    let sql = "CREATE TABLE Mixed (id int); INSERT INTO mixed VALUES (1), (2); ALTER TABLE MIXED ADD PRIMARY KEY (id)";
    database.sql(sql).await;
    let mut records = database.settle(&mut task).await;
    database.sql("ALTER TABLE miXed ADD v int NOT NULL").await;
    records.extend(database.settle(&mut task).await);
    database.assert_copied("mixed", &records, sql).await;
    for sql in [
        "TRUNCATE MIXED; INSERT INTO Mixed VALUES (3, 3)",
        "CREATE TABLE x LIKE mixed; INSERT INTO x VALUES (4, 4); DROP TABLE mixeD; RENAME TABLE x TO MIXed",
    ] {
        database.sql(sql).await;
        records.extend(database.settle(&mut task).await);
        database.assert_copied("mixed", &records, sql).await;
    }
    assert_eq!(problem(&task), None);
}

#[tokio::test]
async fn interrupted_initial_snapshot_leaves_no_stale_rows() {
    for flavor in flavors().await {
        for has_offset in [false, true] {
            let mut database = database(flavor, &format!("{TABLE}; {ROWS}")).await;
            database.set(&[("max.batch.size", "1")]);
            let mut task = database.start(None).await;
            let mut records = task.take(4).await;
            task.stop().await;
            database
                .sql("DELETE FROM t WHERE id = 1; ALTER TABLE t MODIFY v varchar(9), ADD w int NOT NULL")
                .await;
            let mut task = database
                .start(offset_after(&records).filter(|_| has_offset))
                .await;
            records.extend(database.settle(&mut task).await);
            database.assert_copied("t", &records, "after a crash").await;
        }
    }
}

#[tokio::test]
async fn setting_that_changes_only_values_reads_the_table_again() {
    let table =
        "CREATE TABLE t (id binary(1) PRIMARY KEY, s varchar(9)); INSERT INTO t VALUES ('k', 'clear')";
    let mut database = database(Flavor::MariaDb, table).await;
    database.set(&[("binary.handling.mode", "base64")]);
    let mut task = database.start_streaming().await;
    for (setting, expected) in [
        (
            ("binary.handling.mode", "hex"),
            &["t t null", r#"t r {"id":"6b","s":"clear"}"#][..],
        ),
        (
            ("column.mask.with.2.chars", "@.t.s"),
            &[r#"t r {"id":"6b","s":"**"}"#],
        ),
    ] {
        task = database.restart(task, &[setting]).await;
        assert_eq!(lines(&database.settle(&mut task).await), expected);
    }
}

#[tokio::test]
async fn key_that_becomes_an_unsigned_decimal_does_not_empty_the_copy() {
    let mut database = database(Flavor::MariaDb, &format!("{TABLE}; {ROWS}")).await;
    database.set(&[("lossy.type.handling.mode", "string")]);
    let mut task = database.start_streaming().await;
    database.sql("ALTER TABLE t MODIFY id bigint unsigned").await;
    let records = database.settle(&mut task).await;
    let operations: Vec<_> = records
        .iter()
        .map(|it| to_json(&it.record.value)["op"].clone())
        .collect();
    assert_eq!(operations, ["r"; 7]);
}

#[tokio::test]
async fn swapped_table_is_reloaded_before_its_predecessor() {
    let tables = format!(
        "{TABLE}; INSERT INTO t VALUES (1, 1); CREATE TABLE _gho LIKE t; INSERT INTO _gho VALUES (2, 2)"
    );
    let mut database = database(Flavor::MariaDb, &tables).await;
    let mut task = database.start_streaming().await;
    database.sql("RENAME TABLE t TO _del, _gho TO t").await;
    let expected = [
        "t t null",
        r#"t r {"id":2,"v":2}"#,
        "_del t null",
        r#"_del r {"id":1,"v":1}"#,
    ];
    assert_eq!(lines(&database.settle(&mut task).await), expected);
}

#[tokio::test]
async fn stream_continues_while_the_server_refuses_new_connections() {
    let tables = format!("{TABLE}; CREATE TABLE @_other.u LIKE t");
    let mut database = database(Flavor::MariaDb, &tables).await;
    let grants =
        "CREATE USER @ IDENTIFIED BY 'p'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO @";
    database.sql(grants).await;
    database.set(&[
        ("database.user", "@"),
        ("database.password", "p"),
        ("auto.backfill.interval.ms", "100"),
    ]);
    let mut task = database.start(None).await;
    let mut records = database.settle(&mut task).await;
    // The rename leaves a captured table without a definition, which starts a check.
    let sql = "ALTER USER @ IDENTIFIED BY 'q'; RENAME TABLE @_other.u TO u";
    for sql in [sql, ROWS] {
        database.sql(sql).await;
        records.extend(database.catch_up(&mut task).await);
    }
    database
        .assert_copied("t", &records, "with an outdated password")
        .await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn progress_shows_a_snapshot_from_the_start_until_the_backfills_have_ended() {
    for flavor in flavors().await {
        let mut database = database(flavor, &format!("{TABLE}; {ROWS}")).await;
        database.set(&[("max.batch.size", "2")]);
        let mut task = database.start(None).await;
        let mut records = database.settle(&mut task).await;
        let offset = task.offset.clone();
        task.stop().await;
        database.sql("ALTER TABLE t ADD w int DEFAULT 1").await;

        let mut task = database.start(offset).await;
        let (mut shown, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        while let Some(progress) = task.metrics().progress().snapshot {
            assert!(Instant::now() < deadline, "{progress:?}");
            shown.push((progress.tables, progress.rows_done));
            records.extend(task.poll().await.unwrap());
        }
        let has_rows = shown.iter().any(|&(tables, rows)| tables == 1 && rows > 0);
        assert!(shown.starts_with(&[(0, 0)]) && has_rows, "{shown:?}");
        database.assert_copied("t", &records, "after the backfill").await;
    }
}
