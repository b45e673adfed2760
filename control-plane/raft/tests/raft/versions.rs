//! Tests of compatibility with nodes of other versions.

use std::path::Path;

use flate2::read::GzDecoder;
use tempfile::TempDir;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};
use towpath_raft::{ClusterStore as _, RaftConfig, Reads as _};
use towpath_state::{Change, ClusterState, Origin, RunOutcome};
use towpath_types::{Protocol, TargetState};
use towpath_wire::v1::raft_peers_client::RaftPeersClient;
use towpath_wire::v1::raft_peers_server::{RaftPeers, RaftPeersServer};
use towpath_wire::v1::{PeerAnswer, PeerRequest};

use crate::group::Group;
use crate::support::{config, must_put, open, open_with, put, wait_until};

/// A version 1 data directory with a snapshot and later log entries. This crate's `writer` example wrote it until it
/// was killed.
const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/data-v1");
/// The number of connectors that had been acknowledged when the writer was killed.
const ACKNOWLEDGED: usize = 311;
/// The data directory of a node of release 688b69c2, which was killed together with its worker. Each connector has a
/// yearly schedule.
const DATA_WITH_RUNS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/data-688b69c2");

fn unpacked(golden: &str) -> TempDir {
    let (golden, dir) = (Path::new(golden), TempDir::new().unwrap());
    for name in ["conf", "durable"] {
        std::fs::copy(golden.join(name), dir.path().join(name)).unwrap();
    }
    std::fs::create_dir(dir.path().join("blobs")).unwrap();
    let packed = std::fs::File::open(golden.join("db.gz")).unwrap();
    let mut db = std::fs::File::create(dir.path().join("db")).unwrap();
    std::io::copy(&mut GzDecoder::new(packed), &mut db).unwrap();
    dir
}

#[tokio::test(start_paused = true)]
async fn version_1_data_directory_is_readable_and_writable() {
    let dir = unpacked(DATA);
    let store = open(dir.path()).await;
    assert!(
        store.metrics().borrow().snapshot_index.is_some(),
        "there is a snapshot in it"
    );
    let count = store.read(|state| state.list().len()).await.unwrap();
    assert!(count >= ACKNOWLEDGED, "{count}");
    must_put(&store, "of-this-version", "1").await;
    store.shutdown().await;
    drop(store);
    let store = open(dir.path()).await;
    assert_eq!(store.read(|state| state.list().len()).await, Ok(count + 1));
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn released_data_directory_keeps_its_runs_and_user_states() {
    use TargetState::{Paused, Running, Stopped};

    let dir = unpacked(DATA_WITH_RUNS);
    let store = open(dir.path()).await;
    must_put(&store, "of-this-version", "1").await;
    let state = store.read(ClusterState::clone).await.unwrap();
    for (name, target, user_state, outcomes) in [
        (
            "between-runs",
            Stopped,
            Stopped,
            vec![Some(RunOutcome::Succeeded)],
        ),
        ("cancelled", Stopped, Stopped, vec![Some(RunOutcome::Cancelled)]),
        ("in-progress", Running, Stopped, vec![None]),
        ("suspended", Paused, Paused, vec![]),
    ] {
        let connector = state.connector(name).unwrap();
        let runs = &connector.runs().unwrap().recent;
        let stored: Vec<_> = runs
            .iter()
            .map(|run| run.result.as_ref().map(|result| result.outcome))
            .collect();
        assert_eq!(
            (connector.target, connector.user_state(), stored),
            (target, user_state, outcomes),
            "{name}"
        );
    }
    assert_eq!(state.offsets("between-runs").count(), 1);
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn newer_message_format_is_rejected_with_an_upgrade_hint() {
    let group = Group::of_one().await;
    let mut newer = RaftPeersClient::new(group.connect(1).await);
    let message = PeerRequest {
        format_version: 2,
        target: 1,
        body: b"whatever it is".to_vec(),
        ..PeerRequest::default()
    };
    for refused in [
        newer.append_entries(message.clone()).await.unwrap_err(),
        newer.vote(message.clone()).await.unwrap_err(),
        newer.install_snapshot(message.clone()).await.unwrap_err(),
        newer.hand_over(message.clone()).await.unwrap_err(),
    ] {
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(
            refused.message(),
            "messages of format 2 are not supported, only format 1: the control plane's nodes run incompatible \
             versions; upgrade the older nodes one minor version at a time"
        );
    }
    must_put(group.store(1), "orders", "1").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_records_events() {
    let group = Group::of_three(|_| {}).await;
    let leader = group.store(group.leader().await);
    let origin = Origin {
        at_ms: 1_795_377_109_392,
        by: None,
    };
    leader
        .propose_from(put("orders", "1"), origin)
        .await
        .unwrap()
        .unwrap();

    group.everywhere("orders", "1").await;
    for node in 1..=3 {
        assert_eq!(group.store(node).read_local(|state| state.events().len()), 1);
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_has_a_protocol_only_while_it_responds() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    let known = |group: &Group| {
        let members = group.store(leader).members().into_iter();
        let current = members.filter(|member| member.protocol == Some(Protocol::CURRENT));
        current.count()
    };
    wait_until("every member's protocol", async || known(&group) == 3).await;

    group.kill(group.others(leader)[0]).await;
    wait_until("the next poll", async || known(&group) == 2).await;
    group.stop().await;
}

/// Answers polls as a node of release 0.1.7 does, and nothing else.
struct PreviousRelease;

type Answer = Result<Response<PeerAnswer>, Status>;

#[tonic::async_trait]
impl RaftPeers for PreviousRelease {
    async fn canvass(&self, _: Request<PeerRequest>) -> Answer {
        Ok(Response::new(PeerAnswer {
            format_version: 1,
            body: br#"{"Ok":{"granted":false,"reads_parts":true,"keeps_losses":true}}"#.to_vec(),
            disk: "old".to_owned(),
        }))
    }

    async fn append_entries(&self, _: Request<PeerRequest>) -> Answer {
        Err(Status::unavailable(""))
    }

    async fn vote(&self, _: Request<PeerRequest>) -> Answer {
        Err(Status::unavailable(""))
    }

    async fn install_snapshot(&self, _: Request<PeerRequest>) -> Answer {
        Err(Status::unavailable(""))
    }

    async fn hand_over(&self, _: Request<PeerRequest>) -> Answer {
        Err(Status::unavailable(""))
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_the_previous_release_cannot_join_after_the_protocol_has_risen() {
    let mut group = Group::of_one().await;
    let (old, listener) = group.prepare(2);
    let serving = Server::builder()
        .add_service(RaftPeersServer::new(PreviousRelease))
        .serve_with_incoming(listener);
    let store = group.store(1);
    let to = Protocol::CURRENT;
    store
        .propose(Change::RaiseProtocol { to })
        .await
        .unwrap()
        .unwrap();

    let refusal = tokio::select! {
        added = store.add_member(old.node, old.member) => added.unwrap_err().to_string(),
        served = serving => panic!("{served:?}"),
    };
    let expected = "node 2 has protocol 1, but the cluster requires protocol 2: upgrade the node";
    assert!(refusal.contains(expected), "{refusal}");
    assert_eq!(store.members().len(), 1);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn protocol_survives_a_restart_from_the_log_and_from_a_snapshot() {
    let dir = TempDir::new().unwrap();
    let mut config = config(dir.path());
    config.log.snapshot_every = 20;
    config.log.keep = 2;
    let mut store = open_with(config.clone()).await;
    must_put(&store, "before", "1").await;
    let to = Protocol::CURRENT;
    store
        .propose(Change::RaiseProtocol { to })
        .await
        .unwrap()
        .unwrap();

    for (writes, has_snapshot) in [(1, false), (60, true)] {
        for number in 0..writes {
            must_put(&store, "after", &number.to_string()).await;
        }
        let before = store.read_local(Clone::clone);
        store.shutdown().await;
        drop(store);

        store = open_with(config.clone()).await;
        assert_eq!(store.read(ClusterState::protocol).await, Ok(to));
        assert!(store.read_local(|state| *state == before));
        assert_eq!(store.metrics().borrow().snapshot_index.is_some(), has_snapshot);
    }
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn leader_can_stop_when_the_handover_fails() {
    let failing = |id: u64| -> &'static [&'static str] { if id == 1 { &[] } else { &["/HandOver"] } };
    let mut group = Group::with_failing_rpcs(3, |_: &mut RaftConfig| {}, failing).await;
    let first = group.leader().await;
    assert_eq!(first, 1, "the one that formed the group");
    must_put(group.store(first), "orders", "1").await;
    group.everywhere("orders", "1").await;
    group.store(first).hand_over().await;
    group.kill(first).await;
    // The others elect a leader after their election timeout.
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}
