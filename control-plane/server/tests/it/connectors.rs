//! Tests of connectors, their configurations and states, and plugins.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_types::UnitId;
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use crate::cluster::{Cluster, source_config};
use crate::worker::{ScriptedWorker, WorkerOptions};

#[tokio::test]
async fn create_without_workers_fails_with_503() {
    let cluster = Cluster::in_memory().await;
    let answer = cluster.create("c").await;
    assert_eq!(
        (answer.status.as_u16(), answer.header("retry-after")),
        (503, Some("1"))
    );
    assert!(
        answer.message().starts_with("No worker is connected"),
        "{}",
        answer.text
    );
    assert_eq!(cluster.get("/connector-plugins").await.text, "[]");
    cluster.stop().await;
}

#[tokio::test]
async fn unknown_class_error_lists_the_available_connectors() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let request = json!({"name": "x", "config": {"connector.class": "JsonConverter"}});
    let answer = cluster.send_json(Method::POST, "/connectors", &request).await;
    let expected = "Failed to find any class that implements Connector and which name matches JsonConverter, available \
                    connectors are: PluginDesc{klass=class org.apache.kafka.connect.file.FileStreamSinkConnector, ";
    assert_eq!(answer.status.as_u16(), 400);
    assert!(answer.message().starts_with(expected), "{}", answer.text);
    let advice = "run `towpath plugin install` on each worker, or put it on `plugin.path`.";
    assert!(answer.message().ends_with(advice), "{}", answer.text);
    cluster.stop().await;
}

#[tokio::test]
async fn validation_fails_over_from_an_unresponsive_worker() {
    let cluster = Cluster::in_memory().await;
    let mute = WorkerOptions {
        answers: false,
        ..WorkerOptions::named("a-mute:8083")
    };
    let mute = ScriptedWorker::start(cluster.grpc, mute).await;
    let _other = cluster.join("b-other:8083").await;
    let creation = cluster.create("c");
    let crash = async {
        mute.hear_validation().await;
        drop(mute);
    };
    let (created, ()) = tokio::join!(creation, crash);
    assert_eq!(created.status.as_u16(), 201, "{}", created.text);
    cluster.stop().await;
}

#[tokio::test]
async fn a_configuration_is_kept_exactly_as_it_was_submitted() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let body = r#"{"topic":"t","z":"1","connector.class":"FileStreamSource","connection.password":"s3cret","a":1.50,
        "b":true,"nothing":null,"empty":"","ref":"${file:/x:key}"}"#;
    let created = cluster
        .send_text(Method::PUT, "/connectors/exact/config", body)
        .await;
    let expected = r#"{"topic":"t","z":"1","connector.class":"FileStreamSource","connection.password":"s3cret","a":"1.50","b":"true","nothing":null,"empty":"","ref":"${file:/x:key}","name":"exact"}"#;
    assert_eq!(created.body["config"].to_string(), expected);
    assert_eq!(cluster.get("/connectors/exact/config").await.text, expected);
    cluster.stop().await;
}

#[tokio::test]
async fn stopped_or_paused_initial_state_starts_no_tasks_until_resumed() {
    let (cluster, _worker) = Cluster::with_worker().await;
    for state in ["STOPPED", "paused"] {
        let request = json!({"name": state, "config": source_config(), "initial_state": state});
        assert_eq!(
            cluster
                .send_json(Method::POST, "/connectors", &request)
                .await
                .status
                .as_u16(),
            201
        );
        let path = format!("/connectors/{state}/status");
        let status = cluster
            .wait_for(&path, |status| {
                status.body["connector"]["state"] == state.to_uppercase()
            })
            .await;
        assert_eq!(status.body["tasks"], json!([]));
        assert_eq!(
            cluster
                .send(Method::PUT, &format!("/connectors/{state}/resume"))
                .await
                .status
                .as_u16(),
            202
        );
        cluster.wait_until_running(state, 1).await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_put_changes_the_configuration_and_keeps_the_target_state() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    cluster.send(Method::PUT, "/connectors/c/pause").await;
    let mut config = source_config();
    config["topic"] = json!("other");
    let put = cluster
        .send_json(Method::PUT, "/connectors/c/config", &config)
        .await;
    assert_eq!(
        (put.status.as_u16(), &put.body["tasks"]),
        (200, &json!([{"connector": "c", "task": 0}]))
    );
    cluster
        .wait_for("/connectors/c/status", |status| {
            status.body["connector"]["state"] == "PAUSED"
        })
        .await;
    cluster.send(Method::PUT, "/connectors/c/resume").await;
    cluster
        .wait_for("/connectors/c/tasks", |tasks| {
            tasks.body[0]["config"]["topic"] == "other"
        })
        .await;
    cluster.stop().await;
}

#[tokio::test]
async fn concurrent_patches_are_all_applied() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    let patches = ["a", "b", "c"].map(|key| json!({key: "1"}));
    let path = "/connectors/c/config";
    let answers = tokio::join!(
        cluster.send_json(Method::PATCH, path, &patches[0]),
        cluster.send_json(Method::PATCH, path, &patches[1]),
        cluster.send_json(Method::PATCH, path, &patches[2]),
    );
    assert_eq!(
        [answers.0.status, answers.1.status, answers.2.status].map(|status| status.as_u16()),
        [200; 3]
    );
    let config = cluster.get(path).await.body;
    assert_eq!([&config["a"], &config["b"], &config["c"]], [&json!("1"); 3]);
    cluster
        .send_json(Method::PATCH, "/connectors/nope/config", &Value::Null)
        .await
        .assert_error(404, "Connector nope not found");
    cluster
        .send_json(Method::PATCH, path, &Value::Null)
        .await
        .assert_error(400, "The request body is missing or null");
    cluster.stop().await;
}

#[tokio::test]
async fn only_failed_flag_restarts_the_tasks_but_not_the_running_connector() {
    let (cluster, worker) = Cluster::with_worker().await;
    let config = json!({"connector.class": "FileStreamSink", "file": "/no/such/dir/out", "topics": "t", "tasks.max": 2});
    cluster
        .send_json(Method::PUT, "/connectors/bad/config", &config)
        .await;
    let status = cluster
        .wait_for("/connectors/bad/status", |status| {
            status.body["tasks"][1]["state"] == "FAILED"
        })
        .await;
    assert_eq!(
        status.body["connector"]["state"], "RUNNING",
        "it is not failed because its tasks are"
    );
    assert!(
        status.body["tasks"][1]["trace"]
            .as_str()
            .unwrap()
            .contains("ConnectException")
    );
    assert!(status.body["connector"].get("trace").is_none());
    let before = worker.running();
    let restart = cluster
        .send(
            Method::POST,
            "/connectors/bad/restart?includeTasks=True&onlyFailed=true",
        )
        .await;
    assert_eq!(restart.status.as_u16(), 202);
    assert_eq!(restart.body["connector"]["state"], "RUNNING");
    assert_eq!(restart.body["tasks"][0]["state"], "RESTARTING");
    assert!(restart.body["tasks"][0]["trace"].is_string(), "of the run before");
    let restarted = |units: &std::collections::BTreeMap<_, u64>| {
        units.len() == 3
            && units
                .iter()
                .filter(|(unit, epoch)| before[*unit] != **epoch)
                .count()
                == 2
    };
    worker.wait_until_running(restarted).await;
    cluster.stop().await;
}

#[tokio::test]
async fn plugin_config_endpoint_looks_up_plugins_by_name_and_version() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let path = |query: &str| format!("/connector-plugins/FileStreamSource/config{query}");
    assert_eq!(
        cluster.get(&path("")).await.text,
        cluster.get(&path("?version=4.3.1")).await.text
    );
    cluster.get(&path("?version=1.0")).await.assert_error(
        400,
        "Plugin org.apache.kafka.connect.file.FileStreamSourceConnector not found that matches the version range [1.0,1.0], \
         available versions: [4.3.1]",
    );
    cluster
        .get("/connector-plugins/nope.Nope/config")
        .await
        .assert_error(404, "Unknown plugin nope.Nope.");
    let both = cluster
        .get("/connector-plugins/JsonConverter/config?version=x")
        .await;
    assert!(
        both.message().ends_with("available versions: [4.3.1, 4.3.1]"),
        "{}",
        both.text
    );
    cluster.stop().await;
}

#[tokio::test]
async fn sink_offsets_come_from_its_consumer_group() {
    let cluster = Cluster::with_short_lease().await;
    let worker = cluster.join("worker-1:8083").await;
    let config = json!({"connector.class": "FileStreamSink", "topics": "rec-topic"});
    cluster
        .send_json(Method::PUT, "/connectors/snk/config", &config)
        .await;
    let expected = r#"{"offsets":[{"partition":{"kafka_partition":0,"kafka_topic":"rec-topic"},"offset":{"kafka_offset":30}}]}"#;
    assert_eq!(cluster.get("/connectors/snk/offsets").await.text, expected);
    // The request waits for the worker to reconnect until its lease expires.
    drop(worker);
    let gone = cluster
        .wait_for("/connectors/snk/offsets", |answer| answer.status.as_u16() == 503)
        .await;
    assert!(gone.header("retry-after").is_some());
    cluster.stop().await;
}

#[tokio::test]
async fn diagnostics_list_the_connector_and_its_tasks_in_order() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster
        .get("/connectors/c/diagnostics")
        .await
        .assert_error(404, "Connector c not found");
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let diagnostics = cluster.get("/connectors/c/diagnostics").await.body;
    let units = diagnostics["units"].as_array().unwrap();
    let tasks: Vec<_> = units.iter().map(|unit| unit["task"].clone()).collect();
    assert_eq!(
        tasks,
        [json!(null), json!(0)],
        "by number, without what is no unit of the worker"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn failed_connector_can_be_stopped() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let instance = UnitId::Connector("c".parse().unwrap());
    let failed = v1::UnitReport {
        unit: Some((&instance).into()),
        epoch: worker.running()[&instance],
        state: v1::UnitState::Failed.into(),
        trace: Some("away\n".to_owned()),
        ..v1::UnitReport::default()
    };
    let reports = vec![failed];
    worker
        .say(FromWorker::UnitReports(v1::UnitReports { reports }))
        .await;
    let state = |wanted: &'static str| {
        cluster.wait_for("/connectors/c/status", move |status| {
            status.body["connector"]["state"] == wanted
        })
    };
    state("FAILED").await;
    cluster.send(Method::PUT, "/connectors/c/stop").await;
    let stopped = state("STOPPED").await;
    assert_eq!(stopped.body["tasks"], json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn active_topics_reset_is_forwarded_to_workers() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    let topics = |expected: Value| {
        cluster.wait_for("/connectors/c/topics", move |answer| {
            answer.body["c"]["topics"] == expected
        })
    };
    topics(json!(["rec-topic"])).await;
    let reset = cluster.send(Method::PUT, "/connectors/c/topics/reset").await;
    assert_eq!(reset.status.as_u16(), 202);
    topics(json!([])).await;
    assert_eq!(worker.forgotten(), ["c"]);
    cluster.stop().await;
}

#[tokio::test]
async fn behavior_version_for_the_previous_release_reaches_workers_but_not_the_api() {
    use towpath_raft::Reads as _;
    let store = std::sync::Arc::new(towpath_raft::MemoryStore::default());
    let cluster = Cluster::on(store.clone()).await;
    let _worker = cluster.join("w").await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let assigned = || {
        store.read_local(|state| {
            state
                .desired_units(&towpath_types::WorkerId::new("w"))
                .remove(1)
                .config
        })
    };
    assert_eq!(assigned().get("behavior.version"), Some("2"));
    for path in ["/connectors/c/config", "/connectors/c/tasks"] {
        assert!(!cluster.get(path).await.text.contains("behavior"), "{path}");
    }
    cluster
        .send_json(
            Method::PATCH,
            "/connectors/c/config",
            &json!({"behavior.version": "1"}),
        )
        .await;
    assert_eq!(assigned().get("behavior.version"), Some("1"));
    cluster.stop().await;
}

#[tokio::test]
async fn connector_has_tasks_again_after_a_stop_and_an_immediate_resume() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    cluster.send(Method::PUT, "/connectors/c/stop").await;
    cluster.send(Method::PUT, "/connectors/c/resume").await;
    cluster.wait_until_running("c", 1).await;
    cluster.stop().await;
}

#[tokio::test]
async fn configuration_with_too_many_keys_is_rejected_whole_or_built_by_patches() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let with_keys = |numbers: std::ops::Range<usize>| {
        let mut config = source_config();
        for number in numbers {
            config[format!("key.{number}")] = "value".into();
        }
        config
    };
    let path = "/connectors/wide/config";

    let whole = cluster.send_json(Method::PUT, path, &with_keys(0..20_001)).await;
    assert_eq!(whole.status.as_u16(), 400, "{}", whole.text);
    assert!(whole.text.contains("at most 20000 keys"), "{}", whole.text);

    let first = cluster.send_json(Method::PUT, path, &with_keys(0..19_000)).await;
    assert_eq!(first.status.as_u16(), 201);
    let more = with_keys(19_000..20_001);
    let patched = cluster.send_json(Method::PATCH, path, &more).await;
    assert_eq!(patched.status.as_u16(), 400);
    assert!(patched.text.contains("at most 20000 are"), "{}", patched.text);
}
