//! Admits only workers of this cluster: their `group.id` and Kafka cluster id must match the identity in the replicated
//! state. The first worker to report a part of the identity sets it. Their protocol must fit the cluster's too.

use std::sync::atomic::Ordering;

use towpath_raft::Reads as _;
use towpath_state::{Change, ClusterIdentity, ClusterState};
use towpath_types::{Protocol, WorkerId};

use super::Sessions;
use super::end::{IdentityMismatch, SessionEnd};

/// The identity that a worker reports. A field is empty if the worker does not know it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim<'a> {
    pub(super) worker: &'a WorkerId,
    pub(super) group_id: &'a str,
    pub(super) kafka_cluster_id: &'a str,
}

/// Checks the worker's claim against the cluster's identity. Writes to the Raft log only if the claim sets a field that
/// the cluster's identity still lacks.
pub(super) async fn admit(sessions: &Sessions, claim: Claim<'_>) -> Result<(), SessionEnd> {
    // Only the worker of a server without Kafka claims no identity.
    let uses_kafka = !claim.group_id.is_empty() || !claim.kafka_cluster_id.is_empty();
    if uses_kafka && sessions.directory.lacks_kafka.load(Ordering::Relaxed) {
        return Err(SessionEnd::Foreign {
            worker: claim.worker.clone(),
            source: IdentityMismatch::NoKafka,
        });
    }

    let store = &sessions.store;
    if store.read_local(|state| claim.new_parts(state))?.is_unknown() {
        return Ok(());
    }

    let _exclusive = sessions.directory.identity_change.lock().await;
    // A new leader may not have applied its whole log yet.
    store
        .ensure_linearizable()
        .await
        .map_err(SessionEnd::NotWritten)?;
    let connected = sessions.directory.live_workers();
    let new_parts = store.read_local(|state| {
        let new_parts = claim.new_parts(state)?;
        // After an upgrade from a version without an identity, the workers that are already registered determine it.
        let known = state.workers();
        let must_wait = new_parts.group_id.is_some()
            && !known.contains_key(claim.worker)
            && known.keys().any(|worker| !connected.contains(worker));
        if must_wait {
            Err(SessionEnd::IdentityPending)
        } else {
            Ok(new_parts)
        }
    })?;

    if new_parts.is_unknown() {
        return Ok(());
    }

    tracing::info!(
        worker = %claim.worker,
        group_id = new_parts.group_id,
        kafka_cluster_id = new_parts.kafka_cluster_id,
        "the cluster takes its identity from this worker"
    );
    let written = store.propose(Change::SetIdentity(new_parts)).await;
    written.map(drop).map_err(SessionEnd::NotWritten)
}

/// Refuses a worker that would ignore what the cluster may use, or that needs more than this node has.
pub(super) fn check_protocol(
    state: &ClusterState,
    worker: &WorkerId,
    protocol: Protocol,
) -> Result<(), SessionEnd> {
    if protocol < state.protocol().max(Protocol::PREVIOUS) {
        return Err(SessionEnd::TooOld {
            worker: worker.clone(),
        });
    }
    if protocol > Protocol::NEXT {
        return Err(SessionEnd::TooNew {
            worker: worker.clone(),
        });
    }
    Ok(())
}

impl Claim<'_> {
    /// The parts of the claim that the cluster does not have yet.
    fn new_parts(self, state: &ClusterState) -> Result<ClusterIdentity, SessionEnd> {
        let identity = state.identity();
        let foreign = |source| SessionEnd::Foreign {
            worker: self.worker.clone(),
            source,
        };
        let group_id = compare(self.group_id, identity.group_id.as_deref())
            .map_err(|(claimed, expected)| foreign(IdentityMismatch::Group { claimed, expected }))?;
        let kafka_cluster_id = compare(self.kafka_cluster_id, identity.kafka_cluster_id.as_deref())
            .map_err(|(claimed, expected)| foreign(IdentityMismatch::Kafka { claimed, expected }))?;
        Ok(ClusterIdentity {
            group_id,
            kafka_cluster_id,
        })
    }
}

/// Compares one field of the identity. Returns the claimed value if the cluster has none yet, or an error with both
/// values if they differ.
fn compare(claimed: &str, expected: Option<&str>) -> Result<Option<String>, (String, String)> {
    match expected {
        _ if claimed.is_empty() => Ok(None),
        None => Ok(Some(claimed.to_owned())),
        Some(expected) if expected == claimed => Ok(None),
        Some(expected) => Err((claimed.to_owned(), expected.to_owned())),
    }
}
