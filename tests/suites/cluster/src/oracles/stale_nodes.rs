//! A node that reports ready receives the log. Otherwise a rollout would count on it, and stop a node that the majority
//! needs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clients::NodeStatus;
use crate::plan::Machine;

/// How long a ready node may lack an entry that another node has applied. The nodes allow themselves four seconds.
const MAX_LAG: Duration = Duration::from_secs(10);

/// An entry that a node has lacked in every observation since `since`, while it was ready.
#[derive(Debug, Clone, Copy)]
struct Lag {
    index: u64,
    since: Duration,
}

#[derive(Debug, Default)]
pub struct StaleNodes {
    /// The highest index that any node has applied.
    newest: u64,
    lags: BTreeMap<usize, Lag>,
    /// The first violation of each node.
    violations: BTreeMap<usize, String>,
}

impl StaleNodes {
    /// Records an observation. `status` is `None` if the node did not respond.
    pub fn note(&mut self, node: usize, status: Option<&NodeStatus>, now: Duration) {
        let earlier = self.lags.remove(&node);
        let Some(status) = status else { return };
        self.newest = self.newest.max(status.applied_index);
        if status.readiness.is_err() || status.applied_index == self.newest {
            return;
        }

        let lag = earlier.filter(|lag| status.applied_index < lag.index);
        let lag = lag.unwrap_or(Lag {
            index: self.newest,
            since: now,
        });
        self.lags.insert(node, lag);

        if now - lag.since > MAX_LAG {
            self.violations.entry(node).or_insert_with(|| {
                format!(
                    "{} reported ready from {:.1?} to {now:.1?}, but its log ended at {} while another node had applied {}",
                    Machine::Node(node),
                    lag.since,
                    status.applied_index,
                    lag.index
                )
            });
        }
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(applied_index: u64) -> Option<NodeStatus> {
        Some(NodeStatus {
            readiness: Ok(()),
            applied_index,
        })
    }

    /// Observes a follower for half a minute, while the leader applies ten entries a second.
    fn violations(follower_at: impl Fn(u64) -> Option<NodeStatus>) -> Vec<String> {
        let mut oracle = StaleNodes::default();
        for second in 1..30 {
            let now = Duration::from_secs(second);
            oracle.note(0, ready(10 * second).as_ref(), now);
            oracle.note(1, follower_at(second).as_ref(), now);
        }
        oracle.violations()
    }

    #[test]
    fn ready_node_without_the_log_is_a_violation() {
        assert_eq!(
            violations(|_| ready(7)),
            [
                "node-2 reported ready from 1.0s to 12.0s, but its log ended at 7 while another node had applied 10"
            ]
        );
    }

    #[test]
    fn node_may_trail_the_leader_or_admit_that_it_is_behind() {
        let not_ready = NodeStatus {
            readiness: Err("no leader".to_owned()),
            applied_index: 7,
        };

        assert!(violations(|second| ready(10 * second - 5)).is_empty());
        assert!(violations(|_| Some(not_ready.clone())).is_empty());
        assert!(violations(|second| ready(7).filter(|_| second % 8 != 0)).is_empty());
    }
}
