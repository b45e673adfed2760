//! Tests parallel and resumed snapshots.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use towpath_connect::SourceRecord;

use crate::support::{DEADLINE, Database, connect, lines, offset_after, resume_position, to_json};

const ROWS: usize = 3000;

/// A table that is large enough to be split, with rows that are not stored in key order.
async fn large_table() -> Database {
    let mut database = Database::create(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, v int, filler text DEFAULT repeat('x', 600)); \
         INSERT INTO t SELECT n, 0 FROM generate_series(1, {ROWS}) n ORDER BY md5(n::text); ANALYZE t"
    ))
    .await;
    database.set(&[("snapshot.max.threads", "3"), ("max.batch.size", "100")]);
    database
}

fn markers(records: &[SourceRecord]) -> Vec<String> {
    let marker = |record: &SourceRecord| {
        to_json(&record.record.value)["source"]["snapshot"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    records.iter().map(marker).collect()
}

#[tokio::test]
async fn snapshot_omits_the_first_marker_if_the_first_table_is_empty() {
    let mut database = Database::create(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b AS SELECT generate_series(1, 3) id; \
         CREATE TABLE c AS SELECT generate_series(1, 2) id; CREATE TABLE d (id int)",
    )
    .await;
    database.set(&[("snapshot.mode", "initial_only")]);
    let records = database.start(None).await.take(5).await;
    assert_eq!(
        markers(&records),
        [
            "first_in_data_collection",
            "true",
            "last_in_data_collection",
            "first_in_data_collection",
            "last"
        ]
    );
}

#[tokio::test]
async fn last_marker_goes_to_the_last_row_that_is_not_skipped() {
    let mut database = Database::create(
        "CREATE TABLE a (id int PRIMARY KEY, v numeric(4) NOT NULL); INSERT INTO a VALUES (1, 0), (2, 0), (3, 'NaN'); \
         CREATE TABLE b (LIKE a); INSERT INTO b VALUES (1, 0); CREATE TABLE c (LIKE a); INSERT INTO c VALUES (1, 'NaN')",
    )
    .await;
    database.set(&[
        ("snapshot.mode", "initial_only"),
        ("event.processing.failure.handling.mode", "warn"),
    ]);
    let records = database.start(None).await.until_idle().await;
    assert_eq!(markers(&records), ["first", "true", "last"]);
}

#[tokio::test]
async fn a_parallel_snapshot_that_is_killed_repeatedly_reads_each_row_once() {
    let mut database = large_table().await;
    let mut records = Vec::new();
    while records.len() < ROWS {
        let mut task = database.start(offset_after(&records)).await;
        let count = 700.min(ROWS - records.len());
        records.extend(task.take(count).await);
        let busy = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_xmin IS NOT NULL \
             AND pid <> pg_backend_pid() AND backend_type = 'client backend' \
             AND query LIKE 'SET LOCAL enable_sort = off; SELECT %'";
        if records.len() < 1000 {
            // A backend may not have read its query yet.
            let all_busy = async { while database.sql(busy).await != ["3"] {} };
            tokio::time::timeout(DEADLINE, all_busy).await.unwrap();
        }
    }
    assert_eq!(records.len(), ROWS);
    database.assert_folds_to_table(&records).await;
    let special: Vec<_> = markers(&records)
        .into_iter()
        .filter(|marker| marker == "first" || marker == "last")
        .collect();
    assert_eq!(special, ["first", "last"]);
    database.drop_slot().await;
}

#[tokio::test]
async fn unpolled_snapshot_yields_to_ddl_and_reads_each_row_once() {
    let mut database = large_table().await;
    let mut task = database.start(None).await;
    let mut records = task.take(1).await;
    database
        .sql("SET LOCAL lock_timeout = '60s'; ALTER TABLE t ADD w int")
        .await;
    records.extend(database.catch_up(&mut task).await);
    assert_eq!(records.len(), ROWS);
    database.assert_folds_to_table(&records).await;
}

#[tokio::test]
async fn parallel_snapshot_converges_to_the_table_despite_writes_and_crashes() {
    let mut database = large_table().await;
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let (mut records, mut stored) = (Vec::new(), None);
    for round in 1..=6 {
        let mut task = database.start(stored.clone()).await;
        let mut polled = Vec::new();
        for step in 0..4 {
            let [a, b, c] = [(); 3].map(|()| random.random_range(1..=ROWS));
            let fresh = ROWS + round * 10 + step;
            let sql = format!(
                "UPDATE t SET v = v + 1 WHERE id % 97 = {a} % 97; DELETE FROM t WHERE id = {b}; \
                 UPDATE t SET id = -id WHERE id = {c}; INSERT INTO t VALUES ({fresh}, 0)"
            );
            database.sql(&sql).await;
            polled.extend(task.take(1).await);
        }
        // Only a prefix is acknowledged, and the records after it never reach Kafka.
        polled.truncate(random.random_range(0..=polled.len()));
        stored = offset_after(&polled).or(stored);
        records.extend(polled);
    }
    let mut task = database.start(stored).await;
    records.extend(database.catch_up(&mut task).await);
    database.assert_folds_to_table(&records).await;
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn snapshot_resumes_on_a_composite_text_key_without_gaps_or_duplicates() {
    let mut database = Database::create(
        r"CREATE TABLE t (b text, a int, PRIMARY KEY (b, a));
          INSERT INTO t SELECT b, a FROM unnest(ARRAY['', 'it''s', 'a\b', 'Z', 'é']) b, generate_series(9, 10) a",
    )
    .await;
    database.set(&[("snapshot.mode", "initial_only"), ("max.batch.size", "1")]);
    let mut records = Vec::new();
    while records.len() < 10 {
        records.extend(database.start(offset_after(&records)).await.take(1).await);
    }
    assert_eq!(BTreeSet::from_iter(lines(&records)).len(), 10);
}

#[tokio::test]
async fn snapshot_honors_publication_row_filters_and_select_overrides() {
    let mut database = Database::create(
        "CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1), (2); \
         CREATE TABLE b (id int PRIMARY KEY, v text); INSERT INTO b VALUES (1, 'x'), (2, 'y')",
    )
    .await;
    // Row filters need PostgreSQL 15.
    let has_filters = database
        .sql("SELECT current_setting('server_version_num')::int >= 150000")
        .await
        == ["t"];
    database
        .sql(&format!(
            "CREATE PUBLICATION dbz_publication FOR TABLE b, a {}",
            if has_filters { "WHERE (id > 1)" } else { "" }
        ))
        .await;
    database.set(&[
        ("snapshot.select.statement.overrides", "public.b"),
        (
            "snapshot.select.statement.overrides.public.b",
            "SELECT v, id FROM b WHERE v = 'x';",
        ),
    ]);
    let mut task = database.start(None).await;
    let all = [r#"a r {"id":1}"#, r#"a r {"id":2}"#, r#"b r {"id":1,"v":"x"}"#];
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        all[usize::from(has_filters)..]
    );
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn table_rewritten_before_the_snapshot_reaches_it_is_not_read_as_empty() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 7)").await;
    let mut task = database.start(None).await;
    database.sql("ALTER TABLE t ALTER v TYPE bigint").await;
    assert_eq!(lines(&task.take(1).await), [r#"t r {"id":1,"v":7}"#]);
    task.stop().await;
    database.drop_slot().await;
}

#[tokio::test]
async fn rewritten_table_with_a_statement_override_is_not_read_as_empty() {
    for granted in ["t, shown", "shown"] {
        let mut database = Database::create(
            "CREATE TABLE t (id int PRIMARY KEY, v int, other int); INSERT INTO t VALUES (1, 7); \
             CREATE VIEW shown AS SELECT id, v FROM t",
        )
        .await;
        let role = database.name.clone();
        database
            .sql(&format!(
                "CREATE ROLE {role}; GRANT SELECT ON {granted} TO {role}"
            ))
            .await;
        database.set(&[
            ("snapshot.mode", "initial_only"),
            ("database.initial.statements", &format!("SET ROLE {role}")),
            ("snapshot.select.statement.overrides", "public.t"),
            ("snapshot.select.statement.overrides.public.t", "TABLE shown"),
        ]);
        let mut task = database.start(None).await;
        database.sql("ALTER TABLE t ALTER other TYPE bigint").await;
        database.assert_folds_to_table(&task.take(1).await).await;
    }
}

#[tokio::test]
async fn table_replaced_before_the_snapshot_reaches_it_is_still_read() {
    for change in ["ALTER TABLE t RENAME TO old", "DROP TABLE t", "DROP TABLE a, t"] {
        let mut database = Database::create(
            "CREATE TABLE a (id int); CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 7)",
        )
        .await;
        database.set(&[
            ("snapshot.mode", "initial_only"),
            ("table.include.list", "public.a,public.t"),
        ]);
        let mut task = database.start(None).await;
        database
            .sql(&format!(
                "CREATE TABLE copy AS TABLE t; {change}; ALTER TABLE copy RENAME TO t"
            ))
            .await;
        assert_eq!(lines(&task.take(1).await), [r#"t r {"id":1,"v":7}"#]);
    }
}

#[tokio::test]
async fn ddl_waiting_for_a_lock_does_not_deadlock_a_parallel_snapshot() {
    let mut database = large_table().await;
    database.set(&[
        ("snapshot.mode", "initial_only"),
        ("snapshot.lock.timeout.ms", "200"),
        ("snapshot.locking.mode", "shared"),
    ]);
    // Only one of the connections holds a lock on the table.
    let mut task = database.start(None).await;
    let mut migration = connect(&database.config).await;
    migration
        .start_query("ALTER TABLE t ADD extra int")
        .await
        .unwrap();
    let waiting = "SELECT 1 FROM pg_locks WHERE relation = 't'::regclass AND NOT granted \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    let read = async {
        while database.sql(waiting).await.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        task.take(ROWS).await
    };
    let records = tokio::time::timeout(DEADLINE, read).await.unwrap();
    database.assert_folds_to_table(&records).await;
}

#[tokio::test]
async fn resumed_initial_only_snapshot_keeps_its_wal_position() {
    let mut database =
        Database::create("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await;
    database.set(&[("snapshot.mode", "initial_only"), ("max.batch.size", "1")]);
    let first = offset_after(&database.start(None).await.take(1).await).unwrap();
    database.sql("DELETE FROM t WHERE id = 1").await;
    let second = offset_after(&database.start(Some(first.clone())).await.take(1).await).unwrap();
    assert_eq!(resume_position(&second), resume_position(&first));
}
