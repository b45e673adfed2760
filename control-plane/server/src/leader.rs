//! Whether this node leads the group, and who does if not.

use towpath_raft::ClusterStore;

use crate::app::ApiError;

/// Only the leader has sessions with workers, and knows what is true now.
pub(crate) fn check(store: &dyn ClusterStore) -> Result<(), ApiError> {
    if store.metrics().borrow().is_leader() {
        return Ok(());
    }
    Err(elsewhere(store))
}

/// The answer of a node that does not lead.
pub(crate) fn elsewhere(store: &dyn ClusterStore) -> ApiError {
    ApiError::NotLeader {
        leader: address(store),
    }
}

/// The answer of a node that has tried in vain to forward a request.
pub(crate) fn unreachable(store: &dyn ClusterStore) -> ApiError {
    ApiError::LeaderUnreachable {
        leader: address(store),
    }
}

/// Where the leader is asked, if this node knows one.
pub(crate) fn address(store: &dyn ClusterStore) -> Option<String> {
    let metrics = store.metrics();
    let metrics = metrics.borrow();
    metrics.leader.as_ref().map(|leader| leader.api_address.clone())
}
