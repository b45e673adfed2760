//! Converts openraft's errors to [`StoreError`].

use std::error::Error;
use std::time::Duration;

use openraft::error::{CheckIsLeaderError, ClientWriteError, Fatal, ForwardToLeader, RaftError};
use towpath_types::{Chain, NodeId};

use crate::types::Member;
use crate::{Leader, StoreError};

#[derive(Debug, Clone)]
pub(crate) struct ErrorMapper {
    pub(crate) node: NodeId,
    pub(crate) timeout: Duration,
}

impl ErrorMapper {
    pub(crate) fn write_error(&self, error: RaftError<u64, ClientWriteError<u64, Member>>) -> StoreError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => self.not_leader(forward),
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => StoreError::Membership {
                reason: Chain(&error).without_repeats(),
            },
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        }
    }

    pub(crate) fn read_error(&self, error: RaftError<u64, CheckIsLeaderError<u64, Member>>) -> StoreError {
        match error {
            RaftError::APIError(CheckIsLeaderError::ForwardToLeader(forward)) => self.not_leader(forward),
            RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) => self.no_quorum(),
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        }
    }

    pub(crate) fn no_quorum(&self) -> StoreError {
        StoreError::NoQuorum {
            waited_ms: u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn not_leader(&self, forward: ForwardToLeader<u64, Member>) -> StoreError {
        let leader = forward.leader_id.zip(forward.leader_node);
        StoreError::NotLeader {
            node: self.node,
            leader: leader.map(|(node, member)| Leader {
                node: NodeId(node),
                api_address: member.api_address,
            }),
        }
    }

    pub(crate) fn stopped(&self, error: &dyn Error) -> StoreError {
        StoreError::Stopped {
            node: self.node,
            reason: Chain(error).without_repeats(),
        }
    }

    pub(crate) fn shut_down(&self) -> StoreError {
        StoreError::Stopped {
            node: self.node,
            reason: "it was shut down".to_owned(),
        }
    }
}

/// Returns why the node failed, or `None` for a normal shutdown.
pub(crate) fn failure(fatal: &Fatal<u64>) -> Option<String> {
    match fatal {
        Fatal::Stopped => None,
        Fatal::StorageError(_) | Fatal::Panicked => Some(Chain(fatal).without_repeats()),
    }
}
