//! Tests of replication when a message takes longer than the heartbeat interval.

use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::{ClusterStore as _, Member};
use towpath_types::NodeId;

use crate::group::Group;
use crate::network::Network;
use crate::support::must_put;

/// Fits in one log entry, which takes at least 800 ms on the slow link.
const VALUE_BYTES: usize = 200_000;
const DELAY_PER_BYTE: Duration = Duration::from_micros(4);
const HEARTBEAT: Duration = Duration::from_millis(300);

async fn start_node(group: &mut Group, id: u64) -> (NodeId, Member) {
    let (mut config, listener) = group.prepare(id);
    config.timing.heartbeat = HEARTBEAT;
    // Longer than an entry takes, because heartbeats queue behind it.
    config.timing.election_timeout = Duration::from_secs(2);
    let member = config.member.clone();
    group.start((config, listener)).await;
    (NodeId(id), member)
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_takes_several_heartbeats_to_send_is_committed() {
    let mut group = Group::on(Network::with_delay_per_byte(DELAY_PER_BYTE));
    let first = start_node(&mut group, 1).await;
    let second = start_node(&mut group, 2).await;
    group
        .store(1)
        .form_group(&[first, second].into(), None)
        .await
        .unwrap();
    let store = group.store(group.leader().await);
    let text = "x".repeat(VALUE_BYTES);
    let began = Instant::now();
    must_put(store, "large", &text).await;
    assert!(began.elapsed() > 2 * HEARTBEAT, "the link is slow");
    must_put(store, "next", "1").await;
    group.everywhere("large", &text).await;
    group.everywhere("next", "1").await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_catches_up_over_a_slow_link() {
    let mut group = Group::on(Network::with_delay_per_byte(DELAY_PER_BYTE));
    let first = start_node(&mut group, 1).await;
    group.store(1).form_group(&[first].into(), None).await.unwrap();
    let text = "x".repeat(VALUE_BYTES);
    // The leader first sends the end of its log, which the empty node rejects, and then the start. Both are slow.
    group.put("first", &text).await;
    for _ in 0..20 {
        group.put("small", "1").await;
    }
    group.put("last", &text).await;
    let (node, member) = start_node(&mut group, 2).await;
    group.store(1).add_member(node, member).await.unwrap();
    group.everywhere("first", &text).await;
    group.everywhere("last", &text).await;
    group.stop().await;
}
