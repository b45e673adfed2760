//! Tests of conflicts between connectors. A scripted worker claims the value of the key `slot`.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use towpath_types::ConnectorConfig;
use towpath_wire::v1;

use crate::cluster::{Answer, Cluster, source_config};
use crate::worker::{ScriptedWorker, WorkerOptions};

const VALIDATE: &str = "/connector-plugins/FileStreamSource/config/validate?warnings=true";
const USED_BY_A: &str =
    "`slot` is in use: connector \"a\" uses the same slot, and both fail; set another `slot`";

pub(crate) fn claims(config: &ConnectorConfig) -> v1::ResourceClaims {
    let claim = config.get("slot").map(|slot| v1::ResourceClaim {
        kind: "slot".to_owned(),
        digest: slot.into(),
        key: "slot".to_owned(),
        consequence: "both fail".to_owned(),
        is_shared: config.contains_key("shared"),
        parts: config
            .get("parts")
            .unwrap_or_default()
            .bytes()
            .map(|part| vec![part])
            .collect(),
    });
    v1::ResourceClaims {
        claims: claim.into_iter().collect(),
    }
}

pub(crate) fn read_claims(question: v1::ReadClaims) -> v1::worker_answer::Answer {
    static BUSY_REQUESTS: AtomicUsize = AtomicUsize::new(0);
    let config: ConnectorConfig = question.config.unwrap().into();
    if config.get("slot") == Some("busy") && BUSY_REQUESTS.fetch_add(1, Ordering::Relaxed) < 5 {
        let message = "too many requests".to_owned();
        return v1::worker_answer::Answer::Error(v1::AnswerError {
            status: 503,
            code: String::new(),
            fix: String::new(),
            message,
        });
    }
    if config.iter().any(|(_, value)| value == Some("${missing}")) {
        let message = "the reference cannot be resolved".to_owned();
        return v1::worker_answer::Answer::Error(v1::AnswerError {
            status: 400,
            code: String::new(),
            fix: String::new(),
            message,
        });
    }
    v1::worker_answer::Answer::Claims(claims(&config))
}

pub(crate) fn claiming_worker() -> WorkerOptions {
    let mut options = WorkerOptions::named("claiming:8083");
    for plugin in &mut options.plugins {
        plugin.has_claims = true;
    }
    options
}

pub(crate) fn config(name: &str, slot: &str) -> Value {
    let mut config = source_config();
    (config["name"], config["slot"]) = (name.into(), slot.into());
    config
}

fn with(mut config: Value, key: &str, value: &str) -> Value {
    config[key] = value.into();
    config
}

async fn start() -> (Cluster, ScriptedWorker) {
    let cluster = Cluster::in_memory().await;
    let worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    (cluster, worker)
}

async fn put(cluster: &Cluster, config: Value) -> Answer {
    let path = format!("/connectors/{}/config", config["name"].as_str().unwrap());
    cluster.send_json(Method::PUT, &path, &config).await
}

async fn change(cluster: &Cluster, path: &str) -> Answer {
    cluster.send(Method::PUT, &format!("/connectors/{path}")).await
}

#[track_caller]
fn assert_accepted(answer: Answer) {
    assert!(answer.status.is_success(), "{answer:?}");
}

#[track_caller]
fn assert_rejected(answer: Answer, text: &str) {
    assert!(
        answer.status == 400 && answer.message().contains(text),
        "{answer:?}"
    );
}

async fn wait_for_severity(cluster: &Cluster, name: &str, severity: Option<&str>) {
    let has_severity = |answer: &Answer| {
        let mut reasons = answer.body["reasons"].as_array().unwrap().iter();
        let conflict = reasons.find(|reason| reason["code"] == "conflict" && reason["key"] == "slot");
        conflict.and_then(|reason| reason["severity"].as_str()) == severity
    };
    cluster
        .wait_for(&format!("/connectors/{name}/health"), has_severity)
        .await;
}

#[tokio::test]
async fn conflict_rejects_writes_until_the_other_connector_is_stopped() {
    let (cluster, _worker) = start().await;
    assert_accepted(put(&cluster, config("a", "x")).await);
    assert_accepted(put(&cluster, with(config("a", "x"), "topic", "other")).await);
    assert_rejected(put(&cluster, config("b", "x")).await, USED_BY_A);
    let validated = cluster.send_json(Method::PUT, VALIDATE, &config("b", "x")).await;
    assert!(validated.body["error_count"] == 1 && validated.text.contains("`slot` is in use"));

    assert_accepted(put(&cluster, config("b", "y")).await);
    assert_accepted(change(&cluster, "a/pause").await);
    let patch = json!({"slot": "x"});
    let patched = cluster.send_json(Method::PATCH, "/connectors/b/config", &patch);
    assert_rejected(patched.await, USED_BY_A);

    assert_accepted(change(&cluster, "a/stop").await);
    let validated = cluster.send_json(Method::PUT, VALIDATE, &config("b", "x")).await;
    assert!(validated.body["error_count"] == 0 && validated.text.contains("but is stopped"));
    assert_accepted(put(&cluster, config("b", "x")).await);
    assert!(
        cluster
            .get("/connectors/b/warnings")
            .await
            .text
            .contains("but is stopped")
    );
    wait_for_severity(&cluster, "a", Some("notice")).await;
    wait_for_severity(&cluster, "b", None).await;

    for (method, path) in [
        (Method::PUT, "resume"),
        (Method::PUT, "pause"),
        (Method::POST, "runs"),
    ] {
        let answer = cluster.send(method, &format!("/connectors/a/{path}")).await;
        assert_rejected(answer, "connector \"b\" uses the same slot");
    }
    assert_accepted(cluster.send(Method::DELETE, "/connectors/b").await);
    assert_accepted(change(&cluster, "a/resume").await);
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_needs_an_exclusive_claim_and_two_connectors_that_can_run() {
    let (cluster, _worker) = start().await;
    for name in ["a", "b"] {
        assert_accepted(put(&cluster, with(config(name, "x"), "shared", "")).await);
    }
    assert_rejected(put(&cluster, config("b", "x")).await, USED_BY_A);
    let stopped = json!({"name": "c", "config": config("c", "x"), "initial_state": "STOPPED"});
    assert_accepted(cluster.send_json(Method::POST, "/connectors", &stopped).await);

    // A schedule starts runs even while its connector is stopped.
    let scheduled = |slot| with(config("c", slot), "run.schedule", "0 0 1 1 *");
    assert_rejected(put(&cluster, scheduled("x")).await, USED_BY_A);
    assert_accepted(put(&cluster, scheduled("y")).await);
    assert_rejected(put(&cluster, config("d", "y")).await, "`run.schedule`");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_admits_one_of_several_concurrent_creates() {
    let data = tempfile::tempdir().unwrap();
    let cluster = Cluster::on_disk(data.path()).await;
    let _worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    let creates = (0..24).map(|n| put(&cluster, config(&format!("c{n}"), &format!("slot{}", n % 3))));
    let answers = join_all(creates).await;
    let count = |status: u16| answers.iter().filter(|answer| answer.status == status).count();
    assert_eq!((count(201), count(400)), (3, 21));
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_from_before_an_upgrade_degrades_both_connectors_and_permits_updates() {
    let (cluster, _older) = Cluster::with_worker().await;
    for (name, slot) in [("a", "x"), ("b", "x"), ("unresolvable", "${missing}")] {
        assert_accepted(put(&cluster, config(name, slot)).await);
    }
    // Its name sorts first, so it validates from now on.
    let _worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    assert_rejected(put(&cluster, config("c", "x")).await, USED_BY_A);
    assert_accepted(put(&cluster, config("c", "y")).await);
    for name in ["a", "b"] {
        wait_for_severity(&cluster, name, Some("degraded")).await;
    }
    let warnings = cluster.get("/connectors/b/warnings").await.text;
    assert_eq!(warnings.matches("uses the same slot").count(), 1, "{warnings}");

    assert_accepted(put(&cluster, with(config("b", "x"), "topic", "other")).await);
    assert_accepted(put(&cluster, config("b", "z")).await);
    for name in ["a", "b"] {
        wait_for_severity(&cluster, name, None).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_from_before_an_upgrade_lets_a_stop_be_undone() {
    let (cluster, _older) = Cluster::with_worker().await;
    for name in ["a", "b", "stopped"] {
        assert_accepted(put(&cluster, config(name, "x")).await);
    }
    assert_accepted(change(&cluster, "stopped/stop").await);
    let _worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    wait_for_severity(&cluster, "a", Some("degraded")).await;
    for path in [
        "a/stop", "a/resume", "a/stop", "b/stop", "a/pause", "b/resume", "b/stop",
    ] {
        assert_accepted(change(&cluster, path).await);
    }
    assert_rejected(change(&cluster, "stopped/resume").await, USED_BY_A);

    assert_accepted(change(&cluster, "a/stop").await);
    assert_accepted(put(&cluster, config("replacement", "x")).await);
    assert_rejected(change(&cluster, "a/resume").await, "\"replacement\" uses");
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_check_waits_for_a_busy_worker() {
    let (cluster, _older) = Cluster::with_worker().await;
    assert_accepted(put(&cluster, config("a", "busy")).await);
    let _worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    assert_rejected(put(&cluster, config("b", "busy")).await, USED_BY_A);
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_needs_a_part_that_the_other_connector_would_remove() {
    let (cluster, _worker) = start().await;
    let writer = |name: &str, parts: &str| with(config(name, "x"), "parts", parts);
    let reader = |name: &str, parts: &str| with(writer(name, parts), "shared", "");
    for accepted in [writer("a", "tu"), writer("b", "ut"), reader("c", "t")] {
        assert_accepted(put(&cluster, accepted).await);
    }
    for rejected in [
        writer("d", "t"),
        writer("b", "tuv"),
        reader("d", "tv"),
        reader("d", ""),
    ] {
        assert_rejected(put(&cluster, rejected).await, USED_BY_A);
    }
    for name in ["a", "b", "c"] {
        wait_for_severity(&cluster, name, None).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn conflict_is_found_although_the_other_connectors_password_cannot_be_resolved() {
    let (cluster, _older) = Cluster::with_worker().await;
    assert_accepted(put(&cluster, with(config("a", "x"), "password", "${missing}")).await);
    let _worker = ScriptedWorker::start(cluster.grpc, claiming_worker()).await;
    assert_rejected(put(&cluster, config("b", "x")).await, USED_BY_A);
    assert_accepted(put(&cluster, config("b", "y")).await);
    cluster.stop().await;
}
