//! Forms a new group. Every member must first answer that it is empty: a node that has lost its disk cannot otherwise
//! tell a first start from a later one, and would form a second group with any other empty node.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::storage::Snapshot;
use openraft::{CommittedLeaderId, Membership};
use tonic::Code;
use towpath_state::ClusterState;
use towpath_types::NodeId;

use crate::opening::OpenError;
use crate::peer_disks::PeerDisks;
use crate::peers::{Peer, failure_reason};
use crate::types::{LogId, Member, Raft, SnapshotMeta, StoredMembership, TypeConfig, Vote};

/// Long enough for a first lookup and a TLS handshake.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A node ID that no real node has.
const NO_NODE: u64 = u64::MAX;

/// What the other members answered.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The disks of the members that have no log.
    empty: BTreeMap<u64, String>,
    /// The members that have a log.
    pub(crate) in_use: Vec<NodeId>,
    /// The addresses at which a node with another ID or group answers, with its reason.
    pub(crate) refusing: BTreeMap<NodeId, String>,
    /// The members that do not answer, with the error.
    pub(crate) silent: BTreeMap<NodeId, String>,
}

impl Survey {
    pub(crate) async fn take(members: &BTreeMap<NodeId, Member>, peer_disks: &Arc<PeerDisks>) -> Self {
        let others = members.iter().filter(|(node, _)| node.get() != peer_disks.node());
        let answers = others.map(async |(node, member)| {
            let peer = Peer::new(node.get(), member, peer_disks.clone());
            (*node, peer.identify(None, RESPONSE_TIMEOUT).await)
        });

        let mut survey = Self::default();
        for (node, answer) in join_all(answers).await {
            match answer {
                Ok(identity) if identity.answer.report.is_empty => {
                    survey.empty.insert(node.get(), identity.disk);
                }
                Ok(_) => survey.in_use.push(node),
                Err(status) if status.code() == Code::FailedPrecondition => {
                    survey.refusing.insert(node, failure_reason(&status));
                }
                Err(status) => {
                    survey.silent.insert(node, failure_reason(&status));
                }
            }
        }
        survey
    }

    fn is_all_empty(&self) -> bool {
        self.in_use.is_empty() && self.refusing.is_empty() && self.silent.is_empty()
    }

    /// Forms the group, with `state` if there is one. Does nothing if a leader has contacted this node in the meantime.
    pub(crate) async fn form(
        self,
        raft: &Raft,
        peer_disks: &Arc<PeerDisks>,
        members: &BTreeMap<NodeId, Member>,
        state: Option<ClusterState>,
    ) -> Result<(), OpenError> {
        let node = NodeId(peer_disks.node());
        if !members.contains_key(&node) {
            return Err(OpenError::NotAMember { node });
        }
        if !self.is_all_empty() {
            return Err(OpenError::NotAllEmpty);
        }

        let stopped = |error: &dyn std::error::Error| OpenError::Start(error.to_string());
        let has_log = raft.with_raft_state(|state| state.membership_state.effective().log_id().is_some());
        if has_log.await.map_err(|fatal| stopped(&fatal))? || !peer_disks.begin(self.empty).await? {
            return Ok(());
        }

        let members: BTreeMap<u64, Member> = members
            .iter()
            .map(|(id, member)| (id.get(), member.clone()))
            .collect();
        let Some(state) = state else {
            return raft.initialize(members).await.map_err(|error| stopped(&error));
        };

        // The snapshot takes the place of the first log entry. openraft accepts a snapshot only from a leader.
        let vote = Vote::new_committed(0, NO_NODE);
        let installed = raft
            .install_full_snapshot(vote, first_snapshot(members, &state))
            .await;
        installed.map(drop).map_err(|fatal| stopped(&fatal))
    }
}

fn first_snapshot(members: BTreeMap<u64, Member>, state: &ClusterState) -> Snapshot<TypeConfig> {
    // Use term 0, because no leader wrote this entry. `NO_NODE` makes the log ID differ from an empty group's first log
    // ID; otherwise a node of such a group would appear to have the restored state.
    let first = LogId::new(CommittedLeaderId::new(0, NO_NODE), 0);
    let voters = members.keys().copied().collect();

    Snapshot {
        meta: SnapshotMeta {
            last_log_id: Some(first),
            last_membership: StoredMembership::new(Some(first), Membership::new(vec![voters], members)),
            snapshot_id: first.to_string(),
        },
        snapshot: Box::new(Cursor::new(state.encode())),
    }
}
