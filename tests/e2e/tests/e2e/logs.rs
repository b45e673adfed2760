//! `kcctl logs` and `kcctl top` on real workers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use crate::cluster::Cluster;
use crate::sequence_load::{Numbers, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn json(cluster: &Cluster, arguments: &[&str]) -> Vec<Value> {
    let (_, stdout, stderr) = cluster.kcctl(arguments).await;
    let documents = serde_json::from_str(&stdout);
    documents.unwrap_or_else(|error| panic!("{arguments:?}: {error}: {stdout}{stderr}"))
}

/// Starts a cluster and waits until both of its workers have registered and reached Kafka, so either can take tasks.
async fn cluster_of_two(services: &Services) -> Cluster {
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 2).await;
    wait_until_eq("both workers", TIMEOUT, 2, || async {
        json(&cluster, &["get", "workers", "-o", "json"]).await.len()
    })
    .await
    .unwrap();
    for worker in &mut cluster.workers {
        worker.wait_for_line("Kafka answers", TIMEOUT).await.unwrap();
    }
    cluster
}

/// Counts the occurrences of each line.
fn counted(text: &str) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for line in text.lines() {
        *counts.entry(line).or_default() += 1;
    }
    counts
}

async fn drain_and_undrain(cluster: &Cluster, name: &str, worker: &str) {
    let (code, stdout, stderr) = cluster.kcctl(&["worker", "drain", worker]).await;
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    cluster.rest.wait_running(name, 1).await;
    let (code, ..) = cluster.kcctl(&["worker", "undrain", worker]).await;
    assert_eq!(code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_follow_has_no_gaps_across_task_moves_and_leader_changes() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut cluster = cluster_of_two(&services).await;
    let name = unique_name("followed");
    let source = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", &name));
    cluster.rest.create(&name, source).await;
    cluster.rest.wait_running(&name, 1).await;
    let arguments = ["--quiet", "logs", "--follow", &name, "-o", "json"];
    let mut follower = cluster.start_kcctl(&arguments, "followed.txt");

    drain_and_undrain(&cluster, &name, "worker-0:8083").await;
    drain_and_undrain(&cluster, &name, "worker-1:8083").await;
    cluster.kill_control_plane().await;
    cluster.rest.wait_running(&name, 1).await;
    drain_and_undrain(&cluster, &name, "worker-0:8083").await;
    let (code, ..) = cluster.kcctl(&["stop", "connector", &name]).await;
    assert_eq!(code, Some(0));

    // The stopped connector logs nothing more, and the workers still hold all of its lines.
    let (_, kept, _) = cluster.kcctl(&["logs", &name, "-o", "json"]).await;
    let kept = counted(&kept);
    for worker in ["worker-0:8083", "worker-1:8083"] {
        let has_run = |line: &str| line.contains(worker) && line.contains("\"message\":\"task started\"");
        assert!(
            kept.keys().any(|line| has_run(line)),
            "{worker} has run the task: {kept:#?}"
        );
    }
    let is_complete = || async {
        let followed = follower.output().unwrap();
        let followed = counted(&followed);
        let other = kept
            .iter()
            .find(|(line, count)| followed.get(*line) != Some(count));
        other.map_or(Ok(()), |(line, count)| {
            Err(format!("{count} times, but {:?}: {line}", followed.get(line)))
        })
    };
    wait_until("every line, as often as it was logged", TIMEOUT, is_complete)
        .await
        .unwrap();
    follower.kill().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn top_shows_connector_throughput_and_worker_resource_usage() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = cluster_of_two(&services).await;
    let topic = unique_name("busy");
    let numbers = Numbers::write_to(&cluster.file("in.txt"));
    let source = connector("FileStreamSource", &cluster.file("in.txt"), ("topic", &topic));
    let sink = connector("FileStreamSink", &cluster.file("out.txt"), ("topics", &topic));
    cluster.rest.create("busy-source", source).await;
    cluster.rest.create("busy-sink", sink).await;
    cluster.rest.wait_running("busy-source", 1).await;
    cluster.rest.wait_running("busy-sink", 1).await;
    let moves = || async {
        let connectors = json(&cluster, &["top", "-o", "json"]).await;
        connectors.len() == 2
            && connectors.iter().all(|connector| {
                ["in_per_second", "out_per_second"]
                    .iter()
                    .all(|rate| connector[rate].as_f64().is_some_and(|rate| rate > 0.0))
            })
    };
    wait_until("records in and out of both", TIMEOUT, moves)
        .await
        .unwrap();
    let workers = json(&cluster, &["top", "--workers", "-o", "json"]).await;
    assert_eq!(workers.len(), 2);
    for worker in &workers {
        assert!(
            worker["memory_bytes"]
                .as_u64()
                .is_some_and(|bytes| bytes > 10_000_000),
            "{worker}"
        );
        assert!(worker["cpu_percent"].is_number(), "{worker}");
    }
    numbers.stop().await;
}
