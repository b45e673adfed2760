//! Tests of the target state that a backfill request leaves behind.

use std::sync::Arc;

use reqwest::Method;
use serde_json::json;
use towpath_raft::{ClusterStore as _, MemoryStore, Reads as _};
use towpath_state::{Change, TargetUpdate};
use towpath_types::{TargetState, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Answer, Cluster, source_config};
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};
use crate::workers::given_back;

/// Starts a worker whose classes have the key of the native CDC connectors.
async fn join(cluster: &Cluster) -> ScriptedWorker {
    let mut options = WorkerOptions::named("worker-1:8083");
    for plugin in &mut options.plugins {
        plugin.keys_json = json!([{"name": "debezium.version"}]).to_string();
    }
    ScriptedWorker::start(cluster.grpc, options).await
}

/// Starts a running connector `c` that has an offset.
async fn start(cluster: &Cluster) -> ScriptedWorker {
    let worker = join(cluster).await;
    let connector = json!({"name": "c", "config": source_config(), "initial_state": "STOPPED"});
    cluster.send_json(Method::POST, "/connectors", &connector).await;
    let offsets = json!({"offsets": [{"partition": {"server": "db"}, "offset": {"lsn": 7}}]});
    let altered = cluster.send_json(Method::PATCH, "/connectors/c/offsets", &offsets);
    assert_eq!(altered.await.status.as_u16(), 200);
    cluster.send(Method::PUT, "/connectors/c/resume").await;
    cluster.wait_until_running("c", 1).await;
    worker
}

fn request(cluster: &Cluster) -> impl Future<Output = Answer> + use<> {
    let sent = cluster
        .request(Method::POST, "/connectors/c/backfill")
        .header("Content-Type", "application/json")
        .body(r#"{"tables": ["public.t"]}"#)
        .send();
    async { Answer::from_response(sent.await.unwrap()).await }
}

/// Keeps the task from stopping, and returns the report that ends it.
fn hold_task(worker: &ScriptedWorker) -> FromWorker {
    worker.leave();
    let task = UnitId::task(&"c".parse().unwrap(), 0);
    given_back(&task, worker.running()[&task])
}

async fn wait_until_stopping(cluster: &Cluster) {
    let has_no_tasks = |tasks: &Answer| tasks.body == json!([]);
    cluster.wait_for("/connectors/c/tasks", has_no_tasks).await;
}

#[tokio::test]
async fn backfill_does_not_undo_a_concurrent_stop() {
    let cluster = Cluster::in_memory().await;
    let worker = start(&cluster).await;
    let ended = hold_task(&worker);
    let stop = async {
        wait_until_stopping(&cluster).await;
        cluster.send(Method::PUT, "/connectors/c/stop").await;
        worker.say(ended).await;
    };
    let (answer, ()) = tokio::join!(request(&cluster), stop);
    assert_eq!(answer.body, json!({"target_state": "STOPPED"}));
    let listed = cluster.get("/connectors?expand=target_state").await;
    assert_eq!(listed.body["c"]["target_state"], "STOPPED");
    cluster.stop().await;
}

#[tokio::test]
async fn backfill_during_a_run_starts_a_new_run() {
    let cluster = Cluster::in_memory().await;
    let _worker = start(&cluster).await;
    cluster.send(Method::POST, "/connectors/c/runs").await;
    assert_eq!(request(&cluster).await.body, json!({"target_state": "RUNNING"}));
    let listed = cluster.get("/connectors/c/runs").await;
    let runs = listed.body["runs"].as_array().unwrap();
    let states: Vec<_> = runs.iter().map(|run| run["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["CANCELLED", "RUNNING"]);
    cluster.stop().await;
}

#[tokio::test]
async fn backfill_restores_the_target_state_before_a_shutdown() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(Arc::clone(&store) as _).await;
    let worker = start(&cluster).await;
    let ended = hold_task(&worker);
    let (first, second) = (request(&cluster), request(&cluster));
    let shutdown = async {
        wait_until_stopping(&cluster).await;
        let end_task = async {
            assert_eq!(second.await.status.as_u16(), 503);
            worker.say(ended).await;
        };
        tokio::join!(cluster.stop(), end_task);
    };
    let (answer, ()) = tokio::join!(first, shutdown);
    assert_eq!(answer.body, json!({"target_state": "RUNNING"}));
    let target = store.read_local(|state| state.connector("c").unwrap().target);
    assert_eq!(target, TargetState::Running);
}

#[tokio::test]
async fn backfill_is_finished_by_the_next_leader_after_a_crash() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(Arc::clone(&store) as _).await;
    let worker = start(&cluster).await;
    let _never_sent = hold_task(&worker);
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let request = v1::BackfillRequest {
        name: "c".to_owned(),
        tables: vec!["public.t".to_owned()],
        ..Default::default()
    };
    tokio::select! {
        answer = client.backfill(request.clone()) => panic!("{answer:?}"),
        () = wait_until_stopping(&cluster) => {}
    }
    assert_eq!(
        client.backfill(request).await.unwrap_err().code(),
        tonic::Code::Aborted
    );
    let state = store.read_local(Clone::clone);
    drop((cluster, worker));

    let cluster = Cluster::on(Arc::new(MemoryStore::new(state))).await;
    let _worker = join(&cluster).await;
    cluster.wait_until_running("c", 1).await;
    let offsets = cluster.get("/connectors/c/offsets").await.text;
    assert_eq!(offsets.matches("public.t").count(), 1, "{offsets}");
    cluster.stop().await;
}

#[tokio::test]
async fn backfill_with_a_bad_or_oversized_condition_is_rejected_without_a_stop() {
    let cluster = Cluster::in_memory().await;
    let _worker = start(&cluster).await;
    for (condition, cause) in [
        ("unknown_column".to_owned(), "does not exist"),
        ("1".repeat(150_000), "256 KiB"),
    ] {
        let body = json!({"tables": ["public.a", "public.b"], "condition": condition});
        let answer = cluster
            .send_json(Method::POST, "/connectors/c/backfill", &body)
            .await;
        assert!(
            answer.status == 400 && answer.message().contains(cause),
            "{answer:?}"
        );
    }
    let events = cluster.get("/connectors/c/events").await.body;
    assert!(
        events["events"]
            .as_array()
            .unwrap()
            .iter()
            .all(|event| event["kind"] != "STOPPED"),
        "{events}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn backfill_without_a_worker_is_reported_until_the_advised_resume_abandons_it() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(Arc::clone(&store) as _).await;
    let mut worker = start(&cluster).await;
    worker.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    worker.ended().await;
    let backfill =
        json!({"tables": ["public.t"], "cancel": false, "target": "RUNNING", "by": {}, "requested_ms": 1});
    let stop = TargetUpdate {
        backfill: Some(serde_json::from_value(backfill).unwrap()),
        ..TargetUpdate::new("c".parse().unwrap(), TargetState::Stopped)
    };
    store
        .propose(Change::SetTargetState(stop))
        .await
        .unwrap()
        .unwrap();

    let health = cluster.get("/connectors/c/health").await.text;
    assert!(health.contains("`kcctl resume connector c`"), "{health}");
    cluster.send(Method::PUT, "/connectors/c/resume").await;
    let _worker = join(&cluster).await;
    cluster.wait_until_running("c", 1).await;
    assert_eq!(
        cluster.get("/connectors/c/health").await.body["reasons"],
        json!([])
    );
    let offsets = cluster.get("/connectors/c/offsets").await.body;
    assert_eq!(offsets["offsets"][0]["offset"], json!({"lsn": 7}));
    cluster.stop().await;
}
