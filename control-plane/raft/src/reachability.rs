//! Tracks which group members are unreachable from this node, and logs each outage once. The polling task in
//! `origins.rs` supplies the results.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of consecutive failed probes that count as an outage rather than a short pause or a restart.
const OUTAGE_THRESHOLD: u32 = 2;

#[derive(Debug)]
pub(crate) struct Reachability {
    /// This node's ID.
    node: u64,
    /// Consecutive failed probes per peer. A std mutex: held only briefly.
    unanswered: Mutex<BTreeMap<u64, u32>>,
}

impl Reachability {
    pub(crate) fn new(node: u64) -> Self {
        Self {
            node,
            unanswered: Mutex::default(),
        }
    }

    /// Records one round of probes: each member's ID and whether it responded.
    pub(crate) fn note(&self, asked: impl IntoIterator<Item = (u64, bool)>) {
        let mut unanswered = self.lock();
        // Rebuilding the map drops the nodes that are no longer members.
        let before = std::mem::take(&mut *unanswered);
        for (other, answers) in asked {
            let count = before.get(&other).copied().unwrap_or_default();
            if answers {
                if count >= OUTAGE_THRESHOLD {
                    tracing::info!(
                        node = self.node,
                        other,
                        "another node of the control plane answers again"
                    );
                }
                continue;
            }

            if count + 1 == OUTAGE_THRESHOLD {
                tracing::warn!(
                    node = self.node,
                    other,
                    "another node of the control plane does not answer"
                );
            }
            unanswered.insert(other, (count + 1).min(OUTAGE_THRESHOLD));
        }
    }

    pub(crate) fn is_silent(&self, other: u64) -> bool {
        self.lock()
            .get(&other)
            .is_some_and(|count| *count >= OUTAGE_THRESHOLD)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u32>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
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
            reachability.note([(2, true), (3, answers)]);
            assert_eq!(reachability.is_silent(3), is_silent, "round {round}");
            assert!(!reachability.is_silent(2));
        }
    }
}
