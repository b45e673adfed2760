//! Tests large results: rows arrive in order and in batches, an unpolled reader applies backpressure to the server, and
//! stopping does not drain the remaining rows.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use towpath_testkit::{Services, wait_until};

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite, mysql_service, sequence};
use crate::ddl_proxy::DdlProxy;
use crate::events::servers;
use crate::pipeline::{DEADLINE, Pipeline, config, field, ids};

const ROWS: usize = 1_000_000;
const BATCH: usize = 2000;

/// Builds a query for a million rows of about 200 bytes.
fn query(source: &str) -> String {
    format!("SELECT n AS id, {source}")
}

fn entries(query: &str) -> [(&'static str, String); 4] {
    [
        ("query", query.to_owned()),
        ("topic.prefix", "large".to_owned()),
        ("batch.max.rows", BATCH.to_string()),
        ("poll.interval.ms", "3600000".to_owned()),
    ]
}

async fn start(url: &str, query: &str) -> Pipeline {
    let entries = entries(query);
    let entries: Vec<(&str, &str)> = entries
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    Pipeline::start(&config(url, &entries)).await
}

/// Asserts that all rows arrive in order, share one schema, and respect the batch size.
async fn read_all(pipeline: &mut Pipeline) {
    let mut next = 1i64;
    let mut schema = None;
    let end = i64::try_from(ROWS).unwrap() + 1;
    // Each batch has its own timeout, so that the test fails if the read stalls, and not if the machine is slow.
    while next < end {
        pipeline
            .poll_until("more rows", |records| {
                assert!(records.len() <= BATCH, "a batch of {}", records.len());
                for record in &records {
                    assert_eq!(field(record, "id").as_integer(), Some(next));
                    next += 1;
                    let its_schema = record.record.value_schema.as_ref().unwrap();
                    assert!(Arc::ptr_eq(
                        schema.get_or_insert_with(|| Arc::clone(its_schema)),
                        its_schema
                    ));
                }
                if records.is_empty() {
                    Err(format!("{} rows", next - 1))
                } else {
                    Ok(())
                }
            })
            .await;
    }
    assert_eq!(next, end);
}

#[tokio::test]
async fn a_million_rows_of_mariadb_are_streamed() {
    let db = MariaDb::create().await;
    let query = query(&format!(
        "REPEAT('x', 200) AS text FROM (SELECT seq AS n FROM {}) s",
        sequence(ROWS)
    ));
    let mut pipeline = start(&db.url(), &query).await;
    // The task is not polled yet, so the server must eventually block on sending.
    let blocked =
        || db.connection_where(|session| matches!(&*session.state, "Writing to net" | "Sending to client"));
    let connection = wait_until("the server to wait", DEADLINE, blocked).await.unwrap();
    assert_eq!(db.reading_connection("REPEAT").await, Some(connection));
    read_all(&mut pipeline).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn a_million_rows_of_postgres_are_streamed() {
    let db = Postgres::create().await;
    let query = query(&format!(
        "repeat('x', 200) AS text FROM generate_series(1, {ROWS}) n"
    ));
    let mut pipeline = start(&db.url(), &query).await;
    let blocked = || async {
        db.text(
            "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'ClientWrite' \
             AND query LIKE '%generate_series%'",
        )
        .await
    };
    wait_until("the server to wait", DEADLINE, blocked).await.unwrap();
    read_all(&mut pipeline).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn a_million_rows_of_sqlite_are_streamed() {
    let db = Sqlite::create();
    let query = query(&format!(
        "replace(hex(zeroblob(100)), '00', 'xx') AS text FROM (WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL \
         SELECT n + 1 FROM c WHERE n < {ROWS}) SELECT n FROM c)"
    ));
    let mut pipeline = start(&db.url(), &query).await;
    read_all(&mut pipeline).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn stop_during_a_read_ends_the_running_query() {
    let mariadb = MariaDb::create().await;
    let endless = format!(
        "REPEAT('x', 200) AS text FROM (SELECT seq AS n FROM {}) s",
        sequence(1_000_000_000)
    );
    let mut of_mariadb = start(&mariadb.url(), &query(&endless)).await;
    let postgres = Postgres::create().await;
    let endless = "repeat('x', 200) AS text FROM (SELECT generate_series(1, 1000000000) AS n) s";
    let mut of_postgres = start(&postgres.url(), &query(endless)).await;
    let sqlite = Sqlite::create();
    let endless =
        "'x' AS text FROM (WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c)";
    let mut of_sqlite = start(&sqlite.url(), &query(endless)).await;
    for pipeline in [&mut of_mariadb, &mut of_postgres, &mut of_sqlite] {
        pipeline
            .poll_until("the first rows", |records| {
                if records.is_empty() {
                    Err("none".to_owned())
                } else {
                    Ok(())
                }
            })
            .await;
    }
    for pipeline in [of_mariadb, of_postgres, of_sqlite] {
        tokio::time::timeout(Duration::from_secs(30), pipeline.stop())
            .await
            .expect("a stop does not read to the end");
    }
    let nobody_reads = || async { mariadb.reading_connection("REPEAT").await.is_none() };
    wait_until("MariaDB to be left alone", DEADLINE, nobody_reads)
        .await
        .unwrap();
    let nobody_reads = || async {
        let sql = "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() \
                   AND state = 'active'";
        postgres.text(sql).await.is_none()
    };
    wait_until("PostgreSQL to be left alone", DEADLINE, nobody_reads)
        .await
        .unwrap();
}

/// The table exceeds the sockets' buffers, and the rows that share a position span several batches.
async fn assert_unpolled_read_yields(db: AnyDatabase, mode: &str) {
    const COUNT: usize = 5000;
    let (numbers, second) = match db {
        AnyDatabase::Postgres(_) => (
            format!("generate_series(1, {COUNT}) seq"),
            "floor(seq / 37) * interval '1s'",
        ),
        _ => (sequence(COUNT), "INTERVAL floor(seq / 37) SECOND"),
    };
    db.run(&format!(
        "CREATE TABLE t (id int, n int NOT NULL, at timestamp NOT NULL, body text); INSERT INTO t \
         SELECT seq, floor(seq / 37), TIMESTAMP '2020-01-01 00:00:00' + {second}, repeat('x', 6000) FROM {numbers}"
    ))
    .await;
    let column = if mode == "timestamp" {
        ("timestamp.column.name", "at")
    } else {
        ("incrementing.column.name", "n")
    };
    let entries = [
        ("mode", mode),
        column,
        ("batch.max.rows", "10"),
        ("poll.interval.ms", "3600000"),
        ("table.whitelist", "t"),
    ];
    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    let mut read = ids(&pipeline.take_at_least(1).await);

    let migration = tokio::time::timeout(DEADLINE, db.run("ALTER TABLE t ADD added int"));
    migration.await.expect("the read releases its lock");

    let rest = pipeline.take(COUNT - read.len()).await;
    // Only a second query has the new column.
    assert!(field(rest.last().unwrap(), "added").is_null());
    read.extend(ids(&rest));
    read.sort_unstable();
    assert!(read.into_iter().eq((1..).take(COUNT)), "{mode}");
    assert_eq!(pipeline.outages, [""; 0]);
    pipeline.stop().await;
}

#[tokio::test]
async fn unpolled_task_releases_its_table_and_continues_with_the_next_row() {
    for mode in ["incrementing", "timestamp"] {
        join_all(servers().await.map(|db| assert_unpolled_read_yields(db, mode))).await;
    }
}

#[tokio::test]
async fn read_is_killed_only_on_its_own_server() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let db = MariaDb::create_on(&services).await;
    let query = format!("SELECT seq FROM {}", sequence(1000));
    let entries = [
        ("mode", "bulk"),
        ("query", &query),
        ("topic.prefix", "q"),
        ("batch.max.rows", "1"),
    ];
    for change in ["none", "server ID", "restart"] {
        let proxy = DdlProxy::start(&db).await;
        let mut pipeline = Pipeline::start(&config(&proxy.url, &entries)).await;
        pipeline.take_at_least(1).await;
        if change == "server ID" {
            db.run("SET GLOBAL server_id = @@server_id + 1").await;
        } else if change == "restart" {
            // The server's start time has a resolution of one second.
            db.run("DO SLEEP(1)").await;
            services.restart(mysql_service()).await.unwrap();
        }
        pipeline.stop().await;
        assert_eq!(proxy.has_seen_kill(), change == "none", "{change}");
        if change == "server ID" {
            db.run("SET GLOBAL server_id = @@server_id - 1").await;
        }
    }
}

const WIDE_ROWS: usize = 5000;

/// Starts a read of a table that exceeds the sockets' buffers. Returns once it has a guard, with the IDs so far.
async fn start_guarded_read(mode: &str, rows_per_position: usize) -> (Postgres, Pipeline, Vec<i64>) {
    let db = Postgres::create().await;
    db.run(&format!(
        "CREATE TABLE t (id int, n int NOT NULL, body text); \
         INSERT INTO t SELECT id, id / {rows_per_position}, repeat('x', 9000) FROM generate_series(1, {WIDE_ROWS}) id"
    ))
    .await;
    let entries = [
        ("mode", mode),
        ("batch.max.rows", "2"),
        ("poll.interval.ms", "3600000"),
        ("table.whitelist", "t"),
    ];
    let mut config = config(&db.url(), &entries);
    if mode == "incrementing" {
        config.insert("incrementing.column.name", "n");
    }
    let mut pipeline = Pipeline::start(&config).await;
    let mut read = ids(&pipeline.take_at_least(1).await);
    let guard = "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'DO %'";
    let has_guard = wait_until("the guard", DEADLINE, || async { db.text(guard).await.is_some() });
    read.extend(read_slowly_during(&mut pipeline, async { has_guard.await.unwrap() }).await);
    (db, pipeline, read)
}

/// Polls often enough that the read does not count as stalled.
async fn read_slowly_during(pipeline: &mut Pipeline, event: impl Future<Output = ()>) -> Vec<i64> {
    let mut event = Box::pin(event);
    let mut read = Vec::new();
    while tokio::time::timeout(Duration::from_millis(100), &mut event)
        .await
        .is_err()
    {
        read.extend(ids(&pipeline.poll().await.unwrap()));
    }
    read
}

async fn assert_continues_after_migration(pipeline: &mut Pipeline, mut read: Vec<i64>) {
    let rest = pipeline.take(WIDE_ROWS - read.len()).await;
    assert!(field(rest.last().unwrap(), "added").is_null());
    read.extend(ids(&rest));
    read.sort_unstable();
    assert!(read.into_iter().eq((1..).take(WIDE_ROWS)));
}

const MIGRATION: &str = "SET lock_timeout = '30s'; ALTER TABLE t ADD added int";

#[tokio::test]
async fn active_postgres_read_yields_to_ddl() {
    let (db, mut pipeline, mut read) = start_guarded_read("incrementing", 7).await;
    read.extend(read_slowly_during(&mut pipeline, db.run(MIGRATION)).await);
    assert_continues_after_migration(&mut pipeline, read).await;
    assert_eq!(pipeline.outages, [""; 0]);
    pipeline.stop().await;
}

/// The worker may end the read within its buffered rows, or reach the lost connection and report it.
#[tokio::test]
async fn postgres_ends_the_read_of_a_frozen_worker() {
    let (db, mut pipeline, read) = start_guarded_read("incrementing", 1).await;
    db.run_while_frozen(MIGRATION);
    assert_continues_after_migration(&mut pipeline, read).await;
    pipeline.stop().await;
}

/// Lets a migration wait for longer than the guard takes to end the read of a frozen worker.
async fn assert_migration_times_out(db: &Postgres) {
    let (client, _driver) = db.writer().await;
    let migration = client.batch_execute("SET lock_timeout = '4s'; ALTER TABLE t ADD added int");
    let error = migration.await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "55P03");
}

#[tokio::test]
async fn guard_spares_a_bulk_read_under_backpressure() {
    let (db, mut pipeline, mut read) = start_guarded_read("bulk", 1).await;
    assert_migration_times_out(&db).await;

    read.extend(ids(&pipeline.take(WIDE_ROWS - read.len()).await));
    assert!(read.into_iter().eq((1..).take(WIDE_ROWS)));
    assert_eq!(pipeline.outages, [""; 0]);
    pipeline.stop().await;
}

#[tokio::test]
async fn postgres_ends_the_bulk_read_of_a_frozen_worker() {
    for has_blocked_before in [false, true] {
        let (db, pipeline, _) = start_guarded_read("bulk", 1).await;
        if has_blocked_before {
            assert_migration_times_out(&db).await;
        }
        db.run_while_frozen(MIGRATION);
        pipeline.stop().await;
    }
}

#[tokio::test]
async fn read_that_is_terminated_within_a_position_loses_no_row() {
    // Only the last row has another position.
    let (db, mut pipeline, mut read) = start_guarded_read("incrementing", WIDE_ROWS).await;
    db.run_while_frozen(MIGRATION);
    while read.last() != Some(&i64::try_from(WIDE_ROWS).unwrap()) {
        read.extend(ids(&pipeline.take_at_least(1).await));
    }
    read.sort_unstable();
    read.dedup();
    assert_eq!(read.len(), WIDE_ROWS);
    pipeline.stop().await;
}
