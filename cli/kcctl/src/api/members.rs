//! Control plane membership. Available only from Towpath, over gRPC.

use serde::Serialize;
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::ApiError;
use super::cluster::Cluster;
use super::grpc::{Client, TracedChannel};

#[derive(Debug, Serialize)]
pub(crate) struct Member {
    pub(crate) node: u64,
    pub(crate) peer_address: String,
    pub(crate) api_address: String,
    pub(crate) leader: bool,
    /// Whether the node is a voter. A non-voter is still catching up.
    pub(crate) votes: bool,
    /// Whether the node has stopped responding to the leader.
    pub(crate) silent: bool,
}

/// The values that a worker must match to join the cluster. A field is `None` until it is known.
#[derive(Debug, Serialize)]
pub(crate) struct Identity {
    pub(crate) group_id: Option<String>,
    pub(crate) kafka_cluster_id: Option<String>,
}

const CHANGING: &str = "changing the nodes of the control plane";

impl Client for MembersClient<TracedChannel> {
    fn from_channel(channel: TracedChannel) -> Self {
        Self::new(channel)
    }
}

impl Cluster {
    pub(crate) async fn members(&self) -> Result<Vec<Member>, ApiError> {
        let grpc = self.grpc("listing the nodes of the control plane").await?;
        let answer = grpc.ask(MembersClient::list, v1::ListMembersRequest {}).await?;
        Ok(answer.members.into_iter().map(Into::into).collect())
    }

    pub(crate) async fn add_member(&self, request: v1::AddMemberRequest) -> Result<(), ApiError> {
        let grpc = self.grpc(CHANGING).await?;
        grpc.ask(MembersClient::add, request).await.map(drop)
    }

    pub(crate) async fn remove_member(&self, node: u64) -> Result<(), ApiError> {
        let grpc = self.grpc(CHANGING).await?;
        let request = v1::RemoveMemberRequest { node };
        grpc.ask(MembersClient::remove, request).await.map(drop)
    }

    /// Updates the fields that are set in `change`, if any, and returns the cluster's identity.
    pub(crate) async fn identity(&self, change: Identity) -> Result<Identity, ApiError> {
        let grpc = self.grpc("the identity of the cluster").await?;
        let change = v1::ClusterIdentity {
            group_id: change.group_id.unwrap_or_default(),
            kafka_cluster_id: change.kafka_cluster_id.unwrap_or_default(),
        };
        // Only read the identity if nothing changes, because that needs fewer permissions than setting it.
        let identity = if change == v1::ClusterIdentity::default() {
            grpc.ask(MembersClient::get_identity, v1::GetIdentityRequest {})
                .await?
        } else {
            grpc.ask(MembersClient::set_identity, change).await?
        };
        let known = |part: String| Some(part).filter(|part| !part.is_empty());
        Ok(Identity {
            group_id: known(identity.group_id),
            kafka_cluster_id: known(identity.kafka_cluster_id),
        })
    }
}

impl From<v1::Member> for Member {
    fn from(member: v1::Member) -> Self {
        Self {
            node: member.node,
            peer_address: member.peer_address,
            api_address: member.api_address,
            leader: member.is_leader,
            votes: member.has_vote,
            silent: member.is_silent,
        }
    }
}
