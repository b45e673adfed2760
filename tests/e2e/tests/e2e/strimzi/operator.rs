//! The requests of Strimzi 1.2.0's operator, with the responses and metrics that it and its example alerts rely on.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{wait_until, wait_until_eq};

use super::TIMEOUT;
use crate::rest::Rest;
use crate::sequence_load::unique_name;

const HEALTH: &str = "towpath_connector_health{connector=\"late\"}";
const FAILED_TASKS: &str = "kafka_connect_worker_connector_failed_task_count{connector=\"late\"}";

/// The operator accepts only one status code for most requests.
async fn request(rest: &Rest, method: Method, path: &str, expected: u16) -> Value {
    let (status, body) = rest.call(method, &format!("/connectors/late{path}"), None).await;
    assert_eq!(status, expected, "{path}: {body}");
    body
}

async fn wait_for_states(rest: &Rest, connector: &str, tasks: &[&str]) {
    let expected = (
        connector.to_owned(),
        Vec::from_iter(tasks.iter().map(|&task| task.to_owned())),
    );
    wait_until_eq("the states", TIMEOUT, Some(expected), || rest.states("late"))
        .await
        .unwrap();
}

async fn sample(server: &Rest, series: &str) -> Option<u32> {
    let response = towpath_testkit::http::get(format!("{}/metrics", server.base))
        .await
        .unwrap();
    let text = response.text().await.unwrap();
    text.lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

async fn wait_for_sample(server: &Rest, series: &str, value: Option<u32>) {
    wait_until(series, TIMEOUT, || async {
        sample(server, series).await == value
    })
    .await
    .unwrap();
}

pub(super) async fn reconcile_failing_connector(rest: &Rest, metrics: &Rest, node: &Rest, home: &Path) {
    let workers = rest.get("/workers").await.to_string();
    for label in [r#""disk":"ssd""#, r#""strimzi.io/kind":"KafkaConnect""#] {
        assert!(workers.contains(label), "{workers}");
    }

    // Any difference in the configuration would restart the connector at every reconciliation.
    request(rest, Method::GET, "/config", 404).await;
    let file = home.join("late.txt");
    let config = json!({"name": "late", "connector.class": "FileStreamSource", "tasks.max": "1", "file": file,
        "topic": unique_name("late")});
    rest.create("late", config.clone()).await;
    assert_eq!(request(rest, Method::GET, "/config", 200).await, config);

    // A FAILED task makes the resource NotReady, also in the response to an automatic restart.
    wait_for_states(rest, "RUNNING", &["FAILED"]).await;
    assert!(rest.traces("late").await.contains("does not exist"));
    let restarted = request(
        rest,
        Method::POST,
        "/restart?includeTasks=true&onlyFailed=true",
        202,
    )
    .await;
    assert_eq!(restarted["tasks"][0]["state"], "FAILED");
    assert_eq!(
        rest.get("/connectors?expand=status").await["late"]["status"],
        restarted
    );
    wait_for_sample(metrics, FAILED_TASKS, Some(1)).await;
    wait_for_sample(metrics, HEALTH, Some(2)).await;

    // The operator reads the status immediately after it has applied `spec.state`.
    request(rest, Method::PUT, "/pause", 202).await;
    assert_ne!(
        request(rest, Method::GET, "/status", 200).await["tasks"][0]["state"],
        "FAILED"
    );
    wait_for_states(rest, "PAUSED", &["PAUSED"]).await;
    request(rest, Method::PUT, "/stop", 204).await;
    wait_for_states(rest, "STOPPED", &[]).await;
    request(rest, Method::PUT, "/resume", 202).await;
    wait_for_states(rest, "RUNNING", &["FAILED"]).await;

    // The task recovers without a restart, and only the scraped worker exports the verdict.
    std::fs::write(file, "0\n").unwrap();
    wait_for_states(rest, "RUNNING", &["RUNNING"]).await;
    wait_for_sample(metrics, FAILED_TASKS, Some(0)).await;
    wait_for_sample(metrics, HEALTH, Some(0)).await;
    wait_for_sample(node, HEALTH, None).await;

    assert!(request(rest, Method::GET, "/topics", 200).await["late"]["topics"].is_array());
    request(rest, Method::GET, "/offsets", 200).await;
    request(rest, Method::POST, "/tasks/0/restart", 204).await;
    request(rest, Method::DELETE, "", 204).await;
    request(rest, Method::GET, "/status", 404).await;
}
