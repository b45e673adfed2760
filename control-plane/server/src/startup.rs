//! Why a node cannot start, and binding its listeners.

use std::net::SocketAddr;
use std::path::PathBuf;

use tokio::net::TcpListener;
use towpath_raft::OpenError;
use towpath_state::BackupError;
use towpath_types::NodeId;

use crate::config::ConfigError;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the configuration cannot be used")]
    Config(#[from] ConfigError),
    #[error("cannot listen on the {api} address `{address}`")]
    Listen {
        api: &'static str,
        address: String,
        source: std::io::Error,
    },
    #[error("the data directory `{}` cannot be used", .data_dir.display())]
    Store {
        data_dir: PathBuf,
        source: Box<OpenError>,
    },
    #[error("cannot start a group from the backup")]
    Restore(#[from] RestoreError),
    #[error("gRPC reflection cannot be set up")]
    Reflection(#[source] tonic_reflection::server::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the backup `{}` cannot be read", .backup.display())]
    Read { backup: PathBuf, source: std::io::Error },
    #[error("the backup `{}` cannot be restored", .backup.display())]
    Backup { backup: PathBuf, source: BackupError },
    #[error(
        "node {node} cannot restore the backup, because node {first} is the first initial member and forms the group: \
         start only node {first} with `--restore`, and the others with empty data directories"
    )]
    NotFirst { node: NodeId, first: NodeId },
    #[error(
        "the data directory {} is in use already: it holds the state of a node. Restore into an empty one, or start the \
         node without `--restore` and `TOWPATH_RESTORE`",
        .data_dir.display()
    )]
    NotEmpty { data_dir: PathBuf },
    #[error("`{}` cannot be written", .file.display())]
    Record { file: PathBuf, source: std::io::Error },
}

pub(crate) async fn listen(api: &'static str, address: &str) -> Result<TcpListener, StartError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| StartError::Listen {
        api,
        address: address.to_owned(),
        source,
    })
}

pub(crate) fn address_of(listener: &TcpListener) -> Result<SocketAddr, StartError> {
    let address = listener.local_addr();
    address.map_err(|source| StartError::Listen {
        api: "bound",
        address: "?".to_owned(),
        source,
    })
}
