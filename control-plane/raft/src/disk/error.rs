//! Disk errors, with recovery advice.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tokio::task::JoinError;

const ADVICE: &str = "check that the disk is healthy and has free space, then restart the node";

/// Advice for replacing a damaged node.
const REPLACE: &str = "if a majority of the nodes is running, start this one with an empty data directory, and with \
    `--initial-members` or `--join`; if the whole group is lost, start a new one from a backup with `--restore`";

#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error(
        "could not open the data directory {}: it must be writable, and no other process may use it",
        dir.display()
    )]
    Open { dir: PathBuf, source: sled::Error },
    #[error("could not open the data directory {}: check that it exists and is writable", dir.display())]
    Directory { dir: PathBuf, source: std::io::Error },
    #[error(
        "could not open the data directory {}, because its disk is full: free some space, then try again",
        dir.display()
    )]
    Full { dir: PathBuf, source: std::io::Error },
    #[error("could not {action} {what} in {}: {ADVICE}", file.display())]
    Database {
        action: &'static str,
        what: &'static str,
        file: PathBuf,
        source: sled::Error,
    },
    #[error("could not make a write to {} durable: {ADVICE}", file.display())]
    Sync { file: PathBuf, source: std::io::Error },
    #[error("{} is damaged: {REPLACE}", file.display())]
    Corrupt { file: PathBuf, source: sled::Error },
    #[error("{what} in {} is damaged ({why}): {REPLACE}", file.display())]
    Damaged {
        what: &'static str,
        file: PathBuf,
        why: String,
    },
    #[error(
        "an operation on {} panicked, because of a bug or because the file is damaged: restart the node. If it happens \
         again: {REPLACE}",
        file.display()
    )]
    Panicked { file: PathBuf, source: JoinError },
    #[error("an operation on {} was cancelled, because the process is stopping", file.display())]
    GivenUp { file: PathBuf, source: JoinError },
}

impl DiskError {
    pub(super) fn from_open_error(dir: &Path, source: sled::Error) -> Self {
        let dir = dir.to_owned();
        match source {
            sled::Error::Corruption { .. } => Self::Corrupt { file: dir, source },
            sled::Error::Io(source) if is_full(&source) => Self::Full { dir, source },
            source => Self::Open { dir, source },
        }
    }

    pub(super) fn from_directory_error(dir: &Path, source: std::io::Error) -> Self {
        let dir = dir.to_owned();
        if is_full(&source) {
            Self::Full { dir, source }
        } else {
            Self::Directory { dir, source }
        }
    }

    /// Converts the error of a blocking task that panicked or was cancelled.
    pub(crate) fn from_join_error(file: &Path, source: JoinError) -> Self {
        let file = file.to_owned();
        if source.is_panic() {
            Self::Panicked { file, source }
        } else {
            Self::GivenUp { file, source }
        }
    }

    /// Whether opening is worth retrying. sled's file locks briefly outlive a closed database or a killed process.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Open {
                source: sled::Error::Io(_),
                ..
            }
        )
    }
}

fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::disk::Disk;

    const CORRUPTION: sled::Error = sled::Error::Corruption { at: None, bt: () };

    #[test]
    fn sled_corruption_error_names_the_path_and_the_remedy() {
        let found = DiskError::from_open_error(Path::new("/data/7"), CORRUPTION);
        assert!(!found.is_transient(), "{found}");
        let text = found.to_string();
        assert!(text.starts_with("/data/7 is damaged: "), "{text}");
        assert!(text.contains("with an empty data directory"), "{text}");
        let busy = sled::Error::Io(std::io::Error::other("lock"));
        assert!(DiskError::from_open_error(Path::new("/data/7"), busy).is_transient());
    }

    #[tokio::test]
    async fn panicked_disk_operation_is_reported_as_a_panic() {
        let dir = tempfile::TempDir::new().unwrap();
        let disk = Arc::new(Disk::open(dir.path()).unwrap());
        let broken: Result<(), DiskError> =
            disk.run(|_| panic!("as sled does with some damaged files")).await;
        let text = broken.unwrap_err().to_string();
        let file = dir.path().join("db");
        assert!(
            text.starts_with(&format!("an operation on {} panicked", file.display())),
            "{text}"
        );
        assert!(text.contains("with an empty data directory"), "{text}");
    }

    #[tokio::test]
    async fn cancelled_disk_operation_is_not_reported_as_corruption() {
        let mut work = tokio::task::JoinSet::new();
        work.spawn(std::future::pending::<()>());
        work.abort_all();
        let ended = work.join_next().await.unwrap();
        let given_up = DiskError::from_join_error(Path::new("/data/7"), ended.unwrap_err());
        assert_eq!(
            given_up.to_string(),
            "an operation on /data/7 was cancelled, because the process is stopping"
        );
    }
}
