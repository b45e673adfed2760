//! `kcctl` with a directory of connectors, on a real cluster.

mod readiness;

use std::fs;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::Cluster;
use crate::file_connectors::append;
use crate::sequence_load::{connector, unique_name};

const HEALTHY: &str = "Connector a is healthy\n";

#[tokio::test(flavor = "multi_thread")]
async fn kcctl_applies_and_prunes_a_directory_over_rest() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let kcctl = async |line: &str| {
        let line = format!("{line} --cluster {}", cluster.rest.base);
        let (code, stdout, stderr) = cluster.kcctl(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(code, Some(0), "{line}: {stdout}{stderr}");
        (stdout, stderr)
    };
    let directory = cluster.file("repo");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join(".kcctl-source"), "shop").unwrap();
    let topic = unique_name("gitops");
    for (name, state) in [("old", "stopped"), ("users", "running")] {
        let resource = format!(
            "apiVersion: kafka.strimzi.io/v1\nkind: KafkaConnector\nmetadata: {{name: {name}}}\nspec:\n  \
             class: io.confluent.kafka.connect.datagen.DatagenConnector\n  version: 0.6.6\n  state: {state}\n  \
             config: {{kafka.topic: {topic}, quickstart: users, max.interval: 1000}}\n"
        );
        fs::write(directory.join(format!("{name}.yaml")), resource).unwrap();
    }
    let apply = format!("apply -f {} --prune --wait", directory.display());

    let (stdout, stderr) = kcctl(&apply).await;
    assert_eq!(stdout, "Created connector old\nCreated connector users\n");
    let is_about_version = |line: &&str| line.contains("Towpath's native connector runs");
    assert_eq!(
        (
            stderr.lines().filter(is_about_version).count(),
            stderr.lines().count()
        ),
        (2, 3),
        "{stderr}"
    );
    assert!(stderr.ends_with("\n2 connectors are healthy\n"), "{stderr}");
    let status = cluster.rest.get("/connectors/old/status").await;
    assert_eq!(status["connector"]["state"], "STOPPED");

    fs::remove_file(directory.join("old.yaml")).unwrap();
    assert_eq!(
        kcctl(&apply).await.0,
        "Connector users is unchanged\nDeleted connector old\n"
    );
    fs::write(directory.join(".kcctl-source"), "billing").unwrap();
    kcctl(&format!("apply -f {}", directory.display())).await;
    kcctl("rollback users").await;
    let config = cluster.rest.get("/connectors/users/config").await;
    assert_eq!(config["kcctl.source"], "billing/users");
    assert!(kcctl("get workers").await.0.contains("LIVE"));
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_an_unassigned_connector_is_reported_as_a_change() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (file, base) = (cluster.file("a.json"), cluster.rest.base.clone());
    let config = connector(
        "FileStreamSink",
        &cluster.file("out"),
        ("topics", &unique_name("idle")),
    );
    let apply = async |cluster: &Cluster, state: &str| {
        let document = json!({"name": "a", "state": state, "config": config});
        fs::write(&file, document.to_string()).unwrap();
        let arguments = ["apply", "-f", file.to_str().unwrap(), "--cluster", &base];
        let (code, stdout, stderr) = cluster.kcctl(&arguments).await;
        assert_eq!(code, Some(0), "{stderr}");
        stdout
    };
    assert_eq!(apply(&cluster, "paused").await, "Created connector a\n");
    cluster.stop_worker(0).await;
    let is_unassigned = || async {
        let states = cluster.rest.states("a").await;
        states.is_none_or(|(state, _)| state == "UNASSIGNED")
    };
    wait_until(
        "the connector to be unassigned",
        Duration::from_secs(60),
        is_unassigned,
    )
    .await
    .unwrap();
    assert_eq!(apply(&cluster, "paused").await, "Connector a is unchanged\n");
    assert_eq!(apply(&cluster, "running").await, "Resumed connector a\n");
    assert_eq!(apply(&cluster, "running").await, "Connector a is unchanged\n");
}

async fn succeeds(cluster: &Cluster, line: &str) -> String {
    let (code, stdout, stderr) = cluster.kcctl(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(code, Some(0), "{line}: {stdout}{stderr}");
    stdout + &stderr
}

/// Returns the state of each run of the connector `a`.
async fn runs(cluster: &Cluster) -> Vec<String> {
    let listed = cluster.rest.get("/connectors/a/runs").await;
    let runs = listed["runs"].as_array().unwrap().iter();
    runs.map(|run| run["state"].as_str().unwrap().to_owned())
        .collect()
}

async fn wait_for_runs(cluster: &Cluster, state: &str, count: usize) {
    let has_runs = || async { runs(cluster).await.iter().filter(|run| *run == state).count() == count };
    wait_until(state, Duration::from_secs(60), has_runs)
        .await
        .unwrap();
}

/// Sends a plain stop or resume, as a script or Strimzi's operator does.
async fn request(cluster: &Cluster, verb: &str, status: u16) {
    let path = format!("/connectors/a/{verb}");
    assert_eq!(cluster.rest.call(Method::PUT, &path, None).await.0, status);
}

async fn assert_states(cluster: &Cluster, target: &str, user: &str) {
    let listed = cluster.rest.get("/connectors?expand=target_state").await;
    assert_eq!(listed["a"], json!({"target_state": target, "user_state": user}));
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_run_survives_apply_and_survives_a_repeated_stop_only_with_the_key() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (file, input) = (cluster.file("a.json"), cluster.file("in"));
    append(&input, "one\n");
    let mut config = connector("FileStreamSource", &input, ("topic", &unique_name("enforced")));
    config["run.schedule"] = json!("* * * * * *");
    config["run.idle.ms"] = json!("600000");
    let document = json!({"name": "a", "state": "stopped", "config": config});
    fs::write(&file, document.to_string()).unwrap();
    let apply = format!("apply -f {}", file.display());
    succeeds(&cluster, &apply).await;
    cluster.rest.wait_running("a", 1).await;

    let over_rest = format!("--cluster {}", cluster.rest.base);
    for (option, verdict) in [("--wait", HEALTHY), (over_rest.as_str(), "")] {
        let output = succeeds(&cluster, &format!("{apply} {option}")).await;
        assert_eq!(output, format!("Connector a is unchanged\n{verdict}"));
    }
    succeeds(&cluster, &format!("diff --exit-code -f {}", file.display())).await;
    assert_states(&cluster, "RUNNING", "STOPPED").await;
    assert_eq!(runs(&cluster).await, ["RUNNING"]);
    request(&cluster, "stop", 204).await;
    wait_for_runs(&cluster, "CANCELLED", 1).await;

    let invalid = [
        "patch",
        "connector",
        "a",
        "-s",
        "run.ignore.repeated.requests=maybe",
    ];
    let (code, _, stderr) = cluster.kcctl(&invalid).await;
    assert!(
        code == Some(1) && stderr.contains("run.ignore.repeated.requests"),
        "{stderr}"
    );
    succeeds(&cluster, "patch connector a -s run.ignore.repeated.requests=true").await;
    wait_for_runs(&cluster, "RUNNING", 1).await;
    let before = runs(&cluster).await;
    request(&cluster, "stop", 204).await;
    assert_states(&cluster, "RUNNING", "STOPPED").await;
    assert_eq!(runs(&cluster).await, before);

    succeeds(&cluster, &format!("stop connector a --no-wait {over_rest}")).await;
    wait_for_runs(&cluster, "CANCELLED", 2).await;
    config.as_object_mut().unwrap().remove("run.schedule");
    fs::write(&file, json!({"name": "a", "config": config}).to_string()).unwrap();
    let output = succeeds(&cluster, &apply).await;
    assert!(
        output.contains("without its schedule it stays STOPPED"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_connector_is_not_run_by_apply_nor_with_the_key_by_a_repeated_resume() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let (file, input) = (cluster.file("a.json"), cluster.file("in"));
    append(&input, "one\n");
    let mut config = connector("FileStreamSource", &input, ("topic", &unique_name("reverted")));
    let apply = async |config: &serde_json::Value| {
        let document = json!({"name": "a", "state": "running", "config": config});
        fs::write(&file, document.to_string()).unwrap();
        succeeds(&cluster, &format!("apply --wait -f {}", file.display())).await
    };
    config["run.schedule"] = json!("0 0 29 2 *");
    config["run.idle.ms"] = json!("500");
    assert_eq!(apply(&config).await, format!("Created connector a\n{HEALTHY}"));
    assert_eq!(
        apply(&config).await,
        format!("Connector a is unchanged\n{HEALTHY}")
    );
    assert_states(&cluster, "STOPPED", "RUNNING").await;

    succeeds(&cluster, "patch connector a -r run.schedule").await;
    cluster.rest.wait_running("a", 1).await;
    assert_eq!(runs(&cluster).await, [""; 0]);
    succeeds(&cluster, "rollback a").await;
    wait_for_runs(&cluster, "SUCCEEDED", 1).await;
    succeeds(&cluster, "rollback a").await;
    cluster.rest.wait_running("a", 1).await;
    assert_eq!(runs(&cluster).await, ["SUCCEEDED"]);

    succeeds(&cluster, "rollback a").await;
    wait_for_runs(&cluster, "SUCCEEDED", 2).await;
    request(&cluster, "resume", 202).await;
    wait_for_runs(&cluster, "SUCCEEDED", 3).await;
    succeeds(&cluster, "patch connector a -s run.ignore.repeated.requests=true").await;
    request(&cluster, "resume", 202).await;
    assert_states(&cluster, "STOPPED", "RUNNING").await;
    request(&cluster, "resume?force=true", 202).await;
    wait_for_runs(&cluster, "SUCCEEDED", 4).await;
}
