//! Tests of leadership transfer before shutdown.

use std::time::Duration;

use towpath_raft::{ClusterStore as _, RaftConfig, StoreError};

use crate::group::Group;
use crate::support::{must_put, put, wait_until};

/// A timeout longer than any test, so that a new leader cannot result from an election timeout or an expired lease.
const NEVER: Duration = Duration::from_secs(600);

fn without_timeouts(config: &mut RaftConfig) {
    config.timing.election_timeout = NEVER;
}

async fn hands_over(nodes: u64) {
    let mut group = Group::with_size(nodes, without_timeouts).await;
    let first = group.leader().await;
    for number in 0..20 {
        must_put(group.store(first), &format!("c{number}"), "1").await;
    }
    let term = group.store(first).metrics().borrow().term;

    group.store(first).hand_over().await;
    let second = group.leader().await;
    assert_ne!(second, first);
    assert_eq!(
        group.store(second).metrics().borrow().term,
        term + 1,
        "one election"
    );
    must_put(group.store(second), "c0", "2").await;
    let refused = group.store(first).propose(put("c0", "3")).await.unwrap_err();
    let StoreError::NotLeader {
        leader: Some(leader), ..
    } = &refused
    else {
        panic!("{refused}")
    };
    assert_eq!(leader.node.get(), second);

    group.kill(first).await;
    must_put(group.store(second), "c0", "4").await;
    group.everywhere("c0", "4").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn handover_among_three_nodes_needs_no_election_timeout() {
    hands_over(3).await;
}

#[tokio::test(start_paused = true)]
async fn handover_among_five_nodes_needs_no_election_timeout() {
    hands_over(5).await;
}

#[tokio::test(start_paused = true)]
async fn handover_succeeds_with_one_dead_follower() {
    let mut group = Group::with_size(3, without_timeouts).await;
    let first = group.leader().await;
    must_put(group.store(first), "orders", "1").await;
    let dead = group.others(first)[0];
    group.kill(dead).await;
    must_put(group.store(first), "orders", "2").await;
    group.store(first).hand_over().await;
    let second = group.leader().await;
    assert_ne!(second, first);
    must_put(group.store(second), "orders", "3").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn handover_commits_earlier_proposals_and_rejects_later_ones() {
    let group = Group::with_size(3, without_timeouts).await;
    let first = group.leader().await;
    let store = group.store(first);
    let mut decided = Vec::new();
    let mut refused = Vec::new();
    let write = async {
        for number in 0.. {
            let name = format!("c{number}");
            match store.propose(put(&name, "1")).await {
                Ok(_) => decided.push(name),
                Err(StoreError::NotLeader { .. }) => {
                    refused.push(name);
                    return;
                }
                Err(other) => panic!("{other}"),
            }
        }
    };
    let hand_over = async {
        wait_until("some changes", async || {
            store.metrics().borrow().applied_index > Some(20)
        })
        .await;
        store.hand_over().await;
    };
    tokio::join!(write, hand_over);
    let second = group.leader().await;
    group.put("last", "1").await;
    let known = towpath_raft::Reads::read(group.store(second), |state| {
        let is_there = |name: &String| state.connector(name).is_some();
        (decided.iter().all(is_there), refused.iter().any(is_there))
    });
    assert_eq!(known.await.unwrap(), (true, false));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn single_node_remains_leader_after_a_handover_request() {
    let group = Group::of_one().await;
    group.store(1).hand_over().await;
    must_put(group.store(1), "orders", "1").await;
    group.stop().await;
}
