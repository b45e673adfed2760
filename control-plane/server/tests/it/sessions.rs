//! Tests of sessions and leases: unit placement as workers join, stop responding and return.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use towpath_raft::{MemoryStore, StoreError};
use towpath_types::{ConnectorName, NodeId, UnitId};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Cluster, SHORT_LEASE};
use crate::worker::{ScriptedWorker, WorkerOptions};

fn connector(name: &str) -> UnitId {
    UnitId::Connector(ConnectorName::new(name).unwrap())
}

fn task(name: &str) -> UnitId {
    UnitId::task(&ConnectorName::new(name).unwrap(), 0)
}

pub(crate) fn commit(request_id: u64, unit: &UnitId, epoch: u64, position: u32) -> FromWorker {
    let offset = v1::Offset {
        partition_json: r#"{"filename":"/data/in.txt"}"#.into(),
        offset_json: Some(format!(r#"{{"position":{position}}}"#)),
    };
    let units = vec![v1::UnitOffsets {
        unit: Some(unit.into()),
        epoch,
        offsets: vec![offset],
        in_kafka: Vec::new(),
        without_transactions: false,
    }];
    FromWorker::OffsetCommit(v1::OffsetCommit { request_id, units })
}

#[tokio::test]
async fn units_of_a_silent_worker_fail_over_when_its_lease_expires() {
    let cluster = Cluster::with_short_lease().await;
    let mut first = cluster.join("w1:8083").await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let second = cluster.join("w2:8083").await;
    first.go_silent();
    second.wait_until_running(|units| units.len() == 2).await;
    let status = cluster.wait_until_running("c", 1).await;
    assert_eq!(status.body["tasks"][0]["worker_id"], "w2:8083");
    first.ended().await;
    cluster.stop().await;
}

#[tokio::test]
async fn units_become_unassigned_when_the_only_worker_dies() {
    let cluster = Cluster::with_short_lease().await;
    let worker = cluster.join("worker-1:8083").await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    drop(worker);
    let status = cluster
        .wait_for("/connectors/c/status", |status| {
            status.body["tasks"][0]["state"] == "UNASSIGNED"
        })
        .await;
    assert_eq!(status.body["connector"]["state"], "UNASSIGNED");
    cluster.stop().await;
}

#[tokio::test]
async fn reconnected_worker_keeps_its_running_units() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let running = worker.crash();
    let options = WorkerOptions {
        running: running.clone(),
        ..WorkerOptions::named("worker-1:8083")
    };
    let again = ScriptedWorker::start(cluster.grpc, options).await;
    cluster.create("another").await;
    again.wait_until_running(|units| units.len() == 4).await;
    for (unit, epoch) in running {
        assert_eq!(
            (again.running()[&unit], again.starts(&unit)),
            (epoch, 0),
            "{unit} was not started anew"
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn restarted_worker_gets_its_units_with_new_epochs() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let before = worker.crash();
    let again = cluster.join("worker-1:8083").await;
    again.wait_until_running(|units| units.len() == 2).await;
    assert!(again.running().iter().all(|(unit, epoch)| *epoch > before[unit]));
    cluster.stop().await;
}

#[tokio::test]
async fn a_worker_that_registers_again_ends_its_older_session() {
    let (cluster, mut older) = Cluster::with_worker().await;
    let newer = cluster.join("worker-1:8083").await;
    assert_ne!(older.session, newer.session);
    older.ended().await;
    cluster.create("c").await;
    newer.wait_until_running(|units| units.len() == 2).await;
    cluster.stop().await;
}

#[tokio::test]
async fn process_with_a_duplicate_worker_id_is_rejected_until_lease_expiry() {
    let cluster = Cluster::with_short_lease().await;
    let of = |process: &str| WorkerOptions {
        lease: SHORT_LEASE,
        process: process.into(),
        ..WorkerOptions::named("w:8083")
    };
    let mut first = ScriptedWorker::start(cluster.grpc, of("one")).await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let refused = ScriptedWorker::refused(cluster.grpc, of("two")).await;
    assert_eq!(refused.code(), tonic::Code::AlreadyExists);
    assert!(
        refused.message().starts_with(
            "another process is connected as worker `w:8083`: give each worker a `worker.id` of its own"
        ),
        "{refused}"
    );
    assert_eq!(first.running().len(), 2, "what runs goes on");

    // A dead process whose connection is still open stops blocking the worker ID when its lease expires.
    first.go_silent();
    first.ended().await;
    let second = ScriptedWorker::start(cluster.grpc, of("two")).await;
    second.wait_until_running(|units| units.len() == 2).await;
    cluster.stop().await;
}

/// Simulates a slow node that reads a registration late, after its connection broke or its process exited.
#[tokio::test]
async fn stale_registration_is_rejected_without_ending_the_newer_session() {
    let cluster = Cluster::in_memory().await;
    let of = |process: &str| WorkerOptions {
        process: process.into(),
        ..WorkerOptions::named("w:8083")
    };
    let confirmed = || FromWorker::Confirmed(v1::Confirmed {});
    let before = ScriptedWorker::asked(cluster.grpc, of("one")).await;
    let abandoned = ScriptedWorker::asked(cluster.grpc, of("two")).await;
    let worker = ScriptedWorker::start(cluster.grpc, of("two")).await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let refused = before.refused_for(confirmed()).await;
    assert_eq!(
        refused.code(),
        tonic::Code::AlreadyExists,
        "of another process: {refused}"
    );
    let refused = abandoned.refused_for(confirmed()).await;
    assert_eq!(refused.code(), tonic::Code::Aborted, "of the same: {refused}");
    let (text, told) = (refused.message(), "of worker \"w:8083\" is over: register again");
    assert!(
        text.starts_with("a newer registration of the worker exists: ") && text.ends_with(told),
        "{text}"
    );
    drop(ScriptedWorker::asked(cluster.grpc, of("two")).await);
    cluster.create("d").await;
    cluster.wait_until_running("d", 1).await;
    assert_eq!(worker.starts(&task("c")), 1, "what runs goes on");

    let running = worker.crash();
    let options = WorkerOptions { running, ..of("two") };
    let back = ScriptedWorker::start(cluster.grpc, options).await;
    back.wait_until_running(|units| units.len() == 4).await;
    cluster.stop().await;
}

#[tokio::test]
async fn registration_is_rejected_if_the_worker_does_not_confirm_first() {
    let cluster = Cluster::in_memory().await;
    let asked = ScriptedWorker::asked(cluster.grpc, WorkerOptions::named("w:8083")).await;
    let refused = asked.refused_for(FromWorker::Goodbye(v1::Goodbye {})).await;
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    assert_eq!(
        refused.message(),
        "the registration cannot be accepted: a worker that was asked to `confirm` its registration has to \
         answer `confirmed` before anything else, but this one sent something else"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn offset_commits_are_stored_only_for_the_current_epoch() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let epoch = worker.running()[&task("c")];

    worker.say(commit(1, &task("c"), epoch, 10)).await;
    let ToWorker::OffsetCommitted(committed) = worker.hear().await else {
        panic!("expected an acknowledgement")
    };
    assert_eq!(
        (committed.request_id, committed.refused.len(), committed.error),
        (1, 0, None)
    );
    let expected = r#"{"offsets":[{"partition":{"filename":"/data/in.txt"},"offset":{"position":10}}]}"#;
    assert_eq!(cluster.get("/connectors/c/offsets").await.text, expected);

    worker.say(commit(2, &task("c"), epoch - 1, 5)).await;
    let ToWorker::OffsetCommitted(refused) = worker.hear().await else {
        panic!("expected an acknowledgement")
    };
    assert_eq!(refused.refused, [v1::UnitId::from(&task("c"))]);
    assert_eq!(
        cluster.get("/connectors/c/offsets").await.text,
        expected,
        "unchanged"
    );

    worker
        .say(FromWorker::OffsetRead(v1::OffsetRead {
            request_id: 3,
            connector: "c".into(),
        }))
        .await;
    let ToWorker::OffsetsFound(found) = worker.hear().await else {
        panic!("expected offsets")
    };
    assert_eq!(
        found.offsets[0].offset_json.as_deref(),
        Some(r#"{"position":10}"#)
    );
    cluster.stop().await;
}

#[tokio::test]
async fn non_json_offset_fails_the_commit_but_not_the_session() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let offset = v1::Offset {
        partition_json: "[".into(),
        offset_json: None,
    };
    let units = vec![v1::UnitOffsets {
        unit: Some((&task("c")).into()),
        epoch: 1,
        offsets: vec![offset],
        in_kafka: Vec::new(),
        without_transactions: false,
    }];
    worker
        .say(FromWorker::OffsetCommit(v1::OffsetCommit {
            request_id: 7,
            units,
        }))
        .await;
    let ToWorker::OffsetCommitted(answer) = worker.hear().await else {
        panic!("expected an acknowledgement")
    };
    assert_eq!(answer.request_id, 7);
    assert!(answer.error.is_some());
    cluster.create("d").await;
    worker.wait_until_running(|units| units.len() == 4).await;
    cluster.stop().await;
}

#[tokio::test]
async fn status_report_with_a_stale_epoch_is_ignored() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let epoch = worker.running()[&connector("c")];
    let report = |epoch, state: v1::UnitState| {
        let unit = Some((&connector("c")).into());
        let report = v1::UnitReport {
            unit,
            epoch,
            state: state.into(),
            ..Default::default()
        };
        FromWorker::UnitReports(v1::UnitReports {
            reports: vec![report],
        })
    };
    worker.say(report(epoch - 1, v1::UnitState::Failed)).await;
    worker.say(report(epoch, v1::UnitState::Paused)).await;
    let status = cluster
        .wait_for("/connectors/c/status", |status| {
            status.body["connector"]["state"] != "RUNNING"
        })
        .await;
    assert_eq!(
        status.body["connector"]["state"], "PAUSED",
        "the older run was not listened to"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn unit_moves_only_after_its_worker_releases_it() {
    let cluster = Cluster::in_memory().await;
    let first = cluster.join("w1:8083").await;
    for name in ["a", "b", "c", "d"] {
        cluster.create(name).await;
    }
    first.wait_until_running(|units| units.len() == 8).await;
    let second = cluster.join("w2:8083").await;
    second.wait_until_running(|units| units.len() == 4).await;
    first.wait_until_running(|units| units.len() == 4).await;
    let (one, other) = (first.running(), second.running());
    assert!(
        one.keys().all(|unit| !other.contains_key(unit)),
        "no unit is on both"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn connector_deletion_stops_its_units_and_keeps_its_offsets() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    worker
        .say(commit(1, &task("c"), worker.running()[&task("c")], 10))
        .await;
    worker.hear().await;
    assert_eq!(
        cluster
            .send(reqwest::Method::DELETE, "/connectors/c")
            .await
            .status
            .as_u16(),
        204
    );
    worker.wait_until_running(BTreeMap::is_empty).await;
    cluster
        .get("/connectors/c/status")
        .await
        .assert_error(404, "No status found for connector c");
    cluster.create("c").await;
    assert_eq!(
        cluster.get("/connectors/c/offsets").await.body["offsets"][0]["offset"],
        json!({"position": 10})
    );
    cluster.stop().await;
}

#[tokio::test]
async fn worker_goodbye_unassigns_its_units_immediately() {
    let cluster = Cluster::in_memory().await;
    let mut first = cluster.join("w1:8083").await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    first.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    first.ended().await;
    let status = cluster.get("/connectors/c/status").await.body;
    assert_eq!(
        status["tasks"][0]["state"], "UNASSIGNED",
        "when the session is over, so is the worker"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn session_outlasts_a_silent_majority_but_not_the_term() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(store.clone()).await;
    let mut worker = cluster.join("worker-1:8083").await;

    store.set_injected_error(Some(StoreError::NoQuorum { waited_ms: 1 }));
    tokio::time::sleep(Duration::from_millis(200)).await;
    store.set_injected_error(None);

    // A scripted worker never reconnects, so only its first session can run the connector.
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;

    let node = NodeId(1);
    store.set_injected_error(Some(StoreError::NotLeader { node, leader: None }));
    worker.ended().await;
    cluster.stop().await;
}
