//! Tests what happens around a load: other tables, DDL, and guards.

use towpath_connect::copy::LoadState;
use towpath_copy::messages::LoadMode;

use super::follower::Follower;
use crate::support::{Database, connect};

/// A keyless table whose load stays open for as long as the test does not poll.
const KEYLESS: &str = "CREATE TABLE t (id int, v text); ALTER TABLE t REPLICA IDENTITY FULL; \
    INSERT INTO t SELECT n, repeat('x', 200) FROM generate_series(1, 2000) n";

async fn start(database: &mut Database) -> Follower {
    database.set(&[("copy.record.max.bytes", "4096")]);
    let mut follower = Follower::start(database).await;
    follower.mode = Some(LoadMode::Unspecified);
    follower
}

fn is_receiving(follower: &Follower) -> bool {
    follower
        .replicas
        .values()
        .any(|one| one.load == LoadState::Receiving)
}

#[tokio::test]
async fn load_takes_no_rows_from_a_table_that_took_its_name() {
    // Both kinds of load need several queries: one for each table of a snapshot, and one for each partition.
    for scan_min_bytes in ["0", "1000000000"] {
        let schema = |name: &str| {
            format!(
                "CREATE SCHEMA {name}; CREATE TABLE {name}.t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id); \
                 CREATE TABLE {name}.p1 PARTITION OF {name}.t FOR VALUES FROM (1) TO (1000); \
                 CREATE TABLE {name}.p2 PARTITION OF {name}.t DEFAULT; \
                 INSERT INTO {name}.t SELECT n, repeat('{name}', 50) FROM generate_series(1, 1010) n;"
            )
        };
        let mut database = Database::create(&(schema("blue") + &schema("gray"))).await;
        if database.version() < 140_000 {
            return println!("skipped: scans need PostgreSQL 14");
        }
        database.set(&[
            ("table.include.list", ".*[.]t"),
            ("copy.scan.min.bytes", scan_min_bytes),
        ]);
        let mut follower = start(&mut database).await;
        // Check the catalog rarely, because a check that sees the new names would end the loads early.
        database.set(&[("copy.catalog.interval.ms", "2000")]);
        follower.restart(&mut database).await;
        // Wait until both loads have begun. One can end before the other begins, so they may never overlap.
        follower
            .until(|follower| {
                let replicas = follower.replicas.values();
                replicas.filter(|one| one.load != LoadState::Wanted).count() == 2
            })
            .await;

        // A session notices the new names only once it processes the catalog's invalidations, which a backlog forces.
        database
            .sql(
                "ALTER SCHEMA blue RENAME TO spare; ALTER SCHEMA gray RENAME TO blue; ALTER SCHEMA spare RENAME TO gray; \
                 DO $$ BEGIN FOR n IN 1..200 LOOP CREATE TABLE churn (v text); DROP TABLE churn; END LOOP; END $$",
            )
            .await;
        follower.assert_equal(&mut database).await;
    }
}

#[tokio::test]
async fn small_table_loads_between_the_scans_of_two_large_ones() {
    let large = |name: &str| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, v text); \
             INSERT INTO {name} SELECT n, repeat('x', 900) FROM generate_series(1, 5000) n;"
        )
    };
    let mut database = Database::create(&(large("a") + &large("b"))).await;
    if database.version() < 140_000 {
        return println!("skipped: scans need PostgreSQL 14");
    }
    database.set(&[("copy.scan.min.bytes", "100000"), ("copy.scan.max.ms", "1")]);
    let mut follower = start(&mut database).await;
    follower
        .until(|follower| {
            follower
                .replicas
                .values()
                .filter(|one| !one.rows.is_empty())
                .count()
                == 2
        })
        .await;

    database
        .sql("CREATE TABLE small (id int PRIMARY KEY); INSERT INTO small VALUES (1)")
        .await;
    follower
        .until(|follower| follower.replicas.values().any(|one| one.loads > 0))
        .await;
    assert_eq!(
        ["a", "b", "small"].map(|name| follower.replica(name).loads),
        [0, 0, 1]
    );
}

#[tokio::test]
async fn only_a_partition_that_had_rows_is_pruned() {
    let partitions = (1..=4).map(|n| format!("CREATE TABLE t{n} PARTITION OF t FOR VALUES IN ({n});"));
    let mut database = Database::create(&format!(
        "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); {} INSERT INTO t VALUES (2), (4)",
        String::from_iter(partitions)
    ))
    .await;
    if database.version() < 130_000 {
        return println!("skipped: PostgreSQL 12 cannot publish a partitioned table");
    }
    database.set(&[("table.include.list", "public.t")]);
    let mut follower = start(&mut database).await;
    follower.assert_equal(&mut database).await;

    for (sql, prunes) in [
        ("DROP TABLE t1", 0),
        ("DROP TABLE t2", 1),
        ("INSERT INTO t VALUES (3); DROP TABLE t3", 2),
        ("TRUNCATE t4", 3),
        ("INSERT INTO t VALUES (4)", 3),
        ("DROP TABLE t4", 4),
    ] {
        database.sql(sql).await;
        follower.catch_up(&mut database).await;
        let replica = follower.replica("t");
        assert_eq!((replica.prunes.len(), replica.loads), (prunes, 1), "{sql}");
        replica.rows.clear();
    }
}

#[tokio::test]
async fn load_without_a_connection_for_its_guard_finishes_and_is_reported() {
    let mut database = Database::create(&format!(
        "{KEYLESS}; CREATE PUBLICATION dbz_publication FOR TABLE t"
    ))
    .await;
    database.use_own_role().await;
    let role = database.name.clone();
    database.sql("GRANT SELECT ON t TO PUBLIC").await;
    let mut follower = start(&mut database).await;
    follower.assert_equal(&mut database).await;
    let has_finding =
        |follower: &mut Follower| format!("{:?}", follower.task().findings()).contains("block DDL");
    assert!(!has_finding(&mut follower));

    // Only the load itself gets a connection, once the first load's guard has ended.
    let sessions =
        format!("FROM pg_stat_activity WHERE usename = '{role}' AND backend_type = 'client backend'");
    let guards = format!("SELECT pid {sessions} AND query LIKE 'DO %'");
    while !database.sql(&guards).await.is_empty() {
        follower.poll().await.unwrap();
    }
    let count = database
        .sql(&format!("SELECT count(*) + 1 {sessions}"))
        .await
        .concat();
    database
        .sql(&format!("ALTER ROLE {role} CONNECTION LIMIT {count}"))
        .await;
    follower.replica("t").load = LoadState::Wanted;
    follower.until(|follower| is_receiving(follower)).await;

    // The load outlasts the delay after which the worker tries to poll for waiting sessions.
    database.sql("SELECT pg_sleep(1)").await;
    follower.until(|follower| !is_receiving(follower)).await;
    assert_eq!(follower.replica("t").loads, 2);
    assert!(has_finding(&mut follower));

    database
        .sql(&format!("ALTER ROLE {role} CONNECTION LIMIT -1"))
        .await;
    follower.replica("t").load = LoadState::Wanted;
    follower.assert_equal(&mut database).await;
    assert!(!has_finding(&mut follower));
}

#[tokio::test]
async fn interrupted_load_names_the_session_that_waited() {
    let mut database = Database::create(&format!("{KEYLESS}; CREATE TABLE other (id int)")).await;
    database.set(&[("table.include.list", "public.t")]);
    let mut follower = start(&mut database).await;
    let mut waiter = connect(&database.config).await;
    let process = waiter.query("SELECT pg_backend_pid()").await.unwrap();
    let process = process[0].text(0).unwrap();

    for (sql, action) in [
        (
            "CREATE INDEX CONCURRENTLY ON other (id)",
            "to index public.other concurrently",
        ),
        ("BEGIN; LOCK t; COMMIT", "for a lock on public.t"),
    ] {
        follower.until(|follower| is_receiving(follower)).await;
        waiter.query(sql).await.unwrap();
        follower.replica("t").interruption.clear();
        follower
            .until(|follower| !follower.replica("t").interruption.is_empty())
            .await;

        let reason = &follower.replica("t").interruption;
        assert!(
            reason.contains(&format!("process {process} waited {action}")),
            "{reason}"
        );
    }
    follower.assert_equal(&mut database).await;
}
