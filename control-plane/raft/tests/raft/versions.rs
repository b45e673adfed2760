//! Tests of compatibility with nodes of other versions.

use std::path::Path;

use flate2::read::GzDecoder;
use tempfile::TempDir;
use tonic::Code;
use towpath_raft::{ClusterStore as _, RaftConfig, RaftStore, Reads as _};
use towpath_state::{ClusterState, Origin, RunOutcome};
use towpath_types::TargetState;
use towpath_wire::v1::PeerRequest;
use towpath_wire::v1::raft_peers_client::RaftPeersClient;

use crate::group::Group;
use crate::support::{must_put, open, put, wait_until};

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

/// Proposes one command and returns the number of the last event.
async fn events_after(store: &RaftStore, value: &str) -> u64 {
    let origin = Origin {
        at_ms: 1_795_377_109_392,
        ..Origin::default()
    };
    store
        .propose_from(put("orders", value), origin)
        .await
        .unwrap()
        .unwrap();
    store.read_local(ClusterState::last_event)
}

#[tokio::test(start_paused = true)]
async fn events_are_recorded_only_if_all_nodes_support_them() {
    let group = Group::of_three(|_| {}).await;
    let leader = group.store(group.leader().await);
    assert_eq!(events_after(leader, "1").await, 1);
    assert!(leader.keeps_runs() && leader.keeps_verifications() && leader.keeps_losses());
    group.everywhere("orders", "1").await;
    for node in 1..=3 {
        assert_eq!(group.store(node).read_local(|state| state.events().len()), 1);
    }
    group.stop().await;

    // Node 3 simulates an older version that does not support events.
    let older = |id: u64| -> &'static [&'static str] { if id == 3 { &["/Canvass"] } else { &[] } };
    let group = Group::of_mixed(3, |_: &mut RaftConfig| {}, older).await;
    let leader = group.store(group.leader().await);
    let mut kept = events_after(leader, "0").await;
    wait_until("the leader to notice it", async || {
        let before = std::mem::replace(&mut kept, events_after(leader, "x").await);
        before == kept && !leader.keeps_runs() && !leader.keeps_verifications() && !leader.keeps_losses()
    })
    .await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_can_stop_when_peers_do_not_support_handover() {
    let older = |id: u64| -> &'static [&'static str] { if id == 1 { &[] } else { &["/HandOver"] } };
    let mut group = Group::of_mixed(3, |_: &mut RaftConfig| {}, older).await;
    let first = group.leader().await;
    assert_eq!(first, 1, "the one that formed the group");
    must_put(group.store(first), "orders", "1").await;
    group.everywhere("orders", "1").await;
    group.store(first).hand_over().await;
    group.kill(first).await;
    // The others elect a leader after their election timeout, as they did before leadership transfer existed.
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}
