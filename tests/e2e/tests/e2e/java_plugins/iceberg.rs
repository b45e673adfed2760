//! Tests Iceberg's sink, which commits its consumer offsets in its own transactions and reads the Kafka settings from
//! the worker configuration file.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until_eq};

use super::probe::{Probe, request};
use super::{STRING, TIMEOUT, start_with};
use crate::sequence_load::unique_name;

/// How many rows the table's newest snapshot has.
fn rows(warehouse: &Path) -> Option<u64> {
    let read = |name: &str| std::fs::read_to_string(warehouse.join("shop/numbers/metadata").join(name)).ok();
    let table = read(&format!("v{}.metadata.json", read("version-hint.text")?.trim()))?;
    let table: Value = serde_json::from_str(&table).ok()?;
    table["snapshots"].as_array()?.last()?["summary"]["total-records"]
        .as_str()?
        .parse()
        .ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn iceberg_sink_commits_every_record_across_a_rebalance() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    // A task asks for its group's description when it stops, which takes a while on a busy machine.
    let cluster = start_with(
        &services,
        &["iceberg", "picky"],
        "task.shutdown.graceful.timeout.ms=60000\n",
    )
    .await;
    let source = Probe::new(&cluster, "java-lake-numbers");
    source.set("limit", 100);
    let two =
        json!({ "topic.creation.default.partitions": "2", "topic.creation.default.replication.factor": "1" });
    source.create_source(two).await;
    source.wait_for("committed {next=100}").await;
    let (name, warehouse) = (unique_name("java-lake"), cluster.file("warehouse"));
    let sink = json!({
        "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
        "tasks.max": "2",
        "topics": source.name,
        "value.converter": STRING,
        "consumer.override.heartbeat.interval.ms": "500",
        "transforms": "row",
        "transforms.row.type": "org.apache.kafka.connect.transforms.HoistField$Value",
        "transforms.row.field": "number",
        "iceberg.catalog.type": "hadoop",
        "iceberg.catalog.warehouse": format!("file://{}", warehouse.display()),
        "iceberg.tables": "shop.numbers",
        "iceberg.tables.auto-create-enabled": "true",
        "iceberg.control.topic": format!("{name}-control"),
        "iceberg.control.commit.interval-ms": "1000",
        "iceberg.control.commit.timeout-ms": "3000",
        // Without this setting, a new Iceberg coordinator skips files that were announced before its group's first
        // commit.
        "iceberg.kafka.auto.offset.reset": "earliest",
    });
    cluster.rest.create(&name, sink).await;
    let wait_rows = async |count| {
        let waited = wait_until_eq("the table's rows", TIMEOUT, Some(count), || async {
            rows(&warehouse)
        })
        .await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    };
    wait_rows(100).await;

    let rebalances = || cluster.logs().matches("partitions assigned").count();
    let before = rebalances();
    source.set("limit", 230);
    request(
        &cluster,
        Method::POST,
        &format!("/connectors/{name}/tasks/1/restart"),
    )
    .await;
    super::until(&cluster, "the rebalance", || async { rebalances() > before }).await;
    source.set("limit", 301);
    wait_rows(301).await;
}
