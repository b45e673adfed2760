//! The task that keeps a node a member of its group. It supplies what the store needs for that: requests to the leader,
//! the backup, and the supervisor's member list.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;
use towpath_raft::{Contacts, JoinSupport, RaftConfig, RaftStore, failure_reason};
use towpath_state::ClusterState;
use towpath_types::Chain;
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::restoring::Restore;
use crate::config::read_members;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Ping interval and timeout. A request takes as long as the node needs to catch up, so it has no deadline.
const KEEPALIVE: Duration = Duration::from_secs(2);
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Joining {
    pub(super) store: Arc<RaftStore>,
    pub(super) config: RaftConfig,
    pub(super) contacts: Contacts,
    pub(super) members_file: Option<PathBuf>,
    pub(super) restore: Option<Restore>,
}

impl Joining {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let tasks = futures::future::join(self.store.join(&self.contacts, &self), self.follow_members_file());
        stop.run_until_cancelled(tasks).await;
    }

    async fn follow_members_file(&self) {
        let Some(file) = &self.members_file else { return };
        let mut is_usable = true;
        loop {
            tokio::time::sleep(REREAD_INTERVAL).await;
            let path = file.clone();
            let Ok(read) = tokio::task::spawn_blocking(move || read_members(&path)).await else {
                return;
            };

            let was_usable = std::mem::replace(&mut is_usable, read.is_ok());
            match read {
                Ok(members) => self.store.set_member_list(members),
                Err(error) if was_usable => tracing::warn!(
                    file = %file.display(),
                    error = %Chain(&error),
                    "the members file cannot be used; keeping its last content"
                ),
                Err(_) => {}
            }
        }
    }
}

#[async_trait]
impl JoinSupport for Joining {
    async fn request_membership(&self, via: &str) -> Result<(), String> {
        let RaftConfig {
            node, member, dialer, ..
        } = &self.config;
        let connect = async {
            let endpoint = dialer
                .endpoint(via)?
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(KEEPALIVE)
                .keep_alive_timeout(KEEPALIVE);
            dialer.connect(&endpoint).await
        };
        let channel = connect.await;
        let channel =
            channel.map_err(|error| format!("the node at {via} cannot be reached: {}", Chain(&error)))?;

        let request = v1::AddMemberRequest {
            node: node.get(),
            peer_address: member.peer_address.clone(),
            api_address: member.api_address.clone(),
        };
        let added = MembersClient::new(channel).add(request).await;
        added.map_err(|status| format!("the node at {via} refused: {}", failure_reason(&status)))?;

        if let Some(restore) = &self.restore {
            tracing::warn!(
                backup = %restore.backup.file.display(),
                "the backup is not restored, because other nodes have state; to restore it, empty every node's data \
                 directory"
            );
        }
        Ok(())
    }

    async fn initial_state(&self) -> Result<Option<ClusterState>, String> {
        let Some(restore) = &self.restore else {
            return Ok(None);
        };
        let state = restore.read().await;
        state.map(Some).map_err(|error| Chain(&error).to_string())
    }
}
