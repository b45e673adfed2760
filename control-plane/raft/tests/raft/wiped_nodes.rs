//! Tests that a node with a lost data directory cannot rejoin under its old ID, and that no acknowledged write is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, Member, OpenError, RaftConfig, RaftStore, StoreError};
use towpath_types::NodeId;

use crate::group::Group;
use crate::support::{must_put, value, wait_until};

/// A wait several times as long as an election or a catch-up takes.
const LONG: Duration = Duration::from_secs(6);

/// Kills the node and returns a configuration with the same ID and addresses but an empty data directory.
async fn emptied(group: &mut Group, id: u64) -> (RaftConfig, TempDir) {
    let mut config = group.take(id).await;
    let dir = TempDir::new().unwrap();
    config.dir = dir.path().to_owned();
    (config, dir)
}

fn members(store: &RaftStore) -> BTreeMap<NodeId, Member> {
    let listed = store.members().into_iter();
    listed.map(|known| (known.node, known.member)).collect()
}

fn assert_told(text: &str, node: u64) {
    assert!(
        text.contains(&format!(
            "the data directory of node {node} is not the one that the group knows"
        )),
        "{text}"
    );
    assert!(text.contains("under a new number with `--join`"), "{text}");
    assert!(text.contains(&format!("`kcctl cluster remove {node}`")), "{text}");
}

#[tokio::test(start_paused = true)]
async fn acknowledged_write_survives_a_wiped_follower_and_a_leader_crash() {
    let mut group = Group::of_three(|_| {}).await;
    let first = group.leader().await;
    must_put(group.store(first), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let [wiped, behind] = group.others(first)[..] else {
        panic!("three nodes")
    };
    let behind_config = group.take(behind).await;
    must_put(group.store(first), "orders", "2").await;
    // Two nodes have the write. One of them loses its disk, and the other dies.
    let (config, _dir) = emptied(&mut group, wiped).await;
    let dead = group.take(first).await;
    group.restart(config).await;
    group.restart(behind_config).await;
    tokio::time::sleep(LONG).await;
    for id in [wiped, behind] {
        let metrics = group.store(id).metrics().borrow().clone();
        assert!(
            !metrics.is_leader(),
            "elected without what is acknowledged: {metrics:?}"
        );
    }
    // No data is lost once the dead node restarts.
    group.restart(dead).await;
    for id in [first, behind] {
        wait_until("what was acknowledged", async || {
            value(group.store(id), "orders").as_deref() == Some("2")
        })
        .await;
    }
    assert_eq!(value(group.store(wiped), "orders"), None, "it is not taken back");
    group.stop().await;
}

/// No surviving node has ever seen the wiped node's old disk ID.
#[tokio::test(start_paused = true)]
async fn wiped_node_does_not_vote_for_a_lagging_candidate() {
    let mut group = Group::of_none();
    let nodes = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let members = nodes
        .each_ref()
        .map(|(config, _)| (config.node, config.member.clone()));
    let [first, second, third] = nodes;
    group.start(first).await;
    group.start(third).await;
    group.store(1).form_group(members.into()).await.unwrap();
    group.put("orders", "1").await;
    group.everywhere("orders", "1").await;
    let behind = group.take(3).await;
    group.start(second).await;
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    let (config, _dir) = emptied(&mut group, 2).await;
    let term = group.store(1).metrics().borrow().term;
    group.kill(1).await;
    group.restart(config).await;
    group.restart(behind).await;
    tokio::time::sleep(LONG).await;
    let metrics = group.store(3).metrics().borrow().clone();
    assert!(
        !metrics.is_leader() && metrics.term == term,
        "elected without what is acknowledged: {metrics:?}"
    );
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removed_node_id_can_be_reused_by_an_empty_node() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let again = group.others(leader)[0];
    let (config, _dir) = emptied(&mut group, again).await;
    let member = config.member.clone();
    group.store(leader).remove_member(NodeId(again)).await.unwrap();
    group.restart(config).await;
    group
        .store(leader)
        .add_member(NodeId(again), member)
        .await
        .unwrap();
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    // The other nodes accept the new disk too.
    group.kill(leader).await;
    group.put("orders", "3").await;
    group.everywhere("orders", "3").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_keeps_serving_without_replicating_to_a_wiped_node() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let wiped = group.others(leader)[0];
    let (config, _dir) = emptied(&mut group, wiped).await;
    group.restart(config).await;
    for number in 0..10 {
        must_put(group.store(leader), "orders", &number.to_string()).await;
    }
    tokio::time::sleep(LONG).await;
    must_put(group.store(leader), "orders", "last").await;
    let metrics = group.store(wiped).metrics().borrow().clone();
    assert_eq!(metrics.last_log_index, None, "{metrics:?}");
    assert_told(
        &group.store(wiped).check_replication().unwrap_err().to_string(),
        wiped,
    );
    assert!(group.store(leader).metrics().borrow().is_leader());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_node_fails_at_startup_with_a_recovery_hint() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    // Wipe the node that formed the group. It must not form a second one.
    let known = members(group.store(leader));
    let (config, _dir) = emptied(&mut group, 1).await;
    group.leader().await;
    let store = RaftStore::open(config).await.unwrap();
    let refused = store.form_group(known.clone()).await.unwrap_err();
    assert!(matches!(refused, OpenError::Replaced { .. }), "{refused}");
    assert_told(&refused.to_string(), 1);
    assert!(!store.is_in_group().await.unwrap());
    store.shutdown().await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_node_can_rejoin_only_under_a_new_id() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let wiped = group.others(leader)[0];
    let (mut config, _dir) = emptied(&mut group, wiped).await;
    let member = config.member.clone();
    let unreachable = group
        .store(leader)
        .add_member(NodeId(wiped), member.clone())
        .await;
    assert!(matches!(unreachable, Err(StoreError::Membership { .. })));
    group.restart(config).await;
    let refused = group
        .store(leader)
        .add_member(NodeId(wiped), member)
        .await
        .unwrap_err();
    assert!(matches!(refused, StoreError::Membership { .. }), "{refused}");
    assert_told(&refused.to_string(), wiped);

    (config, _) = emptied(&mut group, wiped).await;
    let dir = TempDir::new().unwrap();
    config.dir = dir.path().to_owned();
    config.node = NodeId(4);
    let member = config.member.clone();
    group.restart(config).await;
    let store = group.store(leader);
    store.add_member(NodeId(4), member).await.unwrap();
    store.remove_member(NodeId(wiped)).await.unwrap();
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn initial_member_that_starts_late_joins_the_group() {
    let mut group = Group::of_none();
    let nodes = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let members = nodes
        .each_ref()
        .map(|(config, _)| (config.node, config.member.clone()));
    let [first, second, late] = nodes;
    group.start(first).await;
    group.start(second).await;
    group.store(1).form_group(members.into()).await.unwrap();
    let leader = group.leader().await;
    for number in 0..10 {
        must_put(group.store(leader), "orders", &number.to_string()).await;
    }
    must_put(group.store(leader), "orders", "1").await;
    group.start(late).await;
    group.everywhere("orders", "1").await;
    group.stop().await;
}
