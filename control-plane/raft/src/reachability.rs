//! Tracks which group members are reachable from this node and which protocol they have, and logs each outage once. The
//! polling task in `polling.rs` supplies the results.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use towpath_types::Protocol;

/// Number of consecutive failed probes that count as an outage rather than a short pause or a restart.
const OUTAGE_THRESHOLD: u32 = 2;

#[derive(Debug)]
pub(crate) struct Reachability {
    /// This node's ID.
    node: u64,
    /// The latest result for each peer. A std mutex: held only briefly.
    probes: Mutex<BTreeMap<u64, Probe>>,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    /// The protocol in the peer's response. `None` if it did not respond.
    protocol: Option<Protocol>,
    /// The number of consecutive failed probes.
    failures: u32,
}

impl Reachability {
    pub(crate) fn new(node: u64) -> Self {
        Self {
            node,
            probes: Mutex::default(),
        }
    }

    /// Records one round of probes: each member's ID, and its protocol if it responded.
    pub(crate) fn note(&self, asked: impl IntoIterator<Item = (u64, Option<Protocol>)>) {
        let mut probes = self.lock();
        // Rebuilding the map drops the nodes that are no longer members.
        let before = std::mem::take(&mut *probes);
        for (other, protocol) in asked {
            let failed = before.get(&other).map_or(0, |probe| probe.failures);
            let failures = if protocol.is_some() {
                0
            } else {
                failed.saturating_add(1)
            };
            probes.insert(other, Probe { protocol, failures });

            if failures == 0 && failed >= OUTAGE_THRESHOLD {
                tracing::info!(
                    node = self.node,
                    other,
                    "another node of the control plane answers again"
                );
            } else if failures == OUTAGE_THRESHOLD {
                tracing::warn!(
                    node = self.node,
                    other,
                    "another node of the control plane does not answer"
                );
            }
        }
    }

    pub(crate) fn is_silent(&self, other: u64) -> bool {
        self.lock()
            .get(&other)
            .is_some_and(|probe| probe.failures >= OUTAGE_THRESHOLD)
    }

    /// Returns the protocol of this node, or of a member that responded to the latest probe.
    pub(crate) fn protocol(&self, member: u64) -> Option<Protocol> {
        if member == self.node {
            return Some(Protocol::CURRENT);
        }
        self.lock().get(&member)?.protocol
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Probe>> {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_marked_silent_after_two_missed_probes_until_it_responds() {
        let reachability = Reachability::new(1);
        let rounds = [
            (false, false),
            (false, true),
            (false, true),
            (true, false),
            (false, false),
        ];
        for (round, (answers, is_silent)) in rounds.into_iter().enumerate() {
            let protocol = answers.then_some(Protocol::PREVIOUS);
            reachability.note([(2, Some(Protocol::CURRENT)), (3, protocol)]);
            assert_eq!(reachability.protocol(3), protocol, "round {round}");
            assert_eq!(reachability.is_silent(3), is_silent, "round {round}");
            assert!(!reachability.is_silent(2));
        }
    }
}
