//! Turns openraft's metrics into [`StoreMetrics`].

use std::sync::Arc;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_types::NodeId;

use crate::error_mapper::failure;
use crate::lead::LeaderLease;
use crate::types::Member;
use crate::{Leader, Role, StoreMetrics};

/// Publishes the metrics until openraft exits, which happens on `shutdown`.
pub(crate) async fn publish(
    mut source: watch::Receiver<RaftMetrics<u64, Member>>,
    published: watch::Sender<StoreMetrics>,
    election_timeout: Duration,
    lead: Arc<LeaderLease>,
) {
    // `before` holds the time at which the previous iteration started. The metrics that the current iteration reads
    // were written after that time.
    let mut before = None;
    loop {
        let begun = Instant::now();
        let now = {
            let metrics = source.borrow_and_update();
            if let Some(before) = before.replace(begun) {
                lead.note(&metrics, before);
            }
            summary(&metrics, election_timeout, &lead)
        };

        if let Some(reason) = &now.failure {
            tracing::error!(node = %now.node, reason, "the node is stopping, because it cannot write its log");
        }
        published.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);

        if source.changed().await.is_err() {
            published.send_modify(|metrics| metrics.role = Role::Stopped);
            return;
        }
    }
}

/// Converts openraft's metrics. A leader with neither a lease nor a recent quorum acknowledgement is reported as
/// isolated, although openraft calls it the leader until it hears of another. A new leader may already be reassigning
/// tasks, so the old leader must not renew worker leases.
pub(crate) fn summary(
    metrics: &RaftMetrics<u64, Member>,
    election_timeout: Duration,
    lead: &LeaderLease,
) -> StoreMetrics {
    let failure = metrics.running_state.as_ref().err().and_then(failure);
    let silence = metrics.millis_since_quorum_ack.map(Duration::from_millis);
    let hears_majority = silence.is_some_and(|silence| silence <= election_timeout) || lead.is_held(metrics);
    let role = match metrics.state {
        _ if metrics.running_state.is_err() => Role::Stopped,
        ServerState::Leader if !hears_majority => Role::Isolated,
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    };

    let members = metrics.membership_config.membership();
    let is_itself = |leader: &u64| *leader == metrics.id;
    let leader = metrics
        .current_leader
        .filter(|leader| role != Role::Stopped && (role == Role::Leader || !is_itself(leader)));

    StoreMetrics {
        node: NodeId(metrics.id),
        role,
        leader: leader.and_then(|node| {
            let member = members.get_node(&node)?;
            Some(Leader {
                node: NodeId(node),
                api_address: member.api_address.clone(),
            })
        }),
        term: metrics.current_term,
        last_log_index: metrics.last_log_index,
        applied_index: metrics.last_applied.map(|log_id| log_id.index),
        snapshot_index: metrics.snapshot.map(|log_id| log_id.index),
        purged_index: metrics.purged.map(|log_id| log_id.index),
        failure,
    }
}
