//! Control plane membership. Available only from Towpath, over gRPC.

use serde::Serialize;
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::ApiError;
use super::grpc::Grpc;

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

impl Grpc {
    pub(super) async fn list_members(&self) -> Result<Vec<Member>, ApiError> {
        let answer = self
            .ask(v1::ListMembersRequest {}, async |r| {
                MembersClient::new(self.channel()).list(r).await
            })
            .await?;
        Ok(answer.members.into_iter().map(Into::into).collect())
    }

    pub(super) async fn update_identity(&self, change: Identity) -> Result<Identity, ApiError> {
        let change = v1::ClusterIdentity {
            group_id: change.group_id.unwrap_or_default(),
            kafka_cluster_id: change.kafka_cluster_id.unwrap_or_default(),
        };
        // Reading the identity needs fewer permissions than setting it.
        let identity = if change == v1::ClusterIdentity::default() {
            self.ask(v1::GetIdentityRequest {}, async |r| {
                MembersClient::new(self.channel()).get_identity(r).await
            })
            .await?
        } else {
            self.ask(change, async |r| {
                MembersClient::new(self.channel()).set_identity(r).await
            })
            .await?
        };
        let known = |part: String| Some(part).filter(|part| !part.is_empty());
        Ok(Identity {
            group_id: known(identity.group_id),
            kafka_cluster_id: known(identity.kafka_cluster_id),
        })
    }

    pub(super) async fn make_change(&self, change: MemberChange) -> Result<(), ApiError> {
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
                self.ask(request, async |r| MembersClient::new(self.channel()).add(r).await)
                    .await
                    .map(drop)
            }
            MemberChange::Remove { node } => self
                .ask(v1::RemoveMemberRequest { node }, async |r| {
                    MembersClient::new(self.channel()).remove(r).await
                })
                .await
                .map(drop),
        }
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
