//! Test helpers for building changes and waiting for a condition.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Member, RaftConfig, RaftStore, Reads as _};
use towpath_state::{Change, Expect};
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, NodeId, TargetState};
use tracing_subscriber::EnvFilter;

/// How long to wait for a condition.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

const POLL: Duration = Duration::from_millis(10);

/// Captures the nodes' logs, so that a failing test shows them. Call it before starting the first node. `RUST_LOG`
/// overrides the levels.
pub(crate) fn show_logs() {
    let filter =
        EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,towpath_raft=debug"));
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_test_writer();
    // Another test in this process may have installed the subscriber already.
    drop(logs.try_init());
}

pub(crate) fn config(dir: &Path) -> RaftConfig {
    RaftConfig::new(NodeId(1), Member::default(), dir)
}

pub(crate) async fn open(dir: &Path) -> RaftStore {
    open_with(config(dir)).await
}

pub(crate) async fn open_with(config: RaftConfig) -> RaftStore {
    wait_for_unlock(&config.dir);
    RaftStore::open_single(config).await.unwrap()
}

/// Blocks until sled's threads have released a closed database. The store waits for that too, but on a paused clock
/// its timeout expires at once.
pub(crate) fn wait_for_unlock(dir: &Path) {
    if let Ok(file) = std::fs::File::open(dir.join("db")) {
        let (sender, unlocked) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(file.lock().and_then(|()| file.unlock())));
        unlocked.recv_timeout(DEADLINE).unwrap().unwrap();
    }
}

pub(crate) fn put(name: &str, value: &str) -> Change {
    let config: ConnectorConfig = [("connector.class", "FileSource"), ("value", value)]
        .into_iter()
        .collect();
    Change::PutConnector {
        name: ConnectorName::new(name).unwrap(),
        config: config.into(),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    }
}

pub(crate) async fn must_put(store: &dyn ClusterStore, name: &str, value: &str) {
    store.propose(put(name, value)).await.unwrap().unwrap();
}

pub(crate) fn value(store: &dyn ClusterStore, name: &str) -> Option<String> {
    store.read_local(|state| state.connector(name)?.config.get("value").map(str::to_owned))
}

pub(crate) async fn wait_until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !is_so().await {
        assert!(start.elapsed() < DEADLINE, "{what}: not within {DEADLINE:?}");
        tokio::time::sleep(POLL).await;
    }
}

/// Reads a number from the environment.
pub(crate) fn setting(name: &str, default: u64) -> u64 {
    std::env::var_os(name).map_or(default, |text| text.to_str().unwrap().parse().expect(name))
}

/// Copies the data directory of a stopped node.
pub(crate) fn copy_of(dir: &Path) -> TempDir {
    wait_for_unlock(dir);
    let copy = TempDir::new().unwrap();
    let mut command = Command::new("cp");
    command.arg("-R").arg(dir.join(".")).arg(copy.path());
    assert!(command.status().unwrap().success());
    copy
}
