//! Tests of starting a group from a saved state.

use std::path::Path;

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, OpenError, RaftStore, Reads as _, recover_state};
use towpath_state::ClusterState;
use towpath_types::NodeId;

use crate::group::Group;
use crate::support::{config, must_put, open, put, value, wait_for_unlock};

fn saved() -> ClusterState {
    let mut state = ClusterState::new();
    for number in 0..3 {
        state.apply(&put(&format!("c{number}"), "1")).unwrap();
    }
    state
}

/// Restores the saved state into a single-node group, and stops the node.
async fn restore(dir: &Path) {
    let store = RaftStore::open(config(dir)).await.unwrap();
    store
        .start_alone(config(dir).member, Some(saved()))
        .await
        .unwrap();
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn restored_node_keeps_the_state_and_accepts_writes_across_restarts() {
    let dir = TempDir::new().unwrap();
    restore(dir.path()).await;
    for restart in 0..3 {
        let store = open(dir.path()).await;
        let state = store.read(Clone::clone).await.unwrap();
        assert_eq!(state.list().len(), 3 + restart);
        assert_eq!(state.revision().get(), 3 + u64::try_from(restart).unwrap());
        must_put(&store, &format!("new-{restart}"), "1").await;
        store.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn restored_state_replicates_to_the_other_members() {
    let mut group = Group::of_none();
    let nodes = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let members = nodes
        .each_ref()
        .map(|(config, _)| (config.node, config.member.clone()));
    for node in nodes {
        group.start(node).await;
    }

    group
        .store(1)
        .form_group(&members.into(), Some(saved()))
        .await
        .unwrap();
    group.everywhere("c2", "1").await;
    group.put("new", "1").await;
    group.everywhere("new", "1").await;
    for id in 1..=3 {
        assert_eq!(group.store(id).read_local(|state| state.list().len()), 4);
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_of_another_group_is_not_added() {
    let mut group = Group::of_none();
    let nodes = [group.prepare(1), group.prepare(2)];
    let [first, second] = nodes
        .each_ref()
        .map(|(config, _)| (config.node, config.member.clone()));
    for node in nodes {
        group.start(node).await;
    }
    group.store(1).start_alone(first.1, None).await.unwrap();
    group
        .store(2)
        .start_alone(second.1.clone(), Some(saved()))
        .await
        .unwrap();

    let refused = group.store(1).add_member(NodeId(2), second.1).await.unwrap_err();
    assert!(
        refused.to_string().contains("data directory of another cluster"),
        "{refused}"
    );
    assert_eq!(group.store(1).members().len(), 1);
    assert_eq!(value(group.store(2), "c0").as_deref(), Some("1"));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_state_is_recovered_from_the_snapshot_and_the_log_after_it() {
    let dir = TempDir::new().unwrap();
    restore(dir.path()).await;
    let store = open(dir.path()).await;
    // Write more than a single log read returns.
    for number in 0..8 {
        must_put(&store, &format!("large-{number}"), &"x".repeat(100_000)).await;
    }
    let expected = store.read(Clone::clone).await.unwrap();
    let in_use = recover_state(dir.path()).await.unwrap_err();
    assert!(matches!(in_use, OpenError::Disk(_)), "{in_use}");
    store.shutdown().await;
    drop(store);
    wait_for_unlock(dir.path());

    assert!(recover_state(dir.path()).await.unwrap() == expected);
    let store = open(dir.path()).await;
    assert!(
        store.read(Clone::clone).await.unwrap() == expected,
        "the directory still opens"
    );
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn recovery_fails_if_the_data_directory_has_no_state() {
    let dir = TempDir::new().unwrap();
    let mistyped = dir.path().join("mistyped");
    let refused = recover_state(&mistyped).await.unwrap_err();
    assert!(matches!(refused, OpenError::NoState { .. }), "{refused}");
    assert!(!mistyped.exists());

    let never_joined = RaftStore::open(config(dir.path())).await.unwrap();
    never_joined.shutdown().await;
    drop(never_joined);
    wait_for_unlock(dir.path());
    let refused = recover_state(dir.path()).await.unwrap_err();
    assert!(matches!(refused, OpenError::NoState { .. }), "{refused}");
}
