//! Tests of worker log levels over REST and gRPC.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_wire::v1;
use towpath_wire::v1::workers_client::WorkersClient;

use crate::cluster::{Answer, Cluster};
use crate::grpc::channel;

async fn set(cluster: &Cluster, path: &str, body: &Value) -> Answer {
    let path = format!("/admin/loggers/{path}");
    cluster.send_json(Method::PUT, &path, body).await
}

#[tokio::test]
async fn a_level_is_changed_on_every_worker() {
    let (cluster, _first) = Cluster::with_worker().await;
    let _second = cluster.join("worker-2:8083").await;
    let levels = cluster.get("/admin/loggers").await.body;
    assert_eq!(levels["root"], json!({"level": "INFO", "last_modified": null}));

    let debug = json!({"level": "debug"});
    let changed = set(&cluster, "towpath_j", &debug).await;
    assert_eq!(
        (changed.status.as_u16(), changed.body.clone()),
        (200, json!(["towpath_jdbc"])),
        "each name once"
    );
    let level = cluster.get("/admin/loggers/towpath_jdbc").await.body;
    assert_eq!(level["level"], "DEBUG");
    assert!(level["last_modified"].is_i64());

    let changed = set(&cluster, "ROOT?scope=cluster", &json!({"level": "WARN"})).await;
    assert_eq!((changed.status.as_u16(), changed.text.as_str()), (204, ""));
    let root = cluster.get("/admin/loggers/Root").await.body;
    assert_eq!(root["level"], "WARN");
    cluster.stop().await;
}

#[tokio::test]
async fn invalid_log_level_request_returns_kafka_connect_errors() {
    let (cluster, _worker) = Cluster::with_worker().await;
    for (path, body, status, message) in [
        ("root", json!({"level": "LOUD"}), 404, "invalid log level 'LOUD'."),
        ("root", json!({"level": ""}), 404, "invalid log level ''."),
        (
            "root",
            json!({}),
            400,
            "Desired 'level' parameter was not specified in request.",
        ),
        (
            "no.such.logger",
            json!({"level": "INFO"}),
            404,
            "Logger no.such.logger not found.",
        ),
    ] {
        let answer = set(&cluster, path, &body).await;
        answer.assert_error(status, message);
    }
    let unknown = cluster.get("/admin/loggers/no.such.logger").await;
    assert_eq!(unknown.message(), "Logger no.such.logger not found.");
    cluster.stop().await;
}

#[tokio::test]
async fn log_levels_are_set_and_listed_over_grpc() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = WorkersClient::new(channel(&cluster).await);
    let change = v1::SetLogLevelRequest {
        logger: "root".to_owned(),
        level: "all".to_owned(),
    };
    let changed = client.set_log_level(change).await.unwrap().into_inner().changed;
    assert_eq!(changed, ["root", "towpath_jdbc", "towpath_kafka"]);
    let listed = client.list_loggers(v1::ListLoggersRequest {}).await.unwrap();
    let loggers = listed.into_inner().loggers;
    assert!(
        loggers.iter().all(|logger| logger.level == "TRACE"),
        "{loggers:?}"
    );
    cluster.stop().await;
}

/// Sends the header that a worker adds when it proxies a request.
#[tokio::test]
async fn logger_request_via_a_worker_targets_it_unless_scope_is_cluster() {
    let (cluster, _first) = Cluster::with_worker().await;
    let _second = cluster.join("worker-2:8083").await;
    let client = towpath_testkit::http::client();
    let root = cluster.url("/admin/loggers/root");
    let by =
        |request: reqwest::RequestBuilder, worker: &str| request.header("towpath-worker", worker.to_owned());
    let level = async |worker: &str| {
        let answer = by(client.get(&root), worker).send().await.unwrap();
        Answer::from_response(answer).await.body["level"].clone()
    };
    let debug = json!({"level": "DEBUG"});
    by(client.put(&root), "worker-2:8083")
        .json(&debug)
        .send()
        .await
        .unwrap();
    assert_eq!(
        [level("worker-1:8083").await, level("worker-2:8083").await],
        ["INFO", "DEBUG"]
    );
    let all = format!("{root}?scope=cluster");
    by(client.put(all), "worker-2:8083")
        .json(&debug)
        .send()
        .await
        .unwrap();
    assert_eq!(level("worker-1:8083").await, "DEBUG");
    let gone = by(client.get(&root), "worker-3:8083").send().await.unwrap();
    assert_eq!(gone.status().as_u16(), 503);
    cluster.stop().await;
}
