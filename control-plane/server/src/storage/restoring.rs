//! Starts a new group from the state in a backup file.

use std::collections::BTreeMap;
use std::path::Path;

use towpath_raft::{Member, OpenError, RaftConfig, RaftStore};
use towpath_state::ClusterState;
use towpath_types::NodeId;

use crate::startup::{RestoreError, StartError};

/// Restores the backup. Writes nothing until the whole file has been validated.
pub(super) async fn restore(
    backup: &Path,
    config: &RaftConfig,
    members: &BTreeMap<NodeId, Member>,
) -> Result<(), StartError> {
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
    let restored = RaftStore::restore(config, members, state).await;
    restored.map_err(|source: OpenError| StartError::Store {
        data_dir: config.dir.clone(),
        source: Box::new(source),
    })?;
    tracing::info!(backup = %backup.display(), connectors, %revision, "starting a new group from a backup");
    Ok(())
}
