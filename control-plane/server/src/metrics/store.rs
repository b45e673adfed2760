//! A store wrapper that records metrics about writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, GroupMember, Member, NotReplicating, Reads as _, StoreError, StoreMetrics};
use towpath_state::{Change, ClusterState, Origin, Outcome, RemovalReason};
use towpath_telemetry::metrics::{Histogram, Kind, Samples, number};
use towpath_types::{NodeId, Revision};

/// Counts this node's writes since it started. Followers write nothing.
#[derive(Debug, Default)]
pub(super) struct Counters {
    took: Histogram,
    not_written: AtomicU64,
    lost_workers: AtomicU64,
    moved_units: AtomicU64,
    restarts: AtomicU64,
}

/// The effect that a change has on the counters if it is applied.
enum Effect {
    Other,
    /// A worker is lost, and this many units fail over.
    LostWorker(u64),
    Restart,
}

/// Wraps a node's store and counts its writes.
#[derive(Debug)]
pub(crate) struct MeteredStore {
    store: Arc<dyn ClusterStore>,
    counters: Arc<Counters>,
}

impl MeteredStore {
    pub(crate) fn new(store: Arc<dyn ClusterStore>) -> Arc<Self> {
        let counters = Arc::default();
        Arc::new(Self { store, counters })
    }

    pub(super) fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }

    fn effect(&self, change: &Change) -> Effect {
        match change {
            Change::RemoveWorker {
                from,
                reason: RemovalReason::LeaseExpired | RemovalReason::Crashed,
            } => {
                let units = self.store.read_local(|state| state.units_of(&from.worker).len());
                Effect::LostWorker(u64::try_from(units).unwrap_or(u64::MAX))
            }
            Change::RestartUnits { .. } => Effect::Restart,
            _ => Effect::Other,
        }
    }
}

impl Counters {
    fn written(&self, began: Instant, effect: &Effect, outcome: &Result<Outcome, StoreError>) {
        match outcome {
            // Not a write failure: the leader handles the change.
            Err(StoreError::NotLeader { .. }) => return,
            Err(_) => {
                self.not_written.fetch_add(1, Ordering::Relaxed);
                return;
            }
            Ok(_) => self.took.add(began.elapsed()),
        }
        if !matches!(outcome, Ok(Ok(_))) {
            return;
        }

        match effect {
            Effect::Other => {}
            Effect::LostWorker(units) => {
                self.lost_workers.fetch_add(1, Ordering::Relaxed);
                self.moved_units.fetch_add(*units, Ordering::Relaxed);
            }
            Effect::Restart => {
                self.restarts.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn write(&self, out: &mut dyn Samples) {
        let help = "Time to write a change to disk on a majority of the nodes";
        out.family("towpath_commit_duration_seconds", Kind::Histogram, help);
        out.histogram(&[], &self.took.counts());

        for (name, count, help) in [
            (
                "towpath_commit_errors_total",
                &self.not_written,
                "Changes that could not be written",
            ),
            (
                "towpath_lost_workers_total",
                &self.lost_workers,
                "Workers whose process died or whose lease expired",
            ),
            (
                "towpath_failed_over_units_total",
                &self.moved_units,
                "Connectors and tasks that failed over because their worker was lost",
            ),
            (
                "towpath_restarts_total",
                &self.restarts,
                "Restarts of connectors and tasks that users requested",
            ),
        ] {
            out.family(name, Kind::Counter, help);
            out.sample(&[], number(count.load(Ordering::Relaxed)));
        }
    }
}

// Every method must be delegated. An omitted one would use the trait's default instead of the inner store's
// implementation.
#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl ClusterStore for MeteredStore {
    async fn propose(&self, change: Change) -> Result<Outcome, StoreError> {
        let began = Instant::now();
        let effect = self.effect(&change);
        let outcome = self.store.propose(change).await;
        self.counters.written(began, &effect, &outcome);
        outcome
    }

    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, StoreError> {
        let began = Instant::now();
        let effect = self.effect(&change);
        let outcome = self.store.propose_from(change, origin).await;
        self.counters.written(began, &effect, &outcome);
        outcome
    }

    async fn ensure_linearizable(&self) -> Result<(), StoreError> {
        self.store.ensure_linearizable().await
    }

    fn with_state(&self, look: &mut dyn FnMut(&ClusterState)) {
        self.store.with_state(look);
    }

    fn group_id(&self) -> Option<String> {
        self.store.group_id()
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        self.store.subscribe()
    }

    fn metrics(&self) -> watch::Receiver<StoreMetrics> {
        self.store.metrics()
    }

    fn leads_now(&self) -> bool {
        self.store.leads_now()
    }

    fn check_replication(&self) -> Result<(), NotReplicating> {
        self.store.check_replication()
    }

    fn members(&self) -> Vec<GroupMember> {
        self.store.members()
    }

    async fn add_member(&self, node: NodeId, member: Member) -> Result<(), StoreError> {
        self.store.add_member(node, member).await
    }

    async fn remove_member(&self, node: NodeId) -> Result<(), StoreError> {
        self.store.remove_member(node).await
    }

    async fn wait_until_spare(&self) {
        self.store.wait_until_spare().await;
    }

    async fn hand_over(&self) {
        self.store.hand_over().await;
    }

    async fn shutdown(&self) {
        self.store.shutdown().await;
    }
}
