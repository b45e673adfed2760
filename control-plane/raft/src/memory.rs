//! An in-memory store without a log: a single node that is always the leader and persists nothing.

use std::sync::{Mutex, PoisonError, RwLock};

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_state::{Change, ClusterState, Origin, Outcome};
use towpath_types::{NodeId, Revision};

use crate::{ClusterStore, Leader, Role, StoreError, StoreMetrics};

const NODE: NodeId = NodeId(1);

#[derive(Debug)]
pub struct MemoryStore {
    /// A std lock: held while a change is applied or the state is read, never across an await.
    state: RwLock<ClusterState>,
    applied: watch::Sender<Revision>,
    metrics: watch::Sender<StoreMetrics>,
    /// The injected error that proposals and linearizable reads return while it is set.
    injected_error: Mutex<Option<StoreError>>,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new(ClusterState::new())
    }
}

impl MemoryStore {
    pub fn new(state: ClusterState) -> Self {
        let metrics = StoreMetrics {
            node: NODE,
            role: Role::Leader,
            leader: Some(Leader {
                node: NODE,
                api_address: "memory".to_owned(),
            }),
            term: 1,
            last_log_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            failure: None,
        };
        Self {
            applied: watch::Sender::new(state.revision()),
            state: RwLock::new(state),
            metrics: watch::Sender::new(metrics),
            injected_error: Mutex::new(None),
        }
    }

    /// Makes every proposal and linearizable read fail until called with `None`. Simulates a lost quorum or a leader
    /// change.
    pub fn set_injected_error(&self, injected_error: Option<StoreError>) {
        let role = match injected_error {
            None => Role::Leader,
            Some(StoreError::NoQuorum { .. }) => Role::Isolated,
            Some(_) => Role::Follower,
        };
        *self.injected_error.lock().unwrap_or_else(PoisonError::into_inner) = injected_error;
        self.metrics.send_modify(|metrics| {
            metrics.role = role;
            metrics.leader = (role == Role::Leader).then(|| Leader {
                node: NODE,
                api_address: "memory".to_owned(),
            });
        });
    }

    fn apply(&self, change: &Change, origin: Option<&Origin>) -> Result<Outcome, StoreError> {
        self.check()?;
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let outcome = state.apply_from(change, origin);
        let index = self.metrics.borrow().applied_index.map_or(0, |index| index + 1);
        self.metrics.send_modify(|metrics| {
            metrics.applied_index = Some(index);
            metrics.last_log_index = Some(index);
        });
        self.applied
            .send_if_modified(|applied| std::mem::replace(applied, state.revision()) != *applied);
        Ok(outcome)
    }

    fn check(&self) -> Result<(), StoreError> {
        match &*self.injected_error.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(injected_error) => Err(injected_error.clone()),
            None => Ok(()),
        }
    }
}

#[async_trait]
impl ClusterStore for MemoryStore {
    async fn propose(&self, change: Change) -> Result<Outcome, StoreError> {
        self.apply(&change, None)
    }

    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, StoreError> {
        self.apply(&change, Some(&origin))
    }

    async fn ensure_linearizable(&self) -> Result<(), StoreError> {
        self.check()
    }

    fn with_state(&self, look: &mut dyn FnMut(&ClusterState)) {
        look(&self.state.read().unwrap_or_else(PoisonError::into_inner));
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    fn metrics(&self) -> watch::Receiver<StoreMetrics> {
        self.metrics.subscribe()
    }

    async fn shutdown(&self) {
        self.set_injected_error(Some(StoreError::Stopped {
            node: NODE,
            reason: "it was shut down".to_owned(),
        }));
        self.metrics.send_modify(|metrics| metrics.role = Role::Stopped);
    }
}
