//! Follows the advice for a lost slot and for withheld tables, and compares the copy afterwards.

use tokio::time::Instant;

use super::cases::{PARTITIONED, PLAIN};
use super::{Pipeline, problem};
use crate::support::{DEADLINE, printed_sql};

#[tokio::test]
async fn lost_slot_leaves_no_deleted_row_by_either_advised_way() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    pipeline.database.set(&[("max.batch.size", "1")]);
    let original = pipeline.database.config.clone();
    let mut task = pipeline.start(None).await;
    for way in 0..2 {
        let (database, offset) = (&mut pipeline.database, task.offset.clone());
        task.stop().await;
        database.config = original.clone();
        database.drop_slot().await;
        database.sql(&format!("DELETE FROM t WHERE id = {way} + 1")).await;
        let error = database.try_start(offset.clone()).await.unwrap_err();
        let (_, ways) = error.message().split_once("To start over").unwrap();
        let advice = ways.split(", or ").nth(way).unwrap();
        database.set(&Vec::from_iter(
            advice.split('`').filter_map(|code| code.split_once('=')),
        ));
        let offset = offset.filter(|_| !advice.contains("`kcctl reset offsets cdc`"));

        // The offset remembers that the copy is incomplete, and the task reports that until it is equal.
        let mut interrupted = database.start(offset).await;
        pipeline.fold(&interrupted.take(1).await);
        assert!(problem(&interrupted).unwrap().contains("incomplete"), "{advice}");
        let offset = interrupted.offset.clone();
        interrupted.stop().await;
        task = pipeline.database.start(offset).await;
        let deadline = Instant::now() + DEADLINE;
        while let Some(report) = task.missing_data() {
            assert!(Instant::now() < deadline, "{report}");
            pipeline.fold(&task.poll().await.unwrap());
        }
        for table in ["public.t", "public.mark"] {
            assert_eq!(pipeline.difference(table).await, None, "{advice}");
        }
    }
    task.stop().await;
}

#[tokio::test]
async fn snapshot_truncates_by_default_only_if_a_replicate_pipeline_repeats_it() {
    let mut pipeline = Pipeline::create(PLAIN).await;
    let own = pipeline.database.name.clone();
    let generated = format!("towpath_{own}_0123abcd");
    let reset = r#"{"lsn":1}"#;
    // From the second case on, the publication exists.
    for (slot, partitions, previous, truncations) in [
        (&generated, "1", reset, 1),
        (&generated, "1", "", 0),
        (&generated, "6", reset, 0),
        (&own, "1", reset, 0),
    ] {
        pipeline.database.name.clone_from(slot);
        pipeline.database.set(&[
            ("slot.name", slot),
            ("towpath.previous.position", previous),
            ("topic.creation.default.partitions", partitions),
        ]);
        pipeline.reset_counts();
        let task = pipeline.start(None).await;
        assert_eq!(
            task.missing_data().is_some(),
            previous == reset && truncations == 0
        );
        task.stop().await;
        pipeline.database.drop_slot().await;
        assert_eq!(
            pipeline.replicas["db.public.t"].truncations, truncations,
            "{slot}, {partitions}"
        );
    }
}

#[tokio::test]
async fn withheld_table_is_copied_and_writable_after_its_printed_sql() {
    let mut pipeline = Pipeline::create(PARTITIONED).await;
    let database = &mut pipeline.database;
    database.use_own_role().await;
    database.set(&[
        ("publication.autocreate.mode", "disabled"),
        ("table.include.list", "public.(t|mark)"),
    ]);
    let name = database.name.clone();
    let setup = "CREATE ROLE @_app; ALTER TABLE t OWNER TO @_app; GRANT SELECT ON t, mark TO @; \
        CREATE PUBLICATION dbz_publication FOR TABLE t, mark WITH (publish_via_partition_root)";
    database.sql(&setup.replace('@', &name)).await;
    let mut task = pipeline.start(None).await;
    for fault in [
        "REVOKE SELECT ON t FROM @",
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        "ALTER TABLE t_1 REPLICA IDENTITY NOTHING",
        "ALTER TABLE t_1 SET UNLOGGED",
        "ALTER PUBLICATION dbz_publication DROP TABLE t",
        "ALTER PUBLICATION dbz_publication SET (publish = 'insert')",
        "ALTER PUBLICATION dbz_publication SET (publish_via_partition_root = false)",
    ] {
        pipeline.database.sql(&fault.replace('@', &name)).await;
        pipeline
            .poll_until(&mut task, |requests| requests.is_withheld("public.t"))
            .await;
        pipeline.database.sql("UPDATE t_2 SET v = v + 1").await;
        pipeline
            .database
            .sql(printed_sql(&problem(&task).unwrap())[0])
            .await;
        task.commit(&task.offset.clone().unwrap()).await;
        pipeline
            .poll_until(&mut task, |requests| requests.findings().is_empty())
            .await;

        let application = format!("SET ROLE {name}_app; UPDATE t SET v = v + 1 WHERE id = 1; RESET ROLE");
        pipeline.database.sql(&application).await;
        pipeline.settle(&mut task).await;
        assert_eq!(
            (pipeline.difference("public.t").await, problem(&task)),
            (None, None),
            "{fault}"
        );
    }
    task.stop().await;
}
