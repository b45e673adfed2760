//! The replacement of a node that has lost its disk. The node does not vote until a leader has readmitted it as a
//! learner and it has caught up.

use rand::RngExt;
use towpath_raft::Role;
use towpath_state::ClusterState;

use super::Group;
use crate::agenda::{Actor, Event, Millis};

/// The time between two steps of a replacement. It is long enough for other faults to overlap with them.
const STEP_MS: std::ops::RangeInclusive<Millis> = 50..=3_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Membership {
    Voter,
    /// The node's disk is empty, and it gets no messages from the leader.
    Excluded,
    /// The node receives the log, and may vote once it has applied this many entries.
    Learner {
        needed: usize,
    },
}

impl Group {
    /// Erases the disk of a node that has crashed.
    pub(crate) fn lose_disk(&mut self, node: usize) {
        let replica = &mut self.nodes[node];
        replica.state = ClusterState::new();
        replica.applied = 0;
        replica.membership = Membership::Excluded;
        self.plan_replacement(node);
    }

    /// The node that has lost its disk and does not vote yet.
    pub(crate) fn non_voter(&self) -> Option<usize> {
        let mut nodes = self.nodes.iter();
        nodes.position(|node| node.membership != Membership::Voter)
    }

    /// Takes the next step of a replacement, if there is a leader that reaches the node. A leader always has a majority.
    pub(crate) fn replace(&mut self, node: usize) {
        if self.leader.is_none() || !self.is_reachable(node) {
            return self.plan_replacement(node);
        }

        match self.nodes[node].membership {
            Membership::Excluded => {
                let needed = self.log.len();
                self.nodes[node].membership = Membership::Learner { needed };
                self.set_role(node, Role::Follower, self.leader);
                self.replicate(node);
                self.plan_replacement(node);
            }
            Membership::Learner { needed } if self.nodes[node].applied < needed => {
                self.plan_replacement(node);
            }
            Membership::Learner { .. } | Membership::Voter => {
                self.nodes[node].membership = Membership::Voter;
                self.replaced_count += 1;
            }
        }
    }

    fn plan_replacement(&mut self, node: usize) {
        let at = self.agenda.now() + self.rng.random_range(STEP_MS);
        self.agenda.add(at, Actor::Group(node), Event::Replace(node));
    }
}
