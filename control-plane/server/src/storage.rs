//! Opens the cluster state store (in memory, on disk, or supplied by the embedding process) and forms or joins the
//! node's group.

mod exporting;
mod joining;
mod listing;
mod restoring;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;
use towpath_raft::{
    ClusterStore, Contacts, GroupLogins, Member, MemoryStore, OpenError, PeerService, RaftConfig, RaftStore,
    Timing,
};
use towpath_transport::Dialer;
use towpath_wire::v1::raft_peers_server::RaftPeersServer;

use self::restoring::Restore;
use crate::config::{Backup, Group, Storage};
use crate::startup::{RestoreError, StartError, address_of, listen};

pub(crate) use exporting::export_backup;
pub(crate) use joining::Joining;
pub(crate) use listing::list_backup;

#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) cluster: Arc<dyn ClusterStore>,
    /// The listener and service for other nodes. `None` unless the store is on disk.
    pub(crate) peers: Option<Peers>,
    /// The task that keeps the node a member. `None` unless its settings name other nodes.
    pub(crate) joining: Option<Joining>,
}

#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) listener: TcpListener,
    pub(crate) service: RaftPeersServer<PeerService>,
}

pub(crate) async fn open(
    storage: &Storage,
    grpc_address: SocketAddr,
    dialer: Dialer,
    timing: Timing,
    logins: Arc<GroupLogins>,
) -> Result<Opened, StartError> {
    let alone = |cluster| Opened {
        cluster,
        peers: None,
        joining: None,
    };
    let (data_dir, node, peer_address, advertised_host, group, restore) = match storage {
        Storage::Memory => return Ok(alone(Arc::new(MemoryStore::default()))),
        Storage::Given(store) => return Ok(alone(Arc::clone(store))),
        Storage::Disk {
            data_dir,
            node,
            peer_address,
            advertised_host,
            group,
            restore,
        } => (data_dir, *node, peer_address, advertised_host, group, restore),
    };

    let listener = listen("peer", peer_address).await?;
    let member = member(advertised_host.as_deref(), address_of(&listener)?, grpc_address);
    let config = RaftConfig {
        dialer,
        timing,
        logins,
        ..RaftConfig::new(node, member, data_dir)
    };
    let (store, joining) = open_disk(config, group, restore.as_ref()).await?;

    let peers = Peers {
        listener,
        service: store.peer_service(),
    };
    Ok(Opened {
        cluster: store,
        peers: Some(peers),
        joining,
    })
}

/// Builds the addresses that this node advertises.
fn member(advertised_host: Option<&str>, peer: SocketAddr, grpc: SocketAddr) -> Member {
    match advertised_host {
        Some(host) => Member {
            peer_address: format!("{host}:{}", peer.port()),
            api_address: format!("{host}:{}", grpc.port()),
        },
        None => Member {
            peer_address: peer.to_string(),
            api_address: SocketAddr::new(peer.ip(), grpc.port()).to_string(),
        },
    }
}

async fn open_disk(
    mut config: RaftConfig,
    group: &Group,
    backup: Option<&Backup>,
) -> Result<(Arc<RaftStore>, Option<Joining>), StartError> {
    let node = config.node;
    if let Group::Members(members) | Group::Managed { members, .. } = group {
        let own = members.get(&node).ok_or(OpenError::NotAMember { node });
        config.member = own.map_err(unusable(&config.dir))?.clone();

        let first = *members.keys().next().unwrap_or(&node);
        if backup.is_some() && first != node {
            return Err(RestoreError::NotFirst { node, first }.into());
        }
    }

    let store = RaftStore::open(config.clone()).await;
    let store = Arc::new(store.map_err(unusable(&config.dir))?);
    let restore = match backup {
        Some(backup) => Restore::check(backup, &config.dir, store.is_empty()).await?,
        None => None,
    };

    let mut members_file = None;
    let contacts = match group {
        Group::Alone => {
            start_alone(&store, config, restore).await?;
            return Ok((store, None));
        }
        Group::Join(via) => Contacts::Node(via.clone()),
        Group::Members(members) => Contacts::Members(members.clone()),
        Group::Managed { file, members } => {
            store.set_member_list(members.clone());
            members_file = Some(file.clone());
            Contacts::Members(members.clone())
        }
    };

    let joining = Joining {
        store: Arc::clone(&store),
        config,
        contacts,
        members_file,
        restore,
    };
    Ok((store, Some(joining)))
}

async fn start_alone(
    store: &RaftStore,
    config: RaftConfig,
    restore: Option<Restore>,
) -> Result<(), StartError> {
    let state = match restore {
        Some(restore) => Some(restore.read().await?),
        None => None,
    };
    let started = store.start_alone(config.member, state).await;
    started.map_err(unusable(&config.dir))
}

fn unusable(data_dir: &Path) -> impl FnOnce(OpenError) -> StartError {
    move |source| StartError::Store {
        data_dir: data_dir.to_owned(),
        source: Box::new(source),
    }
}
