//! Checks whether this node is the leader, and finds the leader's address.

use towpath_raft::ClusterStore;

use crate::error::ApiError;

/// Fails unless this node is the leader. Only the leader has worker sessions and up-to-date state.
pub(crate) fn check(store: &dyn ClusterStore) -> Result<(), ApiError> {
    if store.metrics().borrow().is_leader() {
        return Ok(());
    }
    Err(elsewhere(store))
}

/// The error that a node returns when it is not the leader.
pub(crate) fn elsewhere(store: &dyn ClusterStore) -> ApiError {
    ApiError::NotLeader {
        leader: address(store),
    }
}

/// The error that a node returns when it could not forward a request to the leader.
pub(crate) fn unreachable(store: &dyn ClusterStore) -> ApiError {
    ApiError::LeaderUnreachable {
        leader: address(store),
    }
}

/// The leader's API address, if this node knows the leader.
pub(crate) fn address(store: &dyn ClusterStore) -> Option<String> {
    let metrics = store.metrics();
    let metrics = metrics.borrow();
    metrics.leader.as_ref().map(|leader| leader.api_address.clone())
}
