//! Tracks the disk IDs of a node's peers. A member is a node ID together with a disk: a node that has lost its disk has
//! forgotten its acknowledgements and votes, so it counts again only after a leader has admitted the new disk.
//!
//! Every disk has an ID. A group's ID is the ID of the disk that formed it. Each peer message carries both. The node
//! that forms the group or admits a member records the disk ID first, and a leader includes the IDs that it knows in
//! every message.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;
use tonic::Status;
use towpath_transport::Dialer;
use towpath_wire::v1::PeerRequest;

use crate::channels::Channels;
use crate::disk::{Disk, DiskError, Head};
use crate::types::{LogId, Vote};

/// How long a message for another disk shows that a group exists. Its members poll far more often.
const MISMATCH_MEMORY: Duration = Duration::from_secs(10);

/// Takes the place of the ID of a disk that has lost entries. No disk has this ID.
const DISTRUSTED: &str = "distrusted";

/// The persisted group ID and peer disk IDs. A new field needs a serde default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownDisks {
    #[serde(default)]
    pub(crate) group: Option<String>,
    /// Disk IDs by node ID.
    #[serde(default)]
    pub(crate) disks: BTreeMap<u64, String>,
    /// A counter that is incremented on each change. Not serialized while zero.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) revision: u64,
    /// Set if a leader has admitted this disk to an existing group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) admission: Option<Admission>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Admission {
    /// The node ID for which the disk was admitted.
    pub(crate) node: u64,
    /// The leader's commit at that time. It follows every committed entry that an earlier disk of this node held.
    pub(crate) after: LogId,
}

#[derive(Debug)]
struct Kept {
    known: KnownDisks,
    /// The term and revision of the newest message from a leader.
    newest: (u64, u64),
    /// When a group last addressed this node as the owner of another disk, unless a leader has reached it since.
    mismatched_at: Option<Instant>,
    /// The last entry that each node has acknowledged to this one, and the leadership in which it did.
    acknowledged: BTreeMap<u64, (Vote, LogId)>,
}

/// Why a node rejects another node's messages.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "the data directory of node {node} is not the one that the group knows: the leader replaces the member if the \
         node has `--initial-members` or `--join`, and a majority of the nodes runs. If that does not happen, run \
         `kcctl cluster remove {node}`. If the node has not lost its data, correct its `--data-dir`"
    )]
    Disk { node: u64 },
    #[error(
        "node {node} received a message from a node of another group: one of them has the data directory of another \
         cluster, or formed a cluster of its own. Start that node with an empty data directory, and with \
         `--initial-members` or `--join`"
    )]
    Group { node: u64 },
    #[error("node {node} is stopping and no longer accepts messages")]
    Stopping { node: u64 },
    #[error("node {node} could not store the disk ids of its peers")]
    Keep { node: u64, source: DiskError },
}

impl IdentityError {
    /// Converts the error to a gRPC status. `AlreadyExists` is reserved for a node ID that belongs to a different disk.
    pub(crate) fn status(&self) -> Status {
        match self {
            Self::Disk { .. } => Status::already_exists(self.to_string()),
            Self::Group { .. } => Status::failed_precondition(self.to_string()),
            Self::Stopping { .. } | Self::Keep { .. } => Status::unavailable(self.to_string()),
        }
    }
}

#[derive(Debug)]
pub(crate) struct PeerDisks {
    node: u64,
    /// The id of this node's disk.
    own: String,
    /// This node's disk. Weak, because connections to peers may outlive the store and must not keep the disk open.
    disk: Weak<Disk>,
    /// An in-memory copy of the persisted value. A std mutex: held only briefly.
    kept: Mutex<Kept>,
    /// Ensures that changes are made in request order, even if a request has since timed out.
    turn: Arc<AsyncMutex<()>>,
    /// The nodes for which an error has been logged. A std mutex: held only briefly.
    logged: Mutex<BTreeSet<u64>>,
    /// The gRPC channels to peers. Stored here because all code that connects to a peer already holds this struct.
    pub(crate) channels: Channels,
}

impl PeerDisks {
    /// Loads the known IDs from disk. Blocks.
    pub(crate) fn load(node: u64, disk: &Arc<Disk>, dialer: Dialer) -> Result<Self, DiskError> {
        Ok(Self {
            node,
            own: disk.identity()?,
            disk: Arc::downgrade(disk),
            kept: Mutex::new(Kept {
                known: disk.get(Head::Known)?.unwrap_or_default(),
                newest: (0, 0),
                mismatched_at: None,
                acknowledged: BTreeMap::new(),
            }),
            turn: Arc::default(),
            logged: Mutex::default(),
            channels: Channels::new(dialer),
        })
    }

    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    pub(crate) fn own(&self) -> &str {
        &self.own
    }

    pub(crate) fn known(&self) -> KnownDisks {
        self.lock().known.clone()
    }

    pub(crate) fn is_mismatched(&self) -> bool {
        self.lock()
            .mismatched_at
            .is_some_and(|at| at.elapsed() < MISMATCH_MEMORY)
    }

    /// The entry that a candidate's log must reach to get this node's vote, even its own. An admitted node receives the
    /// log from its start, where its ID may be a voter's. Two such nodes could otherwise elect each other.
    pub(crate) fn vote_floor(&self) -> Option<LogId> {
        self.lock().known.admission.map(|admission| admission.after)
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that a message is addressed to this disk and group, and that the sender's disk has not been replaced.
    pub(crate) fn check(&self, request: &PeerRequest) -> Result<(), IdentityError> {
        if is_another(Some(&self.own), &request.target_disk) {
            self.lock().mismatched_at = Some(Instant::now());
            return Err(self.log(IdentityError::Disk { node: self.node }, self.node));
        }
        let kept = self.lock();
        let known = &kept.known;
        let sender = request.sender;
        if is_another(known.disks.get(&sender), &request.disk) {
            return Err(self.log(IdentityError::Disk { node: sender }, sender));
        }
        if is_another(known.group.as_ref(), &request.group) {
            return Err(self.log(IdentityError::Group { node: self.node }, sender));
        }
        Ok(())
    }

    /// Adopts the disk IDs that the leader of `term` sent. The leader wins any conflict, because a node ID may have
    /// been reassigned to another disk. Ignores a message that is older than one already seen.
    pub(crate) async fn adopt(self: &Arc<Self>, term: u64, told: &PeerRequest) -> Result<(), IdentityError> {
        let at = (term, told.revision);
        if !self.record_if_newest(at) {
            return Ok(());
        }
        self.lock().mismatched_at = None;

        let mut disks = told.disks.clone();
        // Ignore the leader's entry for this node, which knows its own disk better than the leader does.
        disks.remove(&self.node);
        let group = Some(told.group.clone()).filter(|group| !group.is_empty());
        let peer_disks = self.clone();
        self.change(move |known| {
            if !peer_disks.record_if_newest(at) {
                return;
            }
            known.group = known.group.take().or_else(|| group.clone());
            known.disks.extend(disks.clone());
        })
        .await
    }

    /// Records a message's term and revision. Returns false if a newer message has already been seen.
    fn record_if_newest(&self, message: (u64, u64)) -> bool {
        let mut kept = self.lock();
        kept.newest = kept.newest.max(message);
        kept.newest == message
    }

    /// Records the disk ID of a node that has responded. Fails if the node is known with a different disk.
    pub(crate) async fn recognize(self: &Arc<Self>, node: u64, disk: &str) -> Result<(), IdentityError> {
        if !self.lock().known.disks.contains_key(&node) {
            let first = disk.to_owned();
            self.change(move |known| {
                known.disks.entry(node).or_insert_with(|| first.clone());
            })
            .await?;
        }
        if is_another(self.lock().known.disks.get(&node), disk) {
            return Err(self.log(IdentityError::Disk { node }, node));
        }
        Ok(())
    }

    pub(crate) fn acknowledged(&self, node: u64, leadership: Vote) -> Option<LogId> {
        let (vote, entry) = *self.lock().acknowledged.get(&node)?;
        (vote == leadership).then_some(entry)
    }

    pub(crate) fn note_acknowledged(&self, node: u64, leadership: Vote, entry: LogId) {
        let mut kept = self.lock();
        let known = kept.acknowledged.entry(node).or_insert((leadership, entry));
        if known.0 != leadership || known.1 < entry {
            *known = (leadership, entry);
        }
    }

    /// Treats a node's disk as lost, so that the node is replaced.
    pub(crate) async fn distrust(self: &Arc<Self>, node: u64) -> Result<(), IdentityError> {
        self.replace(node, DISTRUSTED.to_owned()).await
    }

    /// Records the disk of a node that this leader admits, in place of any earlier one.
    pub(crate) async fn replace(self: &Arc<Self>, node: u64, disk: String) -> Result<(), IdentityError> {
        self.change(move |known| {
            known.disks.insert(node, disk.clone());
        })
        .await?;
        self.lock().acknowledged.remove(&node);
        Ok(())
    }

    /// Records that a leader admits this disk.
    pub(crate) async fn note_admission(self: &Arc<Self>, after: LogId) -> Result<(), IdentityError> {
        let node = self.node;
        self.change(move |known| {
            let after = known.admission.map_or(after, |earlier| after.max(earlier.after));
            known.admission = Some(Admission { node, after });
        })
        .await
    }

    /// Makes this disk's ID the ID of a new group with these other disks. Returns false and changes nothing if the disk
    /// belongs to another disk's group.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        others: BTreeMap<u64, String>,
    ) -> Result<bool, IdentityError> {
        let own = self.own.clone();
        self.change(move |known| {
            if *known.group.get_or_insert_with(|| own.clone()) == own {
                known.disks.clone_from(&others);
            }
        })
        .await?;
        Ok(self.known().group.as_ref() == Some(&self.own))
    }

    /// Applies `change` and syncs the result to disk.
    async fn change(
        self: &Arc<Self>,
        change: impl Fn(&mut KnownDisks) + Send + 'static,
    ) -> Result<(), IdentityError> {
        let node = self.node;
        let mut changed = self.known();
        change(&mut changed);
        if changed == self.lock().known {
            return Ok(());
        }

        let disk = self.disk.upgrade().ok_or(IdentityError::Stopping { node })?;
        let turn = self.turn.clone().lock_owned().await;
        let peer_disks = self.clone();
        let kept = disk.run(move |disk| {
            // This closure keeps running if the request is dropped, so it must hold the lock that the next change waits
            // for.
            let _turn = turn;
            let known = peer_disks.known();
            let mut changed = known.clone();
            change(&mut changed);
            if known != changed {
                changed.revision += 1;
                disk.put(Head::Known, &changed)?;
                disk.sync()?;
                peer_disks.lock().known = changed;
            }
            Ok(())
        });
        kept.await.map_err(|source| IdentityError::Keep { node, source })
    }

    /// Logs the error once per node rather than once per message, and returns it.
    fn log(&self, error: IdentityError, about: u64) -> IdentityError {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.insert(about) {
            tracing::warn!(node = self.node, %error, "rejecting messages because of an identity mismatch of node {about}");
        }
        error
    }

    /// Logs, once per node, that a peer rejected a message from this node.
    pub(crate) fn log_refusal(&self, by: u64, status: &Status) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.insert(by) {
            tracing::warn!(
                node = self.node,
                by,
                reason = status.message(),
                "another node rejects this node's messages"
            );
        }
    }
}

/// Whether the two IDs differ. A missing ID on either side counts as a match.
fn is_another(known: Option<&String>, named: &str) -> bool {
    !named.is_empty() && known.is_some_and(|known| known != named)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "what serde asks for")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}
