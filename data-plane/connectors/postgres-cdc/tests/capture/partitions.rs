//! Tests partitioned tables, whose rows can be read and published under the name of the root or of a partition.

use crate::support::{Database, assert_permanent, lines, to_json, warnings};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY RANGE (id); \
    CREATE TABLE t_high PARTITION OF t DEFAULT; CREATE TABLE t_low PARTITION OF t FOR VALUES FROM (0) TO (10); \
    INSERT INTO t VALUES (1, 0), (2, 0), (11, 0)";
const VIA_ROOT: (&str, &str) = ("publish.via.partition.root", "true");

#[tokio::test]
async fn row_filter_applies_to_the_snapshots_of_the_root_and_its_partitions() {
    for published in [
        "t WHERE (id > 1) WITH (publish_via_partition_root)",
        "t_high, t_low WHERE (id > 1)",
    ] {
        let mut database = Database::create(TABLES).await;
        if database.version() < 150_000 {
            return println!("not run: row filters need PostgreSQL 15");
        }
        database
            .sql(&format!(
                "CREATE PUBLICATION dbz_publication FOR TABLE {published}"
            ))
            .await;
        let mut task = database.start(None).await;
        let expected = [
            r#"t r {"id":2,"v":0}"#,
            r#"t r {"id":11,"v":0}"#,
            r#"t_high r {"id":11,"v":0}"#,
            r#"t_low r {"id":2,"v":0}"#,
        ];
        assert_eq!(
            lines(&database.catch_up(&mut task).await),
            expected,
            "{published}"
        );
        task.stop().await;
    }
}

#[tokio::test]
async fn change_of_a_captured_partition_is_not_dropped_with_its_uncaptured_root() {
    let mut database = Database::create(TABLES).await;
    database.set(&[VIA_ROOT, ("table.include.list", "public.t_low")]);
    let found = warnings(&database.config).await;
    assert!(
        found.contains("partitions public.t_low are sent under the name of a parent"),
        "{found}"
    );
    let mut task = database.start(None).await;
    database.sql("INSERT INTO t VALUES (12, 0)").await;
    assert_eq!(database.catch_up(&mut task).await.len(), 2);
    database.sql("INSERT INTO t VALUES (3, 0)").await;
    assert_permanent(&task.until_error().await.1, "the partition public.t_low");
    let offset = task.offset.clone();
    task.stop().await;
    database.set(&[("table.include.list", "public.t"), ("auto.backfill", "false")]);
    let mut task = database.start(offset).await;
    assert_eq!(
        lines(&database.catch_up(&mut task).await),
        [r#"t c {"id":3,"v":0}"#]
    );
    task.stop().await;
}

#[tokio::test]
async fn change_of_an_excluded_root_is_dropped() {
    let mut database = Database::create(TABLES).await;
    database.set(&[VIA_ROOT, ("table.exclude.list", "public.t")]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database.sql("INSERT INTO t VALUES (3, 0)").await;
    assert!(database.catch_up(&mut task).await.is_empty());
    task.stop().await;
}

#[tokio::test]
async fn autoset_full_identity_keeps_partitions_with_a_column_list_writable() {
    let mut database = Database::create(&format!("{TABLES}; ALTER TABLE t ADD secret text")).await;
    if database.version() < 150_000 {
        return println!("not run: column lists need PostgreSQL 15");
    }
    database
        .sql("CREATE PUBLICATION dbz_publication FOR TABLE t (id, v) WITH (publish_via_partition_root)")
        .await;
    database.set(&[
        ("table.include.list", "public.t"),
        ("replica.identity.autoset.values", "public.t:FULL"),
    ]);
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database.sql("UPDATE t SET v = 7 WHERE id = 1").await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(to_json(&records[0].record.value)["after"]["v"], 7);
    task.stop().await;
}

#[tokio::test]
async fn autoset_full_identity_reaches_the_partitions() {
    let mut database = Database::create(&format!("{TABLES}; UPDATE t SET v = 7")).await;
    database.set(&[
        VIA_ROOT,
        ("table.include.list", "public.t"),
        ("message.key.columns", "public.t:v"),
    ]);
    assert!(
        warnings(&database.config)
            .await
            .contains("public.t_high, public.t_low;")
    );
    database.set(&[("replica.identity.autoset.values", "public.t:FULL")]);
    assert_eq!(warnings(&database.config).await, "");
    let mut task = database.start(None).await;
    database.catch_up(&mut task).await;
    database.sql("DELETE FROM t WHERE id = 1").await;
    let records = database.catch_up(&mut task).await;
    assert_eq!(to_json(&records[0].record.value)["before"]["v"], 7);
    task.stop().await;
}

#[tokio::test]
async fn partition_replaced_before_the_snapshot_reaches_it_is_still_read() {
    let mut database = Database::create(TABLES).await;
    database.set(&[
        ("snapshot.mode", "initial_only"),
        ("table.include.list", "public.t"),
    ]);
    let mut task = database.start(None).await;
    database
        .sql(
            "CREATE TABLE copy (LIKE t); INSERT INTO copy TABLE t_low; ALTER TABLE t DETACH PARTITION t_low; \
             ALTER TABLE t ATTACH PARTITION copy FOR VALUES FROM (0) TO (10)",
        )
        .await;
    let mut records = task.take(1).await;
    records.extend(task.until_idle().await);
    database.assert_folds_to_table(&records).await;
}
