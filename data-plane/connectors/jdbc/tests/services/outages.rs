//! Tests recovery when the database is killed during a read and restarted.

use std::collections::BTreeSet;
use std::sync::Arc;

use mysql_async::prelude::Queryable;
use tokio::time::Instant;
use towpath_connect::ErrorKind;
use towpath_testkit::{Service, Services};

use crate::databases::{MariaDb, Postgres, mysql_service, sequence};
use crate::pipeline::{CONFLUENT, DEADLINE, Pipeline, config, ids};

const ROWS: i64 = 50_000;

const INCREMENTING: [(&str, &str); 3] = [
    ("mode", "incrementing"),
    ("incrementing.column.name", "id"),
    ("batch.max.rows", "500"),
];

/// Polls until every row up to this id was seen.
async fn see_all(pipeline: &mut Pipeline, seen: &mut BTreeSet<i64>, last: i64) {
    pipeline
        .poll_until("every row", |records| {
            seen.extend(ids(&records));
            let count = i64::try_from(seen.len()).unwrap();
            if count == last {
                Ok(())
            } else {
                Err(format!("{count} of {last} rows"))
            }
        })
        .await;
    assert_eq!(seen.last(), Some(&last));
}

/// Takes a few batches, leaving the rest of the result in flight.
async fn see_some(pipeline: &mut Pipeline, seen: &mut BTreeSet<i64>) {
    pipeline
        .poll_until("the first rows", |records| {
            seen.extend(ids(&records));
            if seen.len() > 1000 {
                Ok(())
            } else {
                Err(seen.len().to_string())
            }
        })
        .await;
    assert!(
        i64::try_from(seen.len()).unwrap() < ROWS,
        "the read is not over yet"
    );
}

/// Polls while the database is down. Once the outage is reported, every poll without rows must report it.
async fn see_outage(pipeline: &mut Pipeline, seen: &mut BTreeSet<i64>) {
    let end = Instant::now() + DEADLINE;
    let mut in_a_row = 0;
    while in_a_row < 50 {
        assert!(Instant::now() < end, "the outage is told: {:?}", pipeline.outages);
        let told = pipeline.outages.len();
        let records = pipeline.poll().await.unwrap();
        seen.extend(ids(&records));
        if pipeline.outages.len() > told {
            in_a_row += 1;
        } else {
            assert!(
                in_a_row == 0 || !records.is_empty(),
                "told {in_a_row} times, then a poll says that all is well"
            );
            in_a_row = 0;
        }
    }
}

/// Keeps polling and asserts that no outage is reported.
async fn see_no_outage(pipeline: &mut Pipeline) {
    pipeline.outages.clear();
    pipeline.idle().await;
    assert!(pipeline.outages.is_empty(), "{:?}", pipeline.outages);
}

#[tokio::test]
async fn no_rows_are_lost_when_mariadb_crashes_and_restarts() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, text VARCHAR(1000))")
        .await;
    db.run(&format!(
        "INSERT INTO t (text) SELECT REPEAT('x', 1000) FROM {}",
        sequence(ROWS.try_into().unwrap())
    ))
    .await;
    let mut pipeline = Pipeline::start(&config(&db.url(), &INCREMENTING)).await;
    let mut seen = BTreeSet::new();
    see_some(&mut pipeline, &mut seen).await;

    services.kill(mysql_service()).await.unwrap();
    see_outage(&mut pipeline, &mut seen).await;
    services.start(mysql_service()).await.unwrap();
    see_all(&mut pipeline, &mut seen, ROWS).await;
    assert!(
        pipeline.outages[0].contains(&format!("{}.t", db.name)),
        "{}",
        pipeline.outages[0]
    );
    see_no_outage(&mut pipeline).await;

    // An idle connection that the server closed is replaced as well.
    services.restart(mysql_service()).await.unwrap();
    db.run("INSERT INTO t (text) VALUES ('after')").await;
    see_all(&mut pipeline, &mut seen, ROWS + 1).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn no_rows_are_lost_when_postgres_crashes_and_restarts() {
    let services = Services::private(&[Service::Postgres]).await.unwrap();
    let db = Postgres::create_on(services.postgres()).await;
    db.run("CREATE TABLE t (id SERIAL PRIMARY KEY, text TEXT)").await;
    db.run(&format!(
        "INSERT INTO t (text) SELECT repeat('x', 1000) FROM generate_series(1, {ROWS})"
    ))
    .await;
    let mut pipeline = Pipeline::start(&config(&db.url(), &INCREMENTING)).await;
    let mut seen = BTreeSet::new();
    see_some(&mut pipeline, &mut seen).await;
    services.kill(Service::Postgres).await.unwrap();
    see_outage(&mut pipeline, &mut seen).await;
    services.start(Service::Postgres).await.unwrap();
    see_all(&mut pipeline, &mut seen, ROWS).await;
    see_no_outage(&mut pipeline).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn locked_table_is_reported_while_other_tables_are_read() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE a (id INT PRIMARY KEY AUTO_INCREMENT); CREATE TABLE b LIKE a")
        .await;
    db.run("INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)").await;
    let url = db.url_with("&sessionVariables=lock_wait_timeout=1");
    let mut pipeline = Pipeline::start(&config(&url, &INCREMENTING)).await;
    assert_eq!(ids(&pipeline.take(2).await), [1, 1]);

    let mut writer = db.writer().await;
    writer.query_drop("LOCK TABLES a WRITE").await.unwrap();
    let end = Instant::now() + DEADLINE;
    let (mut reads, mut was_told) = (0, true);
    while reads < 3 {
        assert!(Instant::now() < end, "{reads} reads, {:?}", pipeline.outages);
        let told = pipeline.outages.len();
        db.run("INSERT INTO b VALUES ()").await;
        let records = pipeline.poll().await.unwrap();
        if pipeline.outages.is_empty() {
            continue;
        }
        reads += usize::from(!records.is_empty());
        let is_told = pipeline.outages.len() > told;
        assert!(is_told || was_told, "two polls in a row say that all is well");
        was_told = is_told;
    }
    let name = format!("{}.a", db.name);
    assert!(pipeline.outages.iter().all(|text| text.contains(&name)));

    writer
        .query_drop("UNLOCK TABLES; INSERT INTO a VALUES (1000000)")
        .await
        .unwrap();
    pipeline
        .poll_until("the row of the table that was locked", |records| {
            let seen = ids(&records);
            seen.contains(&1_000_000).then_some(()).ok_or(format!("{seen:?}"))
        })
        .await;
    see_no_outage(&mut pipeline).await;
    pipeline.stop().await;
}

#[tokio::test]
async fn start_fails_retriably_after_connection_attempts_are_exhausted() {
    let port = towpath_testkit::free_port().unwrap();
    let url = format!("jdbc:mysql://127.0.0.1:{port}/db?user=u&password=hush");
    let entries = [("connection.attempts", "2"), ("connection.backoff.ms", "10")];
    let config = config(&url, &entries);
    let started = Pipeline::start_connector(CONFLUENT, &config, &Arc::default()).await;
    let error = started.err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Retriable);
    let text = towpath_connect::error::Chain(&error).to_string();
    assert!(text.contains("after 2 of 2 attempts"), "{text}");
    assert!(
        text.contains(&format!("mysql://127.0.0.1:{port}/db")) && !text.contains("hush"),
        "{text}"
    );
}

#[tokio::test]
async fn start_with_a_missing_sqlite_file_fails_permanently() {
    let entries = [("connection.attempts", "2"), ("connection.backoff.ms", "10")];
    let config = config("jdbc:sqlite:/no/such/file.db", &entries);
    let started = Pipeline::start_connector(CONFLUENT, &config, &Arc::default()).await;
    assert_eq!(started.err().unwrap().kind(), ErrorKind::External);
}

#[tokio::test]
async fn connector_and_task_start_once_the_database_recovers() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT)").await;
    db.run("INSERT INTO t VALUES (1), (2), (3)").await;
    let config = config(&db.url(), &INCREMENTING);
    let mut pipeline = Pipeline::start(&config).await;
    assert_eq!(ids(&pipeline.take(3).await), [1, 2, 3]);

    services.kill(mysql_service()).await.unwrap();
    let error = pipeline.start_tasks(1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable, "{error}");
    let offsets = Arc::clone(&pipeline.offsets);
    pipeline.stop().await;
    let again = Pipeline::start_connector(CONFLUENT, &config, &offsets).await;
    assert_eq!(again.err().unwrap().kind(), ErrorKind::Retriable);

    services.start(mysql_service()).await.unwrap();
    db.run("INSERT INTO t VALUES (4)").await;
    let mut pipeline = Pipeline::resume(&config, &offsets).await;
    assert_eq!(ids(&pipeline.take(1).await), [4], "it goes on where it was");
    pipeline.stop().await;
}
