//! Tests of very large changes.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, MAX_CHANGE_BYTES, Reads as _, StoreError};
use towpath_state::{Change, HeldUnit, Registration, Replaces, Reporter};
use towpath_types::{ConnectorConfig, ConnectorName, Epoch, UnitId};

use crate::group::Group;
use crate::support::{config, must_put, open, open_with, put, value, wait_until};

const MEGABYTE: usize = 1024 * 1024;

/// The latency limit for a small write. Sending one part of a large change takes about 20 ms, and all 12 MB 750 ms.
const SLOWEST: Duration = Duration::from_millis(100);

fn long(bytes: usize) -> String {
    // A quote takes two bytes in JSON, and four once that JSON is embedded in a part.
    "\"ab\nä".repeat(bytes / 8)
}

/// Registers a worker that runs the instance of `connector`, which allows it to submit task configurations.
async fn run_instance(store: &dyn ClusterStore, connector: &str) -> (Reporter, Epoch) {
    must_put(store, connector, "1").await;
    let unit = UnitId::Connector(ConnectorName::new(connector).unwrap());
    let epoch = store.read_local(|state| state.unit(&unit).unwrap().epoch);
    let from = Reporter {
        worker: "w1".into(),
        session: "s1".into(),
    };
    let registration = Registration {
        worker: from.worker.clone(),
        session: from.session.clone(),
        resumes: None,
        process: None,
        replaces: Replaces::default(),
        address: "w1:8083".to_owned(),
        version: "0.1.0".to_owned(),
        labels: [].into(),
        plugins: Vec::new(),
        held: vec![HeldUnit { unit, epoch }],
    };
    let registered = store.propose(Change::RegisterWorker(registration)).await;
    registered.unwrap().unwrap();
    (from, epoch)
}

fn task_configs(count: usize, bytes: usize) -> Vec<Arc<ConnectorConfig>> {
    let config = |number: usize| {
        let tables = format!("{number} {}", "t".repeat(bytes));
        Arc::new([("tables", tables)].into_iter().collect())
    };
    (0..count).map(config).collect()
}

#[tokio::test(start_paused = true)]
async fn large_task_config_command_does_not_stall_the_group() {
    let group = Group::of_three(|_| {}).await;
    let leader = group.leader().await;
    let store = group.store(leader);
    let (from, epoch) = run_instance(store, "large").await;
    let term = store.metrics().borrow().term;
    let configs = task_configs(3_000, 4_096);
    let connector = ConnectorName::new("large").unwrap();
    let change = Change::PutTaskConfigs {
        from,
        connector,
        epoch,
        configs: configs.clone(),
    };
    assert!(serde_json::to_vec(&change).unwrap().len() > 12_000_000);
    let written = async {
        store.propose(change).await.unwrap().unwrap();
    };
    let (mut slowest, mut count) = (Duration::ZERO, 0);
    let neighbours = async {
        loop {
            let began = Instant::now();
            must_put(store, &format!("small-{}", count % 10), "1").await;
            slowest = slowest.max(began.elapsed());
            count += 1;
        }
    };
    tokio::select! { () = written => {}, () = neighbours => {} }
    assert!(count > 10, "{count} others were written meanwhile");
    assert!(slowest < SLOWEST, "{slowest:?}");
    assert_eq!(store.metrics().borrow().term, term, "the leader kept its lead");
    for other in group.others(leader) {
        wait_until("replication", async || {
            let tasks =
                |state: &towpath_state::ClusterState| state.connector("large").map(|found| found.tasks.len());
            group.store(other).read_local(tasks) == Some(3_000)
        })
        .await;
    }
    let last = store.read_local(|state| state.connector("large").unwrap().tasks[2_999].config.clone());
    assert_eq!(last, configs[2_999]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn command_is_accepted_up_to_the_size_limit_and_rejected_above_it() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    let text = "x".repeat(MAX_CHANGE_BYTES - 300);
    must_put(&store, "orders", &text).await;
    assert!(value(&store, "orders") == Some(text));
    let refused = store.propose(put("orders", &"x".repeat(MAX_CHANGE_BYTES))).await;
    let refused = refused.unwrap_err();
    assert!(
        matches!(
            refused,
            StoreError::TooLarge {
                limit: MAX_CHANGE_BYTES,
                ..
            }
        ),
        "{refused}"
    );
    assert!(refused.to_string().contains("at most 33554432"), "{refused}");
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn large_command_is_discarded_when_its_proposal_is_cancelled() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    let mut metrics = store.metrics();
    let before = metrics.borrow().applied_index;
    let given_up = store.propose(put("given-up", &long(8 * MEGABYTE)));
    // Polling would not work: the clock stands still while a single node writes.
    let begun = metrics.wait_for(|now| now.applied_index > before.map(|index| index + 3));
    tokio::select! {
        _ = given_up => panic!("it was written before it could be given up"),
        begun = begun => drop(begun.unwrap()),
    }
    let text = long(MEGABYTE);
    must_put(&store, "next", &text).await;
    assert_eq!(value(&store, "given-up"), None);
    assert!(value(&store, "next") == Some(text));
    store.shutdown().await;
}

fn on_disk(dir: &std::path::Path) -> usize {
    let files = std::fs::read_dir(dir).unwrap();
    let lengths = files.map(|file| usize::try_from(file.unwrap().metadata().unwrap().len()).unwrap());
    lengths.sum()
}

#[tokio::test(start_paused = true)]
async fn the_log_is_limited_in_bytes_and_not_only_in_entries() {
    let dir = TempDir::new().unwrap();
    let mut config = config(dir.path());
    config.log.snapshot_every_bytes = 4 * MEGABYTE as u64;
    config.log.keep_bytes = MEGABYTE as u64;
    let store = open_with(config.clone()).await;
    for number in 0..600 {
        // 60 MB in total, but far fewer than the 5,000 entries that would trigger a snapshot by count.
        must_put(&store, &format!("c{}", number % 5), &long(100_000)).await;
    }
    let metrics = store.metrics().borrow().clone();
    assert!(metrics.snapshot_index > Some(500), "{metrics:?}");
    assert!(metrics.purged_index > Some(480), "{metrics:?}");
    let bytes = on_disk(dir.path());
    assert!(bytes < 30 * MEGABYTE, "{bytes}");
    let before = store.read_local(Clone::clone);
    store.shutdown().await;
    drop(store);
    let store = open_with(config).await;
    assert!(store.read(|state| *state == before).await.unwrap());
    store.shutdown().await;
}
