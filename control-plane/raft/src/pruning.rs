//! The leader's upkeep of the membership: it finishes an interrupted change, and removes the nodes that the member list
//! no longer has. Only a node that has stopped or is stopping is removed, because a node's list may be out of date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use towpath_types::NodeId;

use crate::members::{self, Members};
use crate::peer_disks::PeerDisks;
use crate::polling::{self, POLL_INTERVAL};
use crate::reachability::Reachability;
use crate::standing::{Presence, Report, Standing};
use crate::types::Raft;
use crate::{StoreError, StoreMetrics};

pub(crate) struct Pruning {
    pub(crate) raft: Raft,
    pub(crate) metrics: watch::Receiver<StoreMetrics>,
    pub(crate) members: Arc<Members>,
    pub(crate) peer_disks: Arc<PeerDisks>,
    pub(crate) reachability: Arc<Reachability>,
    pub(crate) standing: Arc<Standing>,
}

impl Pruning {
    /// Runs until the store stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let repeat = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let leads = self.metrics.borrow().is_leader();
                if leads && let Err(error) = self.step().await {
                    tracing::debug!(%error, "the members are unchanged");
                }
            }
        };
        stop.run_until_cancelled(repeat).await;
    }

    async fn step(&self) -> Result<(), StoreError> {
        self.members.finish_change().await?;
        if self.standing.listed().is_none() {
            return Ok(());
        }

        // Use every node's list, because Kubernetes no longer updates the files of a pod that is stopping.
        let own = self.peer_disks.node();
        let mut reports = polling::reports(&self.raft, &self.peer_disks).await;
        reports.insert(own, self.standing.report_to(own));

        let voters = members::list(&self.raft)
            .into_iter()
            .filter(|member| member.has_vote);
        let voters = voters.map(|member| member.node.get()).collect();
        let is_silent = |node| self.reachability.is_silent(node);
        if let Some(node) = choose(own, &voters, &reports, is_silent) {
            self.members.remove(NodeId(node)).await?;
            tracing::info!(node, "removed a node that the member list no longer has");
        }
        Ok(())
    }
}

fn choose(
    leader: u64,
    voters: &BTreeSet<u64>,
    reports: &BTreeMap<u64, Report>,
    is_silent: impl Fn(u64) -> bool,
) -> Option<u64> {
    let unlisted = reports
        .values()
        .flat_map(|report| report.unlisted.iter().copied());
    let stopped = unlisted
        .clone()
        .find(|node| !reports.contains_key(node) && is_silent(*node));

    // With an even number of voters, the majority shrinks with the group, so no other node's decision to stop becomes
    // wrong. With an odd number, a waiting node either stops by itself or cannot be spared.
    let is_waiting = |node: &u64| {
        let presence = reports.get(node).map(|report| report.presence);
        voters.len().is_multiple_of(2) && voters.contains(node) && presence == Some(Presence::Waiting)
    };
    stopped.or_else(|| unlisted.filter(is_waiting).min_by_key(|node| *node == leader))
}
