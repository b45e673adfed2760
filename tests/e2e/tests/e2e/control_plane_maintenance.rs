//! Tests control plane operations under load: node restarts, full disks and disaster recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use towpath_testkit::{Service, Services, wait_for_count, wait_until};

use crate::nodes::{Group, READY, control_plane, kcctl, source};
use crate::programs::SHORT_LEASE;
use crate::rest::Rest;
use crate::sequence_load::{Arrivals, Numbers, connector, unique_name};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of changes or records that must complete before the next step, so that every step happens under load.
const SOME: usize = 20;

/// Changes connectors through each node in turn, and asserts that every change succeeds. Runs until it is dropped or
/// stopped.
struct Writer {
    /// The nodes that a load balancer would route to. A node is removed before it is restarted.
    offered: watch::Sender<Vec<Rest>>,
    written: Arc<AtomicUsize>,
    writing: JoinSet<usize>,
    stop: watch::Sender<bool>,
}

impl Writer {
    fn start(nodes: Vec<Rest>, config: Value) -> Self {
        let (offered, nodes) = watch::channel(nodes);
        let (stop, stopped) = watch::channel(false);
        let written = Arc::new(AtomicUsize::new(0));
        let mut writing = JoinSet::new();
        writing.spawn(write(nodes, config, Arc::clone(&written), stopped));
        Self {
            offered,
            written,
            writing,
            stop,
        }
    }

    /// Sets the nodes to use, starting with the next change.
    async fn offer(&self, nodes: Vec<Rest>) {
        self.offered.send_replace(nodes);
        // A change that was in flight may have gone to a node that has just been removed.
        self.more(2).await;
    }

    async fn more(&self, changes: usize) {
        let wanted = self.written.load(Ordering::Relaxed) + changes;
        let written = || async { self.written.load(Ordering::Relaxed) as u64 };
        wait_for_count("the changes", TIMEOUT, wanted as u64, written)
            .await
            .unwrap();
    }

    /// Stops the writer and returns the number of changes.
    async fn stop(mut self) -> usize {
        self.stop.send_replace(true);
        self.writing.join_next().await.unwrap().unwrap()
    }
}

/// Sends POST, GET, PUT and DELETE in turn. Each response shows whether the earlier requests took effect exactly once.
async fn write(
    nodes: watch::Receiver<Vec<Rest>>,
    config: Value,
    written: Arc<AtomicUsize>,
    stopped: watch::Receiver<bool>,
) -> usize {
    let mut count = 0;
    while !*stopped.borrow() {
        let name = format!("written-{count}");
        let path = format!("/connectors/{name}");
        // A stopped connector can be written and read without running anywhere.
        let document = json!({ "name": name, "config": config, "initial_state": "STOPPED" });
        let steps = [
            (
                Method::POST,
                "/connectors".to_owned(),
                Some(&document),
                StatusCode::CREATED,
            ),
            (Method::GET, format!("{path}/config"), None, StatusCode::OK),
            (Method::PUT, format!("{path}/pause"), None, StatusCode::ACCEPTED),
            (Method::DELETE, path, None, StatusCode::NO_CONTENT),
        ];
        for (number, (method, path, body, expected)) in steps.into_iter().enumerate() {
            let node = {
                let nodes = nodes.borrow();
                nodes[(count + number) % nodes.len()].clone()
            };
            let (status, answer) = node.call(method.clone(), &path, body).await;
            assert_eq!(status, expected, "{method} {path} at {}: {answer}", node.base);
        }
        count += 1;
        written.store(count, Ordering::Relaxed);
    }
    count
}

fn all(group: &Group) -> Vec<Rest> {
    group.nodes.iter().map(|node| node.rest.clone()).collect()
}

fn all_but(group: &Group, left_out: usize) -> Vec<Rest> {
    let nodes = group.nodes.iter().enumerate();
    let offered = nodes.filter(|(index, _)| *index != left_out);
    offered.map(|(_, node)| node.rest.clone()).collect()
}

/// The configuration of a source that has almost nothing to do.
fn idle(group: &Group) -> Value {
    source(&group.file("in.txt"), "upkeep-idle")
}

/// Starts a source and a sink that carry a steady stream of numbers.
async fn streaming(group: &Group, name: &str) -> (Numbers, Arrivals) {
    let topic = unique_name(name);
    let (input, output) = (group.path("numbers.txt"), group.path("arrived.txt"));
    let numbers = Numbers::write_to(&input);
    let rest = &group.nodes[0].rest;
    let source = connector("FileStreamSource", &input, ("topic", &topic));
    let sink = connector("FileStreamSink", &output, ("topics", &topic));
    rest.create(&format!("{topic}-source"), source).await;
    rest.create(&format!("{topic}-sink"), sink).await;
    for kind in ["source", "sink"] {
        rest.wait_running(&format!("{topic}-{kind}"), 1).await;
    }
    let arrivals = Arrivals::at(&output);
    arrivals.wait_for_more(SOME).await;
    (numbers, arrivals)
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_node_restart_fails_no_request_and_interrupts_no_task() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start_with(services.kafka_bootstrap(), SHORT_LEASE).await;
    std::fs::write(group.file("in.txt"), "one\n").unwrap();
    let (numbers, arrivals) = streaming(&group, "restarted").await;
    let writer = Writer::start(all(&group), idle(&group));
    writer.more(SOME).await;

    // Restart the leader last, and then once more, so that it is restarted both as leader and as follower.
    let leader = group.leading().await;
    let others = (0..3).filter(|index| *index != leader);
    for index in others.chain([leader, leader]) {
        writer.offer(all_but(&group, index)).await;
        let ended = group.nodes[index].process.terminate(READY).await.unwrap();
        assert!(ended.success(), "{ended}: {}", group.nodes[index].log());
        writer.more(SOME).await;
        group.restart(index);
        group.nodes[index].wait_plugins().await;
        writer.offer(all(&group)).await;
        writer.more(SOME).await;
        group.wait_ready().await;
    }
    assert!(writer.stop().await > 8 * SOME);
    arrivals.expect_exactly_once(numbers.stop().await).await;
    for unit in ["source-0", "sink-0"] {
        let unit = format!("unit={}-{unit} ", unique_name("restarted"));
        let log = group.worker_log();
        let ends = log
            .lines()
            .filter(|line| line.contains("unit ended") && line.contains(&unit));
        assert_eq!(ends.count(), 0, "{unit} had no reason to stop");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_transfers_leadership_without_failed_requests() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    std::fs::write(group.file("in.txt"), "one\n").unwrap();
    let writer = Writer::start(all(&group), idle(&group));
    writer.more(SOME).await;
    let leader = group.leading().await;
    writer.offer(all_but(&group, leader)).await;
    let ended = group.nodes[leader].process.terminate(READY).await.unwrap();
    assert!(ended.success(), "{ended}");
    writer.more(SOME).await;
    writer.stop().await;
    // The new leader took over on request, not after an election timeout.
    let asked = |node: &crate::nodes::Node| {
        node.log()
            .matches("the leader is stopping and asked this node to take over")
            .count()
    };
    assert_eq!(group.nodes.iter().map(asked).sum::<usize>(), 1);
    assert!(group.nodes[leader].log().contains("leadership transferred"));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_full_disk_exits_with_an_error_and_other_nodes_continue() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    // Limit the first node's files to 12 MB.
    let mut group = Group::start_limited(services.kafka_bootstrap(), 24_000).await;
    std::fs::write(group.file("in.txt"), "one\n").unwrap();
    let mut acknowledged = idle(&group);
    let mut number = 0;
    while group.nodes[0].process.ended().unwrap().is_none() {
        number += 1;
        let mut config = idle(&group);
        config["padding"] = json!(format!("{number}{}", "x".repeat(500_000)));
        let put = || async {
            let rest = &group.nodes[1].rest;
            let (status, answer) = rest
                .call(Method::PUT, "/connectors/large/config", Some(&config))
                .await;
            // A leader that dies while handling the request responds with 503.
            if status == StatusCode::SERVICE_UNAVAILABLE {
                return Err(format!("change {number}: {answer}"));
            }
            Ok((status, answer))
        };
        let (status, answer) = wait_until("an answer", TIMEOUT, put).await.unwrap();
        assert!(status.is_success(), "{number}: {status} {answer}");
        acknowledged = config;
        assert!(number < 200, "the disk is not full");
    }
    let ended = group.nodes[0].process.ended().unwrap().unwrap();
    assert_eq!(ended.code(), Some(1), "{ended}");
    let log = group.nodes[0].log();
    let message = log
        .lines()
        .find(|line| line.contains("the control plane stopped"))
        .expect("a reason");
    for part in [
        &*group.data(0).join("db").display().to_string(),
        "File too large",
        "check that the disk is healthy and has free space",
    ] {
        assert!(message.contains(part), "`{part}` is not in: {message}");
    }
    group.nodes[2].rest.create("afterwards", idle(&group)).await;
    group.nodes[2].rest.wait_running("afterwards", 1).await;

    // Restart without the file size limit.
    group.restart(0);
    group.nodes[0].wait_plugins().await;
    acknowledged["name"] = json!("large");
    let shown = group.nodes[0].rest.get("/connectors/large/config").await;
    assert!(shown == acknowledged, "the last change that was acknowledged");
    // The restarted node counts towards the majority again.
    group.wait_ready().await;
    group.nodes[1].process.kill().unwrap();
    group.nodes[2].rest.create("with-it", idle(&group)).await;
    let names = group.nodes[0].rest.get("/connectors").await;
    assert!(names.as_array().unwrap().contains(&json!("with-it")), "{names}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_restores_a_cluster_that_lost_every_data_directory() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    let (numbers, arrivals) = streaming(&group, "restored").await;
    let rest = group.nodes[0].rest.clone();
    let source_name = format!("{}-source", unique_name("restored"));
    let position = format!("/connectors/{source_name}/offsets");
    let has_position = || async { rest.get(&position).await["offsets"] != json!([]) };
    wait_until("an offset", TIMEOUT, has_position).await.unwrap();
    rest.create("idle", source(&group.file("in.txt"), "restored-idle"))
        .await;
    rest.call(Method::PUT, "/connectors/idle/stop", None).await;
    let (names, config) = (
        rest.get("/connectors").await,
        rest.get("/connectors/idle/config").await,
    );

    let backup = group.file("towpath.backup");
    let saved = kcctl(&group.nodes[2], &["cluster", "backup", &backup]);
    assert!(
        saved.status.success(),
        "{}",
        String::from_utf8_lossy(&saved.stderr)
    );
    // Lose all nodes and their data, including every change made after the backup.
    for index in 0..3 {
        group.nodes[index].process.kill().unwrap();
        std::fs::remove_dir_all(group.data(index)).unwrap();
    }
    group.restart_with(0, &[format!("--restore={backup}")]);
    group.restart(1);
    group.restart(2);
    for node in &group.nodes {
        node.wait_plugins().await;
        assert_eq!(node.rest.get("/connectors").await, names);
        assert_eq!(node.rest.get("/connectors/idle/config").await, config);
    }
    let stopped = Some(("STOPPED".to_owned(), Vec::new()));
    let state = || async { rest.states("idle").await == stopped };
    wait_until("the stopped connector to be stopped", TIMEOUT, state)
        .await
        .unwrap();
    for kind in ["source", "sink"] {
        rest.wait_running(&format!("{}-{kind}", unique_name("restored")), 1)
            .await;
    }
    arrivals.wait_for_more(SOME).await;
    arrivals.expect_at_least_once(numbers.stop().await).await;

    // The setting can stay: it rolls nothing back after a restart, or after the node has lost its data.
    rest.call(Method::DELETE, "/connectors/idle", None).await;
    let names = rest.get("/connectors").await;
    for loses_its_data in [false, true] {
        group.nodes[0].process.terminate(READY).await.unwrap();
        if loses_its_data {
            std::fs::remove_dir_all(group.data(0)).unwrap();
        }
        group.restart_with(0, &[format!("--restore={backup}")]);
        group.wait_ready().await;

        let is_ready = || async { rest.call(Method::GET, "/ready", None).await.0 == StatusCode::OK };
        wait_until("the node to be a member", TIMEOUT, is_ready)
            .await
            .unwrap();
        assert_eq!(rest.get("/connectors").await, names);
    }

    // Another backup is refused, because the data directory is in use.
    group.nodes[0].process.terminate(READY).await.unwrap();
    assert!(
        kcctl(&group.nodes[2], &["cluster", "backup", &backup])
            .status
            .success()
    );
    group.restart_with(0, &[format!("--restore={backup}")]);
    let ended = group.nodes[0].process.wait(READY).await.unwrap();
    assert_eq!(ended.code(), Some(1), "{ended}");
    let log = group.nodes[0].log();
    assert!(
        log.contains("is in use already: it holds the state of a node"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_surviving_data_directory_recovers_a_cluster_that_has_lost_its_majority() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    let (numbers, arrivals) = streaming(&group, "recovered").await;
    let survivor = (group.leading().await + 1) % 3;
    let rest = group.nodes[survivor].rest.clone();
    let offsets = format!("/connectors/{}-source/offsets", unique_name("recovered"));
    let has_offset = || async { rest.get(&offsets).await["offsets"] != json!([]) };
    wait_until("an offset", TIMEOUT, has_offset).await.unwrap();
    // With the third node gone, whatever is acknowledged is on the survivor's disk.
    group.nodes[(survivor + 1) % 3].process.kill().unwrap();
    rest.create("last", idle(&group)).await;
    let connectors = rest.get("/connectors").await;
    group.nodes[(survivor + 2) % 3].process.kill().unwrap();
    let backup = group.file("towpath.backup");
    let refused = kcctl(&group.nodes[survivor], &["cluster", "backup", &backup]);
    let advice = String::from_utf8_lossy(&refused.stderr);
    assert!(advice.contains("--export-backup"), "{advice}");

    group.nodes[survivor].process.terminate(READY).await.unwrap();
    let mut export = control_plane();
    export.arg("--data-dir").arg(group.data(survivor));
    export.args(["--export-backup", &backup]);
    let exported = export.output().unwrap();
    assert!(
        exported.status.success(),
        "{}",
        String::from_utf8_lossy(&exported.stderr)
    );
    assert!(
        !export.output().unwrap().status.success(),
        "no backup is overwritten"
    );
    for index in 0..3 {
        std::fs::remove_dir_all(group.data(index)).unwrap();
    }
    group.restart_with(0, &[format!("--restore={backup}")]);
    group.restart(1);
    group.restart(2);
    group.nodes[survivor].wait_plugins().await;
    assert_eq!(rest.get("/connectors").await, connectors);
    assert!(has_offset().await);
    arrivals.expect_at_least_once(numbers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_plane_outage_longer_than_the_lease_causes_no_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start_with(services.kafka_bootstrap(), SHORT_LEASE).await;
    let (numbers, arrivals) = streaming(&group, "outage").await;
    for node in &mut group.nodes {
        node.process.kill().unwrap();
    }
    let ended = format!("unit ended unit={}-source-0 ", unique_name("outage"));
    let has_ended = || async { group.worker_log().contains(&ended) };
    wait_until("the source task to stop with the lease", TIMEOUT, has_ended)
        .await
        .unwrap();
    for index in 0..3 {
        group.restart(index);
    }
    arrivals.wait_for_more(SOME).await;
    arrivals.expect_exactly_once(numbers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_unreachable_by_its_peers_reports_unhealthy() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    let follower = (group.leading().await + 1) % 3;
    group.nodes[follower].process.terminate(READY).await.unwrap();
    group.restart_unreachable(follower);
    // It can still forward requests to the leader.
    group.nodes[follower].wait_plugins().await;
    let rest = group.nodes[follower].rest.clone();
    let (status, answer) = rest.call(Method::GET, "/health", None).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{answer}");
    assert!(
        answer["message"].as_str().unwrap().contains("peer address"),
        "{answer}"
    );

    group.nodes[follower].process.terminate(READY).await.unwrap();
    group.restart(follower);
    group.nodes[follower].wait_plugins().await;
    let is_healthy = || async { rest.call(Method::GET, "/health", None).await.0 == StatusCode::OK };
    wait_until("the node to be healthy", TIMEOUT, is_healthy)
        .await
        .unwrap();
}
