//! Tests of manual moves and the dry run of a rebalance.

use reqwest::Method;
use serde_json::json;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::placement_client::PlacementClient;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::worker_request::Request;

use crate::cluster::Cluster;
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};

#[tokio::test]
async fn a_task_moves_to_the_worker_that_it_is_pinned_to() {
    let (cluster, _first) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let _second = cluster.join("worker-2:8083").await;
    let body = json!({"worker": "worker-2:8083"});
    let answer = cluster
        .send_json(Method::PUT, "/connectors/c/tasks/0/worker", &body)
        .await;
    assert_eq!(answer.status, 202);
    let is_explained =
        |answer: &crate::cluster::Answer| answer.body.to_string().contains("pinned it to this worker");
    cluster.wait_for("/connectors/c/events", is_explained).await;
    let plan = cluster.get("/rebalance?balance=load").await.body;
    assert_eq!(
        plan["pins"],
        json!([{"connector": "c", "task": 0, "worker": "worker-2:8083"}])
    );
    assert_eq!(
        (&plan["workers"][1]["tasks"], &plan["moves"]),
        (&json!(1), &json!([]))
    );

    assert_eq!(
        cluster.get("/connectors/c/placement").await.body,
        json!({"pins": plan["pins"], "destinations": ["worker-1:8083", "worker-2:8083"], "autoscaling": null})
    );

    let mut client = PlacementClient::new(channel(&cluster).await);
    let unpin = v1::UnpinRequest {
        connector: "c".to_owned(),
        task: Some(0),
    };
    client.unpin(unpin).await.unwrap();
    let plan = client
        .dry_run(v1::DryRunRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((plan.balance.as_str(), plan.pins.len()), ("count", 0));
}

/// Joins a worker with Java plugins, whose requests the test answers.
async fn join_with_java(cluster: &Cluster) -> ScriptedWorker {
    let mut options = WorkerOptions::named("worker-2:8083");
    options.answers = false;
    for plugin in options
        .plugins
        .iter_mut()
        .filter(|plugin| plugin.r#type == "converter")
    {
        plugin.implementation = "java".to_owned();
    }
    ScriptedWorker::start(cluster.grpc, options).await
}

/// Waits until the worker is asked to prepare for connector `c`, and returns the answer to send.
async fn hear_preparation(worker: &ScriptedWorker) -> FromWorker {
    loop {
        if let ToWorker::Request(asked) = worker.hear().await
            && let Some(Request::PreparePlugins(request)) = asked.request
        {
            assert_eq!(request.connector, "c");
            return FromWorker::Answer(v1::WorkerAnswer {
                request_id: asked.request_id,
                answer: Some(Answer::PluginsPrepared(v1::PluginsPrepared {})),
            });
        }
    }
}

#[tokio::test]
async fn drained_task_runs_until_its_destination_is_prepared() {
    let (cluster, first) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let second = join_with_java(&cluster).await;

    cluster.send(Method::PUT, "/workers/worker-1:8083/drain").await;
    let prepared = hear_preparation(&second).await;
    let status = cluster.wait_until_running("c", 1).await.body;
    assert_eq!(status["tasks"][0]["worker_id"], "worker-1:8083");
    assert_eq!((first.running().len(), second.running().len()), (2, 0));

    second.say(prepared).await;
    second.wait_until_running(|units| units.len() == 2).await;
}

#[tokio::test]
async fn prepare_asks_the_workers_that_have_plugin_processes() {
    let (cluster, _first) = Cluster::with_worker().await;
    cluster.create("c").await;
    let second = join_with_java(&cluster).await;

    let answer = async { second.say(hear_preparation(&second).await).await };
    let (response, ()) = tokio::join!(cluster.send(Method::POST, "/connectors/c/prepare"), answer);
    assert_eq!(response.status, 204);
    assert_eq!(
        cluster.send(Method::POST, "/connectors/x/prepare").await.status,
        404
    );
}

#[tokio::test]
async fn impossible_move_is_rejected_with_the_reason() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut config = crate::cluster::source_config();
    config["worker.selector"] = "zone=b".into();
    cluster
        .send_json(Method::PUT, "/connectors/c/config", &config)
        .await;
    let known = json!({"worker": "worker-1:8083"});
    for (path, body, status, message) in [
        ("/connectors/x/worker", &known, 404, "Connector x not found"),
        ("/connectors/c/tasks/7/worker", &known, 404, "Unknown task: c-7"),
        (
            "/connectors/c/worker",
            &json!({"worker": "w9"}),
            404,
            "Worker w9 not found",
        ),
        (
            "/connectors/c/worker",
            &json!({"to": "w9"}),
            400,
            "must name the worker",
        ),
        (
            "/connectors/c/worker",
            &known,
            400,
            "does not match `worker.selector`",
        ),
    ] {
        let answer = cluster.send_json(Method::PUT, path, body).await;
        assert_eq!(answer.status, status, "{path}");
        assert!(answer.body.to_string().contains(message), "{}", answer.body);
    }
    let placement = cluster.get("/connectors/c/placement").await.body;
    assert_eq!(placement["destinations"], json!([]));
    assert_eq!(cluster.get("/connectors/x/placement").await.status, 404);
    assert_eq!(cluster.get("/rebalance?balance=size").await.status, 400);
}
