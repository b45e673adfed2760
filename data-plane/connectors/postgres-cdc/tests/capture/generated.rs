//! Capturing a table with generated columns must not make the server reject the application's updates and deletes.

use towpath_connect::{Finding, Severity, SourceRecord};

use crate::support::{Database, assert_permanent, connect, connector, printed_sql, to_json, warnings};

const MODE: &str = "publication.autocreate.mode";
const AUTOSET: &str = "replica.identity.autoset.values";
const STORED: &str = "CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (n * 2) STORED, n int)";
const VIRTUAL: &str = "CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (n * 2) VIRTUAL, n int)";
const FULL: &str = "ALTER TABLE t REPLICA IDENTITY FULL";
const WRITES: &str = "INSERT INTO t (id, n) VALUES (1, 2); UPDATE t SET n = 3; DELETE FROM t";

/// Returns `None` on a server that has no virtual columns, and accepts unpublished generated ones.
async fn strict_database(sql: &str) -> Option<Database> {
    let mut database = Database::create("SELECT").await;
    if database.version() < 180_000 {
        eprintln!("skipped: needs PostgreSQL 18");
        return None;
    }
    database.sql(sql).await;
    Some(database)
}

/// The old and new row of each change.
fn rows(records: &[SourceRecord]) -> Vec<String> {
    let values = records.iter().map(|record| to_json(&record.record.value));
    let changes = values.filter(|value| value["op"].is_string());
    changes
        .map(|value| format!("{} {}", value["before"], value["after"]))
        .collect()
}

async fn errors(database: &Database) -> String {
    let mut results = (towpath_postgres_cdc::plugins()[0].config_def)().validate(&database.config);
    connector()
        .validate_with_warnings(&database.config, &mut results)
        .await;
    results.into_iter().flat_map(|result| result.errors).collect()
}

/// Starts a task, and asserts that it captures [`WRITES`] with the old rows and without the generated column.
async fn assert_captures_full_rows(database: &mut Database, later: &str) {
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database.sql(later).await;
    database.sql(WRITES).await;
    assert_eq!(
        rows(&database.catch_up(&mut task).await),
        [
            r#"null {"id":1,"n":2}"#,
            r#"{"id":1,"n":2} {"id":1,"n":3}"#,
            r#"{"id":1,"n":3} null"#
        ]
    );
    task.stop().await;
}

#[tokio::test]
async fn full_identity_with_a_stored_column_stays_writable_and_its_records_omit_the_column() {
    let table = format!("{STORED}; {FULL}");
    for (before, setting, later) in [
        (table.as_str(), (MODE, "all_tables"), "SELECT"),
        (&table, (MODE, "filtered"), "SELECT"),
        (STORED, (AUTOSET, "public.t:FULL"), "SELECT"),
        (
            "CREATE TABLE other (id int PRIMARY KEY)",
            (MODE, "all_tables"),
            &table,
        ),
    ] {
        let mut database = Database::create(before).await;
        database.set(&[setting]);
        assert_eq!(errors(&database).await, "");
        assert!(!warnings(&database.config).await.contains("refuse"));
        assert_captures_full_rows(&mut database, later).await;
    }
}

#[tokio::test]
async fn generated_primary_key_stays_writable_and_is_in_the_records() {
    let table = "CREATE TABLE t (id int, g int GENERATED ALWAYS AS (id * 2) STORED PRIMARY KEY, n int)";
    let Some(mut database) = strict_database(table).await else {
        return;
    };
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;

    database.sql(WRITES).await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(rows(&records).len(), 3);
    assert!(records.iter().all(|record| to_json(&record.record.key)["g"] == 2));
    task.stop().await;
}

#[tokio::test]
async fn table_that_would_become_unwritable_is_refused_until_the_advice_is_followed() {
    let old_publication = "CREATE PUBLICATION dbz_publication";
    for (sql, mode) in [
        (format!("{VIRTUAL}; {FULL}"), "all_tables"),
        (format!("{VIRTUAL}; {FULL}"), "filtered"),
        (format!("{VIRTUAL}; {FULL}; {old_publication}"), "filtered"),
        (format!("{STORED}; {FULL}; {old_publication}"), "filtered"),
    ] {
        let Some(mut database) = strict_database(&sql).await else {
            return;
        };
        database.set(&[(MODE, mode)]);
        let error = errors(&database).await;
        assert_permanent(&database.try_start(None).await.unwrap_err(), &error);
        assert!(error.contains("generated column `g`"), "{error}");
        database.sql(WRITES).await;

        database.sql(printed_sql(&error)[0]).await;
        assert_eq!(errors(&database).await, "");
        let mut task = database.start(None).await;
        database.catch_up(&mut task).await;
        database.sql(WRITES).await;
        let rows = rows(&database.catch_up(&mut task).await);
        assert_eq!((rows.len(), rows[0].as_str()), (3, r#"null {"id":1,"n":2}"#));
        task.stop().await;
    }
}

#[tokio::test]
async fn configured_full_identity_is_not_applied_to_a_table_with_a_virtual_column() {
    let Some(mut database) = strict_database(VIRTUAL).await else {
        return;
    };
    database.set(&[(AUTOSET, "public.t:FULL")]);
    assert!(errors(&database).await.contains(AUTOSET));
    assert_permanent(&database.try_start(None).await.unwrap_err(), AUTOSET);

    database
        .sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
        .await;
    assert!(warnings(&database.config).await.contains("`FULL` is not applied"));
    let task = database.start(None).await;
    database.sql(WRITES).await;
    task.stop().await;
}

#[tokio::test]
async fn virtual_column_that_is_added_later_degrades_the_connector_until_it_is_fixed() {
    let Some(mut database) = strict_database(&format!("{STORED}; {FULL}")).await else {
        return;
    };
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;

    database
        .sql("ALTER TABLE t ADD v int GENERATED ALWAYS AS (n) VIRTUAL")
        .await;
    assert!(connect(&database.config).await.query(WRITES).await.is_err());
    // A running task repeats this check only every five minutes.
    let offset = task.offset.clone();
    task.stop().await;
    let mut task = database.start(offset).await;
    let is_refusal = |finding: &Finding| finding.message.contains("refuse UPDATE");
    let found = task.until_findings(|found| found.iter().any(is_refusal)).await;
    let finding = found.into_iter().find(is_refusal).unwrap();
    assert_eq!(finding.severity, Severity::Degraded);

    database.sql(printed_sql(&finding.message)[0]).await;
    database.sql(WRITES).await;
    task.until_findings(|found| !found.iter().any(is_refusal)).await;
    task.stop().await;
}

#[tokio::test]
async fn earlier_change_keeps_a_plain_column_that_a_generated_one_has_replaced() {
    let Some(mut database) = strict_database("CREATE TABLE t (id int PRIMARY KEY, n int, g int)").await
    else {
        return;
    };
    database.set(&[("auto.backfill", "false")]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;

    // The task is not polled meanwhile, so it sees the first insert only after the migration.
    for statement in [
        "INSERT INTO t VALUES (1, 2, 7)",
        "ALTER TABLE t DROP g, ADD g int GENERATED ALWAYS AS (n * 2) STORED",
        "INSERT INTO t VALUES (2, 3)",
    ] {
        database.sql(statement).await;
    }

    assert_eq!(
        rows(&database.catch_up(&mut task).await),
        [r#"null {"id":1,"n":2,"g":7}"#, r#"null {"id":2,"n":3}"#]
    );
    task.stop().await;
}
