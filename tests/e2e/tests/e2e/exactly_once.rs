//! Sources that deliver exactly once.

mod expiry;
mod internal_topics;
mod java;
mod jdbc_source;
mod offsets;
mod switching;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_for_count, wait_until};

use crate::cluster::Cluster;
use crate::file_connectors::append;
use crate::programs::SHORT_LEASE;
use crate::rest::Rest;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
/// How many times the worker is killed. `TOWPATH_EOS_KILLS` overrides it.
const KILLS: usize = 4;
/// The number of lines copied while the worker is being killed.
const LINES: usize = 20_000;
/// The number of lines for tests that commit less often and so run faster. `TOWPATH_EOS_LINES` overrides it.
const MORE_LINES: usize = 20 * LINES;
/// A small batch size, so that there are many transactions for a kill to interrupt.
const BATCH: &str = "10";

fn source(file: &Path, topic: &str) -> Value {
    json!({
        "connector.class": "FileStreamSource", "tasks.max": "1", "file": file, "topic": topic, "batch.size": BATCH,
        "key.converter": STRING, "value.converter": STRING,
    })
}

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.fold(String::new(), |mut text, number| {
        writeln!(text, "{number}").expect("a string takes everything");
        text
    })
}

/// Reads a topic with `read_committed`.
async fn committed(services: &Services, topic: &str) -> Vec<usize> {
    let lines = crate::dead_letters::records(services, topic).await;
    lines.iter().map(|line| line.parse().unwrap()).collect()
}

/// The file position that the offsets API reports.
async fn position(rest: &Rest, connector: &str) -> usize {
    let offsets = rest.get(&format!("/connectors/{connector}/offsets")).await;
    let position = offsets["offsets"][0]["offset"]["position"].as_u64();
    usize::try_from(position.unwrap_or(0)).unwrap()
}

async fn wait_position(cluster: &Cluster, connector: &str, at_least: usize) {
    let reached = || async { position(&cluster.rest, connector).await as u64 };
    let waited = wait_for_count("the source's position", TIMEOUT, at_least as u64, reached).await;
    if let Err(error) = waited {
        panic!("{error}; {}", cluster.rest.traces(connector).await);
    }
}

async fn stop(rest: &Rest, connector: &str) {
    let path = format!("/connectors/{connector}/stop");
    assert_eq!(rest.call(Method::PUT, &path, None).await.0, 204);
    let stopped = || async { rest.states(connector).await == Some(("STOPPED".to_owned(), Vec::new())) };
    wait_until("the stop", TIMEOUT, stopped).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_arrive_exactly_once_across_repeated_worker_kills() {
    copy_and_kill("eos-killed", LINES, json!({ "exactly.once.support": "required" })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interval_transactions_deliver_exactly_once_across_worker_kills() {
    let boundary = json!({ "transaction.boundary": "interval", "transaction.boundary.interval.ms": "20" });
    copy_and_kill("eos-interval", setting("TOWPATH_EOS_LINES", MORE_LINES), boundary).await;
}

/// Reads a numeric setting from the environment, so that a longer run than the default can be requested.
pub(crate) fn setting(name: &str, default: usize) -> usize {
    let value = std::env::var_os(name).map(|value| value.into_string().expect("a number"));
    value.map_or(default, |value| value.parse().expect("a number"))
}

async fn copy_and_kill(name: &str, count: usize, more: Value) {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let kafka = services.kafka_bootstrap();
    let name = unique_name(name);
    let mut cluster = Cluster::start_exactly_once(kafka, &format!("{name}-offsets")).await;
    let input = cluster.file("in.txt");
    let mut text = String::new();
    let mut config = source(&input, &name);
    crate::news_database::merge(&mut config, more);
    cluster.rest.create(&name, config).await;
    let kills = setting("TOWPATH_EOS_KILLS", KILLS);
    let mut reached = 0;
    for kill in 0..kills {
        // Append lines before each kill, so that the source has work however fast it is.
        let more = lines(count * kill / kills..count * (kill + 1) / kills);
        append(&input, &more);
        text += &more;
        wait_position(&cluster, &name, reached + 1).await;
        cluster.kill_worker(0).await;
        reached = position(&cluster.rest, &name).await;
    }
    wait_position(&cluster, &name, text.len()).await;
    let seen = committed(&services, &name).await;
    let wrong = (0..count).zip(&seen).find(|(expected, got)| expected != *got);
    assert_eq!((seen.len(), wrong), (count, None));
    let log = cluster.logs();
    assert!(
        !log.contains("PartitionEOF"),
        "the end of a topic is no error: {log}"
    );
}

/// The index of the worker that runs the first task.
async fn worker_of(rest: &Rest, connector: &str) -> usize {
    let status = rest.get(&format!("/connectors/{connector}/status")).await;
    let worker = status["tasks"][0]["worker_id"].as_str().unwrap_or_default();
    usize::from(worker == "worker-1:8083")
}

#[tokio::test(flavor = "multi_thread")]
async fn zombie_worker_writes_no_duplicates_after_a_freeze() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-frozen");
    let offsets_topic = format!("{name}-offsets");
    let mut cluster =
        Cluster::start_exactly_once_with(services.kafka_bootstrap(), "enabled", &offsets_topic, SHORT_LEASE)
            .await;
    cluster.add_worker().await;
    let (input, text) = (cluster.file("in.txt"), lines(0..LINES));
    std::fs::write(&input, &text).unwrap();
    cluster.rest.create(&name, source(&input, &name)).await;
    wait_position(&cluster, &name, text.len() / 10).await;
    let frozen = worker_of(&cluster.rest, &name).await;
    cluster.workers[frozen].pause().unwrap();
    let moved = || async {
        let is_running = cluster.rest.states(&name).await == Some(("RUNNING".into(), vec!["RUNNING".into()]));
        is_running && worker_of(&cluster.rest, &name).await != frozen
    };
    wait_until("the task to run elsewhere", TIMEOUT, moved)
        .await
        .unwrap();
    // The thawed worker tries to finish the write that it had started.
    cluster.workers[frozen].resume().unwrap();
    wait_position(&cluster, &name, text.len()).await;
    cluster.rest.wait_running(&name, 1).await;
    let seen = committed(&services, &name).await;
    assert!(
        seen.iter().copied().eq(0..LINES),
        "{} lines: {seen:?}",
        seen.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_once_source_keeps_running_without_the_control_plane() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let kafka = services.kafka_bootstrap();
    let name = unique_name("eos-static");
    let mut cluster =
        Cluster::start_exactly_once_with(kafka, "enabled", &format!("{name}-offsets"), SHORT_LEASE).await;
    let input = cluster.file("in.txt");
    std::fs::write(&input, lines(0..10)).unwrap();
    cluster.rest.create(&name, source(&input, &name)).await;
    wait_position(&cluster, &name, lines(0..10).len()).await;

    cluster.control_plane.kill().unwrap();
    let log =
        cluster.workers[0].wait_for_line("the control plane has not renewed this worker's lease", TIMEOUT);
    log.await.unwrap();
    append(&input, &lines(10..500));
    // Transaction markers use up offsets too, so the end offset exceeds the number of lines.
    let is_there = || async { services.topics().end_offset(&name).await.unwrap() >= 500 };
    wait_until("the lines while nobody controls", TIMEOUT, is_there)
        .await
        .unwrap();
    cluster.kill_control_plane().await;
    wait_position(&cluster, &name, lines(0..500).len()).await;
    cluster.rest.wait_running(&name, 1).await;
    let seen = committed(&services, &name).await;
    assert!(seen.iter().copied().eq(0..500), "{} lines: {seen:?}", seen.len());
}
