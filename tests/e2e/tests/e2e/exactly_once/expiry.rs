//! Tests a worker that is frozen for longer than the transaction timeout.

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use super::{TIMEOUT, committed, lines, source, unique_name, wait_position};
use crate::cluster::Cluster;
use crate::programs::SHORT_LEASE;

/// Settings that keep one transaction open until the task is paused, which is longer than the transaction timeout.
fn one_transaction() -> serde_json::Value {
    json!({
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "600000",
        "producer.override.transaction.timeout.ms": "5000",
    })
}

/// Starts a cluster, freezes its worker after it has sent records, and waits until Kafka aborts the transaction.
async fn frozen(services: &Services, name: &str, arguments: &'static [&'static str]) -> Cluster {
    let topic = format!("{name}-offsets");
    let cluster =
        Cluster::start_exactly_once_with(services.kafka_bootstrap(), "enabled", &topic, arguments).await;
    let input = cluster.file("in.txt");
    std::fs::write(&input, lines(0..100)).unwrap();
    let mut config = source(&input, name);
    crate::news_database::merge(&mut config, one_transaction());
    cluster.rest.create(name, config).await;
    cluster.rest.wait_running(name, 1).await;
    // The end offset includes the abort marker if Kafka has already aborted the transaction.
    let is_sent = || async { matches!(services.topics().end_offset(name).await, Ok(100 | 101)) };
    // The records are in Kafka but uncommitted, so `read_committed` consumers do not see them.
    wait_until("the lines to be sent", TIMEOUT, is_sent)
        .await
        .unwrap();
    cluster.workers[0].pause().unwrap();
    // The read waits for the transaction to end, and an aborted one leaves nothing.
    assert!(committed(services, name).await.is_empty());
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_transaction_fails_the_task_with_a_hint_and_causes_no_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-expired");
    // A long lease, so that the frozen worker is not declared dead.
    let cluster = frozen(&services, &name, &["--lease-ms=600000"]).await;
    cluster.workers[0].resume().unwrap();
    let rest = &cluster.rest;
    let path = format!("/connectors/{name}");
    assert_eq!(
        rest.call(Method::PUT, &format!("{path}/pause"), None).await.0,
        202
    );
    let has_failed = || async {
        rest.states(&name)
            .await
            .is_some_and(|(_, tasks)| tasks == ["FAILED"])
    };
    wait_until("the task to fail", TIMEOUT, has_failed).await.unwrap();
    let trace = rest.traces(&name).await;
    let advice = format!(
        "The task {name}-0 was unable to finish writing records to Kafka before its producer transaction expired."
    );
    assert!(trace.contains(&advice), "{trace}");

    assert_eq!(
        rest.call(Method::PUT, &format!("{path}/resume"), None).await.0,
        202
    );
    finish_in_small_transactions(&services, &cluster, &name).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_declared_dead_restarts_its_task_without_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-late");
    let cluster = frozen(&services, &name, SHORT_LEASE).await;
    let is_dead = || async {
        let states = cluster.rest.states(&name).await;
        states.is_some_and(|(_, tasks)| tasks == ["UNASSIGNED"])
    };
    wait_until("the worker to be taken for dead", TIMEOUT, is_dead)
        .await
        .unwrap();
    cluster.workers[0].resume().unwrap();
    cluster.rest.wait_running(&name, 1).await;
    finish_in_small_transactions(&services, &cluster, &name).await;
}

/// Switches to transactions that fit within the timeout, and checks that each line arrives exactly once.
async fn finish_in_small_transactions(services: &Services, cluster: &Cluster, name: &str) {
    let path = format!("/connectors/{name}/config");
    let config = json!({ "transaction.boundary": "poll" });
    let (status, answer) = cluster.rest.call(Method::PATCH, &path, Some(&config)).await;
    assert_eq!(status, 200, "{answer}");
    wait_position(cluster, name, lines(0..100).len()).await;
    let seen = committed(services, name).await;
    assert!(seen.iter().copied().eq(0..100), "{} lines: {seen:?}", seen.len());
}
