//! Tests of nodes that join, replace and remove themselves, with no operator.

mod seeded;
mod supervisor;

use std::time::Duration;

use towpath_raft::{ClusterStore as _, NotReplicating};
use towpath_types::NodeId;

use self::supervisor::Supervisor;
use crate::support::{copy_of, put, value};

/// Longer than any node waits for the others to return.
const LONG: Duration = Duration::from_secs(45);

fn assert_everywhere(group: &Supervisor, name: &str, expected: &str) {
    for store in group.stores.all() {
        assert_eq!(value(&*store, name).as_deref(), Some(expected), "{store:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_in_turn_loses_its_volume_and_is_replaced() {
    let mut group = Supervisor::of(3, false).await;
    group.put("orders", "1").await;

    for id in 1..=3 {
        group.detach_volume(id).await;
        group.settle().await;
    }
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_volume_that_returns_after_a_replacement_catches_up() {
    let mut group = Supervisor::of(3, false).await;
    let old = group.detach_volume(1).await.unwrap();
    group.settle().await;
    group.put("orders", "1").await;

    group.attach_volume(1, old).await;
    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn empty_node_waits_for_a_majority_and_says_why() {
    let mut group = Supervisor::of(3, false).await;
    group.put("orders", "1").await;
    group.kill(2).await;
    group.kill(3).await;
    group.detach_volume(1).await;

    group.start(1).await;
    group.wait(Duration::from_secs(5)).await;
    let reason = group
        .stores
        .get(1)
        .unwrap()
        .check_replication()
        .unwrap_err()
        .to_string();
    assert!(
        reason.contains("node 2 does not answer at node-2:7084"),
        "{reason}"
    );

    group.start(2).await;
    group.wait(Duration::from_secs(15)).await;
    assert!(group.stores.leader().is_none());

    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_an_operator_has_removed_stays_out() {
    let mut group = Supervisor::of(3, false).await;
    group.kill(3).await;
    let leader = group.stores.leader().unwrap();
    leader.remove_member(NodeId(3)).await.unwrap();

    group.start(3).await;
    group.wait(Duration::from_secs(15)).await;
    assert_eq!(leader.members().len(), 2);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn group_follows_the_list_up_and_down_and_always_has_a_majority() {
    let mut group = Supervisor::of(1, true).await;

    for size in [3, 5, 3, 1, 5, 1, 3] {
        group.scale(size).await;
        // The lists change only after the nodes were started or told to stop.
        group.wait(Duration::from_secs(3)).await;
        group.put("orders", &size.to_string()).await;

        (1..=size).for_each(|id| group.refresh_list(id));
        group.settle().await;
        assert_everywhere(&group, "orders", &size.to_string());
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn group_shrinks_to_a_node_that_restarts_at_the_same_time() {
    let mut group = Supervisor::of(3, true).await;
    group.put("orders", "1").await;

    group.scale(1).await;
    group.terminate(1);
    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stopping_node_keeps_running_while_another_is_down() {
    let mut group = Supervisor::of(3, true).await;
    group.kill(1).await;
    group.put("orders", "1").await;

    group.terminate(3);
    group.wait(LONG).await;
    assert_eq!(group.running(), [2, 3]);
    group
        .stores
        .leader()
        .unwrap()
        .propose(put("orders", "2"))
        .await
        .unwrap()
        .unwrap();

    group.start(1).await;
    group.wait(Duration::from_secs(5)).await;
    assert_eq!(group.running(), [1, 2]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn of_the_nodes_that_stop_together_only_the_spare_ones_leave() {
    for (size, majority) in [(3, 2), (5, 3)] {
        let mut group = Supervisor::of(size, true).await;
        (2..=size).for_each(|id| group.terminate(id));
        group.wait(Duration::from_secs(5)).await;
        assert_eq!(group.running().len(), majority);

        group.terminate(1);
        group.wait(LONG).await;
        assert_eq!(group.running(), [0; 0], "nobody is left to wait for");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_nodes_wait_for_a_restarted_node_whose_address_they_lack() {
    let mut group = Supervisor::of(3, true).await;
    group.kill(3).await;
    group.terminate(1);
    group.terminate(2);

    group.start(3).await;
    group.hide(3);
    group.wait(LONG).await;
    assert_eq!(group.running(), [1, 2, 3]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn volume_that_is_restored_from_a_snapshot_is_replaced() {
    let mut group = Supervisor::of(3, false).await;
    let current = group.detach_volume(3).await.unwrap();
    let snapshot = copy_of(current.path());
    group.attach_volume(3, current).await;
    group.put("orders", "1").await;
    group.settle().await;

    group.attach_volume(3, snapshot).await;
    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn empty_node_that_is_listed_alone_forms_no_second_group() {
    let mut group = Supervisor::of(3, true).await;
    group.put("orders", "1").await;

    group.detach_volume(1).await;
    group.scale(1).await;
    group.wait(Duration::from_secs(10)).await;
    assert!(group.stores.get(1).unwrap().is_empty());

    group.scale(3).await;
    group.refresh_list(1);
    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn group_that_shrank_without_its_majority_says_so_and_recovers() {
    let mut group = Supervisor::of(3, true).await;
    group.put("orders", "1").await;

    group.scale(1).await;
    group.kill(2).await;
    group.kill(3).await;
    group.refresh_list(1);
    group.wait(Duration::from_secs(5)).await;
    let reason = group.stores.get(1).unwrap().check_replication();
    assert_eq!(reason, Err(NotReplicating::ShrankEarly { node: 2 }));

    group.scale(3).await;
    group.refresh_list(1);
    group.settle().await;
    assert_everywhere(&group, "orders", "1");
    group.stop().await;
}
