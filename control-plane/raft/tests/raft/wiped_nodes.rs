//! Tests that a node with a lost data directory counts again only after a leader has replaced it, and that no acknowledged write is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, Member, OpenError, RaftConfig, RaftStore};
use towpath_types::NodeId;

use crate::group::Group;
use crate::network::Network;
use crate::support::{must_put, value, wait_for_unlock, wait_until};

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

/// The start of the log names nodes 2 and 3 as voters, and they are a majority of that group.
#[tokio::test(start_paused = true)]
async fn nodes_that_are_catching_up_do_not_elect_each_other() {
    let mut group = Group::on(Network::with_delay_per_byte(Duration::from_nanos(500)));
    let nodes = [group.prepare(1), group.prepare(2), group.prepare(3)];
    let all = BTreeMap::from(
        nodes
            .each_ref()
            .map(|(config, _)| (config.node, config.member.clone())),
    );
    for node in nodes {
        group.start(node).await;
    }
    group.store(1).form_group(&all, None).await.unwrap();
    assert_eq!(group.leader().await, 1);
    for number in 0..12 {
        must_put(group.store(1), "large", &number.to_string().repeat(100_000)).await;
    }

    let mut dirs = Vec::new();
    for id in [2, 3] {
        group.store(1).remove_member(NodeId(id)).await.unwrap();
        let (config, dir) = emptied(&mut group, id).await;
        dirs.push(dir);
        group.restart(config).await;
    }
    must_put(group.store(1), "orders", "1").await;

    let add = |id| group.store(1).add_member(NodeId(id), all[&NodeId(id)].clone());
    let has_the_start = |id| group.store(id).members().len() == 3;
    tokio::select! {
        added = futures::future::join(add(2), add(3)) => panic!("the link is too fast: {added:?}"),
        () = wait_until("the start of the log", async || has_the_start(2) && has_the_start(3)) => {}
    }
    group.kill(1).await;

    tokio::time::sleep(LONG).await;
    for id in [2, 3] {
        let voters = group
            .store(id)
            .members()
            .into_iter()
            .filter(|member| member.has_vote);
        assert_eq!(voters.count(), 3, "node {id} has only the start of the log");
        assert_eq!(
            group.store(id).metrics().borrow().term,
            1,
            "there was an election"
        );
    }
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
    let reason = group.store(wiped).check_replication().unwrap_err().to_string();
    assert!(reason.contains("is not the one that the group knows"), "{reason}");
    assert!(group.store(leader).metrics().borrow().is_leader());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_nodes_form_no_second_group_while_another_node_has_state_or_is_down() {
    let mut group = Group::of_three(|_| {}).await;
    group.put("orders", "1").await;
    group.everywhere("orders", "1").await;
    let known = members(group.store(3));
    let (first, _first_dir) = emptied(&mut group, 1).await;
    let (second, _second_dir) = emptied(&mut group, 2).await;
    group.restart(first).await;
    group.restart(second).await;

    let with_state = group.store(1).form_group(&known, None).await;
    group.kill(3).await;
    let while_down = group.store(1).form_group(&known, None).await;

    for refused in [with_state, while_down] {
        assert!(matches!(refused, Err(OpenError::NotAllEmpty)), "{refused:?}");
    }
    assert!(group.store(1).is_empty());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_missed_a_replacement_follows_the_replaced_node() {
    let mut group = Group::with_size(5, |_| {}).await;
    assert_eq!(group.leader().await, 1);
    group.put("orders", "1").await;
    group.everywhere("orders", "1").await;
    let lagging = group.take(2).await;

    let (config, _dir) = emptied(&mut group, 5).await;
    let member = config.member.clone();
    group.restart(config).await;
    group.store(1).add_member(NodeId(5), member).await.unwrap();
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;

    // The successor is the follower with the highest ID.
    group.store(1).hand_over().await;
    group.kill(1).await;
    assert_eq!(group.leader().await, 5);

    group.restart(lagging).await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn data_directory_of_another_node_is_refused() {
    let mut group = Group::of_three(|_| {}).await;
    group.put("orders", "1").await;
    group.everywhere("orders", "1").await;
    let mut config = group.take(3).await;
    wait_for_unlock(&config.dir);

    config.node = NodeId(4);
    let refused = RaftStore::open(config).await.unwrap_err().to_string();
    assert!(
        refused.starts_with("the data directory belongs to node 3, but `--node-id` is 4"),
        "{refused}"
    );
    group.stop().await;
}
