//! Operations on the control plane itself: membership, cluster identity and backups.

use std::sync::atomic::Ordering;

use http::StatusCode;
use towpath_raft::{GroupMember, Member};
use towpath_state::{Change, ClusterIdentity};
use towpath_types::{NodeId, Revision};

use super::{App, unexpected};
use crate::config::NEEDS_KAFKA;
use crate::error::ApiError;

/// The cluster state, encoded as a backup file.
#[derive(Debug)]
pub(crate) struct Backup {
    pub(crate) revision: Revision,
    pub(crate) file: Vec<u8>,
}

impl App {
    pub(crate) async fn members(&self) -> Result<Vec<GroupMember>, ApiError> {
        self.node.store.ensure_linearizable().await?;
        Ok(self.node.store.members())
    }

    pub(crate) async fn add_member(&self, node: NodeId, member: Member) -> Result<(), ApiError> {
        if self.node.directory.lacks_kafka.load(Ordering::Relaxed) {
            return Err(ApiError::Refused {
                status: StatusCode::BAD_REQUEST,
                message: NEEDS_KAFKA.to_owned(),
            });
        }
        tracing::info!(%node, peer_address = member.peer_address, "adding a node to the group");
        Ok(self.node.store.add_member(node, member).await?)
    }

    pub(crate) async fn remove_member(&self, node: NodeId) -> Result<(), ApiError> {
        tracing::info!(%node, "removing a node from the group");
        Ok(self.node.store.remove_member(node).await?)
    }

    pub(crate) async fn identity(&self) -> Result<ClusterIdentity, ApiError> {
        self.read(|state| state.identity().clone()).await
    }

    /// Changes the cluster's identity. Workers that no longer match are disconnected at their next heartbeat.
    pub(crate) async fn set_identity(&self, change: ClusterIdentity) -> Result<ClusterIdentity, ApiError> {
        let _exclusive = self.node.directory.identity_change.lock().await;
        self.propose(Change::SetIdentity(change))
            .await?
            .map_err(unexpected)?;
        let identity = self.identity().await?;
        tracing::info!(
            group_id = identity.group_id,
            kafka_cluster_id = identity.kafka_cluster_id,
            "the identity of the cluster was set"
        );
        Ok(identity)
    }

    pub(crate) async fn backup(&self) -> Result<Backup, ApiError> {
        // Clone the state first, so that it is not locked while the backup is encoded.
        let state = self.read(Clone::clone).await?;
        let written = tokio::task::spawn_blocking(move || Backup {
            revision: state.revision(),
            file: state.to_backup(),
        });
        let backup = written
            .await
            .map_err(|error| ApiError::Internal(Box::new(error)))?;
        tracing::info!(revision = %backup.revision, bytes = backup.file.len(), "sending a backup");
        Ok(backup)
    }
}
