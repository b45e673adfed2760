//! Tests of reads under the leader's lease.

use std::time::Duration;

use futures::FutureExt as _;
use serde_json::json;
use tonic::Code;
use towpath_raft::{ClusterStore as _, DEFAULT_ELECTION_TIMEOUT, RaftStore};
use towpath_wire::v1::PeerRequest;
use towpath_wire::v1::raft_peers_client::RaftPeersClient;

use crate::group::Group;
use crate::support::{must_put, put, value, wait_until};

/// Whether the node answers a read without waiting for anything.
fn reads_at_once(store: &RaftStore) -> bool {
    store.ensure_linearizable().now_or_never() == Some(Ok(()))
}

async fn leader_with_lease(group: &Group) -> u64 {
    let leader = group.leader().await;
    must_put(group.store(leader), "orders", "1").await;
    wait_until("the lease", async || reads_at_once(group.store(leader))).await;
    leader
}

/// Moves the paused clock, which does not advance automatically while a blocking call runs.
async fn advance(duration: Duration) {
    for _ in 0..duration.as_millis() {
        tokio::time::advance(Duration::from_millis(1)).await;
    }
}

/// Runs `test` on a group whose disks all hang while the leader writes a change. Disk access needs a blocking thread, so
/// occupying the only one blocks it.
fn with_hanging_disks(nodes: u64, test: impl AsyncFnOnce(&RaftStore)) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).max_blocking_threads(1);

    runtime.build().unwrap().block_on(async {
        let group = Group::with_size(nodes, |_| {}).await;
        let store = group.store(leader_with_lease(&group).await);
        let (unblock, blocked) = std::sync::mpsc::channel::<()>();
        let blocking = tokio::task::spawn_blocking(move || blocked.recv());

        tokio::select! {
            written = store.propose(put("orders", "2")) => panic!("the write was not blocked: {written:?}"),
            () = test(store) => {}
        }

        unblock.send(()).unwrap();
        blocking.await.unwrap().unwrap();
        group.stop().await;
    });
}

#[test]
fn reads_are_answered_while_a_sync_is_blocked() {
    for nodes in [1, 3] {
        with_hanging_disks(nodes, async |store| {
            for step in 0..20 {
                advance(DEFAULT_ELECTION_TIMEOUT / 10).await;
                assert!(reads_at_once(store), "{nodes} nodes, step {step}");
                assert!(store.leads_now(), "{nodes} nodes, step {step}");
                assert_eq!(value(store, "orders").as_deref(), Some("1"));
            }
        });
    }
}

#[test]
fn leader_whose_disk_hangs_lets_its_lease_expire() {
    with_hanging_disks(3, async |store| {
        advance(6 * DEFAULT_ELECTION_TIMEOUT).await;
        assert!(!reads_at_once(store));
        assert!(!store.leads_now());
    });
}

#[tokio::test(start_paused = true)]
async fn cut_off_leader_stops_reading_before_a_successor_is_elected() {
    let group = Group::of_three(|_| {}).await;
    let old = leader_with_lease(&group).await;
    let term = group.store(old).metrics().borrow().term;

    group.cut_off(old);
    assert!(reads_at_once(group.store(old)));
    wait_until("an election", async || {
        let has_voted = |id: &u64| group.store(*id).metrics().borrow().term > term;
        group.others(old).iter().any(has_voted)
    })
    .await;

    assert!(!reads_at_once(group.store(old)));
    assert!(group.store(old).ensure_linearizable().await.is_err());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_has_handed_over_answers_no_read() {
    let group = Group::of_three(|_| {}).await;
    let old = leader_with_lease(&group).await;

    group.store(old).hand_over().await;

    assert!(group.store(old).ensure_linearizable().await.is_err());
    assert_ne!(leader_with_lease(&group).await, old);
    group.stop().await;
}

fn request(sender: u64, target: u64, body: &serde_json::Value) -> PeerRequest {
    PeerRequest {
        format_version: 1,
        sender,
        target,
        body: body.to_string().into_bytes(),
        ..PeerRequest::default()
    }
}

/// Asks `voter` to vote for `candidate`, whose term and log are ahead of the group's. Returns whether it is bound.
async fn is_bound(group: &Group, voter: u64, candidate: u64) -> bool {
    let leader_id = json!({ "term": 99, "node_id": candidate });
    let body = json!({
        "vote": { "leader_id": leader_id, "committed": false },
        "last_log_id": { "leader_id": leader_id, "index": 99 },
    });

    let mut client = RaftPeersClient::new(group.connect(voter).await);
    let refusal = client.vote(request(candidate, voter, &body)).await.err();
    refusal
        .is_some_and(|status| status.code() == Code::FailedPrecondition && status.message().contains("lease"))
}

#[tokio::test(start_paused = true)]
async fn leader_and_restarted_follower_refuse_to_vote_during_the_lease() {
    let mut group = Group::of_three(|_| {}).await;
    let leader = leader_with_lease(&group).await;
    let [follower, candidate] = group.others(leader)[..] else {
        panic!("three nodes")
    };
    group.everywhere("orders", "1").await;
    assert!(is_bound(&group, leader, candidate).await);

    // Without the leader, the follower has only its disk to tell that it made a promise.
    let config = group.take(follower).await;
    group.kill(candidate).await;
    group.kill(leader).await;
    group.restart(config).await;
    assert!(is_bound(&group, follower, candidate).await);

    tokio::time::sleep(DEFAULT_ELECTION_TIMEOUT).await;
    assert!(!is_bound(&group, follower, candidate).await);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn handover_from_another_node_than_the_leader_releases_nobody() {
    let group = Group::of_three(|_| {}).await;
    let leader = leader_with_lease(&group).await;
    let [follower, other] = group.others(leader)[..] else {
        panic!("three nodes")
    };
    group.everywhere("orders", "1").await;
    tokio::time::sleep(DEFAULT_ELECTION_TIMEOUT).await;

    let body = json!({ "vote": { "leader_id": { "term": 50, "node_id": other }, "committed": false } });
    let mut client = RaftPeersClient::new(group.connect(follower).await);
    client.hand_over(request(other, follower, &body)).await.unwrap();

    assert!(is_bound(&group, follower, other).await);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_asks_a_majority_for_each_read_if_followers_make_no_promises() {
    let group = Group::with_failing_rpcs(3, |_| {}, |_| &["/Canvass"]).await;
    let store = group.store(group.leader().await);
    must_put(store, "orders", "1").await;
    tokio::time::sleep(DEFAULT_ELECTION_TIMEOUT).await;

    assert!(!reads_at_once(store));
    assert_eq!(store.ensure_linearizable().await, Ok(()));
    assert!(store.leads_now());
    group.stop().await;
}
