//! Tests what the connector reports when the server's state keeps changes from being captured.

use std::time::Duration;

use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use towpath_cdc::validation::limit_start_checks;
use towpath_connect::{ErrorKind, FindingKind, Severity};
use towpath_testkit::cdc::has_finding;
use towpath_testkit::{Service, Services};

use crate::ad_hoc_snapshots::{SIGNAL_TABLE, TABLE, finish, read_ids, signal, start, with_backfill};
use crate::support::{DEADLINE, Database, connect, lines, warnings};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE other (id int PRIMARY KEY)";

/// Returns a function that reads what this thread has logged. Logging ends when the function is dropped.
pub(crate) fn capture_log() -> impl Fn() -> String {
    // Register a second subscriber. With only one, `tracing` lets other tests' threads disable call sites globally.
    let second = tracing::Dispatch::new(tracing_subscriber::registry());
    let file = NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(file.reopen().unwrap());
    let guards = (second, tracing::subscriber::set_default(subscriber.finish()));
    move || {
        let _kept = &guards;
        std::fs::read_to_string(file.path()).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn start_checks_that_time_out_are_logged() {
    let log = capture_log();
    limit_start_checks(async {}).await;
    assert_eq!(log(), "");
    limit_start_checks(std::future::pending()).await;
    assert!(log().contains("timed out"), "{}", log());
}

#[tokio::test]
async fn ordered_copy_warns_that_a_parent_lacks_inherited_rows() {
    let mut database = Database::create(&format!(
        "{TABLES}; CREATE TABLE child (PRIMARY KEY (id)) INHERITS (t)"
    ))
    .await;
    database.set(&[("copy.ordered", "true")]);
    let found = warnings(&database.config).await;
    assert!(found.contains("a query of public.t lacks the rows"), "{found}");
}

#[tokio::test]
async fn failing_backfill_chunk_is_logged_and_does_not_stop_streaming() {
    let log = capture_log();
    for (error, message) in [
        ("deadlock_detected", "cannot read a chunk"),
        ("lock_not_available", "another session's lock"),
    ] {
        let fails =
            format!("CREATE FUNCTION fails() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RAISE {error}; END'");
        let mut database = Database::create(&format!("{TABLE}; {fails}")).await;
        let task = start(&mut database, &[]).await;
        let offset = with_backfill(task, json!({"tables": ["public.t"], "condition": "fails()"})).await;
        let mut task = database.start(Some(offset)).await;
        let deadline = Instant::now() + DEADLINE;
        while !log().contains(message) {
            assert!(Instant::now() < deadline, "{}", log());
            drop(task.poll().await);
        }
        database.sql("INSERT INTO t VALUES (21, 0)").await;
        assert_eq!(lines(&task.take(1).await), [r#"t c {"id":21,"v":0}"#]);
        database.sql("CREATE OR REPLACE FUNCTION fails() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN true; END'").await;
        assert_eq!(read_ids(&task.take(21).await), Vec::from_iter(1..=21));
        task.stop().await;
    }
}

#[tokio::test]
async fn changes_to_the_published_tables_are_logged() {
    let log = capture_log();
    let mut database = Database::create(TABLES).await;
    database
        .sql("CREATE PUBLICATION dbz_publication FOR TABLE other")
        .await;
    database.set(&[
        ("table.include.list", "public.t"),
        ("publication.autocreate.mode", "filtered"),
    ]);
    let task = database.start(None).await;
    assert!(
        log().contains("dropping tables") && log().contains("added tables"),
        "{}",
        log()
    );
    let deadline = Instant::now() + DEADLINE;
    while task.metrics().progress().lag_bytes.is_none() {
        assert!(Instant::now() < deadline, "the first check did not finish");
        sleep(Duration::from_millis(5)).await;
    }
    assert!(!log().contains("lacks"), "{}", log());
    database
        .sql("CREATE TABLE copy (LIKE t INCLUDING ALL); DROP TABLE t; ALTER TABLE copy RENAME TO t")
        .await;
    while !log().contains("the publication lacks public.t,") {
        assert!(Instant::now() < deadline, "{}", log());
        sleep(Duration::from_millis(100)).await;
    }
    task.stop().await;
}

#[tokio::test]
async fn active_slot_gives_a_warning_only_if_another_connector_uses_it() {
    let mut database = Database::create(TABLES).await;
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let deadline = Instant::now() + DEADLINE;
    while task.metrics().progress().lag_bytes.is_none() || database.slot("active").await != "t" {
        assert!(Instant::now() < deadline, "the task does not read the slot");
        task.poll().await.unwrap();
    }
    assert_eq!(warnings(&database.config).await, "");
    database.set(&[("topic.prefix", "second")]);
    let expected = format!("in use by PID {};", database.slot("active_pid").await);
    let found = warnings(&database.config).await;
    assert!(found.contains(&expected), "{found}");
    task.stop().await;
}

#[tokio::test]
async fn blocked_slot_creation_is_retriable_and_names_the_blocking_pid() {
    // An open transaction blocks the creation of every slot on its server.
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let mut database = Database::on(services, TABLES).await;
    database.set(&[
        ("notification.enabled.channels", "sink"),
        ("notification.sink.topic.name", "notes"),
    ]);
    let mut blocker = connect(&database.config).await;
    let sql = "BEGIN; INSERT INTO t VALUES (1, 'a'); SELECT pg_backend_pid()";
    let rows = blocker.query(sql).await.unwrap();
    let mut task = database.start_without_waiting(None).await.unwrap();
    let error = task.poll().await.err().unwrap();
    let pid = format!("PID {} ", rows[0].text(0).unwrap());
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains(&pid),
        "{error}"
    );
    blocker.query("COMMIT").await.unwrap();
    let mut records = task.take(1).await;
    records.extend(database.catch_up(&mut task).await);
    assert!(lines(&records).contains(&r#"t r {"id":1,"v":"a"}"#.to_owned()));
    task.stop().await;
}

#[tokio::test]
async fn non_utf8_text_error_names_the_database_encoding() {
    let mut database = Database::create(TABLES).await;
    database
        .sql("UPDATE pg_database SET encoding = pg_char_to_encoding('SQL_ASCII') WHERE datname = current_database()")
        .await;
    database.reconnect().await;
    assert!(warnings(&database.config).await.contains("SQL_ASCII"));
    let mut task = database.start(None).await;
    database.sql(r"INSERT INTO t VALUES (1, E'\377')").await;
    let (_, error) = task.until_error().await;
    assert!(error.message().contains("SQL_ASCII"), "{error}");
}

#[tokio::test]
async fn skipped_rows_are_counted_in_every_kind_of_snapshot() {
    let log = capture_log();
    let table = "CREATE TABLE t (id int PRIMARY KEY, v numeric(4) NOT NULL); \
                 INSERT INTO t VALUES (1, 0), (2, 'NaN'), (3, 0), (4, 'NaN')";
    let mut database = Database::create(&format!("{table}; {SIGNAL_TABLE}")).await;
    database.set(&[
        ("event.processing.failure.handling.mode", "skip"),
        ("signal.data.collection", "public.signals"),
        ("incremental.snapshot.chunk.size", "3"),
    ]);
    let mut task = database.start(None).await;
    for (kind, total) in [("initial", 2.0), ("incremental", 4.0), ("blocking", 6.0)] {
        if kind != "initial" {
            let data = json!({"data-collections": ["public.t"], "type": kind});
            signal(&mut database, "execute-snapshot", data).await;
        }
        assert_eq!(
            read_ids(&finish(&mut database, &mut task).await),
            [1, 3],
            "{kind}"
        );
        let snapshot = task.metrics().mbeans().remove(1).attributes;
        let expected = ("NumberOfErroneousEvents", None, total);
        assert!(snapshot.contains(&expected), "{kind}: {snapshot:?}");
    }
    assert!(log().contains("rows=4 skipped_rows=2"), "{}", log());
    task.stop().await;
}

#[tokio::test]
async fn masks_hide_columns_of_any_type_and_a_truncation_without_an_effect_is_named() {
    let mut database = Database::create(
        "CREATE TABLE t (email text PRIMARY KEY, id int NOT NULL UNIQUE, tax bigint, pay numeric(9, 2), note text); \
         ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES ('ann@x', 1, 77, 1.5, 'private')",
    )
    .await;
    database.set(&[
        ("message.key.columns", "public.t:id"),
        ("column.mask.with.2.chars", r".*\.email,public.t.note"),
        ("column.mask.hash.MD5.with.salt.pepper", "public.t.tax"),
        ("column.truncate.to.3.chars", "public.t.note,public.t.pay"),
    ]);
    let warned = warnings(&database.config).await;
    assert!(
        warned.contains("of public.t.pay are not hidden, because this setting"),
        "{warned}"
    );

    database.set(&[("column.exclude.list", "public.t.pay")]);
    assert!(!warnings(&database.config).await.contains("not hidden"));
    let mut task = database.start(None).await;
    let records = task.take(1).await;
    assert_eq!(
        lines(&records),
        [r#"t r {"email":"**","id":1,"tax":null,"note":"**"}"#]
    );
    task.stop().await;
}

#[tokio::test]
async fn column_of_an_unknown_type_is_captured_with_the_advised_setting() {
    let table = "CREATE TYPE pair AS (a int, b int); CREATE TABLE t (id int PRIMARY KEY, v pair)";
    let mut database = Database::create(table).await;
    database.set(&[("include.unknown.datatypes", "false")]);
    let mut task = database.start(None).await;
    let is_omitted = |found: &[towpath_connect::Finding]| {
        has_finding(
            found,
            FindingKind::Setting,
            Severity::Notice,
            "omit them: public.t.v",
        )
    };
    let advice = format!("{:?}", task.until_findings(is_omitted).await);
    let offset = task.offset.clone();
    task.stop().await;
    database.set(&[advice.split('`').find_map(|code| code.split_once('=')).unwrap()]);
    let mut task = database.start(offset).await;
    database.sql("INSERT INTO t VALUES (2, '(0,2)')").await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(lines(&records).last().unwrap(), r#"t c {"id":2,"v":"(0,2)"}"#);
    task.stop().await;
}

#[tokio::test]
async fn ordered_copy_warns_about_row_security_without_a_policy() {
    let mut database = Database::create(&format!("{TABLES}; ALTER TABLE t ENABLE ROW LEVEL SECURITY")).await;
    database.set(&[("copy.ordered", "true")]);
    let found = warnings(&database.config).await;
    assert!(
        found.contains("security policies of public.t are not copied"),
        "{found}"
    );
}
