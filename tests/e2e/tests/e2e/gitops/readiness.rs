//! `kcctl apply --wait` on a broker that delays a new consumer group, as Kafka does by default.

use std::fs;

use serde_json::{Value, json};
use towpath_testkit::Services;

use crate::cluster::Cluster;
use crate::news_database::merge;
use crate::sequence_load::connector;

/// Kafka's default. The shared broker has no delay.
const GROUP_DELAY: &str = "group.initial.rebalance.delay.ms=3000";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Applies file sinks, each given by its name, its topic and further settings. Returns the exit code and the messages.
async fn apply(cluster: &Cluster, sinks: &[(&str, &str, Value)]) -> (Option<i32>, String) {
    let documents = sinks.iter().map(|(name, topic, settings)| {
        let mut config = connector("FileStreamSink", &cluster.file(name), ("topics", topic));
        merge(&mut config, settings.clone());
        format!("---\n{}\n", json!({"name": name, "config": config}))
    });
    let file = cluster.file("sinks.yaml");
    fs::write(&file, documents.collect::<String>()).unwrap();

    let (code, _, stderr) = cluster
        .kcctl(&["apply", "-f", file.to_str().unwrap(), "--wait"])
        .await;
    (code, stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_waits_until_each_sink_has_written_or_has_nothing_to_write() {
    let services = Services::private_kafka(GROUP_DELAY).await.unwrap();
    let cluster = Cluster::start_with_lines(
        services.kafka_bootstrap(),
        "offset.flush.interval.ms=3600000\n".to_owned(),
    )
    .await;
    let record = [("key".to_owned(), Some("not JSON".to_owned()))];
    services.topics().write("orders", &record).await.unwrap();

    // The first record fails the task.
    let (code, stderr) = apply(&cluster, &[("a", "orders", json!({"value.converter": JSON}))]).await;
    assert!(code == Some(1) && stderr.contains("task 0 is FAILED"), "{stderr}");

    // The failed task of the earlier configuration does not count, and the record is in the file when the wait ends.
    let (code, stderr) = apply(&cluster, &[("a", "orders", json!({}))]).await;
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(fs::read_to_string(cluster.file("a")).unwrap(), "not JSON\n");

    // These sinks, or some of their tasks, have nothing to write.
    let idle = [
        ("a", "orders", json!({"errors.log.enable": "true"})),
        ("surplus", "orders", json!({"tasks.max": "2"})),
        (
            "new-protocol",
            "orders",
            json!({"tasks.max": "2", "consumer.override.group.protocol": "consumer"}),
        ),
        (
            "latest",
            "orders",
            json!({"consumer.override.auto.offset.reset": "latest"}),
        ),
        ("empty", "created", json!({})),
        (
            "no-topic",
            "absent",
            json!({"consumer.override.allow.auto.create.topics": "false"}),
        ),
    ];
    let (code, stderr) = apply(&cluster, &idle).await;
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(fs::read_to_string(cluster.file("surplus")).unwrap(), "not JSON\n");
}
