//! Reads the cluster state from the data directory of a stopped node, for a group that has lost its majority.

use std::path::Path;
use std::sync::Arc;

use openraft::storage::RaftStateMachine as _;
use towpath_state::ClusterState;

use crate::disk::{Disk, DiskError};
use crate::machine::{LoadError, Machine};
use crate::opening::{OpenError, open_disk};

/// Rebuilds the cluster state from the snapshot in `dir` and all Raft log entries after the snapshot.
///
/// Entries that this node has not seen committed are applied too, because the lost leader may have reported them to a
/// client as successful. If the leader did not, the client got no result, so applying the entry is also correct.
pub async fn recover_state(dir: &Path) -> Result<ClusterState, OpenError> {
    let no_state = || OpenError::NoState { dir: dir.to_owned() };
    // Check that the database exists first, because opening it would create a new one at a mistyped path.
    if !Disk::exists_in(dir) {
        return Err(no_state());
    }
    let disk = Arc::new(open_disk(dir).await?);
    let closed = disk.closed();
    let replayed = replay(dir, disk).await;
    closed.cancelled().await;
    replayed?.ok_or_else(no_state)
}

/// Rebuilds the state from the snapshot and the log. Returns `None` if there is neither a snapshot nor a log entry.
async fn replay(dir: &Path, disk: Arc<Disk>) -> Result<Option<ClusterState>, OpenError> {
    let loading = tokio::task::spawn_blocking({
        let disk = disk.clone();
        move || Machine::load(&disk)
    });
    let loaded: Result<Machine, LoadError> = loading
        .await
        .map_err(|error| DiskError::from_join_error(dir, error))?;
    let mut machine = loaded.map_err(OpenError::Load)?;

    loop {
        let next = machine.next_index();
        let entries = disk.run(move |disk| disk.limited_entries(next, u64::MAX)).await?;
        if entries.is_empty() {
            break;
        }
        let applied = machine.apply(entries).await;
        applied.map_err(|error| OpenError::Replay(Box::new(error)))?;
    }

    let mut recovered = None;
    if machine.next_index() > 0 {
        machine.applied().look(|state| recovered = Some(state.clone()));
    }
    Ok(recovered)
}
