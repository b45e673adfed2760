//! Tests of a cluster whose workers have two releases.

use serde_json::json;
use tonic::Code;
use towpath_types::Protocol;
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Answer, Cluster, source_config};
use crate::worker::{ScriptedWorker, WorkerOptions};

fn options(id: &str, protocol: Protocol) -> WorkerOptions {
    WorkerOptions {
        protocol,
        ..WorkerOptions::named(id)
    }
}

async fn put_new_setting(cluster: &Cluster) -> Answer {
    let mut config = source_config();
    config["look.back.ms"] = json!("1000");
    cluster
        .send_json(reqwest::Method::PUT, "/connectors/c/config", &config)
        .await
}

#[tokio::test]
async fn new_setting_waits_for_the_last_worker_and_the_previous_release_is_then_refused() {
    let cluster = Cluster::in_memory().await;
    let mut old = ScriptedWorker::start(cluster.grpc, options("old:8083", Protocol::PREVIOUS)).await;
    let _new = ScriptedWorker::start(cluster.grpc, options("new:8083", Protocol::CURRENT)).await;
    cluster.create("c").await;

    let refused = put_new_setting(&cluster).await;
    assert_eq!(refused.status, 400);
    let message = refused.message();
    assert!(
        message.contains("`look.back.ms`") && message.contains("first upgrade worker \"old:8083\"\n"),
        "{message}"
    );

    // A restart is no upgrade.
    old.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    old.ended().await;
    assert_eq!(put_new_setting(&cluster).await.status, 400);
    let mut old = ScriptedWorker::start(cluster.grpc, options("old:8083", Protocol::PREVIOUS)).await;

    old.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    old.ended().await;
    let _upgraded = ScriptedWorker::start(cluster.grpc, options("old:8083", Protocol::CURRENT)).await;
    cluster
        .wait_for("/metrics", |metrics| {
            metrics.text.contains("towpath_cluster_protocol 2")
        })
        .await;
    assert_eq!(put_new_setting(&cluster).await.status, 200);

    let status = ScriptedWorker::refused(cluster.grpc, options("late:8083", Protocol::PREVIOUS)).await;
    assert!(status.message().contains("upgrade this worker"), "{status}");
    assert!(
        status.metadata().contains_key("towpath-foreign-worker"),
        "the worker must stop its sinks"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn worker_that_is_two_releases_away_is_refused() {
    let cluster = Cluster::in_memory().await;
    for (protocol, remedy) in [
        (Protocol::PREVIOUS.get() - 1, "upgrade this worker"),
        (Protocol::NEXT.get() + 1, "upgrade the nodes first"),
    ] {
        let status = ScriptedWorker::refused(cluster.grpc, options("w:8083", Protocol::new(protocol))).await;
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.message().contains(remedy), "{status}");
    }

    let _next = ScriptedWorker::start(cluster.grpc, options("w:8083", Protocol::NEXT)).await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    cluster.stop().await;
}
