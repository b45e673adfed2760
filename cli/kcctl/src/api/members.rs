//! Control plane membership. Available only from Towpath, over gRPC.

use serde::Serialize;
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::ApiError;
use super::cluster::Cluster;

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

/// A change to the control plane's membership.
#[derive(Debug, Clone)]
pub(crate) enum MemberChange {
    Add {
        node: u64,
        peer_address: String,
        api_address: String,
    },
    Remove {
        node: u64,
    },
}

impl Cluster {
    pub(crate) async fn members(&self) -> Result<Vec<Member>, ApiError> {
        let grpc = self.grpc("listing the nodes of the control plane")?;
        let answer = grpc
            .ask(v1::ListMembersRequest {}, async |r| {
                MembersClient::new(grpc.channel()).list(r).await
            })
            .await?;
        Ok(answer.members.into_iter().map(Into::into).collect())
    }

    pub(crate) async fn change_members(&self, change: MemberChange) -> Result<(), ApiError> {
        let grpc = self.grpc("changing the nodes of the control plane")?;
        match change {
            MemberChange::Add {
                node,
                peer_address,
                api_address,
            } => {
                let request = v1::AddMemberRequest {
                    node,
                    peer_address,
                    api_address,
                };
                grpc.ask(request, async |r| MembersClient::new(grpc.channel()).add(r).await)
                    .await
                    .map(drop)
            }
            MemberChange::Remove { node } => grpc
                .ask(v1::RemoveMemberRequest { node }, async |r| {
                    MembersClient::new(grpc.channel()).remove(r).await
                })
                .await
                .map(drop),
        }
    }

    /// Updates the fields that are set in `change`, if any, and returns the cluster's identity.
    pub(crate) async fn identity(&self, change: Identity) -> Result<Identity, ApiError> {
        let grpc = self.grpc("the identity of the cluster")?;
        let change = v1::ClusterIdentity {
            group_id: change.group_id.unwrap_or_default(),
            kafka_cluster_id: change.kafka_cluster_id.unwrap_or_default(),
        };
        // Reading the identity needs fewer permissions than setting it.
        let identity = if change == v1::ClusterIdentity::default() {
            grpc.ask(v1::GetIdentityRequest {}, async |r| {
                MembersClient::new(grpc.channel()).get_identity(r).await
            })
            .await?
        } else {
            grpc.ask(change, async |r| {
                MembersClient::new(grpc.channel()).set_identity(r).await
            })
            .await?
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
