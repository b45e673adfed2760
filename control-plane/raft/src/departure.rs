//! Delays a node's shutdown while the majority needs it. A supervisor such as Kubernetes stops nodes without regard to
//! the others, in a rollout and when it scales down.
//!
//! A node first announces that it is leaving, and then checks that the others, without any that are leaving, are a
//! majority. Of two nodes that do so at the same time, at least one sees the other's announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::peer_disks::PeerDisks;
use crate::standing::{Presence, Report, Standing, is_out_of_the_quorum};
use crate::types::Raft;
use crate::{election, polling};

/// The pause between checks, multiplied by the node's rank so that two nodes do not keep obstructing each other.
const PAUSE: Duration = Duration::from_millis(200);

/// How many election timeouts the first voter waits while no staying node is ready, as when all nodes are stopped.
const FIRST_PATIENCE: u32 = 6;
/// The other voters wait longer. If the group shrinks during a rollout, the first voter needs them after its restart.
const PATIENCE: u32 = 36;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Spare,
    Needed,
    /// The majority needs this node, but no node that stays would benefit.
    Alone,
}

/// Returns when this node may stop.
pub(crate) async fn wait_until_spare(
    raft: &Raft,
    peer_disks: &Arc<PeerDisks>,
    standing: &Standing,
    election_timeout: Duration,
) {
    let node = peer_disks.node();
    let check = async || {
        let reports = polling::reports(raft, peer_disks).await;
        let metrics = raft.metrics().borrow().clone();
        if is_out_of_the_quorum(&metrics, node) {
            return Verdict::Spare;
        }
        judge(
            node,
            metrics.membership_config.membership().get_joint_config(),
            &reports,
        )
    };

    let mut needed_at = Instant::now();
    let mut has_logged = false;
    loop {
        standing.set_presence(Presence::Waiting);
        let mut verdict = check().await;
        if verdict == Verdict::Spare {
            standing.set_presence(Presence::Leaving);
            verdict = check().await;
        }

        let rank = election::rank(&raft.metrics().borrow());
        let patience = if rank <= 1 { FIRST_PATIENCE } else { PATIENCE };
        match verdict {
            Verdict::Spare => return,
            Verdict::Alone if needed_at.elapsed() > patience * election_timeout => {
                standing.set_presence(Presence::Leaving);
                return;
            }
            Verdict::Alone => {}
            Verdict::Needed => needed_at = Instant::now(),
        }

        standing.set_presence(Presence::Waiting);
        if !std::mem::replace(&mut has_logged, true) {
            tracing::warn!(
                node,
                "the majority needs this node, so it keeps running until another node is ready or the group has shrunk"
            );
        }
        tokio::time::sleep(PAUSE * rank.max(1)).await;
    }
}

/// `groups` are the voters: two sets during a membership change, and otherwise one.
fn judge(node: u64, groups: &[BTreeSet<u64>], reports: &BTreeMap<u64, Report>) -> Verdict {
    let presence_if_ready = |voter: &u64| {
        let report = reports.get(voter).filter(|report| !report.is_behind);
        report.map(|report| report.presence)
    };
    let has_majority = |voters: &BTreeSet<u64>| {
        let ready = voters.iter().filter_map(presence_if_ready);
        ready.filter(|presence| *presence != Presence::Leaving).count() * 2 > voters.len()
    };

    let mut voters = groups.iter().flatten();
    let is_sole_voter = voters.clone().all(|voter| *voter == node);
    if is_sole_voter
        || groups.iter().all(has_majority)
        || reports.values().any(|report| report.has_removed_asker)
    {
        Verdict::Spare
    } else if voters.any(|voter| presence_if_ready(voter) == Some(Presence::Staying)) {
        Verdict::Needed
    } else {
        Verdict::Alone
    }
}
