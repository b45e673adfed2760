//! Opens a data directory, and defines the errors of starting a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_types::NodeId;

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
        "the data directory belongs to node {stored}, but `--node-id` is {node}: correct the ID or `--data-dir`. To join \
         a running cluster as node {node}, empty the directory"
    )]
    OtherNode { stored: u64, node: NodeId },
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

/// Stores the ID of a node without a log, and otherwise refuses another ID. Earlier releases stored none.
pub(crate) async fn check_node_id(disk: &Arc<Disk>, node: NodeId, has_log: bool) -> Result<(), OpenError> {
    let stored = disk.run(move |disk| {
        if !has_log {
            disk.put(Head::Node, &node.get())?;
            disk.sync()?;
        }
        disk.get::<u64>(Head::Node)
    });

    match stored.await? {
        Some(stored) if stored != node.get() => Err(OpenError::OtherNode { stored, node }),
        _ => Ok(()),
    }
}
