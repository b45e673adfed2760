//! Opens a data directory, and defines the errors of starting a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_types::NodeId;

use crate::RaftConfig;
use crate::disk::{Disk, DiskError, Head};
use crate::machine::LoadError;
use crate::peer_disks::IdentityError;

/// How long to wait for a locked data directory. A process that was just killed, or a store that was just shut down,
/// may still be closing it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_RETRY: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("could not open the log of the control plane")]
    Disk(#[from] DiskError),
    #[error("could not load the state of the control plane")]
    Load(#[source] LoadError),
    #[error("the Raft timeouts are invalid")]
    Config(#[from] Box<openraft::ConfigError>),
    #[error("could not start the node: {0}")]
    Start(String),
    #[error("could not form the group: all its members must be running and empty")]
    NotAllEmpty,
    #[error("could not store the group's identity")]
    Identity(#[from] IdentityError),
    #[error("node {node} is not in the list of members: add it to the list, or correct `--node-id`")]
    NotAMember { node: NodeId },
    #[error(
        "node {node} cannot restore the backup, because node {first} is the first initial member and forms the \
         group: start only node {first} with `--restore`, and the others with empty data directories"
    )]
    NotFirst { node: NodeId, first: NodeId },
    #[error(
        "the data directory {} is in use already: it holds the state of a node. Restore into an empty one, or start the \
         node without `--restore` and `TOWPATH_RESTORE`",
        dir.display()
    )]
    NotEmpty { dir: PathBuf },
    #[error("{} holds no state: set `--data-dir` to the data directory of a node", dir.display())]
    NoState { dir: PathBuf },
    #[error("could not apply the log of the control plane")]
    Replay(#[source] Box<dyn std::error::Error + Send + Sync>),
}

pub(crate) async fn open_disk(dir: &Path) -> Result<Disk, DiskError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        let opened = tokio::task::spawn_blocking({
            let dir = dir.to_owned();
            move || Disk::open(&dir)
        });
        match opened
            .await
            .map_err(|join_error| DiskError::from_join_error(dir, join_error))?
        {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(LOCK_RETRY).await;
            }
            opened => return opened,
        }
    }
}

/// Refuses a backup for a node that has state, unless the node was given the same one while it was empty. The setting
/// can then stay, but an operator who forgets to empty the directory learns that nothing was restored.
pub(crate) async fn check_backup(
    disk: &Arc<Disk>,
    config: &RaftConfig,
    has_state: bool,
) -> Result<(), OpenError> {
    let named = config
        .backup
        .as_ref()
        .map(|path| path.to_string_lossy().into_owned());
    let is_accepted = disk.run(move |disk| {
        let stored: Option<String> = disk.get(Head::Backup)?.flatten();
        if has_state || stored == named {
            return Ok(named.is_none() || stored == named);
        }
        disk.put(Head::Backup, &named)?;
        disk.sync().map(|()| true)
    });

    if is_accepted.await? {
        Ok(())
    } else {
        Err(OpenError::NotEmpty {
            dir: config.dir.clone(),
        })
    }
}
