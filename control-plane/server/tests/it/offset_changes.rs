//! Tests of altering and resetting offsets: the request to the worker, and the stored result.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_raft::{ClusterStore as _, MemoryStore, Reads as _};
use towpath_state::Change;
use towpath_types::UnitId;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Answer, Cluster};
use crate::sessions::commit;
use crate::workers::given_back;

const OFFSETS: &str = "/connectors/c/offsets";
const STOP_FIRST: &str = "Connectors must be in the STOPPED state before their offsets can be modified. This can be done \
    for the specified connector by issuing a 'PUT' request to the '/connectors/c/stop' endpoint";

fn one(partition: Value, offset: Value) -> Value {
    json!({"offsets": [{"partition": partition, "offset": offset}]})
}

async fn alter(cluster: &Cluster, body: &Value) -> Answer {
    cluster.send_json(Method::PATCH, OFFSETS, body).await
}

/// Starts a cluster with a connector that has just been told to stop.
pub(crate) async fn stopping() -> (Cluster, crate::worker::ScriptedWorker) {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let stopped = cluster.send(Method::PUT, "/connectors/c/stop").await;
    assert_eq!(stopped.status.as_u16(), 204);
    (cluster, worker)
}

#[tokio::test]
async fn alter_offsets_waits_for_the_last_task_to_stop() {
    let (cluster, _worker) = stopping().await;
    // Do not wait for STOPPED first: the request itself waits for the task.
    let changed = alter(&cluster, &one(json!({"b": 1, "a": 2}), json!({"n": 1}))).await;
    assert_eq!(
        (changed.status.as_u16(), changed.text.as_str()),
        (
            200,
            r#"{"message":"The offsets for this connector have been altered successfully"}"#
        )
    );
    assert_eq!(
        cluster.get(OFFSETS).await.text,
        r#"{"offsets":[{"partition":{"b":1,"a":2},"offset":{"n":1}}]}"#
    );
    let changed = alter(&cluster, &one(json!({"a": 2, "b": 1}), Value::Null)).await;
    assert_eq!(changed.status.as_u16(), 200, "{}", changed.text);
    assert_eq!(cluster.get(OFFSETS).await.body, json!({"offsets": []}));
    cluster.stop().await;
}

#[tokio::test]
async fn offsets_of_a_stopping_connector_are_shown_once_its_task_has_committed() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    worker.wait_until_running(|units| units.len() == 2).await;
    worker.leave();
    cluster.send(Method::PUT, "/connectors/c/stop").await;
    let task = UnitId::task(&"c".parse().unwrap(), 0);
    let epoch = worker.running()[&task];

    let mut shown = Box::pin(cluster.get(OFFSETS));
    let early = tokio::time::timeout(Duration::from_millis(200), &mut shown).await;
    assert!(early.is_err(), "the task has still to commit");
    worker.say(commit(1, &task, epoch, 10)).await;
    worker.hear().await;
    worker.say(given_back(&task, epoch)).await;
    let expected = one(json!({"filename": "/data/in.txt"}), json!({"position": 10}));
    assert_eq!(shown.await.body, expected);
    cluster.stop().await;
}

#[tokio::test]
async fn reset_removes_all_offsets_and_mentions_external_offsets() {
    let (cluster, _worker) = stopping().await;
    alter(&cluster, &one(json!({"a": 1}), json!({"n": 1}))).await;
    let reset = cluster.send(Method::DELETE, OFFSETS).await;
    assert_eq!(reset.status.as_u16(), 200);
    assert_eq!(
        reset.message(),
        "The Connect framework-managed offsets for this connector have been reset successfully. However, if this \
         connector manages offsets externally, they will need to be manually reset in the system that the connector uses."
    );
    assert_eq!(cluster.get(OFFSETS).await.body, json!({"offsets": []}));
    cluster.stop().await;
}

#[tokio::test]
async fn offset_change_rejected_by_the_connector_is_not_stored() {
    let (cluster, _worker) = stopping().await;
    alter(&cluster, &one(json!({"a": 1}), json!({"n": 1}))).await;
    let refused = alter(&cluster, &one(json!({"refused": 1}), json!({"n": 1}))).await;
    refused.assert_error(500, "the connector does not like it");
    assert_eq!(
        cluster.get(OFFSETS).await.body,
        one(json!({"a": 1}), json!({"n": 1}))
    );
    cluster.stop().await;
}

#[tokio::test]
async fn offset_change_requires_an_existing_stopped_connector() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let change = one(json!({}), json!({}));
    alter(&cluster, &change).await.assert_error(400, STOP_FIRST);
    cluster.send(Method::PUT, "/connectors/c/pause").await;
    let reset = cluster.send(Method::DELETE, OFFSETS).await;
    reset.assert_error(400, STOP_FIRST);
    for body in ["{}", r#"{"offsets":[]}"#] {
        // The body is validated before the connector is looked up.
        let empty = cluster
            .send_text(Method::PATCH, "/connectors/nope/offsets", body)
            .await;
        empty.assert_error(
            400,
            "Partitions / offsets need to be provided for an alter offsets request",
        );
    }
    let unknown = cluster
        .send_json(Method::PATCH, "/connectors/nope/offsets", &change)
        .await;
    unknown.assert_error(404, "Connector nope not found");
    cluster.stop().await;
}

#[tokio::test]
async fn offset_reset_without_workers_fails_with_503() {
    let (cluster, mut worker) = stopping().await;
    alter(&cluster, &one(json!({"a": 1}), json!({"n": 1}))).await;
    worker.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    worker.ended().await;
    let reset = cluster.send(Method::DELETE, OFFSETS).await;
    assert_eq!(reset.status.as_u16(), 503, "{}", reset.text);
    assert_eq!(
        cluster.get(OFFSETS).await.body,
        one(json!({"a": 1}), json!({"n": 1}))
    );
    cluster.stop().await;
}

#[tokio::test]
async fn offsets_can_be_changed_over_grpc() {
    let (cluster, _worker) = stopping().await;
    let mut client = ConnectorsClient::connect(format!("http://{}", cluster.grpc))
        .await
        .unwrap();
    let request = v1::AlterOffsetsRequest {
        name: "c".to_owned(),
        offsets: vec![v1::Offset {
            partition_json: r#"{"a":1}"#.to_owned(),
            offset_json: Some(r#"{"n":1}"#.to_owned()),
        }],
        ..Default::default()
    };
    let altered = client.alter_offsets(request).await.unwrap().into_inner();
    assert!(altered.message.contains("altered"), "{}", altered.message);
    assert_eq!(
        cluster.get(OFFSETS).await.body,
        one(json!({"a": 1}), json!({"n": 1}))
    );
    let request = v1::ResetOffsetsRequest { name: "c".to_owned() };
    let reset = client.reset_offsets(request.clone()).await.unwrap().into_inner();
    assert!(reset.message.contains("reset"), "{}", reset.message);
    cluster.send(Method::PUT, "/connectors/c/resume").await;
    let refused = client.reset_offsets(request).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (
            tonic::Code::FailedPrecondition,
            "Connectors must be in the STOPPED state before their offsets can be modified. Stop connector c first, \
             with `Connectors.Stop` or `kcctl stop connector`"
        )
    );
    cluster.stop().await;
}

/// The scripted worker cannot read a group's offsets, so only the previous copy can supply the other partitions.
#[tokio::test]
async fn saved_offsets_lose_only_the_partitions_that_a_request_names() {
    let store = Arc::new(MemoryStore::default());
    let cluster = Cluster::on(Arc::clone(&store) as _).await;
    let _worker = cluster.join("worker-1:8083").await;
    let config = json!({"connector.class": "FileStreamSink", "topics": "a,7"});
    let sink = json!({"name": "c", "config": config, "initial_state": "STOPPED"});
    let created = cluster.send_json(Method::POST, "/connectors", &sink).await;
    assert_eq!(created.status.as_u16(), 201, "{}", created.text);
    let topic = |name: &str, offsets: Value| json!({"topic": name, "id": name, "offsets": offsets});
    let both = || json!([[0, 100], [1, 100]]);
    for after_run in [
        json!({"runs": [{"connector": "c", "step": {"set_cursor": null}}]}),
        json!({"save_offsets": {"connector": "c", "offsets": {"topics": [topic("a", both()), topic("7", both())]}}}),
    ] {
        let change: Change = serde_json::from_value(after_run).unwrap();
        store.propose(change).await.unwrap().unwrap();
    }
    let saved = || {
        store.read_local(|state| {
            let runs = state.connector("c").unwrap().runs().unwrap();
            json!(runs.saved_offsets.as_ref().unwrap().topics)
        })
    };
    let second = || json!([[1, 100]]);

    let removal = one(json!({"kafka_topic": "a", "kafka_partition": 0}), Value::Null);
    assert_eq!(alter(&cluster, &removal).await.status.as_u16(), 200);
    assert_eq!(saved(), json!([topic("a", second()), topic("7", both())]));

    let change = one(
        json!({"kafka_topic": 7, "kafka_partition": "0"}),
        json!({"kafka_offset": 5}),
    );
    assert_eq!(alter(&cluster, &change).await.status.as_u16(), 200);
    assert_eq!(saved(), json!([topic("a", second()), topic("7", second())]));

    assert_eq!(cluster.send(Method::DELETE, OFFSETS).await.status.as_u16(), 200);
    assert_eq!(saved(), json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn offset_reset_removes_only_a_sinks_notes_about_its_target() {
    let (cluster, worker) = Cluster::with_worker().await;
    let config = json!({"connector.class": "FileStreamSink", "topics": "a"});
    let sink = json!({"name": "c", "config": config, "initial_state": "STOPPED"});
    cluster.send_json(Method::POST, "/connectors", &sink).await;
    let notes = ["target/a/0", "topic/a/0"].map(|key| v1::Note {
        key: key.to_owned(),
        value: "id".to_owned(),
    });
    let report = v1::GapReport {
        unit: Some((&UnitId::task(&"c".parse().unwrap(), 0)).into()),
        notes: notes.to_vec(),
        ..Default::default()
    };
    worker.say(FromWorker::GapReport(report)).await;
    let read = async || {
        let request = v1::OffsetRead {
            request_id: 1,
            connector: "c".to_owned(),
        };
        worker.say(FromWorker::OffsetRead(request)).await;
        loop {
            if let ToWorker::OffsetsFound(found) = worker.hear().await {
                assert!(found.stores_notes);
                return found.notes;
            }
        }
    };
    assert_eq!(read().await, notes);
    assert_eq!(cluster.send(Method::DELETE, OFFSETS).await.status, 200);
    assert_eq!(read().await, notes[1..]);
    cluster.stop().await;
}
