//! Tests of a single-node group.

use std::sync::Arc;

use tempfile::TempDir;
use tokio::task::JoinSet;
use towpath_raft::{ClusterStore, Member, MemoryStore, RaftConfig, Reads as _, Role, StoreError};
use towpath_state::{Applied, ApplyError, Detail};
use towpath_types::{ConnectorName, NodeId, Revision};

use crate::support::{config, must_put, open, open_with, put, value, wait_until};

#[tokio::test(start_paused = true)]
async fn proposal_is_applied_and_returns_its_outcome() {
    let dir = TempDir::new().unwrap();
    let stores: [Arc<dyn ClusterStore>; 2] =
        [Arc::new(open(dir.path()).await), Arc::new(MemoryStore::default())];
    for store in stores {
        let mut revision = store.subscribe();
        let applied = store.propose(put("orders", "1")).await.unwrap();
        assert_eq!(
            applied,
            Ok(Applied {
                revision: Revision(1),
                detail: Detail::Created
            })
        );
        assert_eq!(*revision.borrow_and_update(), Revision(1));
        let name = ConnectorName::new("unknown").unwrap();
        let delete = towpath_state::Change::delete(name.clone());
        let refused = store.propose(delete).await.unwrap();
        assert_eq!(refused, Err(ApplyError::ConnectorNotFound { connector: name }));
        assert!(!revision.has_changed().unwrap(), "a refusal changes nothing");
        let count = store.read(|state| state.list().len()).await.unwrap();
        assert_eq!(count, 1);
        store.shutdown().await;
        assert!(matches!(
            store.propose(put("late", "1")).await,
            Err(StoreError::Stopped { .. })
        ));
        assert!(matches!(
            store.ensure_linearizable().await,
            Err(StoreError::Stopped { .. })
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_node_keeps_its_state_and_regains_leadership() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    for number in 0..20 {
        must_put(&store, &format!("c{number}"), "1").await;
    }
    let before = store.read(Clone::clone).await.unwrap();
    store.shutdown().await;
    drop(store);
    let store = open(dir.path()).await;
    assert!(store.read(|state| *state == before).await.unwrap());
    must_put(&store, "c20", "1").await;
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn state_survives_a_snapshot_log_purge_and_restart() {
    let dir = TempDir::new().unwrap();
    let mut config = config(dir.path());
    config.log.snapshot_every = 50;
    config.log.keep = 5;
    let store = open_with(config.clone()).await;
    let metrics = store.metrics();
    let mut number = 0;
    wait_until("a second snapshot and a purge", async || {
        must_put(&store, &format!("c{}", number % 7), &number.to_string()).await;
        number += 1;
        let metrics = metrics.borrow();
        metrics.snapshot_index >= Some(100) && metrics.purged_index >= Some(90)
    })
    .await;
    let (before, last) = (
        store.read(Clone::clone).await.unwrap(),
        metrics.borrow().last_log_index,
    );
    assert!(
        metrics.borrow().snapshot_index < last,
        "some entries are in the log only"
    );
    store.shutdown().await;
    drop(store);
    let store = open_with(config).await;
    assert!(store.read(|state| *state == before).await.unwrap());
    let metrics = store.metrics().borrow().clone();
    assert!(
        metrics.purged_index >= Some(90) && metrics.last_log_index >= last,
        "{metrics:?}"
    );
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_proposals_are_batched_into_log_entries() {
    const PROPOSALS: u64 = 500;
    let dir = TempDir::new().unwrap();
    let store = Arc::new(open(dir.path()).await);
    let mut writers = JoinSet::new();
    for number in 0..PROPOSALS {
        let store = store.clone();
        writers.spawn(async move { store.propose(put(&format!("c{number}"), "1")).await });
    }
    while let Some(written) = writers.join_next().await {
        let applied = written.unwrap().unwrap().unwrap();
        assert_eq!(applied.detail, Detail::Created);
    }
    assert_eq!(store.read(|state| state.list().len()).await.unwrap(), 500);
    let entries = store.metrics().borrow().last_log_index.unwrap();
    assert!(
        entries < PROPOSALS / 2,
        "{entries} entries for {PROPOSALS} proposals"
    );
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn sequential_proposals_get_consecutive_revisions() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    for number in 1..=200 {
        let (name, content) = (format!("c{number}"), number.to_string());
        let applied = store.propose(put(&name, &content)).await.unwrap().unwrap();
        assert_eq!(applied.revision, Revision(number));
        assert_eq!(applied.detail, Detail::Created);
        assert_eq!(value(&store, &name), Some(content), "visible once acknowledged");
    }
    assert_eq!(store.read(|state| state.list().len()).await.unwrap(), 200);
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn large_commands_survive_a_restart_without_sled_blob_files() {
    let dir = TempDir::new().unwrap();
    let mut config = config(dir.path());
    config.log.snapshot_every = 8;
    config.log.keep = 2;
    let store = open_with(config.clone()).await;
    let megabyte = "ü".repeat(512 * 1024);
    for number in 0..12 {
        must_put(
            &store,
            &format!("c{}", number % 3),
            &format!("{number}{megabyte}"),
        )
        .await;
    }
    let metrics = store.metrics();
    wait_until("a snapshot", async || metrics.borrow().snapshot_index.is_some()).await;
    store.shutdown().await;
    drop(store);
    // sled syncs its log, but not the separate blob files in which it stores large pages.
    let blobs = std::fs::read_dir(dir.path().join("blobs")).unwrap().count();
    assert_eq!(blobs, 0);
    let store = open_with(config).await;
    store.ensure_linearizable().await.unwrap();
    assert_eq!(value(&store, "c2"), Some(format!("11{megabyte}")));
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn sole_member_records_new_addresses_unless_they_are_wildcards() {
    let dir = TempDir::new().unwrap();
    let member = |host: &str| Member {
        peer_address: format!("{host}:7084"),
        api_address: format!("{host}:7083"),
    };
    for (host, recorded) in [
        ("127.0.0.1", "127.0.0.1"),
        ("node-1", "node-1"),
        ("0.0.0.0", "node-1"),
    ] {
        let store = open_with(RaftConfig::new(NodeId(1), member(host), dir.path())).await;
        store.ensure_linearizable().await.unwrap();
        assert_eq!(store.members()[0].member, member(recorded), "{host}");
        store.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn data_directory_in_use_cannot_be_opened_by_a_second_node() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    let error = towpath_raft::RaftStore::open_single(config(dir.path()))
        .await
        .unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains("no other process may use it"), "{cause}");
    store.shutdown().await;
}

#[tokio::test]
async fn memory_store_with_an_injected_error_acts_as_a_follower() {
    let store = MemoryStore::default();
    let metrics = store.metrics();
    assert!(metrics.borrow().is_leader());
    let elsewhere = StoreError::NotLeader {
        node: NodeId(1),
        leader: None,
    };
    store.set_injected_error(Some(elsewhere.clone()));
    assert_eq!(metrics.borrow().role, Role::Follower);
    assert_eq!(store.propose(put("orders", "1")).await, Err(elsewhere));
    store.set_injected_error(None);
    must_put(&store, "orders", "1").await;
}
