//! Tests of the routes behind the web UI's cluster views: the overview's details, and workers over REST.

use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::{Cluster, source_config};

async fn create_stopped(cluster: &Cluster, name: &str, config: Value) {
    let body = json!({"name": name, "config": config, "initial_state": "STOPPED"});
    let created = cluster.send_json(Method::POST, "/connectors", &body).await;
    assert_eq!(created.status, 201, "{created:?}");
}

#[tokio::test]
async fn overview_of_a_never_started_connector_takes_topics_from_its_config() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let (source, sink) = ("FileStreamSource", "FileStreamSink");
    let cases = [
        (json!({"topic": "a"}), json!({"class": source, "topics": ["a"]})),
        (
            json!({"topic": "a", "transforms": "route"}),
            json!({"class": source, "topics": []}),
        ),
        (
            json!({"topics": "b, a,", "errors.deadletterqueue.topic.name": "dlq"}),
            json!({"class": sink, "topics": ["a", "b"], "dead_letter_topic": "dlq"}),
        ),
        (
            json!({"topics.regex": "a.*"}),
            json!({"class": sink, "topics": [], "topics_regex": "a.*"}),
        ),
        (
            json!({"topics": "${env:TOPICS}"}),
            json!({"class": sink, "topics": []}),
        ),
    ];
    for (index, (mut config, expected)) in cases.into_iter().enumerate() {
        config["connector.class"] = expected["class"].clone();
        create_stopped(&cluster, &format!("c{index}"), config).await;
        let overview = cluster.get("/overview?details=true").await.body;
        assert_eq!(overview["connectors"][index]["details"], expected);
    }
    assert!(!cluster.get("/overview").await.text.contains("details"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_running_source_shows_the_topics_that_it_has_written() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut config = source_config();
    // The scripted worker always reports `rec-topic`.
    config["topic"] = json!("configured");
    cluster
        .send_json(Method::PUT, "/connectors/c/config", &config)
        .await;
    cluster
        .wait_for("/overview?details=true", |answer| {
            answer.body["connectors"][0]["details"]["topics"] == json!(["rec-topic"])
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_worker_is_listed_drained_and_undrained_over_rest() {
    let (cluster, _first) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let drain = "/workers/worker-1%3A8083/drain";
    assert_eq!(cluster.send(Method::PUT, drain).await.status, 202);
    let listed = cluster.get("/workers").await.body;
    assert_eq!(listed[0]["state"], "DRAINING");
    assert_eq!(listed[0]["labels"]["zone"], "a");
    assert_eq!([&listed[0]["tasks"], &listed[0]["units"]], [1, 2]);
    assert_eq!(listed[0]["obstacles"].as_array().unwrap().len(), 1, "{listed}");

    let _second = cluster.join("worker-2:8083").await;
    cluster
        .wait_for("/workers", |answer| {
            answer.body[0]["units"] == 0 && answer.body[1]["tasks"] == 1
        })
        .await;
    assert_eq!(cluster.send(Method::DELETE, drain).await.status, 204);
    assert_eq!(cluster.get("/workers").await.body[0]["state"], "LIVE");
    assert_eq!(cluster.send(Method::PUT, "/workers/nope/drain").await.status, 404);
    cluster.stop().await;
}
