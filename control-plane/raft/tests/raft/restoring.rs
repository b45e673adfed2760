//! Tests of starting a group from a saved state.

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, OpenError, RaftStore, Reads as _, recover_state};
use towpath_state::ClusterState;
use towpath_types::NodeId;

use crate::group::Group;
use crate::support::{config, must_put, open, put, value, wait_for_unlock, wait_until};

/// A wait long enough for several elections and heartbeats.
const SETTLED: Duration = Duration::from_secs(5);

fn saved() -> ClusterState {
    let mut state = ClusterState::new();
    for number in 0..3 {
        state.apply(&put(&format!("c{number}"), "1")).unwrap();
    }
    state
}

#[tokio::test(start_paused = true)]
async fn restored_node_keeps_the_state_and_accepts_writes_across_restarts() {
    let dir = TempDir::new().unwrap();
    let config = config(dir.path());
    let members = BTreeMap::from([(NodeId(1), config.member.clone())]);
    RaftStore::restore(&config, &members, saved()).await.unwrap();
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
async fn restore_requires_an_empty_data_directory() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    must_put(&store, "orders", "1").await;
    store.shutdown().await;
    drop(store);
    wait_for_unlock(dir.path());
    let config = config(dir.path());
    let members = BTreeMap::from([(NodeId(1), config.member.clone())]);
    let refused = RaftStore::restore(&config, &members, saved()).await.unwrap_err();
    assert!(matches!(refused, OpenError::NotEmpty { .. }), "{refused}");
    let text = refused.to_string();
    assert!(
        text.contains(&*dir.path().to_string_lossy()) && text.contains("empty one"),
        "{text}"
    );
    let store = open(dir.path()).await;
    let names = store.read(|state| state.list().map(ToString::to_string).collect::<Vec<_>>());
    assert_eq!(names.await.unwrap(), ["orders"], "nothing was touched");
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn restore_is_rejected_on_a_non_member() {
    let dir = TempDir::new().unwrap();
    let config = config(dir.path());
    let others = BTreeMap::from([(NodeId(2), config.member.clone())]);
    let refused = RaftStore::restore(&config, &others, saved()).await.unwrap_err();
    assert!(matches!(refused, OpenError::NotAMember { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn restore_is_allowed_only_on_the_first_member() {
    let dir = TempDir::new().unwrap();
    let mut config = config(dir.path());
    config.node = NodeId(2);
    let members = [1, 2, 3].map(|node| (NodeId(node), config.member.clone()));
    let refused = RaftStore::restore(&config, &BTreeMap::from(members), saved()).await;
    let refused = refused.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "node 2 cannot restore the backup, because node 1 is the first initial member and would form a separate group: \
         start only node 1 with `--restore`, and the others with empty data directories"
    );
    // The failed restore wrote nothing, so the directory is still usable as an empty one.
    config.node = NodeId(1);
    let alone = BTreeMap::from([(NodeId(1), config.member.clone())]);
    RaftStore::restore(&config, &alone, saved()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restored_state_replicates_to_the_other_members() {
    let mut group = Group::of_none();
    let [first, second, third] = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let members = [&first, &second, &third].map(|(config, _)| (config.node, config.member.clone()));
    RaftStore::restore(&first.0, &members.into(), saved())
        .await
        .unwrap();
    group.start(second).await;
    group.start(third).await;
    group.start(first).await;
    group.everywhere("c2", "1").await;
    group.put("new", "1").await;
    group.everywhere("new", "1").await;
    for id in 1..=3 {
        assert_eq!(group.store(id).read_local(|state| state.list().len()), 4);
    }
    group.stop().await;
}

/// Simulates members that were started with different member lists.
#[tokio::test(start_paused = true)]
async fn separately_bootstrapped_groups_do_not_merge() {
    let mut group = Group::of_none();
    let [first, second, third] = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let all = [&first, &second, &third].map(|(config, _)| (config.node, config.member.clone()));
    let without_first = BTreeMap::from([all[1].clone(), all[2].clone()]);
    RaftStore::restore(&second.0, &without_first, saved())
        .await
        .unwrap();
    for node in [first, second, third] {
        group.start(node).await;
    }
    // Either group may win the third node.
    group.store(1).form_group(all.into()).await.unwrap();
    let led_by = async |id: u64| group.store(id).metrics().borrow().is_leader();
    wait_until("a leader", async || led_by(1).await || led_by(2).await).await;
    let leader = if led_by(1).await { 1 } else { 2 };
    must_put(group.store(leader), "new", "1").await;
    tokio::time::sleep(SETTLED).await;
    let has = |id: u64, name: &str| value(group.store(id), name).is_some();
    assert!(!(led_by(1).await && led_by(2).await), "both lead");
    assert_eq!(
        (has(1, "c0"), has(2, "c0")),
        (false, true),
        "neither has become the other"
    );
    assert_eq!((has(1, "new"), has(2, "new")), (leader == 1, leader == 2));
    assert_eq!((has(3, "c0"), has(3, "new")), (leader == 2, true));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_state_is_recovered_from_the_snapshot_and_the_log_after_it() {
    let dir = TempDir::new().unwrap();
    let config = config(dir.path());
    let members = BTreeMap::from([(NodeId(1), config.member.clone())]);
    RaftStore::restore(&config, &members, saved()).await.unwrap();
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
