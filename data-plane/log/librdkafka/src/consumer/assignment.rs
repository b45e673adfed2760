//! Confirms partition assignments and revocations, and chooses the start offsets.

use std::collections::{HashMap, HashSet};

use rdkafka::consumer::Consumer;
use rdkafka::{Offset, TopicPartitionList};

use super::group_state::{Pending, Revocation};
use super::partitions::{list_of, native_positions};
use super::positions::NativePosition;
use super::{BatchConsumer, TopicPartition};
use crate::error::ConsumerError;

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
        let Some(Pending::Assign(partitions)) = self.state.pending() else {
            return Ok(());
        };
        let start: HashMap<_, _> = start.iter().cloned().collect();
        let mut offsets = Vec::with_capacity(partitions.len());
        for partition in partitions {
            offsets.push(match start.get(partition) {
                Some(offset) => Offset::Offset(*offset),
                None => self.resets.offset_of(partition)?,
            });
        }
        self.assign(&offsets)
    }

    /// Confirms an assignment. `offsets` holds the start offset of each pending partition, in order.
    pub(super) fn assign(&mut self, offsets: &[Offset]) -> Result<(), ConsumerError> {
        let Some(partitions) = self.state.take_assignment() else {
            return Ok(());
        };

        let count = partitions.len();
        let failed = |source| ConsumerError::Assign {
            partitions: count,
            source,
        };

        let is_eager = self.is_eager();
        if is_eager {
            // Discard the records still in the queue, because they belong to the previous assignment.
            self.reader.discard_records();
        }

        let mut list = TopicPartitionList::with_capacity(count);
        for (partition, offset) in partitions.iter().zip(offsets) {
            list.add_partition(&partition.topic, partition.partition)
                .set_offset(*offset)
                .map_err(failed)?;
        }

        // Forward before assigning, so that no record reaches the consumer's event queue.
        self.reader.forward(&partitions);
        // Resume the partitions, because librdkafka keeps a partition paused across assignments, however long ago it
        // was paused.
        self.inner.resume(&list).map_err(failed)?;
        let done = if is_eager {
            self.inner.assign(&list)
        } else {
            self.inner.incremental_assign(&list)
        };
        done.map_err(failed)?;

        if self.state.take_supersedes() {
            // The old assignment's fetchers stop now, which undoes the forwarding. Any round trip to librdkafka's main
            // thread waits until they have stopped, so make one and then forward the partitions again.
            let _answer = self.is_eager();
            self.reader.forward(&partitions);
        }

        self.positions
            .set(partitions.iter().cloned().zip(offsets.iter().copied()));
        // Mark librdkafka's positions as unreliable. Nothing has been read yet, so they are left over from an earlier
        // assignment.
        for partition in native_positions(&self.inner, &partitions).keys() {
            self.positions.set_native(partition, NativePosition::Unreliable);
        }
        self.state.complete_assignment(partitions, is_eager);
        Ok(())
    }

    /// Confirms a revocation. Unread records of these partitions are dropped.
    pub fn release(&mut self) -> Result<(), ConsumerError> {
        let partitions = match self.state.take_revocation() {
            Some(Revocation::Requested(partitions)) => partitions,
            Some(Revocation::Superseded) => {
                self.reader.forget(&mut self.positions, |_| true);
                return Ok(());
            }
            None => return Ok(()),
        };

        let is_eager = self.is_eager();
        let revoked = partitions.iter().collect::<HashSet<_>>();
        let is_revoked = |partition: &TopicPartition| is_eager || revoked.contains(partition);
        self.reader.forget(&mut self.positions, is_revoked);

        let done = if is_eager {
            self.state.clear_assignment();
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
