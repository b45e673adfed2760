//! Tests that acknowledged writes survive a SIGKILL and a full disk.

#[cfg(target_os = "linux")]
mod seeded;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, Reads as _};
use towpath_state::ClusterState;

use crate::support::{must_put, open};

/// The path of this crate's `writer` example, which writes until it is killed. `cargo test` builds it along with this
/// test.
fn writer() -> PathBuf {
    let this = std::env::current_exe().unwrap();
    let profile = this.ancestors().find(|folder| folder.join("build").is_dir());
    let path = profile.unwrap().join("examples/writer");
    assert!(
        path.exists(),
        "{} is missing: run `cargo build -p towpath-raft --examples`",
        path.display()
    );
    path
}

fn lost(state: &ClusterState, acknowledged: &[u64]) -> Vec<u64> {
    let is_lost = |number: &u64| state.connector(&format!("connector-{number}")).is_none();
    acknowledged.iter().copied().filter(is_lost).collect()
}

/// Starts a node, which must have every acknowledged connector and accept a change.
async fn check(dir: &Path, acknowledged: &[u64]) {
    let store = open(dir).await;
    let lost = store.read(|state| lost(state, acknowledged)).await.unwrap();
    assert!(lost.is_empty(), "acknowledged, but lost: {lost:?}");
    must_put(&store, "after-the-fault", "1").await;
    store.shutdown().await;
}

/// Runs the writer until it ends. Returns the acknowledged numbers, the exit status and the reason that it printed.
fn run(command: &mut Command) -> (Vec<u64>, ExitStatus, String) {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (numbers, reason) = text.split_once("stopped: ").unwrap_or((&text, ""));
    let numbers = numbers.lines().map(|line| line.parse().expect(line)).collect();
    (numbers, output.status, reason.to_owned())
}

#[tokio::test(start_paused = true)]
async fn full_disk_stops_the_node_without_losing_acknowledged_writes() {
    let dir = TempDir::new().unwrap();
    // A file size limit (in 512-byte blocks) simulates a full disk: writes fail in the same way.
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"trap "" XFSZ; ulimit -f 16000; exec "$0" "$@""#])
        .arg(writer());
    let (numbers, status, reason) = run(command.arg(dir.path()).arg("0"));
    assert_eq!(status.code(), Some(3), "{reason}");
    assert!(reason.starts_with("node 1 has stopped: "), "{reason}");
    assert!(reason.contains("File too large"), "{reason}");
    assert!(!numbers.is_empty());
    check(dir.path(), &numbers).await;
}
