//! Tests the source of an ordered copy.

mod conditions;
pub(crate) mod follower;
mod scans;
mod schema;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinSet;
use towpath_connect::OffsetMap;
use towpath_connect::copy::LoadState;
use towpath_connect::source::SourceActivity;
use towpath_mysql_wire::Flavor;

use self::follower::Follower;
use crate::support::{Database, TABLE, advised_setting, flavors, has_mysql};

#[tokio::test]
async fn loads_and_replays_of_keyless_tables_are_exact_under_writes() {
    for flavor in flavors().await {
        let mut database = Database::create(
            flavor,
            "CREATE TABLE t (v int); CREATE TABLE m (v int) ENGINE=MyISAM",
        )
        .await;
        database.set(&[("snapshot.locking.mode", "minimal")]);
        let (is_done, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for table in ["t", "t", "m"] {
            let (mut connection, is_done) = (database.connect().await, Arc::clone(&is_done));
            writers.spawn(async move {
                while !is_done.load(Ordering::Relaxed) {
                    connection
                        .query(&format!("INSERT INTO {table} VALUES (1)"))
                        .await
                        .unwrap();
                    connection.query("DO SLEEP(0.002)").await.unwrap();
                }
            });
        }
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        let earlier = follower.offset.clone();
        follower.catch_up(&mut database).await;
        is_done.store(true, Ordering::Relaxed);
        writers.join_all().await;

        (follower.offset, follower.run) = (earlier, Some(7));
        follower.restart(&mut database).await;
        follower
            .until(|follower| follower.task().activity() == SourceActivity::CaughtUp { run: 7 })
            .await;
        follower.assert_equal(&mut database).await;
        follower.resync(&mut database, &["m"]).await;
        follower.assert_equal(&mut database).await;
        assert_eq!(["t", "m"].map(|name| follower.replica(name).loads), [1, 2]);
    }
}

#[tokio::test]
async fn loads_of_a_table_whose_commits_never_pause_are_exact_without_locks() {
    if !has_mysql().await {
        return;
    }
    let mut database = Database::create(Flavor::MySql, TABLE).await;
    let (is_done, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for id in 1..=6 {
        let (mut connection, is_done) = (database.connect().await, Arc::clone(&is_done));
        let statements = [
            format!("INSERT INTO t VALUES ({id}, 0)"),
            format!("UPDATE t SET v = v + 1 WHERE id = {id}"),
            format!("DELETE FROM t WHERE id = -{id}"),
            format!("UPDATE t SET id = -id WHERE id = {id}"),
        ];
        writers.spawn(async move {
            // Gap locks would let the writers deadlock with each other.
            connection
                .query("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
                .await
                .unwrap();
            while !is_done.load(Ordering::Relaxed) {
                for outcome in connection.query_all(&statements).await.unwrap() {
                    outcome.unwrap();
                }
            }
        });
    }
    let mut follower = Follower::start(&mut database).await;
    follower.catch_up(&mut database).await;
    for _ in 0..5 {
        follower.resync(&mut database, &[]).await;
        follower.catch_up(&mut database).await;
    }
    is_done.store(true, Ordering::Relaxed);
    writers.join_all().await;
    follower.assert_equal(&mut database).await;
    assert_eq!(follower.replica("t").loads, 6);
}

#[tokio::test]
async fn rolled_back_rows_are_not_sent_and_unknown_ones_reload() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        // A write without transactions makes the server log the rollback. MySQL forbids it with GTIDs.
        let engine = if flavor == Flavor::MariaDb {
            "MyISAM"
        } else {
            "InnoDB"
        };
        database
            .sql(&format!("CREATE TABLE @_other.m (v int) ENGINE={engine}"))
            .await;
        let prepare =
            |id| format!("XA START '@x'; INSERT INTO t VALUES ({id}, 0); XA END '@x'; XA PREPARE '@x'");
        let mut follower = Follower::start(&mut database).await;
        follower.catch_up(&mut database).await;
        database
            .sql(
                "BEGIN; INSERT INTO t VALUES (1, 0); SAVEPOINT s; INSERT INTO t VALUES (2, 0); \
             INSERT INTO @_other.m VALUES (0); ROLLBACK TO s; INSERT INTO t VALUES (3, 0); COMMIT",
            )
            .await;
        database
            .sql(&format!(
                "{}; XA ROLLBACK '@x'; {}; XA COMMIT '@x'; {}",
                prepare(4),
                prepare(5),
                prepare(6)
            ))
            .await;
        follower.catch_up(&mut database).await;
        database.sql("XA COMMIT '@x'").await;
        assert_eq!(follower.replica("t").lines(), ["1 0", "3 0", "5 0"]);
        assert_eq!(follower.replica("t").loads, 1);

        // The prepared rows end with the task.
        follower.restart(&mut database).await;
        follower.assert_equal(&mut database).await;
        database
            .sql("SET binlog_format = STATEMENT; UPDATE t SET v = 1")
            .await;
        follower.assert_equal(&mut database).await;
        assert!(follower.finding("logged a statement").is_some());
        database
            .sql("SET binlog_format = ROW, binlog_row_image = MINIMAL; INSERT INTO t (id) VALUES (7)")
            .await;
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn stalled_load_gives_way_to_ddl_and_blocks_no_write() {
    for (engine, sql) in [
        ("InnoDB", "ALTER TABLE t ADD w int"),
        ("MyISAM", "DELETE FROM t WHERE id = 1"),
    ] {
        let create = format!("{TABLE} ENGINE={engine}; INSERT INTO t SELECT seq, seq FROM seq_1_to_1000");
        let mut database = Database::create(Flavor::MariaDb, &create).await;
        database.set(&[
            ("snapshot.locking.mode", "minimal"),
            ("copy.record.max.bytes", "1024"),
        ]);
        let mut follower = Follower::start(&mut database).await;
        follower
            .until(|follower| {
                follower
                    .replicas
                    .values()
                    .any(|one| one.load == LoadState::Receiving)
            })
            .await;
        database.sql(&format!("SET lock_wait_timeout = 30; {sql}")).await;
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn table_without_snapshots_is_loaded_after_the_printed_fixes() {
    let create = format!(
        "{TABLE} ENGINE=MyISAM; CREATE USER @; GRANT SELECT, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO @"
    );
    let mut database = Database::create(Flavor::MariaDb, &create).await;
    database.set(&[("database.user", "@"), ("database.password", "")]);
    let has_problem = |follower: &mut Follower| follower.replicas.values().any(|one| one.problem.is_some());
    let mut follower = Follower::start(&mut database).await;
    follower.until(has_problem).await;
    let fix = follower.replica("t").problem.take().unwrap().fix;
    database.set(&[advised_setting(&fix)]);
    follower.restart(&mut database).await;
    follower.until(has_problem).await;
    let fix = follower.replica("t").problem.take().unwrap().fix;
    database
        .connect()
        .await
        .query(fix.split_once(": ").unwrap().1)
        .await
        .unwrap();
    database.sql("INSERT INTO t VALUES (1, 0)").await;
    follower.assert_equal(&mut database).await;
    database.sql("DROP USER @").await;
}

#[tokio::test]
async fn default_format_offset_holds_the_source_only_if_the_server_lacks_it() {
    for flavor in flavors().await {
        let mut database = Database::create(flavor, TABLE).await;
        database.set(&[("copy.ordered", "true"), ("copy.catalog.interval.ms", "20")]);
        let file = database.log_end().await.0;
        for (file, is_lost) in [(file.clone(), false), (file.replace(".0", ".9"), true)] {
            let mut follower = Follower::default();
            follower.offset = Some(OffsetMap::new().with("file", file.as_str()).with("pos", 4));
            follower.restart(&mut database).await;
            assert_eq!(follower.finding("restored or replaced").is_some(), is_lost);
            if is_lost {
                follower.resync(&mut database, &[]).await;
            }
            follower.assert_equal(&mut database).await;
        }
    }
}
