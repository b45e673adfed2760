//! Tests details of records in which Debezium's binlog connectors differ from its other ones.

use towpath_mysql_wire::Flavor;

use crate::support::{Database, TABLE, flavors, lines, to_json};

#[tokio::test]
async fn key_change_emits_delete_and_create_despite_skipped_operations() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[("skipped.operations", "c,d")]);
        let mut task = database.start_streaming().await;
        let sql = "INSERT INTO t VALUES (1, 0); UPDATE t SET id = 2; DELETE FROM t";
        let expected = [
            r#"t d {"id":1}"#,
            r#"t tombstone {"id":1}"#,
            r#"t c {"id":2,"v":0}"#,
        ];
        assert_eq!(database.changes(&mut task, sql).await, expected);
    }
}

#[tokio::test]
async fn truncate_and_ddl_events_have_the_debezium_source_block() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[("skipped.operations", "none"), ("include.schema.changes", "true")]);
        let mut task = database.start_streaming().await;
        database.sql("TRUNCATE t; CREATE INDEX i ON t (v)").await;
        let records = database.catch_up(&mut task).await;
        let sources = records
            .iter()
            .map(|record| to_json(&record.record.value)["source"].take());
        let sources: Vec<_> = sources.filter(|source| source["db"] == database.name).collect();
        assert_eq!(
            Vec::from_iter(sources.iter().map(|source| &source["table"])),
            ["t", ""]
        );
        for source in &sources {
            assert_eq!(source["ts_us"].as_i64().unwrap() % 1000, 0, "{source}");
        }
    }
}

#[tokio::test]
async fn ddl_in_mariadb_is_not_a_transaction() {
    // The shared server has the transactions of other tests.
    let mut database = Database::private(Flavor::MariaDb, "", TABLE).await;
    database.set(&[("provide.transaction.metadata", "true")]);
    let mut task = database.start_streaming().await;
    let sql = "INSERT INTO t VALUES (1, 0); ALTER TABLE t ADD w int; INSERT INTO t VALUES (2, 0, 0)";
    let changes = database.changes(&mut task, sql).await;
    let between: Vec<_> = changes
        .iter()
        .skip_while(|line| !line.starts_with("t "))
        .take(4)
        .collect();
    assert_eq!(
        between[1..],
        ["END 1", "BEGIN null", r#"t c {"id":2,"v":0,"w":0}"#]
    );
}

#[tokio::test]
async fn session_settings_do_not_affect_column_values_or_defaults() {
    for flavor in flavors().await {
        let create = "SET time_zone = '+05:30'; \
                      CREATE TABLE t (id char(4) PRIMARY KEY, at timestamp NULL DEFAULT '2026-01-01 12:00:00'); \
                      INSERT INTO t VALUES ('a', '2026-01-01 13:00:00')";
        let mut database = Database::create(flavor, create).await;
        let session = "SET time_zone = '+05:30', sql_mode = 'ANSI_QUOTES,PAD_CHAR_TO_FULL_LENGTH', \
                       sql_quote_show_create = 0, max_join_size = 1";
        database.set(&[("database.initial.statements", session)]);
        let records = database.start(None).await.take(1).await;
        assert_eq!(lines(&records), [r#"t r {"id":"a","at":"2026-01-01T07:30:00Z"}"#]);
        let row = &records[0].record.value_schema.as_ref().unwrap().fields()[1].schema;
        let default = to_json(row.fields()[1].schema.default_value().unwrap());
        assert_eq!(
            default, "2026-01-01T12:00:00Z",
            "Debezium shows the local time as UTC"
        );
    }
}

#[tokio::test]
async fn a_spatial_column_may_have_a_comment() {
    let create = "CREATE TABLE t (id int PRIMARY KEY, p point COMMENT 'a', g geometry COMMENT 'b')";
    let mut database = Database::create(Flavor::MariaDb, create).await;
    database.set(&[
        ("include.schema.comments", "true"),
        ("include.schema.changes", "true"),
    ]);
    let mut task = database.start_streaming().await;
    let changes = database.changes(&mut task, "INSERT INTO t (id) VALUES (1)").await;
    assert!(
        changes.contains(&r#"t c {"id":1,"p":null,"g":null}"#.to_owned()),
        "{changes:?}"
    );
}

#[tokio::test]
async fn an_xa_transaction_has_transaction_metadata() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[("provide.transaction.metadata", "true")]);
        let mut task = database.start_streaming().await;
        let sql = "XA START '@a'; INSERT INTO t VALUES (1, 0); XA END '@a'; XA PREPARE '@a'; XA COMMIT '@a'";
        let changes = database.changes(&mut task, sql).await;
        let expected = ["BEGIN null", r#"t c {"id":1,"v":0}"#, "END 1"];
        assert!(changes.windows(3).any(|three| three == expected), "{changes:?}");
    }
}

#[tokio::test]
async fn lag_metric_is_updated_by_changes_to_uncaptured_tables() {
    let mut database = Database::create(Flavor::MariaDb, TABLE).await;
    let mut task = database.start_streaming().await;
    database
        .sql("SET timestamp = unix_timestamp() - 86400; INSERT INTO t VALUES (1, 0); SET timestamp = DEFAULT")
        .await;
    task.take(1).await;
    database.sql("INSERT INTO @_other.marks VALUES (1)").await;
    database.catch_up(&mut task).await;
    let mut attributes = task
        .metrics()
        .mbeans()
        .into_iter()
        .flat_map(|mbean| mbean.attributes);
    let (.., behind) = attributes
        .find(|(name, ..)| *name == "MilliSecondsBehindSource")
        .unwrap();
    assert!(behind < 3_600_000.0, "{behind}");
}
