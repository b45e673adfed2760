//! Tests that only workers that belong to the cluster and can use its Kafka get units.

use std::sync::Arc;

use serde_json::Value;
use tonic::Code;
use towpath_raft::MemoryStore;
use towpath_state::ClusterState;
use towpath_testkit::{wait_until, wait_until_eq};
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::workers_client::WorkersClient;

use crate::cluster::{Cluster, DEADLINE};
use crate::grpc::channel;
use crate::worker::{ScriptedWorker, WorkerOptions};

fn options(id: &str, group_id: &'static str, kafka_cluster_id: &'static str) -> WorkerOptions {
    WorkerOptions {
        group_id,
        kafka_cluster_id,
        ..WorkerOptions::named(id)
    }
}

fn heartbeat(kafka_cluster_id: &str) -> FromWorker {
    FromWorker::Heartbeat(v1::Heartbeat {
        sequence: 0,
        kafka_cluster_id: kafka_cluster_id.to_owned(),
    })
}

fn kafka_state(error: Option<&str>) -> FromWorker {
    let error = error.map(str::to_owned);
    FromWorker::KafkaState(v1::KafkaState { error })
}

async fn wait_for_trace(cluster: &Cluster, connector: &str, reason: &str) {
    let path = format!("/connectors/{connector}/status");
    let explains = |status: &Value| {
        status["state"] == "UNASSIGNED"
            && status["trace"]
                .as_str()
                .is_some_and(|trace| trace.ends_with(reason))
    };
    cluster
        .wait_for(&path, |answer| explains(&answer.body["connector"]))
        .await;
}

async fn wait_until_not_live(cluster: &Cluster, name: &str) {
    let is_gone = || async {
        let request = v1::GetWorkerRequest { name: name.into() };
        let found = WorkersClient::new(channel(cluster).await).get(request).await;
        found.is_ok_and(|worker| worker.get_ref().state() != v1::WorkerState::Live)
    };
    wait_until("the session to end", DEADLINE, is_gone).await.unwrap();
}

#[tokio::test]
async fn worker_of_another_group_or_kafka_cluster_is_rejected_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::on_disk(data.path()).await;
    let worker = ScriptedWorker::start(cluster.grpc, options("w1", "prod", "kafka-a")).await;
    cluster.stop().await;
    worker.crash();

    let cluster = Cluster::on_disk(data.path()).await;
    for (foreign, reason) in [
        (
            options("w2", "staging", "kafka-a"),
            "`staging`, but this cluster has `prod`",
        ),
        (
            options("w1", "prod", "kafka-b"),
            "`kafka-b`, but this cluster uses `kafka-a`",
        ),
    ] {
        let refusal = ScriptedWorker::refused(cluster.grpc, foreign).await;
        assert_eq!(refusal.code(), Code::FailedPrecondition);
        assert!(refusal.metadata().contains_key("towpath-foreign-worker"));
        let message = refusal.message();
        assert!(
            message.contains(reason) && message.contains("kcctl cluster identity"),
            "{message}"
        );
    }
    assert_eq!(cluster.get("/").await.body["kafka_cluster_id"], "kafka-a");
    cluster.stop().await;
}

#[tokio::test]
async fn cluster_identity_is_adopted_from_a_known_worker_after_an_upgrade() {
    let older = include_bytes!("../../../state/tests/golden/settled-snapshot-v1.json");
    let state = ClusterState::decode(older).unwrap();
    let known = state.workers().keys().next().unwrap().to_string();
    let cluster = Cluster::on(Arc::new(MemoryStore::new(state))).await;
    let foreign = || ScriptedWorker::refused(cluster.grpc, options("stranger", "staging", "kafka-b"));
    assert_eq!(foreign().await.code(), Code::Unavailable);
    let _worker = ScriptedWorker::start(cluster.grpc, options(&known, "prod", "kafka-a")).await;
    assert_eq!(foreign().await.code(), Code::FailedPrecondition);
    cluster.stop().await;
}

#[tokio::test]
async fn cluster_identity_change_disconnects_old_workers_and_admits_new_ones() {
    let cluster = Cluster::in_memory().await;
    let old = ScriptedWorker::start(cluster.grpc, options("old", "prod", "kafka-a")).await;
    let change = v1::ClusterIdentity {
        group_id: String::new(),
        kafka_cluster_id: "kafka-b".to_owned(),
    };
    let mut members = MembersClient::new(channel(&cluster).await);
    let identity = members.set_identity(change).await.unwrap().into_inner();
    assert_eq!(
        (&*identity.group_id, &*identity.kafka_cluster_id),
        ("prod", "kafka-b")
    );
    old.say(heartbeat("kafka-a")).await;
    wait_until_not_live(&cluster, "old").await;

    let new = ScriptedWorker::start(cluster.grpc, options("new", "prod", "kafka-b")).await;
    cluster.create("c").await;
    new.wait_until_running(|units| units.len() == 2).await;
    cluster.stop().await;
}

#[tokio::test]
async fn worker_gets_no_units_until_it_reaches_the_expected_kafka_cluster() {
    let cluster = Cluster::in_memory().await;
    let worker = ScriptedWorker::start(cluster.grpc, options("w1", "prod", "")).await;
    cluster.create("c").await;
    wait_for_trace(&cluster, "c", "worker \"w1\" reports: no broker has answered yet").await;
    worker.say(kafka_state(Some("login refused"))).await;
    wait_for_trace(&cluster, "c", "login refused").await;
    assert!(worker.running().is_empty());
    worker.say(heartbeat("kafka-a")).await;
    worker.say(kafka_state(None)).await;
    cluster.wait_until_running("c", 1).await;

    let foreign = ScriptedWorker::start(cluster.grpc, options("w2", "prod", "")).await;
    for name in ["d", "e", "f"] {
        cluster.create(name).await;
    }
    worker.wait_until_running(|units| units.len() == 8).await;
    foreign.say(heartbeat("kafka-b")).await;
    wait_until_not_live(&cluster, "w2").await;
    assert!(foreign.running().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn a_drain_waits_for_the_first_kafka_check_of_a_new_worker() {
    let cluster = Cluster::in_memory().await;
    let _old = ScriptedWorker::start(cluster.grpc, options("old", "prod", "kafka-a")).await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let new = ScriptedWorker::start(cluster.grpc, options("new", "prod", "")).await;
    let mut workers = WorkersClient::new(channel(&cluster).await);
    let drain = v1::DrainWorkerRequest {
        name: "old".into(),
        process_id: String::new(),
    };
    workers.drain(drain).await.unwrap();

    let obstacles = || async {
        let request = v1::GetWorkerRequest { name: "old".into() };
        let units = workers.clone().get(request).await.unwrap().into_inner().units;
        units
            .into_iter()
            .map(|unit| unit.obstacle.is_some())
            .collect::<Vec<_>>()
    };
    assert_eq!(obstacles().await, [false, false]);

    new.say(kafka_state(Some("login refused"))).await;
    wait_until_eq("obstacles", DEADLINE, vec![true, true], obstacles)
        .await
        .unwrap();

    new.say(heartbeat("kafka-a")).await;
    new.say(kafka_state(None)).await;
    new.wait_until_running(|units| units.len() == 2).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_worker_that_loses_kafka_keeps_its_units_and_can_be_drained() {
    let (cluster, first) = Cluster::with_worker().await;
    for name in ["a", "b"] {
        cluster.create(name).await;
        cluster.wait_until_running(name, 1).await;
    }
    let before = first.running();
    first.say(kafka_state(Some("brokers are down"))).await;
    cluster
        .wait_for("/health", |answer| answer.status.as_u16() != 200)
        .await;
    cluster.create("c").await;
    wait_for_trace(&cluster, "c", "brokers are down").await;

    let second = cluster.join("worker-2:8083").await;
    cluster.wait_until_running("c", 1).await;
    assert_eq!(first.running(), before);
    let drain = v1::DrainWorkerRequest {
        name: "worker-1:8083".into(),
        process_id: String::new(),
    };
    WorkersClient::new(channel(&cluster).await)
        .drain(drain)
        .await
        .unwrap();
    second.wait_until_running(|units| units.len() == 6).await;
    cluster.stop().await;
}
