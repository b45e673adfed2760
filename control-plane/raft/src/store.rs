//! The interface of a cluster state store.

use std::future::Future;

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_state::{Change, ClusterState, Origin, Outcome};
use towpath_types::{NodeId, Protocol, Revision};

use crate::{Member, NotReplicating};

/// A store of the cluster state, used as `Arc<dyn ClusterStore>`. See [`Reads`] for reading.
#[async_trait]
pub trait ClusterStore: std::fmt::Debug + Send + Sync + 'static {
    /// Appends the change to the log and returns its outcome. `Ok` means that it is durable on a majority and applied
    /// on this node. Dropping the future does not cancel the change: it may still be applied.
    ///
    /// Only the leader accepts proposals. The caller is responsible for forwarding.
    async fn propose(&self, change: Change) -> Result<Outcome, StoreError>;

    /// Like [`Self::propose`], for a change that should produce events, or that records a time or a caller. A store
    /// whose events are never read may ignore the origin.
    async fn propose_from(&self, change: Change, origin: Origin) -> Result<Outcome, StoreError> {
        drop(origin);
        self.propose(change).await
    }

    /// Waits until the local state includes every change whose `propose` returned, on any node, before this call.
    /// Succeeds only on the leader.
    async fn ensure_linearizable(&self) -> Result<(), StoreError>;

    /// Calls `look` with the locally applied state. No entry is applied until `look` returns, so it must be fast.
    fn with_state(&self, look: &mut dyn FnMut(&ClusterState));

    /// Watches the locally applied revision. Missing a value is harmless, because subscribers read the state rather
    /// than the changes.
    fn subscribe(&self) -> watch::Receiver<Revision>;

    fn metrics(&self) -> watch::Receiver<StoreMetrics>;

    /// Whether this node is certainly the only leader right now. [`Self::metrics`] may be stale if this process was
    /// suspended. Check this before giving a guarantee that another leader could break.
    fn leads_now(&self) -> bool {
        self.metrics().borrow().is_leader()
    }

    /// Checks that this node takes part in replication: it is the leader, or it keeps up with the leader's log.
    fn check_replication(&self) -> Result<(), NotReplicating> {
        Ok(())
    }

    /// The ID that all nodes of the group share, once this node knows it. A group restored from a backup has a new ID.
    fn group_id(&self) -> Option<String> {
        None
    }

    /// The group's voters and learners, as known to this node.
    fn members(&self) -> Vec<GroupMember> {
        Vec::new()
    }

    /// Adds a node to the group. The node receives the state first, and becomes a voter once it has caught up. Adding
    /// an existing voter does nothing, unless the node has another disk and so replaces it. Leader only.
    async fn add_member(&self, node: NodeId, member: Member) -> Result<(), StoreError> {
        let _ = member;
        Err(StoreError::Alone { node })
    }

    /// Removes a node, running or not, from the group. Removing a non-member does nothing. Leader only; a leader that
    /// removes itself steps down.
    async fn remove_member(&self, node: NodeId) -> Result<(), StoreError> {
        Err(StoreError::Alone { node })
    }

    /// Announces a shutdown. If a supervisor manages the group, waits until the majority no longer needs this node.
    async fn wait_until_spare(&self) {}

    /// Prepares for shutdown: if this node is the leader, transfers leadership and waits for the new leader. This node
    /// never becomes the leader again, and proposals fail with [`StoreError::NotLeader`] if another node can take them.
    async fn hand_over(&self) {}

    /// Stops the node. Afterwards, everything except local reads fails with [`StoreError::Stopped`].
    async fn shutdown(&self);
}

/// Read methods, implemented for every store.
pub trait Reads: ClusterStore {
    /// Reads the locally applied state, which may be stale.
    fn read_local<R>(&self, look: impl FnOnce(&ClusterState) -> R) -> R {
        let mut look = Some(look);
        let mut found = None;
        self.with_state(&mut |state| found = look.take().map(|look| look(state)));
        found.expect("a store shows its state exactly once")
    }

    /// A linearizable read, on the leader only.
    fn read<R: Send>(
        &self,
        look: impl FnOnce(&ClusterState) -> R + Send,
    ) -> impl Future<Output = Result<R, StoreError>> + Send {
        async {
            self.ensure_linearizable().await?;
            Ok(self.read_local(look))
        }
    }
}

impl<S: ClusterStore + ?Sized> Reads for S {}

/// Why a store operation failed. Cheap to clone, because one failure is returned to all waiting callers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The request had no effect and never will. Send it to the leader, or retry shortly if no leader is known.
    #[error("node {node} is not the leader of the control plane{}", hint(leader.as_ref()))]
    NotLeader { node: NodeId, leader: Option<Leader> },
    /// The outcome is unknown: the change may have been applied, or may be applied later.
    #[error("a majority of the control plane's nodes did not answer within {waited_ms} ms: try again")]
    NoQuorum { waited_ms: u64 },
    #[error("too many changes are waiting for the log: try again")]
    Overloaded,
    #[error("the change is {bytes} bytes long, but the log accepts at most {limit}: make it smaller")]
    TooLarge { bytes: usize, limit: usize },
    /// The change is applied locally but would be lost when the process exits. Proposing it again is safe.
    #[error("the change could not be made durable and must be tried again: {reason}")]
    NotDurable { reason: String },
    /// The store is not replicated.
    #[error(
        "node {node} can be neither added nor removed: this control plane keeps its state in one process only"
    )]
    Alone { node: NodeId },
    #[error("the members of the control plane were not changed: {reason}")]
    Membership { reason: String },
    /// This node has stopped permanently: it was shut down, or its disk failed.
    #[error("node {node} has stopped: {reason}")]
    Stopped { node: NodeId, reason: String },
}

fn hint(leader: Option<&Leader>) -> String {
    match leader {
        Some(leader) => format!(": ask node {} at {}", leader.node, leader.api_address),
        None => ", and none is known: try again".to_owned(),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    pub node: NodeId,
    /// The address for clients, workers and forwarded requests.
    pub api_address: String,
}

/// A node of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    pub node: NodeId,
    pub member: Member,
    /// Whether the node counts toward the majority. A non-voter is still catching up.
    pub has_vote: bool,
    pub is_leader: bool,
    /// Whether the node has been unreachable from this node for several seconds.
    pub is_silent: bool,
    /// The node's protocol. `None` if it did not respond to this node's latest poll.
    pub protocol: Option<Protocol>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    /// The leader of its term, but without a recent response from a majority. It must not act, because it may have
    /// been replaced. It leads again, without an election, if the majority was only slow.
    Isolated,
    Follower,
    Candidate,
    /// Receives the log but does not vote.
    Learner,
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreMetrics {
    pub node: NodeId,
    pub role: Role,
    pub leader: Option<Leader>,
    pub term: u64,
    /// The index of the last log entry, or `None` before the first entry. The next three fields are log indexes too.
    pub last_log_index: Option<u64>,
    pub applied_index: Option<u64>,
    pub snapshot_index: Option<u64>,
    pub purged_index: Option<u64>,
    /// The fatal error that stopped the node. The node must stop serving, because its state may be wrong.
    pub failure: Option<String>,
}

impl StoreMetrics {
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// The current term, if this node was elected in it.
    pub fn own_term(&self) -> Option<u64> {
        matches!(self.role, Role::Leader | Role::Isolated).then_some(self.term)
    }
}
