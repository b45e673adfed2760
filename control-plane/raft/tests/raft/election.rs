//! Tests of leader election.

use std::time::Duration;

use towpath_raft::{ClusterStore as _, NotReplicating};

use crate::group::Group;
use crate::support::{must_put, put, wait_until};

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

#[tokio::test(start_paused = true)]
async fn former_leader_writes_again_after_a_snapshot_replaced_its_pending_entry() {
    let mut group = Group::of_three(|config| {
        config.log.snapshot_every = 5;
        config.log.keep = 0;
    })
    .await;
    assert_eq!(group.leader().await, 1);
    group.put("orders", "0").await;

    group.cut_off(1);
    group.store(1).propose(put("orders", "lost")).await.unwrap_err();
    let second = *[2, 3]
        .iter()
        .find(|id| group.store(**id).metrics().borrow().is_leader())
        .unwrap();
    for number in 1..=20 {
        must_put(group.store(second), "orders", &number.to_string()).await;
    }
    group.network.move_away("node-1:7084");
    group.everywhere("orders", "20").await;

    // Only node 1 has the last entry, so it wins the next election.
    let lagging = group.take(5 - second).await;
    must_put(group.store(second), "orders", "21").await;
    group.kill(second).await;
    group.restart(lagging).await;
    assert_eq!(group.leader().await, 1);
    must_put(group.store(1), "orders", "22").await;
    group.stop().await;
}
