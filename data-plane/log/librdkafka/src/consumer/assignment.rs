//! Confirms partition assignments and revocations, and chooses the start offsets.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use rdkafka::consumer::Consumer;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::leave::Membership;
use super::partitions::{list_of, native_positions};
use super::positions::NativePosition;
use super::{BatchConsumer, GroupEvent, Pending, TopicPartition};
use crate::error::ConsumerError;

/// `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OffsetReset {
    Beginning,
    End,
    Refuse,
}

impl OffsetReset {
    /// Accepts librdkafka's aliases as well as Java's values. librdkafka has already validated the value.
    pub(super) fn from_config(config: &ClientConfig) -> Self {
        match config.get("auto.offset.reset") {
            Some("smallest" | "earliest" | "beginning") => Self::Beginning,
            Some("error") => Self::Refuse,
            Some(_) | None => Self::End,
        }
    }

    pub(super) fn offset_of(self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        match self {
            Self::Beginning => Ok(Offset::Beginning),
            Self::End => Ok(Offset::End),
            Self::Refuse => Err(ConsumerError::NoOffset {
                topic: Arc::clone(&partition.topic),
                partition: partition.partition,
            }),
        }
    }
}

impl BatchConsumer {
    /// Confirms an assignment. Fetching starts at the offsets in `start`, usually the committed ones. Other partitions
    /// follow `auto.offset.reset`.
    ///
    /// librdkafka could look up committed offsets itself, but it tries only once. After an error, such as from a
    /// coordinator that has just moved, it never fetches those partitions and barely reports it.
    ///
    /// # Errors
    /// [`ConsumerError::NoOffset`] if a partition has no offset and `auto.offset.reset` forbids a reset. The assignment
    /// then stays unconfirmed.
    pub fn take_over(&mut self, start: &[(TopicPartition, i64)]) -> Result<(), ConsumerError> {
        let Some(Pending::Assign(partitions)) = &self.pending else {
            return Ok(());
        };
        let start: HashMap<_, _> = start.iter().cloned().collect();
        let mut offsets = Vec::with_capacity(partitions.len());
        for partition in partitions {
            offsets.push(match start.get(partition) {
                Some(offset) => Offset::Offset(*offset),
                None => self.reset.offset_of(partition)?,
            });
        }
        self.assign(&offsets)
    }

    /// Confirms an assignment. `offsets` holds the start offset of each pending partition, in order.
    pub(super) fn assign(&mut self, offsets: &[Offset]) -> Result<(), ConsumerError> {
        let partitions = match self.pending.take() {
            Some(Pending::Assign(partitions)) => partitions,
            other => {
                self.pending = other;
                return Ok(());
            }
        };

        let count = partitions.len();
        let failed = |source| ConsumerError::Assign {
            partitions: count,
            source,
        };

        let is_eager = self.is_eager();
        if is_eager {
            // Records still in the queue belong to the previous assignment.
            self.data.discard();
        }

        let mut list = TopicPartitionList::with_capacity(count);
        for (partition, offset) in partitions.iter().zip(offsets) {
            list.add_partition(&partition.topic, partition.partition)
                .set_offset(*offset)
                .map_err(failed)?;
        }

        // Forward before assigning, so that no record reaches the consumer's event queue.
        self.forward(&partitions);
        // In librdkafka, a partition stays paused across assignments, however long ago it was paused.
        self.inner.resume(&list).map_err(failed)?;
        let done = if is_eager {
            self.inner.assign(&list)
        } else {
            self.inner.incremental_assign(&list)
        };
        done.map_err(failed)?;

        if std::mem::take(&mut self.supersedes) {
            // The old fetchers stop now and undo the forwarding. Any round trip to librdkafka's main thread waits for
            // that, so make one and then forward the partitions again.
            let _answer = self.is_eager();
            self.forward(&partitions);
        }

        self.positions
            .set(partitions.iter().cloned().zip(offsets.iter().copied()));
        // Nothing has been read yet, so librdkafka's positions are left over from an earlier assignment.
        for partition in native_positions(&self.inner, &partitions).keys() {
            self.positions.set_native(partition, NativePosition::Unreliable);
        }
        self.assigned = true;
        self.held = if is_eager { partitions } else { Vec::new() };
        Ok(())
    }

    /// Must be called before librdkafka stops fetching the partitions for which `is_revoked` is true.
    pub(super) fn forget(&mut self, is_revoked: impl Fn(&TopicPartition) -> bool) {
        self.prefetch.abandon_round(&self.data);
        self.errors.retain(|error| !error.concerns(&is_revoked));
        self.positions.remove(is_revoked);
        self.data.forget_topics();
    }

    fn forward(&self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.prefetch.forward(partition, &self.data);
        }
    }

    /// Handles an assignment event. librdkafka may deliver a new assignment without revoking the previous one, if
    /// topics change while an assignment is unconfirmed. The missing revocation is then reported to the caller first.
    pub(super) fn assigned(&mut self, partitions: Vec<TopicPartition>) -> GroupEvent {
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

    /// Confirms a revocation. Unread records of these partitions are dropped.
    pub fn release(&mut self) -> Result<(), ConsumerError> {
        let partitions = match self.pending.take() {
            Some(Pending::Revoke(partitions)) => partitions,
            Some(Pending::Supersede(next)) => {
                self.forget(|_| true);
                self.assigned = false;
                self.supersedes = true;
                self.next = Some(next);
                return Ok(());
            }
            other => {
                self.pending = other;
                return Ok(());
            }
        };

        let is_eager = self.is_eager();
        let revoked = partitions.iter().collect::<HashSet<_>>();
        self.forget(|partition| is_eager || revoked.contains(partition));
        let done = if is_eager {
            self.assigned = false;
            self.held.clear();
            self.inner.unassign()
        } else {
            list_of(&partitions).and_then(|list| self.inner.incremental_unassign(&list))
        };
        done.map_err(|source| ConsumerError::Unassign {
            partitions: partitions.len(),
            source,
        })
    }
}
