//! Tests of nodes that return at another IP address, as rescheduled pods do.

use std::time::Duration;

use tokio::time::sleep;
use towpath_raft::{ClusterStore as _, NotReplicating};

use crate::group::Group;
use crate::support::{must_put, wait_until};

async fn assert_counts_toward_the_majority(mut group: Group, leader: u64, moved: u64, other: u64) {
    wait_until("the moved node to be ready", async || {
        group.store(moved).check_replication().is_ok()
    })
    .await;

    group.kill(other).await;
    must_put(group.store(leader), "orders", "2").await;
    group.everywhere("orders", "2").await;
    group.stop().await;
}

async fn leader_and_followers() -> (Group, [u64; 3]) {
    let group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    let followers = group.others(leader);
    (group, [leader, followers[0], followers[1]])
}

#[tokio::test(start_paused = true)]
async fn node_gets_the_log_although_its_old_connections_are_silent() {
    let (mut group, [leader, moved, other]) = leader_and_followers().await;

    group.network.move_away(&format!("node-{moved}:7084"));
    sleep(Duration::from_millis(10)).await;
    let config = group.take(moved).await;
    group.restart(config).await;

    assert_eq!(
        group.store(moved).check_replication(),
        Err(NotReplicating::NoLeader)
    );
    assert_counts_toward_the_majority(group, leader, moved, other).await;
}

#[tokio::test(start_paused = true)]
async fn node_gets_the_log_although_another_node_took_its_old_address() {
    let (mut group, [leader, moved, other]) = leader_and_followers().await;

    let config = group.take(moved).await;
    group
        .network
        .misdirect(&config.member.peer_address, &format!("node-{other}:7084"));
    sleep(Duration::from_secs(3)).await;
    group.restart(config).await;

    assert_counts_toward_the_majority(group, leader, moved, other).await;
}
