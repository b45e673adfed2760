//! A fake gRPC membership service with four nodes. The first is the leader and the last is down.

use std::sync::Mutex;

use tokio_stream::Iter;
use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::members_server::Members;

type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct FakeMembers(Mutex<Vec<v1::Member>>);

impl Default for FakeMembers {
    fn default() -> Self {
        let member = |node: u64| v1::Member {
            node,
            peer_address: format!("n{node}:7084"),
            api_address: format!("n{node}:7083"),
            is_leader: node == 1,
            has_vote: node != 3,
            is_silent: node == 4,
        };
        Self(Mutex::new((1..=4).map(member).collect()))
    }
}

/// The parts of the fake backup.
pub(crate) const PARTS: [&[u8]; 3] = [b"the first line\n", b"and ", b"the rest"];

type Part = Result<v1::BackupPart, Status>;

#[tonic::async_trait]
impl Members for FakeMembers {
    type BackupStream = Iter<std::vec::IntoIter<Part>>;

    /// With only three nodes left, the stream ends before the last part.
    async fn backup(&self, _request: Request<v1::BackupRequest>) -> Answer<Self::BackupStream> {
        let count = self.0.lock().unwrap().len() - 1;
        let part = |data: &[u8]| {
            Ok(v1::BackupPart {
                data: data.to_vec(),
                file_bytes: PARTS.iter().map(|part| part.len() as u64).sum(),
                revision: 26,
            })
        };
        let parts: Vec<Part> = PARTS.iter().take(count).map(|data| part(data)).collect();
        Ok(Response::new(tokio_stream::iter(parts)))
    }

    async fn list(&self, _request: Request<v1::ListMembersRequest>) -> Answer<v1::ListMembersResponse> {
        let members = self.0.lock().unwrap().clone();
        Ok(Response::new(v1::ListMembersResponse { members }))
    }

    /// Not implemented here: the end-to-end tests run `kcctl cluster identity` against a real control plane.
    async fn get_identity(&self, _request: Request<v1::GetIdentityRequest>) -> Answer<v1::ClusterIdentity> {
        Err(Status::unimplemented("get_identity"))
    }

    async fn set_identity(&self, _request: Request<v1::ClusterIdentity>) -> Answer<v1::ClusterIdentity> {
        Err(Status::unimplemented("set_identity"))
    }

    async fn add(&self, request: Request<v1::AddMemberRequest>) -> Answer<v1::AddMemberResponse> {
        let v1::AddMemberRequest {
            node,
            peer_address,
            api_address,
        } = request.into_inner();
        self.0.lock().unwrap().push(v1::Member {
            node,
            peer_address,
            api_address,
            is_leader: false,
            has_vote: true,
            is_silent: false,
        });
        Ok(Response::new(v1::AddMemberResponse {}))
    }

    async fn remove(&self, request: Request<v1::RemoveMemberRequest>) -> Answer<v1::RemoveMemberResponse> {
        let node = request.into_inner().node;
        if node == 1 {
            return Err(Status::invalid_argument(
                "the members of the control plane were not changed: node 1 is the last voter: add another node first",
            ));
        }
        self.0.lock().unwrap().retain(|member| member.node != node);
        Ok(Response::new(v1::RemoveMemberResponse {}))
    }
}
