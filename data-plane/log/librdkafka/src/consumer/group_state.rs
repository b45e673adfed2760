//! Tracks a consumer's group membership and the steps of its rebalances. It does no I/O: the
//! [`assignment`](super::assignment) module makes the calls to librdkafka that confirm each step.

use super::{GroupError, GroupEvent, TopicPartition};

/// What a consumer knows about its place in the group.
///
/// - At most one rebalance is pending. No further group event may be noted until the pending rebalance is taken.
/// - Under the eager protocol, the caller sees a revocation between any two non-empty assignments, even if librdkafka
///   reports none.
#[derive(Debug, Default)]
pub(super) struct GroupState {
    membership: Membership,
    /// A rebalance that was returned to the caller and is not confirmed yet.
    pending: Option<Pending>,
    is_assigned: bool,
    /// The current assignment under the eager protocol. Empty under the cooperative protocol.
    held: Vec<TopicPartition>,
    /// A deferred assignment, which waits until the assignment that it supersedes is released.
    next: Option<Vec<TopicPartition>>,
    /// Whether the next confirmed assignment replaces one that librdkafka still holds.
    supersedes: bool,
}

/// The consumer's view of its group membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Membership {
    /// The consumer has not subscribed.
    #[default]
    None,
    /// The consumer has asked to join. The group may already list it, but it learns its member id only from the
    /// response.
    Joining,
    /// The consumer has asked to join, but an error has occurred.
    JoinDelayed,
    Member,
    /// Another member has taken this consumer's instance id, or the consumer had another fatal error.
    Fenced,
}

#[derive(Debug)]
pub(super) enum Pending {
    Assign(Vec<TopicPartition>),
    Revoke(Vec<TopicPartition>),
    /// The current assignment must be revoked because these partitions were assigned in its place.
    Supersede(Vec<TopicPartition>),
}

/// A revocation that the caller has confirmed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Revocation {
    /// librdkafka has revoked these partitions, and waits for a confirmation.
    Requested(Vec<TopicPartition>),
    /// librdkafka has replaced the whole assignment, and waits only for a confirmation of the new one.
    Superseded,
}

impl GroupState {
    pub(super) fn membership(&self) -> Membership {
        self.membership
    }

    pub(super) fn pending(&self) -> Option<&Pending> {
        self.pending.as_ref()
    }

    /// Whether records may be read.
    pub(super) fn is_assigned(&self) -> bool {
        self.is_assigned
    }

    /// Whether a rebalance is unconfirmed, or has yet to be returned to the caller.
    pub(super) fn is_rebalancing(&self) -> bool {
        self.pending.is_some() || self.next.is_some()
    }

    pub(super) fn note_subscription(&mut self) {
        if matches!(self.membership, Membership::None | Membership::JoinDelayed) {
            self.membership = Membership::Joining;
        }
    }

    pub(super) fn note_error(&mut self, error: &GroupError) {
        if error.fatal {
            self.membership = Membership::Fenced;
        } else if self.membership == Membership::Joining {
            self.membership = Membership::JoinDelayed;
        }
    }

    /// Returns the caller's event for an assignment. librdkafka may deliver a new assignment without revoking the
    /// previous one, if topics change while an assignment is unconfirmed. In that case the missing revocation is
    /// returned first.
    pub(super) fn note_assigned(&mut self, partitions: Vec<TopicPartition>) -> GroupEvent {
        self.membership = Membership::Member;
        if self.held.is_empty() {
            self.pending = Some(Pending::Assign(partitions.clone()));
            return GroupEvent::Assigned(partitions);
        }

        self.pending = Some(Pending::Supersede(partitions));
        GroupEvent::Revoked {
            partitions: std::mem::take(&mut self.held),
            lost: true,
        }
    }

    /// Returns the caller's event for a revocation.
    pub(super) fn note_revoked(&mut self, partitions: Vec<TopicPartition>, lost: bool) -> GroupEvent {
        self.pending = Some(Pending::Revoke(partitions.clone()));
        if lost {
            self.membership = Membership::Joining;
        }
        GroupEvent::Revoked { partitions, lost }
    }

    /// Returns the event for the deferred assignment, which was waiting for the superseded assignment to be released.
    pub(super) fn take_deferred_event(&mut self) -> Option<GroupEvent> {
        let partitions = self.next.take()?;
        Some(self.note_assigned(partitions))
    }

    /// Takes the pending rebalance if it is an assignment. Call [`Self::complete_assignment`] once librdkafka has it.
    pub(super) fn take_assignment(&mut self) -> Option<Vec<TopicPartition>> {
        match self.pending.take()? {
            Pending::Assign(partitions) => Some(partitions),
            other @ (Pending::Revoke(_) | Pending::Supersede(_)) => {
                self.pending = Some(other);
                None
            }
        }
    }

    /// Returns whether the assignment being confirmed replaces one that librdkafka has not revoked, and clears that
    /// flag.
    pub(super) fn take_supersedes(&mut self) -> bool {
        std::mem::take(&mut self.supersedes)
    }

    pub(super) fn complete_assignment(&mut self, partitions: Vec<TopicPartition>, is_eager: bool) {
        self.is_assigned = true;
        self.held = if is_eager { partitions } else { Vec::new() };
    }

    /// Takes the pending rebalance if it is a revocation.
    pub(super) fn take_revocation(&mut self) -> Option<Revocation> {
        match self.pending.take()? {
            Pending::Revoke(partitions) => Some(Revocation::Requested(partitions)),
            Pending::Supersede(next) => {
                self.is_assigned = false;
                self.supersedes = true;
                self.next = Some(next);
                Some(Revocation::Superseded)
            }
            other @ Pending::Assign(_) => {
                self.pending = Some(other);
                None
            }
        }
    }

    /// Ends the assignment, as every revocation does under the eager protocol.
    pub(super) fn clear_assignment(&mut self) {
        self.is_assigned = false;
        self.held.clear();
    }

    /// Drops the pending rebalance of a closing consumer, and returns whether there was one.
    pub(super) fn abandon_pending(&mut self) -> bool {
        self.pending.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(numbers: &[i32]) -> Vec<TopicPartition> {
        let partition = |&partition| TopicPartition {
            topic: "t".into(),
            partition,
        };
        numbers.iter().map(partition).collect()
    }

    fn assigned(numbers: &[i32], is_eager: bool) -> GroupState {
        let mut state = GroupState::default();
        state.note_assigned(partitions(numbers));
        let taken = state.take_assignment().unwrap();
        state.complete_assignment(taken, is_eager);
        state
    }

    #[test]
    fn an_eager_assignment_is_revoked_before_the_one_that_supersedes_it() {
        let mut state = assigned(&[0], true);

        let revoked = GroupEvent::Revoked {
            partitions: partitions(&[0]),
            lost: true,
        };
        assert_eq!(state.note_assigned(partitions(&[1])), revoked);
        assert_eq!(state.take_revocation(), Some(Revocation::Superseded));
        assert!(!state.is_assigned());
        assert!(state.is_rebalancing());

        let deferred = state.take_deferred_event();
        assert_eq!(deferred, Some(GroupEvent::Assigned(partitions(&[1]))));
        assert!(state.take_supersedes());
        assert!(!state.take_supersedes());
    }

    #[test]
    fn a_cooperative_assignment_adds_partitions_without_a_revocation() {
        let mut state = assigned(&[0], false);

        let event = state.note_assigned(partitions(&[1]));

        assert_eq!(event, GroupEvent::Assigned(partitions(&[1])));
        assert!(state.is_assigned());
    }

    #[test]
    fn a_confirmation_of_the_wrong_kind_leaves_the_rebalance_pending() {
        let mut state = GroupState::default();

        state.note_assigned(partitions(&[0]));
        assert_eq!(state.take_revocation(), None);
        assert_eq!(state.take_assignment(), Some(partitions(&[0])));

        state.note_revoked(partitions(&[0]), false);
        assert_eq!(state.take_assignment(), None);
        assert_eq!(
            state.take_revocation(),
            Some(Revocation::Requested(partitions(&[0])))
        );
    }
}
