//! Each cause of a reload, on a copy that an analyst has built upon.

use towpath_testkit::{Service, Services, wait_until};

use super::{Pipeline, TIMEOUT};
use crate::replicate::advice::{advised, await_verdict};

const TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders SELECT generate_series(1, 100);
    CREATE TABLE prices (id int PRIMARY KEY, amount int); INSERT INTO prices VALUES (1, 5);
    CREATE TABLE visits (page int); ALTER TABLE visits REPLICA IDENTITY FULL; INSERT INTO visits VALUES (1), (1)";
const ADDITIONS: &str = "CREATE VIEW report AS TABLE orders; CREATE INDEX by_note ON orders (note); \
    GRANT SELECT ON orders TO PUBLIC; CREATE VIEW amounts AS SELECT amount FROM prices";
const KEPT: &str =
    "SELECT count(*), to_regclass('by_note'), has_table_privilege('public', 'orders', 'SELECT') FROM report";

#[tokio::test(flavor = "multi_thread")]
async fn ordered_copy_recovers_and_keeps_what_was_added_to_it() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::start(&services, TABLES, &[]).await;
    pipeline.copy.run(ADDITIONS).await;
    park_and_resume(&pipeline).await;

    pipeline
        .copy
        .run("UPDATE orders SET note = 'wrong'; INSERT INTO orders VALUES (0)")
        .await;
    pipeline
        .kcctl(&["resync", &pipeline.name, "orders", "--wait"])
        .await;
    pipeline.assert_equal().await;
    let (code, _, stderr) = pipeline
        .cluster
        .kcctl(&["resync", &pipeline.name, "absent"])
        .await;
    assert!(code == Some(1) && stderr.contains("public.absent"), "{stderr}");

    lose_slot(&pipeline).await;
    let topic = format!("{}.ordered", pipeline.name);
    expire_records(&pipeline, &topic).await;
    skip_damaged_record(&pipeline, &topic).await;
    assert_eq!(pipeline.copy.sql(KEPT).await.trim(), "96|by_note|t");
    pipeline.finish().await;
}

/// A view prevents a change of its column's type.
async fn park_and_resume(pipeline: &Pipeline<'_>) {
    pipeline
        .source
        .run("ALTER TABLE prices ALTER amount TYPE text USING amount || ' EUR'")
        .await;
    let parked = pipeline.await_parked("public.prices").await;
    let fix = parked["fix"].as_str().unwrap();
    pipeline.source.run("DELETE FROM orders WHERE id = 1").await;
    pipeline.await_rows("SELECT count(*) FROM orders").await;
    let described = pipeline
        .kcctl(&["describe", "connector", &pipeline.source_name])
        .await;
    let is_shown = |line: &str| {
        ["public.prices:", "PARKED", "amounts", fix]
            .iter()
            .all(|part| line.contains(part))
    };
    assert!(described.lines().any(is_shown), "{described}");
    await_verdict(&pipeline.cluster, &pipeline.sink_name, "degraded").await;
    assert_eq!(pipeline.copy.sql("TABLE amounts").await.trim(), "5");
    pipeline.copy.run("DROP VIEW amounts").await;
    pipeline.await_equal().await;
}

async fn lose_slot(pipeline: &Pipeline<'_>) {
    const SLOT: &str = "FROM pg_replication_slots WHERE database = current_database()";
    pipeline
        .kcctl(&["stop", "connector", &pipeline.source_name])
        .await;
    let active = format!("SELECT active {SLOT}");
    let is_free = || async { pipeline.source.sql(&active).await.trim() == "f" };
    wait_until("the slot's release", TIMEOUT, is_free).await.unwrap();
    let sql = format!(
        "SELECT pg_drop_replication_slot(slot_name) {SLOT}; DELETE FROM orders WHERE id = 2; INSERT INTO visits VALUES (1)"
    );
    pipeline.source.run(&sql).await;
    pipeline
        .kcctl(&["resume", "connector", &pipeline.source_name])
        .await;
    pipeline.await_equal().await;
}

async fn expire_records(pipeline: &Pipeline<'_>, topic: &str) {
    pipeline.kcctl(&["stop", "connector", &pipeline.sink_name]).await;
    pipeline
        .source
        .run("DELETE FROM orders WHERE id = 3; INSERT INTO prices VALUES (2, 'expires')")
        .await;
    let is_sent = || async {
        pipeline
            .kcctl(&["tap", &pipeline.sink_name])
            .await
            .contains("expires")
    };
    wait_until("the transaction's record", TIMEOUT, is_sent)
        .await
        .unwrap();
    pipeline
        .source
        .services
        .topics()
        .delete_records(topic, 0)
        .await
        .unwrap();
    pipeline
        .kcctl(&["resume", "connector", &pipeline.sink_name])
        .await;
    pipeline.await_equal().await;
}

async fn skip_damaged_record(pipeline: &Pipeline<'_>, topic: &str) {
    let records = [(String::new(), Some("not a record".to_owned()))];
    pipeline
        .source
        .services
        .topics()
        .write(topic, &records)
        .await
        .unwrap();
    pipeline.source.run("DELETE FROM orders WHERE id = 4").await;
    await_verdict(&pipeline.cluster, &pipeline.sink_name, "failing").await;
    let (code, _, stderr) = pipeline.replicate(&[]).await;
    assert!(code == Some(1) && stderr.contains("damaged"), "{stderr}");
    assert_eq!(pipeline.copy.sql("SELECT min(id) FROM orders").await.trim(), "4");
    let setting = advised(&stderr, "copy.skip.offsets=")[0];
    pipeline
        .kcctl(&["patch", "connector", &pipeline.sink_name, "--set", setting])
        .await;
    pipeline.await_equal().await;
}
