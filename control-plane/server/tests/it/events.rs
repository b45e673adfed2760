//! Tests of events (what happened, who requested it and what changed) over REST and gRPC.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tonic::Code;
use towpath_wire::v1;
use towpath_wire::v1::events_client::EventsClient;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Answer, Cluster, source_config};
use crate::grpc::channel;

const SECRET: &str = "hunter2-s3cret";

/// Returns the kind and task numbers of each event.
fn told(answer: &Answer) -> Vec<(&str, &Value)> {
    let events = answer.body["events"].as_array().unwrap();
    events
        .iter()
        .map(|event| (event["kind"].as_str().unwrap(), &event["tasks"]))
        .collect()
}

async fn put(cluster: &Cluster, config: &Value) {
    let request = cluster
        .request(Method::PUT, "/connectors/orders/config")
        .header("User-Agent", "kcctl/0.1.0 tonic/0.14.9")
        .basic_auth("alice", Some(SECRET))
        .json(config);
    assert!(request.send().await.unwrap().status().is_success());
}

#[tokio::test]
async fn config_change_event_has_the_diff_and_the_caller() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut config = source_config();
    config["db.password"] = SECRET.into();
    config["topic"] = "a".into();
    put(&cluster, &config).await;
    cluster.wait_until_running("orders", 1).await;
    config["topic"] = "b".into();
    config["db.password"] = format!("{SECRET}-2").into();
    config["batch.size"] = "7".into();
    config.as_object_mut().unwrap().shift_remove("file");
    put(&cluster, &config).await;
    cluster.wait_until_running("orders", 1).await;
    cluster.send(Method::DELETE, "/connectors/orders").await;

    let answer = cluster.get("/connectors/orders/events").await;
    let kinds: Vec<&str> = told(&answer).into_iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds[..3], ["CREATED", "STARTED", "STARTED"]);
    assert!(
        kinds.contains(&"CHANGED") && kinds.ends_with(&["DELETED"]),
        "{kinds:?}"
    );
    let events = answer.body["events"].as_array().unwrap();
    let changed = events.iter().find(|event| event["kind"] == "CHANGED").unwrap();
    assert_eq!(
        changed["by"],
        json!({"user": "alice", "client": "kcctl/0.1.0", "address": "127.0.0.1"})
    );
    assert_eq!(
        changed["changes"],
        json!([
            {"key": "topic", "before": "a", "after": "b"},
            {"key": "db.password", "before": "[hidden]", "after": "[hidden]"},
            {"key": "batch.size", "before": null, "after": "7"},
            {"key": "file", "before": "/data/in.txt", "after": null},
        ])
    );
    assert!(!answer.text.contains(SECRET), "{}", answer.text);
    cluster
        .get("/connectors/unheard-of/events")
        .await
        .assert_error(404, "Connector unheard-of not found");
    cluster.stop().await;
}

#[tokio::test]
async fn events_can_be_followed_and_filtered() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("orders").await;
    cluster.wait_until_running("orders", 1).await;
    let all = cluster.get("/events").await;
    assert_eq!(
        told(&all)[..2],
        [("WORKER_JOINED", &json!([])), ("CREATED", &json!([]))]
    );
    let of_task = cluster.get("/connectors/orders/events?task=0").await;
    assert_eq!(told(&of_task), [("STARTED", &json!([0]))]);
    let path = format!("/events?after={}&wait_ms=20000", all.body["after"]);
    let (next, paused) = tokio::join!(cluster.get(&path), async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.send(Method::PUT, "/connectors/orders/pause").await
    });
    assert_eq!(paused.status.as_u16(), 202);
    assert_eq!(told(&next), [("PAUSED", &json!([]))]);

    let mut client = EventsClient::new(channel(&cluster).await);
    let request = |connector: &str, after| v1::ListEventsRequest {
        connector: connector.to_owned(),
        after,
        ..v1::ListEventsRequest::default()
    };
    let after = all.body["after"].as_u64().unwrap();
    let listed = client.list(request("orders", after)).await.unwrap().into_inner();
    assert_eq!(listed.events.len(), 1);
    assert_eq!(
        (listed.events[0].kind.as_str(), listed.events[0].times),
        ("PAUSED", 1)
    );
    let unknown = client.list(request("unheard-of", 0)).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);

    worker.say(FromWorker::Goodbye(v1::Goodbye {})).await;
    let path = format!("/events?after={}&wait_ms=20000", listed.last);
    let left = cluster.get(&path).await;
    assert_eq!(left.body["events"][0]["worker"], "worker-1:8083");
    assert_eq!(left.body["events"][0]["by"], Value::Null);
    cluster.stop().await;
}

#[tokio::test]
async fn event_long_poll_does_not_delay_shutdown() {
    let cluster = Cluster::in_memory().await;
    let url = cluster.url("/events?wait_ms=30000");
    let waiting = towpath_testkit::http::client().get(url).send();
    let begun = tokio::time::Instant::now();
    let (answered, ()) = tokio::join!(waiting, async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.stop().await;
    });
    assert!(answered.unwrap().status().is_success());
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
}

/// A sink's offsets are stored only in Kafka, so changing them does not otherwise touch the state.
#[tokio::test]
async fn sink_offset_reset_records_an_event() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let config = json!({"connector.class": "FileStreamSink", "topics": "t", "tasks.max": "1", "file": "/data/out.txt"});
    let request = json!({"name": "out", "config": config, "initial_state": "STOPPED"});
    cluster.send_json(Method::POST, "/connectors", &request).await;
    let reset = cluster.send(Method::DELETE, "/connectors/out/offsets").await;
    assert_eq!(reset.status.as_u16(), 200, "{}", reset.text);
    let events = cluster.get("/connectors/out/events").await;
    assert_eq!(
        told(&events),
        [("CREATED", &json!([])), ("OFFSETS_ALTERED", &json!([]))]
    );
    cluster.stop().await;
}

#[tokio::test]
async fn deleted_source_reports_its_slot_unless_it_is_dropped_or_taken_over() {
    let cluster = Cluster::in_memory().await;
    let _worker =
        crate::worker::ScriptedWorker::start(cluster.grpc, crate::verifications::options("w")).await;
    let sources = [
        ("old", "slot.name", "shared", None),
        ("new", "slot.name", "shared", Some("shared")),
        ("dropping", "slot.drop.on.stop", "true", None),
        ("referring", "slot.name", "${env:SLOT}", Some("NAME")),
    ];
    for (name, key, value, _) in sources {
        let mut config = crate::verifications::cdc_config();
        config[key] = value.into();
        cluster
            .send_json(Method::PUT, &format!("/connectors/{name}/config"), &config)
            .await;
        cluster.wait_until_running(name, 1).await;
    }
    for (name, _, _, slot) in sources {
        cluster.send(Method::DELETE, &format!("/connectors/{name}")).await;
        let events = cluster.get(&format!("/connectors/{name}/events")).await.text;
        assert_eq!(events.split('\'').nth(1), slot, "{events}");
    }
    cluster.stop().await;
}
