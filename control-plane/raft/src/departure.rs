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

/// How many election timeouts the first voter waits while no other node stays, as when all nodes are stopped. A node
/// that has left must have time to restart.
const FIRST_WAIT_TIMEOUTS: u32 = 18;
/// The other voters wait longer. If the group shrinks during a rollout, the first voter needs them after its restart.
const WAIT_TIMEOUTS: u32 = 48;

/// Returns when this node may stop.
pub(crate) async fn wait_until_spare(
    raft: &Raft,
    peer_disks: &Arc<PeerDisks>,
    standing: &Standing,
    election_timeout: Duration,
) {
    let node = peer_disks.node();
    let mut needed_at = Instant::now();
    let mut has_logged = false;
    standing.set_presence(Presence::Waiting);

    loop {
        let reports = polling::reports(raft, peer_disks).await;
        if is_spare(raft, &reports) {
            standing.set_presence(Presence::Leaving);
            if is_spare(raft, &polling::reports(raft, peer_disks).await) {
                return;
            }
            standing.set_presence(Presence::Waiting);
        }

        if !std::mem::replace(&mut has_logged, true) {
            tracing::warn!(
                node,
                "the majority needs this node, so it keeps running until another node is ready or the group has shrunk"
            );
        }
        let rank = election::rank(&raft.metrics().borrow());
        let paused_at = Instant::now();
        tokio::time::sleep(PAUSE * rank.max(1)).await;

        let is_worth_waiting_for = |voter: u64| match reports.get(&voter) {
            // If nodes that reach each other have no leader, waiting would block the rollout that repairs them.
            Some(report) => report.presence == Presence::Staying && standing.check_replication().is_ok(),
            // It has restarted, and DNS caches still hide its new address.
            None => standing.has_polled_since(voter, paused_at),
        };
        let membership = raft.metrics().borrow().membership_config.clone();
        let timeouts = if rank <= 1 {
            FIRST_WAIT_TIMEOUTS
        } else {
            WAIT_TIMEOUTS
        };
        if membership.voter_ids().any(is_worth_waiting_for) {
            needed_at = Instant::now();
        } else if needed_at.elapsed() > timeouts * election_timeout {
            standing.set_presence(Presence::Leaving);
            return;
        }
    }
}

fn is_spare(raft: &Raft, reports: &BTreeMap<u64, Report>) -> bool {
    let metrics = raft.metrics().borrow().clone();
    let is_removed =
        is_out_of_the_quorum(&metrics, metrics.id) || reports.values().any(|report| report.has_removed_asker);
    let is_sole_voter = metrics
        .membership_config
        .voter_ids()
        .all(|voter| voter == metrics.id);

    let counts = |voter: &&u64| {
        let report = reports.get(voter);
        report.is_some_and(|report| !report.is_behind && report.presence != Presence::Leaving)
    };
    let has_majority = |voters: &BTreeSet<u64>| voters.iter().filter(counts).count() * 2 > voters.len();
    // A membership change requires a majority of both the old and the new members.
    let groups = metrics.membership_config.membership().get_joint_config();

    is_removed || is_sole_voter || groups.iter().all(has_majority)
}
