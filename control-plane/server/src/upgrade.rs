//! Finishes a rolling upgrade: raises the cluster's protocol once every node and worker has this release's.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _, StoreError};
use towpath_state::{Change, ClusterState};
use towpath_types::{Protocol, WorkerId};

use crate::sessions::Directory;

/// How long a worker that left without being upgraded is expected back. It may only be restarting, and the new protocol
/// would lock it out.
const RETURN_WITHIN: Duration = Duration::from_secs(60);

/// The protocol of each worker, or `None` if it is not connected.
type Workers = BTreeMap<WorkerId, Option<Protocol>>;

/// When each worker was last registered without this release's protocol. A std mutex: never held across an await.
#[derive(Debug, Default)]
pub(crate) struct AwaitedWorkers(Mutex<BTreeMap<WorkerId, Instant>>);

impl AwaitedWorkers {
    /// Adds the workers that are expected back to the registered ones.
    fn complete(&self, mut workers: Workers) -> Workers {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (worker, protocol) in &workers {
            if *protocol >= Some(Protocol::CURRENT) {
                seen.remove(worker);
            } else {
                seen.insert(worker.clone(), Instant::now());
            }
        }

        seen.retain(|_, at| at.elapsed() < RETURN_WITHIN);
        for worker in seen.keys() {
            workers.entry(worker.clone()).or_default();
        }
        workers
    }
}

/// Raises the protocol if that is due. Returns the names of the nodes and workers that still prevent it.
pub(crate) async fn finish(
    store: &dyn ClusterStore,
    directory: &Directory,
) -> Result<Vec<String>, StoreError> {
    if store.read_local(ClusterState::protocol) >= Protocol::CURRENT {
        return Ok(Vec::new());
    }

    let (workers, has_connectors) = store.read_local(|state| {
        let protocol_of = |worker| directory.session(worker).map(|session| session.offer.protocol);
        let workers = state
            .workers()
            .keys()
            .map(|worker| (worker.clone(), protocol_of(worker)));
        (workers.collect(), state.list().next().is_some())
    });
    let workers = directory.awaited_workers.complete(workers);
    // Workers are upgraded last, so without any there is no sign that they are.
    if workers.values().all(Option::is_none) {
        return Ok(vec!["the workers".to_owned()]);
    }

    let nodes = store.members().into_iter();
    let nodes = nodes.map(|member| (format!("node {}", member.node), member.protocol));
    let workers = workers
        .into_iter()
        .map(|(worker, protocol)| (format!("worker \"{worker}\""), protocol));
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

    #[tokio::test(start_paused = true)]
    async fn worker_that_left_before_its_upgrade_is_awaited_for_a_while() {
        let awaited = AwaitedWorkers::default();
        let [old, new] = ["old", "new"].map(WorkerId::new);
        awaited.complete(
            [
                (old.clone(), Some(Protocol::PREVIOUS)),
                (new, Some(Protocol::CURRENT)),
            ]
            .into(),
        );

        assert_eq!(awaited.complete(Workers::new()), [(old, None)].into());
        tokio::time::advance(RETURN_WITHIN).await;
        assert_eq!(awaited.complete(Workers::new()), Workers::new());
    }
}
