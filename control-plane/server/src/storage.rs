//! Opens the cluster state store (in memory, on disk, or supplied by the embedding process) and forms or joins the
//! node's group.

mod exporting;
mod joining;
mod restoring;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpListener;
use towpath_raft::{
    ClusterStore, GroupLogins, Member, MemoryStore, OpenError, PeerService, RaftConfig, RaftStore, Timing,
};
use towpath_transport::Dialer;
use towpath_wire::v1::raft_peers_server::RaftPeersServer;

use crate::config::{Group, Storage};
use crate::startup::{StartError, address_of, listen};

pub(crate) use exporting::export_backup;
pub(crate) use joining::Joining;

#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) cluster: Arc<dyn ClusterStore>,
    /// The listener and service for other nodes. `None` unless the store is on disk.
    pub(crate) peers: Option<Peers>,
    /// Set while the node still has to join its group.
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
    let (data_dir, node, peer_address, advertised_host, group) = match storage {
        Storage::Memory => return Ok(alone(Arc::new(MemoryStore::default()))),
        Storage::Given(store) => return Ok(alone(Arc::clone(store))),
        Storage::Disk {
            data_dir,
            node,
            peer_address,
            advertised_host,
            group,
        } => (data_dir, *node, peer_address, advertised_host, group),
    };

    let listener = listen("peer", peer_address).await?;
    let member = member(advertised_host.as_deref(), address_of(&listener)?, grpc_address);
    if let Group::Restored { backup, members } = group {
        let alone = || [(node, member.clone())].into();
        let members = Some(members.clone()).filter(|members| !members.is_empty());
        let config = RaftConfig::new(node, member.clone(), data_dir);
        restoring::restore(backup, &config, &members.unwrap_or_else(alone)).await?;
    }

    let config = RaftConfig {
        dialer,
        timing,
        logins,
        ..RaftConfig::new(node, member, data_dir)
    };
    let opened = open_disk(config, group).await;
    let (store, joining) = opened.map_err(|source| StartError::Store {
        data_dir: data_dir.clone(),
        source: Box::new(source),
    })?;

    let peers = Peers {
        listener,
        service: store.peer_service(),
    };
    Ok(Opened {
        cluster: Arc::new(store),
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

async fn open_disk(mut config: RaftConfig, group: &Group) -> Result<(RaftStore, Option<Joining>), OpenError> {
    let node = config.node;
    match group {
        Group::Alone => Ok((RaftStore::open_single(config).await?, None)),
        Group::Restored { members, .. } if members.is_empty() => {
            Ok((RaftStore::open_single(config).await?, None))
        }
        // The restored state already has the members.
        Group::Restored { .. } => Ok((RaftStore::open(config).await?, None)),
        Group::Members(members) => {
            let own = members.get(&node).ok_or(OpenError::NotAMember { node })?;
            config.member = own.clone();
            let store = RaftStore::open(config).await?;
            // A node that has lost its disk must not restart under the same node ID.
            store.check_disk_identity(members).await?;
            // Only one node forms the group.
            if members.keys().next() == Some(&node) {
                store.form_group(members.clone()).await?;
            }
            Ok((store, None))
        }
        Group::Join(via) => {
            let store = RaftStore::open(config.clone()).await?;
            let joining = if store.is_in_group().await? {
                None
            } else {
                Some(Joining {
                    via: via.clone(),
                    node,
                    member: config.member,
                    dialer: config.dialer,
                })
            };
            Ok((store, joining))
        }
    }
}
