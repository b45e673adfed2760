//! The backup from which a new group starts.
//!
//! `--restore` may stay in a node's settings, so a node with state must tell the backup that it started with from a new
//! one, which an operator expects to be restored. It keeps the checksum of the former in its data directory.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use towpath_state::ClusterState;

use super::listing::state_of;
use crate::clock::automatic_origin;
use crate::config::Backup;
use crate::runs::stop_until_resumed;
use crate::startup::RestoreError;

const CHECKSUM_FILE: &str = "backup.sha256";

#[derive(Debug)]
pub(super) struct Restore {
    pub(super) backup: Backup,
    data_dir: PathBuf,
}

impl Restore {
    /// Checks the setting at startup. Returns `None` if the node has state, and so restores nothing.
    pub(super) async fn check(
        backup: &Backup,
        data_dir: &Path,
        is_empty: bool,
    ) -> Result<Option<Self>, RestoreError> {
        let restore = Self {
            backup: backup.clone(),
            data_dir: data_dir.to_owned(),
        };
        // The file may be uploaded later, or have been deleted since.
        let file = tokio::fs::read(&backup.file).await.ok();

        if is_empty {
            // Record it now, because the node may join a running group instead.
            if let Some(file) = file {
                restore.record(&file).await?;
            }
            return Ok(Some(restore));
        }

        let recorded = tokio::fs::read(data_dir.join(CHECKSUM_FILE)).await.ok();
        if file.is_some_and(|file| Some(checksum(&file)) != recorded) {
            let data_dir = restore.data_dir;
            return Err(RestoreError::NotEmpty { data_dir });
        }
        tracing::info!(
            backup = %backup.file.display(),
            "the backup is not restored, because this node has state; to restore it, empty every node's data directory"
        );
        Ok(None)
    }

    /// Validates the whole file, and returns the new group's state.
    pub(super) async fn read(&self) -> Result<ClusterState, RestoreError> {
        let backup = &self.backup.file;
        let file = tokio::fs::read(backup)
            .await
            .map_err(|source| RestoreError::Read {
                backup: backup.clone(),
                source,
            })?;
        let state = ClusterState::from_backup(&file).map_err(|source| RestoreError::Backup {
            backup: backup.clone(),
            source,
        })?;
        self.record(&file).await?;

        let mut state = state.into_restored();
        let stopped = self.backup.stops_connectors;
        for name in Vec::from_iter(state.list().cloned()) {
            let saved = state.connector(name.as_str()).map(state_of).unwrap_or_default();
            tracing::info!(connector = %name, state = %saved, "connector in the backup");
            if stopped {
                stop_until_resumed(&mut state, &name, &automatic_origin());
            }
        }

        let connectors = state.list().len();
        let revision = state.revision();
        tracing::info!(backup = %backup.display(), connectors, stopped, %revision, "starting a new group from a backup");
        Ok(state)
    }

    async fn record(&self, backup: &[u8]) -> Result<(), RestoreError> {
        let file = self.data_dir.join(CHECKSUM_FILE);
        let path = file.clone();
        let checksum = checksum(backup);
        let written = tokio::task::spawn_blocking(move || {
            let mut out = std::fs::File::create(path)?;
            out.write_all(&checksum)?;
            out.sync_all()
        });

        let written = written.await.map_err(io::Error::other).flatten();
        written.map_err(|source| RestoreError::Record { file, source })
    }
}

fn checksum(file: &[u8]) -> Vec<u8> {
    digest(&SHA256, file).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_with_state_ignores_the_backup_that_it_started_with_and_refuses_another() {
        let dir = tempfile::tempdir().unwrap();
        let backup = dir.path().join("towpath.backup");
        let setting = Backup {
            file: backup.clone(),
            stops_connectors: false,
        };
        let check = async |is_empty| Restore::check(&setting, dir.path(), is_empty).await;

        // The file arrives after the first start.
        let restore = check(true).await.unwrap().unwrap();
        std::fs::write(&backup, ClusterState::new().to_backup()).unwrap();
        assert!(matches!(check(false).await, Err(RestoreError::NotEmpty { .. })));
        restore.read().await.unwrap();
        assert!(matches!(check(false).await, Ok(None)));

        std::fs::write(&backup, "a newer backup").unwrap();
        assert!(matches!(check(false).await, Err(RestoreError::NotEmpty { .. })));

        std::fs::remove_file(&backup).unwrap();
        assert!(matches!(check(false).await, Ok(None)));
    }
}
