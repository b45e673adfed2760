//! Reads the backup from which a new group starts.

use std::path::Path;

use towpath_raft::{RaftConfig, RaftStore};
use towpath_state::ClusterState;

use crate::startup::RestoreError;

/// Validates the whole file, and returns the new group's state.
pub(super) async fn read(backup: &Path) -> Result<ClusterState, RestoreError> {
    let file = tokio::fs::read(backup)
        .await
        .map_err(|source| RestoreError::Read {
            backup: backup.to_owned(),
            source,
        });
    let state = ClusterState::from_backup(&file?).map_err(|source| RestoreError::Backup {
        backup: backup.to_owned(),
        source,
    });
    let state = state?.into_restored();

    let connectors = state.list().len();
    let revision = state.revision();
    tracing::info!(backup = %backup.display(), connectors, %revision, "starting a new group from a backup");
    Ok(state)
}

pub(super) fn log_if_ignored(store: &RaftStore, config: &RaftConfig) {
    if let Some(backup) = config.backup.as_ref().filter(|_| !store.is_empty()) {
        tracing::info!(
            backup = %backup.display(),
            "the backup is not restored, because this node has state; to restore it, empty every node's data directory"
        );
    }
}
