//! Tests the sink with unavailable databases, and with `offsets.table`.

use towpath_connect::{ErrorKind, TopicPartition, TopicPartitionOffsets, Value};
use towpath_testkit::{Service, Services};

use crate::databases::{MariaDb, Postgres, Sqlite};
use crate::sinks::{Sink, name, names};

const UPSERT: [(&str, &str); 3] = [
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("retry.backoff.ms", "100"),
];

fn rows(count: i32) -> Vec<Vec<Value>> {
    (0..count).map(|id| name(id, "x")).collect()
}

#[tokio::test]
async fn sink_reconnects_after_a_database_restart_and_retries_in_an_outage() {
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let db = Postgres::create_on(services.postgres()).await;
    let (url, database) = (db.url(), db.name.clone());
    let mut sink = Sink::start(&url, &UPSERT).await;
    let records = sink.rows("t", &names(), &rows(10));
    sink.put_once(&records).await.unwrap();

    services.restart(Service::Postgres).await.unwrap();
    let records = sink.rows("t", &names(), &rows(20));
    sink.put_once(&records).await.unwrap();

    services.kill(Service::Postgres).await.unwrap();
    let records = sink.rows("t", &names(), &rows(30));
    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    services.start(Service::Postgres).await.unwrap();
    sink.put(&records).await;
    let db = Postgres::open_on(services.postgres(), &database).await;
    assert_eq!(db.text("SELECT count(*)::text FROM t").await.unwrap(), "30");
    sink.stop().await;
}

fn partition() -> TopicPartition {
    TopicPartition {
        topic: "t".into(),
        partition: 0,
    }
}

/// Writes ten records, drops the task before their offset is committed, and redelivers them to a new task.
async fn write_twice(url: &str) {
    let entries = [("offsets.table", "kafka_offsets")];
    let mut sink = Sink::start(url, &entries).await;
    sink.task.open(&[partition()]).await.unwrap();
    assert!(sink.context.take_seeks(&[partition()]).is_empty());
    let records = sink.rows("t", &names(), &rows(10));
    sink.put(&records[..6]).await;
    sink.put(&records[6..8]).await;
    sink.stop().await;

    let mut sink = Sink::start(url, &entries).await;
    sink.task.open(&[partition()]).await.unwrap();
    let expected: TopicPartitionOffsets = [(partition(), 8)].into();
    assert_eq!(sink.context.take_seeks(&[partition()]), expected);
    sink.put(&records[8..]).await;
    sink.stop().await;
}

#[tokio::test]
async fn offsets_table_deduplicates_redelivered_records() {
    let postgres = Postgres::create().await;
    write_twice(&postgres.url()).await;
    let count = "SELECT count(*)::text || ' ' || count(DISTINCT id) FROM t";
    assert_eq!(postgres.text(count).await.unwrap(), "10 10");
    let mariadb = MariaDb::create().await;
    write_twice(&mariadb.url()).await;
    assert_eq!(mariadb.number("SELECT COUNT(*) FROM t").await, Some(10));
    let sqlite = Sqlite::create();
    write_twice(&sqlite.url()).await;
    let count: i64 = sqlite
        .db
        .query_row("SELECT count(*) FROM t", [], |row| row.get(0))
        .unwrap();
    assert_eq!(count, 10);
}

#[tokio::test]
async fn stored_offset_advances_past_a_bad_record_only_after_it_is_reported() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int, name varchar(1))").await;
    let mut sink = Sink::start(&db.url(), &[("offsets.table", "o")]).await;
    sink.task.open(&[partition()]).await.unwrap();
    let records = sink.rows("t", &names(), &[name(0, "a"), name(1, "long"), name(2, "c")]);
    let state = "SELECT next_offset::text || ' ' || (SELECT count(*) FROM t)::text FROM o";

    let error = sink.put_once(&records).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    assert!(sink.context.has_own_offsets());
    assert_eq!(sink.reported().len(), 1);
    assert_eq!(db.text(state).await.unwrap(), "-1 0");

    sink.put_once(&records).await.unwrap();
    assert_eq!(sink.reported(), []);
    assert_eq!(db.text(state).await.unwrap(), "3 2");
    sink.stop().await;
}

#[tokio::test]
async fn zombie_task_writes_no_duplicates() {
    let db = Postgres::create().await;
    let entries = [("offsets.table", "kafka_offsets")];
    let mut old = Sink::start(&db.url(), &entries).await;
    old.task.open(&[partition()]).await.unwrap();
    let records = old.rows("t", &names(), &rows(10));
    old.put(&records[..4]).await;
    let mut new = Sink::start(&db.url(), &entries).await;
    new.task.open(&[partition()]).await.unwrap();
    new.put(&records[4..8]).await;
    old.put(&records[4..6]).await;
    old.put(&records[6..10]).await;
    new.put(&records[8..]).await;
    let count = "SELECT count(*)::text || ' ' || count(DISTINCT id) FROM t";
    assert_eq!(db.text(count).await.unwrap(), "10 10");
    old.stop().await;
    new.stop().await;
}

#[tokio::test]
async fn alter_offsets_updates_the_offsets_table() {
    let db = Postgres::create().await;
    let entries = [("offsets.table", "kafka_offsets")];
    let mut sink = Sink::start(&db.url(), &entries).await;
    sink.task.open(&[partition()]).await.unwrap();
    let records = sink.rows("t", &names(), &rows(10));
    sink.put(&records).await;
    sink.stop().await;
    let config = [
        ("name", "test"),
        ("connection.url", db.url().as_str()),
        ("offsets.table", "kafka_offsets"),
    ]
    .into_iter()
    .collect();
    let mut connector = crate::sinks::connector(crate::sinks::CONFLUENT);
    let altered = connector.alter_offsets(&config, &[(partition(), Some(3))]).await;
    assert!(altered.unwrap());
    let mut sink = Sink::start(&db.url(), &entries).await;
    sink.task.open(&[partition()]).await.unwrap();
    let expected: TopicPartitionOffsets = [(partition(), 3)].into();
    assert_eq!(sink.context.take_seeks(&[partition()]), expected);
    sink.stop().await;

    // A reset lists no partition once the group has no offsets.
    db.run("INSERT INTO kafka_offsets VALUES ('test', 'deleted', 0, 9), ('other', 't', 0, 9)")
        .await;
    assert!(connector.alter_offsets(&config, &[]).await.unwrap());
    let left = db
        .text("SELECT string_agg(connector, ',') FROM kafka_offsets")
        .await;
    assert_eq!(left.as_deref(), Some("other"));
}

#[tokio::test]
async fn read_only_database_is_awaited_without_using_up_the_retries() {
    let db = Postgres::create().await;
    let read_only = |value| {
        format!(
            "ALTER DATABASE {} SET default_transaction_read_only = {value}",
            db.name
        )
    };
    let admin = db.as_user("postgres").await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text)").await;
    admin.run(&read_only("on")).await;
    let mut sink = Sink::start(&db.url(), &[("max.retries", "0")]).await;
    let records = sink.rows("t", &names(), &[name(1, "a")]);
    let error = sink.put_once(&records).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Retriable && error.to_string().contains("read-only"),
        "{error}"
    );

    admin.run(&read_only("off")).await;
    sink.put_once(&records).await.unwrap();
    assert_eq!(db.text("SELECT name FROM t").await.unwrap(), "a");
}
