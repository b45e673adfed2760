//! Sends generated orders through Kafka to an HTTP server that throttles, fails and rejects some of them.

use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::http::{Mock, Request, Response, reply};
use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::dead_letters::tolerant;
use crate::news_database::merge;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
/// More than fit in the sink's queue, so that slow responses make it pause and resume.
const ORDERS: u64 = 2500;
const SLOW: [u64; 3] = [0, 1, 2];
const THROTTLED: u64 = 10;
const FLAKY: u64 = 700;
const REFUSED: [u64; 2] = [7, 2499];
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

fn order_id(json: &str) -> u64 {
    serde_json::from_str::<Value>(json).unwrap()["orderid"]
        .as_u64()
        .unwrap()
}

fn answer(request: Request) -> Response {
    match order_id(request.text()) {
        THROTTLED if request.repeats == 0 => reply(429, "").header("retry-after", "2"),
        FLAKY if request.repeats == 0 => reply(500, ""),
        id if REFUSED.contains(&id) => reply(400, format!("refused {id}")),
        id if SLOW.contains(&id) => reply(200, id.to_string()).after(Duration::from_secs(1)),
        id => reply(200, id.to_string()),
    }
}

/// Reads a topic through a file sink, and returns its values once there are `count` of them.
async fn values(cluster: &Cluster, topic: &str, count: usize) -> Vec<String> {
    let file = cluster.file(topic);
    let config = json!({
        "connector.class": "FileStreamSink", "topics": topic, "file": file,
        "key.converter": STRING, "value.converter": STRING,
    });
    cluster.rest.create(topic, config).await;
    let read = || std::fs::read_to_string(&file).unwrap_or_default();
    wait_until_eq(topic, TIMEOUT, count, || async { read().matches('\n').count() })
        .await
        .unwrap();
    read().lines().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_orders_arrive_in_order_or_become_dead_letters() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let server = Mock::start(answer);
    let url = format!("{}/orders/${{key}}", server.url);

    let [topic, sink, dead, results, errors] =
        ["orders", "sink", "dead", "results", "errors"].map(|name| unique_name(&format!("http-{name}")));
    let source = json!({
        "connector.class": "Datagen", "kafka.topic": topic, "quickstart": "orders",
        "iterations": ORDERS.to_string(), "max.interval": "0",
        "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
    });
    let mut http = json!({
        "connector.class": "HttpSink", "topics": topic, "http.api.url": url,
        "request.body.format": "json", "batch.json.as.array": "false",
        "retry.on.status.codes": "429,500-", "retry.backoff.ms": "10",
        "reporter.result.topic.name": results, "reporter.result.topic.value.format": "string",
        "reporter.error.topic.name": errors,
    });
    merge(&mut http, tolerant(&dead));
    for (name, mut config) in [(&topic, source), (&sink, http)] {
        let converters = json!({
            "key.converter": STRING, "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
        });
        merge(&mut config, converters);
        cluster.rest.create(name, config).await;
    }
    let path = format!("/connectors/{sink}/offsets");
    let committed = || async {
        let (_, offsets) = cluster.rest.call(reqwest::Method::GET, &path, None).await;
        offsets["offsets"][0]["offset"]["kafka_offset"].as_u64()
    };
    wait_until_eq("the last offset", TIMEOUT, Some(ORDERS), committed)
        .await
        .unwrap();

    let mut requests: Vec<u64> = (0..ORDERS).chain([THROTTLED, FLAKY]).collect();
    requests.sort_unstable();
    let seen = Vec::from_iter(server.requests().iter().map(|request| order_id(request.text())));
    assert_eq!(seen, requests);
    let accepted: Vec<String> = (0..ORDERS)
        .filter(|id| !REFUSED.contains(id))
        .map(|id| id.to_string())
        .collect();
    assert_eq!(values(&cluster, &results, accepted.len()).await, accepted);
    let letters = values(&cluster, &dead, REFUSED.len()).await;
    assert_eq!(
        Vec::from_iter(letters.iter().map(|letter| order_id(letter))),
        REFUSED
    );
    for (report, id) in values(&cluster, &errors, REFUSED.len()).await.iter().zip(REFUSED) {
        assert!(report.contains(&format!("refused {id}")), "{report}");
    }
    // Unlike the Java connector's, the task does not fail after its last iteration.
    cluster.rest.wait_running(&topic, 1).await;
}
