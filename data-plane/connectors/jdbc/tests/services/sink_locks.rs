//! Tests the sink with tables that other sessions have locked.

use std::time::Duration;

use futures::future::join_all;
use towpath_connect::{SchemaBuilder, SinkRecord, TopicPartitionOffsets, Type};
use towpath_testkit::wait_until;

use crate::databases::{AnyDatabase, is_mysql};
use crate::events::{EXACT, SourceTable, rows, servers, start, typed};
use crate::kafka::first_partition;
use crate::pipeline::DEADLINE;
use crate::sinks::{Sink, UPSERT, name, names};

fn table(columns: &[(&'static str, &str)]) -> SourceTable {
    let column =
        |(name, declared): &(&'static str, &str)| (*name, typed(SchemaBuilder::new(Type::String), declared));
    SourceTable::new(columns.iter().map(column))
}

/// Applies `change` while another session has run `statement` in an open transaction.
async fn assert_parked(db: AnyDatabase, statement: &str, change: fn() -> SinkRecord, expected: &[&str]) {
    let source = table(&[("v", "character varying(2)")]);
    let mut other = SourceTable::new([]);
    (other.name, other.topic) = ("u", "shop.public.u");
    let mut sink = start(
        &db,
        &[&EXACT[..], &[("table.name.format", "${source.table}")]].concat(),
    )
    .await;
    sink.put(&[source.event("c", 1, &["a".into()])]).await;
    let transaction = db.begin(statement).await;

    let events = [other.event("c", 1, &[]), change(), other.event("c", 2, &[])];
    sink.put_once(&events).await.unwrap();
    assert_eq!(db.texts("SELECT concat(id) FROM u ORDER BY id").await, ["1", "2"]);
    assert_eq!(rows(&db, "id, v").await, ["1 a"]);
    let (partition, held) = (first_partition(source.topic), events[1].original_offset());
    assert_eq!(
        sink.context.take_requests().pause,
        std::slice::from_ref(&partition)
    );
    let delivered = TopicPartitionOffsets::from([(partition.clone(), held + 1)]);
    assert_eq!(sink.task.pre_commit(&delivered).await.unwrap()[&partition], held);
    let finding = sink.idle_until(|sink| sink.task.findings().pop()).await;
    assert!(finding.message.starts_with("table \"t\" is locked"), "{finding}");

    drop(transaction);
    assert_eq!(
        sink.idle_until(|sink| sink.context.take_requests().resume.pop())
            .await,
        partition
    );
    assert_eq!(rows(&db, "id, v").await, expected);
    assert_eq!(sink.task.pre_commit(&delivered).await.unwrap(), delivered);
    assert_eq!(sink.task.findings(), []);
}

#[tokio::test]
async fn locked_table_waits_while_its_readers_and_other_tables_continue() {
    let longer: fn() -> SinkRecord =
        || table(&[("v", "character varying(9)")]).event("u", 1, &["long".into()]);
    let added =
        || table(&[("v", "character varying(2)"), ("w", "text")]).event("u", 1, &["b".into(), "c".into()]);
    let mut cases = Vec::new();
    for (statement, change, expected) in [
        ("SELECT * FROM t", longer, &["1 long"][..]),
        ("SELECT * FROM t", added, &["1 b"]),
        ("SELECT * FROM t FOR UPDATE", || table(&[]).truncation(), &[]),
    ] {
        for db in servers().await {
            cases.push(Box::pin(assert_parked(db, statement, change, expected)));
        }
    }
    join_all(cases).await;
}

async fn has_long_lock_wait(db: &AnyDatabase) -> bool {
    if let AnyDatabase::MariaDb(db) = db {
        let waiting =
            db.connection_where(|session| session.state.ends_with("metadata lock") && session.seconds > 2);
        return waiting.await.is_some();
    }
    let waiting = "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' \
                   AND query_start < now() - interval '2s'";
    !db.texts(waiting).await.is_empty()
}

#[tokio::test]
async fn new_column_outwaits_a_reader_after_repeated_timeouts() {
    join_all(servers().await.map(|db| async move {
        db.run("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut sink = Sink::start(&db.url(), &UPSERT).await;
        let transaction = db.begin("SELECT * FROM t").await;
        let records = sink.rows("t", &names(), &[name(1, "a")]);
        sink.put_once(&records).await.unwrap();

        // Like overlapping queries, this reader yields only to a statement that keeps waiting.
        let reader = async {
            wait_until("a long wait", DEADLINE, || has_long_lock_wait(&db))
                .await
                .unwrap();
            drop(transaction);
        };
        tokio::join!(
            reader,
            sink.idle_until(|sink| sink.context.take_requests().resume.pop())
        );
        assert_eq!(rows(&db, "id, name").await, ["1 a"]);
    }))
    .await;
}

/// Starts a sink whose URL limits lock waits to one second, and returns it with the SQL expression for that limit.
async fn with_url_timeout(db: &AnyDatabase) -> (Sink, &'static str) {
    let (property, limit) = if matches!(db, AnyDatabase::Postgres(_)) {
        ("options=-c%20lock_timeout=1s", "current_setting('lock_timeout')")
    } else {
        (
            "sessionVariables=innodb_lock_wait_timeout=1",
            "concat(@@innodb_lock_wait_timeout, 's')",
        )
    };
    let entries = [&UPSERT[..], &[("max.retries", "0")]].concat();
    (
        Sink::start(&format!("{}&{property}", db.url()), &entries).await,
        limit,
    )
}

#[tokio::test]
async fn upsert_of_a_locked_row_is_retried_after_the_timeout_in_the_url() {
    join_all(servers().await.map(|db| async move {
        let (mut sink, limit) = with_url_timeout(&db).await;
        db.run("CREATE TABLE t (id int PRIMARY KEY, name text, waits varchar(9)); INSERT INTO t VALUES (1, 'a', '-')").await;
        // MySQL allows no variable in a default.
        let record_limit = match db {
            AnyDatabase::MariaDb(_) if is_mysql() => format!("CREATE TRIGGER w BEFORE INSERT ON t FOR EACH ROW SET NEW.waits = {limit}"),
            _ => format!("ALTER TABLE t ALTER waits SET DEFAULT ({limit})"),
        };
        db.run(&record_limit).await;
        let transaction = db.begin("UPDATE t SET name = 'theirs' WHERE id = 1").await;
        let records = sink.rows("t", &names(), &[name(0, "ours"), name(1, "ours")]);
        sink.put_once(&records).await.unwrap();
        assert_eq!(rows(&db, "id, name").await, ["1 a"]);

        drop(transaction);
        sink.idle_until(|sink| sink.context.take_requests().resume.pop()).await;
        assert_eq!(rows(&db, "id, name, waits").await, ["0 ours 1s", "1 ours -"]);
        assert_eq!(sink.reported(), []);
    })).await;
}

#[tokio::test]
async fn locked_parent_table_is_not_overtaken_by_its_children() {
    join_all(servers().await.map(|db| async move {
        db.run(
            "CREATE TABLE parent (id int PRIMARY KEY, name text); INSERT INTO parent VALUES (1, 'a'); \
             CREATE TABLE t (id int PRIMARY KEY, name text, FOREIGN KEY (id) REFERENCES parent (id))",
        )
        .await;
        let (mut sink, _) = with_url_timeout(&db).await;
        let transaction = db.begin("SELECT * FROM parent FOR UPDATE").await;
        let parents = sink.rows("parent", &names(), &[name(1, "b"), name(2, "c")]);
        let children = sink.rows("t", &names(), &[name(2, "d")]);
        let mut put = Box::pin(sink.put_once(&parents[..1]));
        let early = tokio::time::timeout(Duration::from_secs(4), &mut put).await;
        assert!(early.is_err(), "the batch ended while its row was locked");
        drop(transaction);
        put.await.unwrap();

        assert!(sink.context.take_requests().pause.is_empty());
        sink.put_once(&[&parents[1..], &children].concat()).await.unwrap();
        assert_eq!(rows(&db, "id, name").await, ["2 d"]);
    }))
    .await;
}

#[tokio::test]
async fn server_frees_the_locks_of_a_frozen_task() {
    join_all(servers().await.map(|db| async move {
        db.run("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'old')")
            .await;
        let mut sink = Sink::start(&db.url(), &UPSERT).await;
        let records = sink.rows("t", &names(), &[name(1, "frozen")]);
        let transaction = db.begin("SELECT * FROM t FOR UPDATE").await;

        // The task is no longer polled once the server has its statement, so it never commits.
        let mut put = Box::pin(sink.task.put(&records));
        tokio::select! {
            ended = &mut put => panic!("the row is locked: {ended:?}"),
            seen = wait_until("the write", DEADLINE, || is_writing(&db)) => seen.unwrap(),
        }
        drop(transaction);
        wait_until("the write to end", DEADLINE, || async { !is_writing(&db).await })
            .await
            .unwrap();

        let successor = db.run("UPDATE t SET name = 'successor'");
        tokio::time::timeout(Duration::from_mins(2), successor)
            .await
            .unwrap();
        assert_eq!(rows(&db, "id, name").await, ["1 successor"]);

        // The server has rolled the batch back, so the task must write it again.
        if put.await.is_err() {
            sink.put(&records).await;
        }
        assert_eq!(rows(&db, "id, name").await, ["1 frozen"]);
    }))
    .await;
}

async fn is_writing(db: &AnyDatabase) -> bool {
    let sql = match db {
        AnyDatabase::MariaDb(_) => {
            "SELECT state FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'INSERT%'"
        }
        _ => {
            "SELECT state FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        }
    };
    !db.texts(sql).await.is_empty()
}
