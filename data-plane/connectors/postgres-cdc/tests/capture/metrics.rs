//! Tests the task's metrics.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_connect::metrics::SnapshotProgress;

use crate::support::{DEADLINE, Database, Task};

/// Returns the attributes of an MBean as `name=value` or `name[key]=value`.
fn attributes(task: &Task, context: &str) -> Vec<String> {
    let mut mbeans = task.metrics().mbeans().into_iter();
    let mbean = mbeans
        .find(|mbean| mbean.properties["context"] == context)
        .unwrap();
    assert_eq!(
        (&*mbean.properties["server"], &*mbean.properties["team"]),
        ("db", "a")
    );
    let shown = |(name, key, value): (&str, Option<String>, f64)| match key {
        Some(key) => format!("{name}[{key}]={value}"),
        None => format!("{name}={value}"),
    };
    mbean.attributes.into_iter().map(shown).collect()
}

#[tokio::test]
async fn metrics_count_snapshot_rows_and_streamed_events() {
    let mut database = Database::create(
        "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE other (id int PRIMARY KEY); \
         INSERT INTO t SELECT generate_series(1, 30); ANALYZE t",
    )
    .await;
    database.set(&[
        ("table.include.list", "public.t"),
        ("max.batch.size", "10"),
        ("custom.metric.tags", "team=a"),
    ]);
    let mut task = database.start(None).await;
    let rows_done = task.take(1).await.len().try_into().unwrap();
    let expected = SnapshotProgress {
        tables_done: 0,
        tables: 1,
        rows_done,
        estimated_rows: 30,
    };
    assert_eq!(task.metrics().progress().snapshot, Some(expected));

    database
        .sql("INSERT INTO t VALUES (31), (32); UPDATE t SET v = 1 WHERE id = 1; INSERT INTO other VALUES (1)")
        .await;
    database.sql("DELETE FROM t WHERE id = 2").await;
    database.catch_up(&mut task).await;
    assert_eq!(task.metrics().progress().snapshot, None);
    for (context, expected) in [
        (
            "snapshot",
            "SnapshotCompleted=1 SnapshotRunning=0 RemainingTableCount=0 RowsScanned[public.t]=30 TotalNumberOfEventsSeen=30",
        ),
        (
            "streaming",
            "Connected=1 TotalNumberOfEventsSeen=4 TotalNumberOfCreateEventsSeen=2 NumberOfEventsFiltered=1",
        ),
        (
            "streaming",
            "TotalNumberOfUpdateEventsSeen=1 TotalNumberOfDeleteEventsSeen=1 NumberOfCommittedTransactions=2",
        ),
    ] {
        let found = attributes(&task, context);
        assert!(
            expected
                .split(' ')
                .all(|one| found.iter().any(|found| found == one)),
            "{found:?}"
        );
    }
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn the_slots_lag_is_measured_while_the_task_is_not_polled() {
    let mut database = Database::create("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    let offset = task.offset.clone();
    task.stop().await;
    database
        .sql("INSERT INTO t SELECT generate_series(1, 1000)")
        .await;
    let least: u64 = database
        .slot("pg_current_wal_lsn() - confirmed_flush_lsn")
        .await
        .parse()
        .unwrap();

    let task = database.start(offset).await;
    let deadline = Instant::now() + DEADLINE;
    while task.metrics().progress().lag_bytes.is_none() {
        assert!(Instant::now() < deadline, "the lag was not measured");
        sleep(Duration::from_millis(5)).await;
    }
    let progress = task.metrics().progress();
    assert!(
        progress.lag_bytes >= Some(least) && progress.retained_bytes >= progress.lag_bytes,
        "{progress:?}"
    );
    task.stop().await;
    database.drop_slot().await;
}
