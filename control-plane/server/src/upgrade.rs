//! Finishes a rolling upgrade: raises the cluster's protocol once every node and worker has this release's.

use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{Change, ClusterState};
use towpath_types::Protocol;

use crate::sessions::Directory;

/// Raises the protocol if that is due. Returns the names of the nodes and workers that still prevent it.
pub(crate) async fn finish(
    store: &dyn ClusterStore,
    directory: &Directory,
) -> Result<Vec<String>, StoreError> {
    if store.read_local(ClusterState::protocol) >= Protocol::CURRENT {
        return Ok(Vec::new());
    }

    let members = store.members();
    let nodes = members
        .iter()
        .map(|member| (format!("node {}", member.node), member.protocol));
    let (workers, has_connectors) = store.read_local(|state| {
        let workers = state.workers().keys().map(|worker| {
            let protocol = directory.session(worker).map(|session| session.offer.protocol);
            (format!("worker \"{worker}\""), protocol)
        });
        (workers.collect::<Vec<_>>(), state.list().next().is_some())
    });

    // The only worker may be restarting with the previous release, which the new protocol would lock out.
    if workers.iter().all(|(_, protocol)| protocol.is_none()) {
        return Ok(vec!["the workers".to_owned()]);
    }
    let awaited = awaited(nodes.chain(workers), has_connectors);

    if awaited.is_empty() {
        let to = Protocol::CURRENT;
        let _never_rejected = store.propose(Change::RaiseProtocol { to }).await?;
        tracing::info!(protocol = %to, "all nodes and workers have this release: the previous one can no longer join");
    }
    Ok(awaited)
}

/// Lists the programs that have an earlier protocol. One that does not respond counts too, except in a cluster without
/// connectors, so that a new cluster need not wait for its last node.
fn awaited(programs: impl Iterator<Item = (String, Option<Protocol>)>, has_connectors: bool) -> Vec<String> {
    let describe = |(name, protocol): (String, Option<Protocol>)| match protocol {
        Some(protocol) => (protocol < Protocol::CURRENT).then_some(name),
        None => has_connectors.then(|| format!("{name} (not responding)")),
    };
    programs.filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_program_delays_the_upgrade_only_of_a_cluster_with_connectors() {
        let programs = || {
            let protocols = [
                Some(Protocol::PREVIOUS),
                Some(Protocol::CURRENT),
                Some(Protocol::NEXT),
                None,
            ];
            ["a", "b", "c", "d"].map(String::from).into_iter().zip(protocols)
        };
        assert_eq!(awaited(programs(), true), ["a", "d (not responding)"]);
        assert_eq!(awaited(programs(), false), ["a"]);
    }
}
