//! Tests that a node with a damaged log reports it and refuses to start, wherever the damage is.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tempfile::TempDir;
use towpath_raft::{ClusterStore as _, RaftStore, Reads as _};

use crate::support::{config, must_put, open, wait_for_unlock};

const CONNECTORS: usize = 120;

/// Number of offsets to damage, spread evenly over the file.
const PLACES: u64 = 24;

async fn written() -> TempDir {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path()).await;
    for number in 0..CONNECTORS {
        must_put(&store, &format!("c{number}"), &"x".repeat(3_000)).await;
    }
    store.shutdown().await;
    wait_for_unlock(dir.path());
    dir
}

fn copied(from: &Path) -> TempDir {
    let copy = TempDir::new().unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
        }
    }
    std::fs::create_dir_all(copy.path().join("blobs")).unwrap();
    copy
}

fn file(dir: &Path) -> File {
    OpenOptions::new()
        .read(true)
        .write(true)
        .open(dir.join("db"))
        .unwrap()
}

/// Starts a node. Returns its connector count, or the reason why it did not start.
async fn started(dir: &Path) -> Result<usize, String> {
    let store = RaftStore::open_single(config(dir)).await.map_err(|error| {
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        cause.unwrap_or_else(|| error.to_string())
    })?;
    let count = store
        .read(|state| state.list().len())
        .await
        .map_err(|error| error.to_string());
    store.shutdown().await;
    count
}

#[tokio::test(start_paused = true)]
async fn node_with_a_corrupt_log_never_starts_without_acknowledged_writes() {
    let original = written().await;
    let length = file(original.path()).metadata().unwrap().len();
    let mut refused = 0;
    for place in 0..PLACES {
        let copy = copied(original.path());
        let at = length * place / PLACES + 100;
        let mut bytes = [0; 16];
        file(copy.path()).read_exact_at(&mut bytes, at).unwrap();
        file(copy.path())
            .write_all_at(&bytes.map(|byte| !byte), at)
            .unwrap();
        match started(copy.path()).await {
            // Parts of the file are unused, so damage there is harmless.
            Ok(count) => assert_eq!(count, CONNECTORS, "damaged at {at} of {length}, and not noticed"),
            Err(reason) => {
                assert!(reason.contains("is damaged"), "damaged at {at}: {reason}");
                assert!(reason.contains(&*copy.path().to_string_lossy()), "{reason}");
                assert!(reason.contains("with an empty data directory"), "{reason}");
                refused += 1;
            }
        }
    }
    assert!(refused > PLACES / 2, "{refused} of {PLACES} refused");
}

#[tokio::test(start_paused = true)]
async fn node_with_a_truncated_log_fails_to_start() {
    let dir = written().await;
    let length = file(dir.path()).metadata().unwrap().len();
    file(dir.path()).set_len(length / 2).unwrap();
    let reason = started(dir.path()).await.unwrap_err();
    assert!(reason.contains("is damaged (it ended with entry"), "{reason}");
    let file = dir.path().join("db");
    assert!(
        reason.starts_with(&format!("the log in {} is damaged", file.display())),
        "{reason}"
    );
    assert!(reason.contains("with an empty data directory"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn node_starts_from_an_intact_copy_of_its_data_directory() {
    let dir = written().await;
    assert_eq!(started(copied(dir.path()).path()).await, Ok(CONNECTORS));
}
