//! Tests task moves when a worker is drained, stopped or killed. No record is lost, and a planned move causes no
//! duplicates.

use std::time::Duration;

use serde_json::Value;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::programs::SHORT_LEASE;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of records that must arrive before the next step, so that every step happens under load.
const SOME: usize = 300;

/// Starts two workers with a source and a sink that carry a steady stream of numbers.
async fn under_load(services: &Services, name: &str) -> (Cluster, Numbers, Arrivals) {
    let topic = unique_name(name);
    let cluster = Cluster::start(services.kafka_bootstrap(), 2).await;
    let (input, output) = (cluster.file("in.txt"), cluster.file("out.txt"));
    let numbers = Numbers::write_to(&input);
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    let mut sink = connector("FileStreamSink", &output, ("topics", &topic));
    // Longer than the test's timeouts, so that recovery cannot depend on the consumer group evicting a member.
    for key in ["session.timeout.ms", "max.poll.interval.ms"] {
        sink[format!("consumer.override.{key}")] = "600000".into();
    }
    cluster.rest.create(&format!("{topic}-source"), source).await;
    cluster.rest.create(&format!("{topic}-sink"), sink).await;
    for kind in ["source", "sink"] {
        cluster.rest.wait_running(&format!("{topic}-{kind}"), 1).await;
    }
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(SOME).await;
    (cluster, numbers, arrivals)
}

/// Lists the workers, excluding killed ones, which the API still lists as LOST.
async fn workers(cluster: &Cluster) -> Vec<Value> {
    let (_, stdout, stderr) = cluster.kcctl(&["get", "workers", "-o", "json"]).await;
    let mut workers: Vec<Value> =
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}{stderr}"));
    workers.retain(|worker| worker["state"] != "LOST");
    workers
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_drain_under_load_causes_no_loss_or_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (cluster, numbers, arrivals) = under_load(&services, "drained").await;
    for (drained, other) in [
        ("worker-0:8083", "worker-1:8083"),
        ("worker-1:8083", "worker-0:8083"),
    ] {
        let (code, stdout, stderr) = cluster.kcctl(&["worker", "drain", drained]).await;
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        assert!(
            stdout.ends_with(&format!("Drained worker {drained}\n")),
            "{stdout}"
        );
        for name in ["source", "sink"].map(|kind| format!("{}-{kind}", unique_name("drained"))) {
            cluster.rest.wait_running(&name, 1).await;
            let status = cluster.rest.get(&format!("/connectors/{name}/status")).await;
            assert_eq!(status["tasks"][0]["worker_id"], other);
        }
        arrivals.wait_for_more(SOME).await;
        let (code, ..) = cluster.kcctl(&["worker", "undrain", drained]).await;
        assert_eq!(code, Some(0));
    }
    arrivals.expect_exactly_once(numbers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_shutdown_under_load_causes_no_loss_or_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (mut cluster, numbers, arrivals) = under_load(&services, "stopped").await;
    cluster.stop_worker(1).await;
    arrivals.wait_for_more(SOME).await;
    // Restart the stopped worker, then stop the other one, which now runs all units.
    cluster.add_worker().await;
    wait_until_eq("both workers", TIMEOUT, 2, || async {
        workers(&cluster).await.len()
    })
    .await
    .unwrap();
    arrivals.wait_for_more(SOME).await;
    cluster.stop_worker(0).await;
    arrivals.wait_for_more(SOME).await;
    arrivals.expect_exactly_once(numbers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_of_a_killed_worker_fail_over_before_the_kafka_session_timeout() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (mut cluster, numbers, arrivals) = under_load(&services, "killed").await;
    for killed in [0, 1] {
        cluster.lose_worker(killed);
        // Wait for more records than could have been in flight when the worker died.
        arrivals.wait_for_more(10 * SOME).await;
        cluster.add_worker().await;
        wait_until_eq("both workers", TIMEOUT, 2, || async {
            workers(&cluster).await.len()
        })
        .await
        .unwrap();
    }
    arrivals.expect_at_least_once(numbers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_chooses_workers_by_their_labels() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 2).await;
    wait_until_eq("both workers", TIMEOUT, 2, || async {
        workers(&cluster).await.len()
    })
    .await
    .unwrap();
    assert_eq!(workers(&cluster).await[1]["labels"]["number"], "1");
    let mut sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", "selected"));
    sink["worker.selector"] = "number in (1,2)".into();
    cluster.rest.create("selected", sink.clone()).await;
    cluster.rest.wait_running("selected", 1).await;
    let runs_on = |worker: &'static str| {
        let status = cluster.rest.get("/connectors/selected/status");
        async move {
            let status = status.await;
            status["connector"]["worker_id"] == worker && status["tasks"][0]["worker_id"] == worker
        }
    };
    assert!(runs_on("worker-1:8083").await);

    sink["worker.selector"] = "number!=1".into();
    let path = "/connectors/selected/config";
    cluster.rest.call(reqwest::Method::PUT, path, Some(&sink)).await;
    wait_until("the units to move", TIMEOUT, || runs_on("worker-0:8083"))
        .await
        .unwrap();

    sink["worker.selector"] = "number=1,".into();
    let (status, answer) = cluster.rest.call(reqwest::Method::PUT, path, Some(&sink)).await;
    assert_eq!(status, 400);
    let message = answer["message"].as_str().unwrap_or_default();
    assert!(
        message.contains(
            "Invalid value number=1, for configuration worker.selector: `` is not a requirement: write zone=a"
        ),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_stops_its_tasks_and_logs_a_hint_on_a_kafka_cluster_id_mismatch() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start_with(services.kafka_bootstrap(), 1, SHORT_LEASE).await;
    let name = unique_name("foreign");
    let sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", &name));
    cluster.rest.create(&name, sink).await;
    cluster.rest.wait_running(&name, 1).await;
    let (_, stdout, stderr) = cluster.kcctl(&["cluster", "identity", "-o", "json"]).await;
    let identity: Value = serde_json::from_str(&stdout).expect(&stderr);
    assert_eq!(identity["group_id"], "e2e");
    let own_id = identity["kafka_cluster_id"].as_str().unwrap();

    let (_, stdout, stderr) = cluster
        .kcctl(&["cluster", "identity", "--kafka-cluster-id", "other"])
        .await;
    assert!(
        stdout.contains(" e2e ") && stdout.contains(" other"),
        "{stdout}{stderr}"
    );
    let log = || cluster.workers[0].output().unwrap();
    let has_ended = || async { log().contains(&format!("unit ended unit={name}-0 ")) };
    wait_until("the sink task to stop", TIMEOUT, has_ended)
        .await
        .unwrap();
    for part in [
        own_id,
        "belongs to another cluster",
        "kcctl cluster identity --kafka-cluster-id",
    ] {
        assert!(log().contains(part), "`{part}` is not in: {}", log());
    }
    assert!(!log().contains("control plane has not answered"), "{}", log());

    cluster
        .kcctl(&["cluster", "identity", "--kafka-cluster-id", own_id])
        .await;
    let has_restarted = || async { log().matches("task started").count() == 2 };
    wait_until("the sink task to start again", TIMEOUT, has_restarted)
        .await
        .unwrap();
}
