//! Tests of leader election.

use std::time::Duration;

use towpath_raft::{ClusterStore as _, NotReplicating};

use crate::group::Group;
use crate::support::{must_put, wait_until};

/// A wait of several election timeouts.
const LONG: Duration = Duration::from_secs(6);

#[tokio::test(start_paused = true)]
async fn partitioned_follower_does_not_trigger_an_election() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    let term = group.store(leader).metrics().borrow().term;
    let deaf = group.others(leader)[0];
    group.deafen(deaf).await;
    tokio::time::sleep(LONG).await;
    for id in [leader, deaf] {
        assert_eq!(group.store(id).metrics().borrow().term, term, "node {id}");
    }
    assert!(group.store(leader).metrics().borrow().is_leader());
    must_put(group.store(leader), "orders", "2").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_with_the_longer_log_wins_the_election() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    let [behind, ahead] = group.others(leader)[..] else {
        panic!("three nodes")
    };
    must_put(group.store(leader), "orders", "1").await;
    group.everywhere("orders", "1").await;
    group.deafen(behind).await;
    for number in 0..20 {
        must_put(group.store(leader), "orders", &number.to_string()).await;
    }
    group.kill(leader).await;
    group.hear_again(behind);
    wait_until("the node that has everything to lead", async || {
        group.store(ahead).metrics().borrow().is_leader()
    })
    .await;
    must_put(group.store(ahead), "orders", "last").await;
    group.everywhere("orders", "last").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn follower_of_a_leader_without_a_majority_is_not_ready() {
    let mut group = Group::with_size(5, |_| {}).await;
    let leader = group.leader().await;
    let others = group.others(leader);
    let check = |group: &Group| group.store(others[0]).check_replication();
    wait_until("a ready follower", async || check(&group).is_ok()).await;

    for id in &others[1..] {
        group.kill(*id).await;
    }
    wait_until("the reason", async || {
        check(&group) == Err(NotReplicating::NoMajority)
    })
    .await;
    group.stop().await;
}
