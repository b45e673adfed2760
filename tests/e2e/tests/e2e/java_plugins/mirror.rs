//! Tests the MirrorMaker 2 connectors, which replicate from the `SASL_SSL` test broker (`kafka_secure`) to the broker
//! that the worker uses.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use super::probe::wait_offset;
use super::start_with;
use crate::sequence_load::{Arrivals, connector, unique_name};

const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
const LINES: u64 = 20;

/// Points the clients with this prefix at the secure broker.
fn remote(services: &Services, prefix: &str, mut config: Value) -> Value {
    let broker = services.kafka_secure();
    let login = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="alice-secret";"#;
    for (key, value) in [
        ("bootstrap.servers", json!(broker.sasl)),
        ("security.protocol", json!("SASL_SSL")),
        ("sasl.mechanism", json!("PLAIN")),
        ("sasl.jaas.config", json!(login)),
        ("ssl.truststore.type", json!("PEM")),
        ("ssl.truststore.location", json!(broker.keys.join("ca.pem"))),
    ] {
        config[format!("{prefix}{key}")] = value;
    }
    config
}

/// The configuration of a MirrorMaker connector for the topic and the group called `name`.
fn mirror(services: &Services, kind: &str, name: &str) -> Value {
    let config = json!({
        "connector.class": format!("org.apache.kafka.connect.mirror.Mirror{kind}Connector"),
        "key.converter": BYTES,
        "value.converter": BYTES,
        "source.cluster.alias": unique_name("far"),
        "target.cluster.alias": unique_name("near"),
        "target.cluster.bootstrap.servers": services.kafka_bootstrap(),
        "topics": name,
        "groups": name,
        "replication.factor": "1",
        "offset-syncs.topic.replication.factor": "1",
        "checkpoints.topic.replication.factor": "1",
        "heartbeats.topic.replication.factor": "1",
        "offset.lag.max": "0",
        "sync.topic.acls.enabled": "false",
        "emit.checkpoints.interval.seconds": "1",
        "sync.group.offsets.enabled": "true",
        "sync.group.offsets.interval.seconds": "1",
    });
    remote(services, "source.cluster.", config)
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_maker_replicates_a_topic_and_its_consumer_group_offsets() {
    let services = Services::require(&[Service::Kafka, Service::KafkaSecure])
        .await
        .unwrap();
    let cluster = start_with(&services, &["mirror"], "").await;
    let name = unique_name("java-mirrored");
    let lines: String = (0..LINES).map(|number| format!("{number}\n")).collect();
    std::fs::write(cluster.file("in.txt"), lines).unwrap();
    let writer = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", &name));
    cluster
        .rest
        .create("far-writer", remote(&services, "producer.override.", writer))
        .await;
    let member = |topic: &str| {
        let mut sink = connector("FileStreamSink", &cluster.file("read.txt"), ("topics", topic));
        sink["consumer.override.group.id"] = json!(name);
        sink
    };
    let reader = remote(&services, "consumer.override.", member(&name));
    cluster
        .rest
        .create("far-reader", remote(&services, "admin.override.", reader))
        .await;
    wait_offset(&cluster, "far-reader", json!({ "kafka_offset": LINES })).await;

    cluster
        .rest
        .create("mirror", mirror(&services, "Source", &name))
        .await;
    wait_offset(&cluster, "mirror", json!({ "offset": LINES - 1 })).await;
    cluster
        .rest
        .create("checkpoints", mirror(&services, "Checkpoint", &name))
        .await;
    cluster
        .rest
        .create("heartbeats", mirror(&services, "Heartbeat", &name))
        .await;
    let copy = format!("{}.{name}", unique_name("far"));
    cluster
        .rest
        .create(
            &name,
            connector("FileStreamSink", &cluster.file("copy.txt"), ("topics", &copy)),
        )
        .await;
    Arrivals::at(&cluster.file("copy.txt"))
        .expect_exactly_once(LINES)
        .await;
    wait_offset(&cluster, "heartbeats", json!({ "offset": 0 })).await;

    // This sink never runs, so its group's offset can only come from MirrorMaker.
    let standby = json!({ "name": "standby", "config": member(&copy), "initial_state": "STOPPED" });
    assert_eq!(
        cluster
            .rest
            .call(Method::POST, "/connectors", Some(&standby))
            .await
            .0,
        201
    );
    wait_offset(&cluster, "standby", json!({ "kafka_offset": LINES })).await;
}
