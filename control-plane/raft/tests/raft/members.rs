//! Tests of adding and removing nodes.

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, Member, NotReplicating, RaftStore, StoreError};
use towpath_types::NodeId;

use crate::group::Group;
use crate::support::{config, must_put, open, wait_until};

/// Starts a node that is not in a group yet.
async fn newcomer(group: &mut Group, id: u64) -> Member {
    let (config, listener) = group.prepare(id);
    let member = config.member.clone();
    group.start((config, listener)).await;
    member
}

fn voters(store: &RaftStore) -> Vec<u64> {
    let members = store.members().into_iter().filter(|member| member.has_vote);
    members.map(|member| member.node.get()).collect()
}

#[tokio::test(start_paused = true)]
async fn replacement_for_a_dead_node_counts_towards_the_quorum() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    let [dead, other] = group.others(leader)[..] else {
        panic!("three nodes")
    };
    group.kill(dead).await;
    let member = newcomer(&mut group, 4).await;

    let store = group.store(leader);
    store.add_member(NodeId(4), member.clone()).await.unwrap();
    store.add_member(NodeId(4), member).await.unwrap();
    store.remove_member(NodeId(dead)).await.unwrap();
    store.remove_member(NodeId(dead)).await.unwrap();
    let mut expected = vec![leader, other, 4];
    expected.sort_unstable();
    assert_eq!(voters(store), expected);

    // Two of the three current voters remain, including the new one.
    group.kill(other).await;
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_member_that_does_not_catch_up_is_not_promoted_to_voter() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    let (config, listener) = group.prepare(4);
    let member = config.member.clone();

    let silent = group
        .store(leader)
        .add_member(NodeId(4), member.clone())
        .await
        .unwrap_err();
    assert!(
        silent
            .to_string()
            .contains("node 4 does not answer at node-4:7084"),
        "{silent}"
    );
    assert_eq!(group.store(leader).members().len(), 3);

    group.start((config, listener)).await;
    group.fail_rpcs(4, &["/AppendEntries"]);
    let store = group.store(leader);
    let behind = store.add_member(NodeId(4), member).await.unwrap_err();
    assert!(
        behind.to_string().contains("has not caught up within 60 s"),
        "{behind}"
    );
    assert_eq!(voters(store), [1, 2, 3]);
    store.remove_member(NodeId(4)).await.unwrap();
    assert_eq!(store.members().len(), 3);
    group.stop().await;
}

fn silent(store: &RaftStore) -> Vec<u64> {
    let members = store.members().into_iter().filter(|member| member.is_silent);
    members.map(|member| member.node.get()).collect()
}

#[tokio::test(start_paused = true)]
async fn unreachable_node_is_reported_silent_until_it_responds() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    let away = group.others(leader)[0];
    group.deafen(away).await;
    wait_until("the node is silent", async || {
        silent(group.store(leader)) == [away]
    })
    .await;
    group.hear_again(away);
    wait_until("the node is back", async || {
        silent(group.store(leader)).is_empty()
    })
    .await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn single_node_group_grows_to_three_and_survives_losing_the_first_node() {
    let mut group = Group::of_one().await;
    must_put(group.store(1), "orders", "1").await;
    for id in [2, 3] {
        let member = newcomer(&mut group, id).await;
        group.store(1).add_member(NodeId(id), member).await.unwrap();
    }
    group.everywhere("orders", "1").await;
    group.kill(1).await;
    group.put("orders", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_membership_change_is_rejected_with_the_reason() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    let last = store.remove_member(NodeId(1)).await.unwrap_err();
    assert_eq!(
        last.to_string(),
        "the members of the control plane were not changed: node 1 is the last voter: add another node first"
    );
    let elsewhere = Member {
        peer_address: "elsewhere:7084".to_owned(),
        api_address: "elsewhere:7083".to_owned(),
    };
    assert_ne!(elsewhere, config(dir.path()).member);
    let moved = store.add_member(NodeId(1), elsewhere).await.unwrap_err();
    assert!(
        matches!(&moved, StoreError::Membership { reason } if reason.contains("node 1 is a member already")),
        "{moved}"
    );
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn five_node_group_survives_two_failures_and_shrinks_to_three() {
    let mut group = Group::with_size(5, |_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    // Kill two nodes, including the leader.
    let [follower, a, b, c] = group.others(leader)[..] else {
        panic!("five nodes")
    };
    group.kill(leader).await;
    group.kill(follower).await;
    group.put("orders", "2").await;

    let second = group.leader().await;
    for dead in [leader, follower] {
        group.store(second).remove_member(NodeId(dead)).await.unwrap();
    }
    assert_eq!(voters(group.store(second)), [a, b, c]);
    // Two nodes are a majority of three, whereas they were not a majority of five.
    let last = group.others(second)[0];
    group.kill(last).await;
    group.put("orders", "3").await;
    group.everywhere("orders", "3").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_removal_is_rejected_if_it_would_lose_the_quorum() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    let [dead, alive] = group.others(leader)[..] else {
        panic!("three nodes")
    };
    group.kill(dead).await;
    let store = group.store(leader);
    for needed in [alive, leader] {
        let refused = store.remove_member(NodeId(needed)).await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            format!(
                "the members of the control plane were not changed: removing node {needed} would leave 2 voters \
                 without a majority, because node {dead} does not answer: restart or remove the unreachable nodes \
                 first"
            )
        );
    }
    assert_eq!(voters(store), [1, 2, 3]);
    must_put(store, "orders", "2").await;
    store.remove_member(NodeId(dead)).await.unwrap();
    must_put(store, "orders", "3").await;
    // When both remaining nodes are up, either can be removed.
    store.remove_member(NodeId(alive)).await.unwrap();
    must_put(store, "orders", "4").await;
    assert_eq!(voters(store), [leader]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn live_follower_can_be_removed() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let gone = group.others(leader)[0];
    group.store(leader).remove_member(NodeId(gone)).await.unwrap();
    group.kill(gone).await;
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    assert_eq!(voters(group.store(leader)).len(), 2);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_is_elected_after_the_leader_removes_itself() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    group.store(leader).remove_member(NodeId(leader)).await.unwrap();
    wait_until("it leads no more", async || {
        !group.store(leader).metrics().borrow().is_leader()
    })
    .await;
    group.kill(leader).await;
    group.put("orders", "2").await;
    group.everywhere("orders", "2").await;
    let second = group.leader().await;
    assert_eq!(voters(group.store(second)), group.others(leader));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_is_not_ready_while_a_former_member_has_its_address() {
    let mut group = Group::of_three(|_| {}).await;
    assert_eq!(group.leader().await, 1);
    let mut config = group.take(3).await;
    let dir = TempDir::new().unwrap();
    config.dir = dir.path().to_owned();
    config.node = NodeId(4);
    let member = config.member.clone();
    group.restart(config).await;

    group.store(1).add_member(NodeId(4), member).await.unwrap();
    let check = || group.store(4).check_replication();
    wait_until("the reason", async || {
        check() == Err(NotReplicating::Predecessor { node: 3 })
    })
    .await;

    group.store(1).remove_member(NodeId(3)).await.unwrap();
    wait_until("a ready node", async || check().is_ok()).await;
    group.stop().await;
}
