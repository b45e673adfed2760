//! The partitions of a consumer, and which of their records the task receives next.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use towpath_kafka_api::ConsumedRecord;
use towpath_librdkafka::{BatchConsumer, GroupError, TopicPartition};

use super::batch_size::BatchSize;
use super::convert;
use super::lag::SharedAssignment;
use super::paused::Paused;
use super::peeked::Peeked;
use crate::statistics::ClientStats;

/// Invariants:
/// - A revocation also ends the partition's pause, and discards its peeked records and errors.
/// - The task receives no peeked record of a paused partition.
/// - The task receives a partition's peeked records and errors before its later records.
pub(super) struct Assignment {
    /// The assigned partitions. The list is in an `Arc`, so that a waiting consumer can read it while updating the end
    /// offsets of paused partitions.
    partitions: Arc<[TopicPartition]>,
    paused: Paused,
    peeked: Peeked,
    shared: Arc<SharedAssignment>,
    pub(super) batch_size: BatchSize,
}

impl Assignment {
    pub(super) fn new(batch_size: BatchSize, stats: Arc<ClientStats>) -> Self {
        Self {
            partitions: Arc::from([]),
            paused: Paused::new(stats),
            peeked: Peeked::default(),
            shared: Arc::default(),
            batch_size,
        }
    }

    pub(super) fn partitions(&self) -> &Arc<[TopicPartition]> {
        &self.partitions
    }

    pub(super) fn shared(&self) -> Arc<SharedAssignment> {
        Arc::clone(&self.shared)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn add(&mut self, partitions: &[TopicPartition]) {
        self.partitions = self.partitions.iter().chain(partitions).cloned().collect();
    }

    /// Notes the offsets at which the added partitions start.
    pub(super) fn note_start(&self, offsets: &[(TopicPartition, i64)]) {
        self.shared.assign(&self.partitions, offsets);
    }

    pub(super) fn revoke(&mut self, partitions: &[TopicPartition]) {
        let revoked: BTreeSet<_> = partitions.iter().collect();
        let kept = self.partitions.iter().filter(|own| !revoked.contains(own));
        self.partitions = kept.cloned().collect();

        self.paused.remove(partitions);
        self.peeked.discard(|partition| revoked.contains(partition));
        self.shared.assign(&self.partitions, &[]);
        self.shared.set_peeked(self.peeked_count());
    }

    /// Revokes all partitions and returns them.
    pub(super) fn revoke_all(&mut self) -> Vec<TopicPartition> {
        let revoked = self.partitions.to_vec();
        self.partitions = Arc::from([]);

        self.paused.remove(&revoked);
        self.peeked.discard(|_| true);
        self.shared.assign(&[], &[]);
        self.shared.set_peeked(0);
        revoked
    }

    pub(super) fn pause(&mut self, partitions: &[TopicPartition]) {
        self.paused.add(partitions);
    }

    pub(super) fn resume(&mut self, partitions: &[TopicPartition]) {
        self.paused.remove(partitions);
    }

    /// Resumes all paused partitions, and cancels any end offset query in flight.
    pub(super) fn resume_all(&mut self) {
        self.paused.remove(&self.partitions);
    }

    pub(super) fn is_paused(&self, partition: &TopicPartition) -> bool {
        self.paused.includes(partition)
    }

    /// Whether every assigned partition is paused. Also true if none is assigned.
    pub(super) fn is_all_paused(&self) -> bool {
        self.paused.includes_all(&self.partitions)
    }

    /// Queries the end offsets of the paused partitions periodically. Cancel safe.
    pub(super) async fn follow_paused(&mut self, consumer: &BatchConsumer) -> Infallible {
        self.paused.follow(consumer).await
    }

    pub(super) fn accepts_records(&self) -> bool {
        self.batch_size.read_limits().records > 0
    }

    /// Appends the next records to `batch`, starting with those that were peeked.
    pub(super) fn read(&mut self, consumer: &mut BatchConsumer, batch: &mut Vec<ConsumedRecord>) {
        let limits = self.batch_size.read_limits();
        let is_paused = |record: &ConsumedRecord| self.paused.holds_back(record);
        match self.peeked.take(limits, is_paused, batch) {
            Some(left) => {
                consumer.read(left, |message| batch.push(convert::record(message)));
            }
            None => consumer.keep_alive(),
        }
        self.shared.set_peeked(self.peeked_count());
    }

    /// Returns the peeked errors after a read that found no record. As in librdkafka, an error is due once the
    /// records before it have been read.
    pub(super) fn take_due_errors(&mut self) -> Vec<GroupError> {
        if self.peeked.errors.is_empty() || self.is_all_paused() {
            return Vec::new();
        }
        std::mem::take(&mut self.peeked.errors)
    }

    /// Returns the records that the next read starts with. `consumer` is `None` after it was closed.
    pub(super) fn peek(&mut self, consumer: Option<&mut BatchConsumer>) -> &[ConsumedRecord] {
        let limits = self.batch_size.read_limits();
        if let Some(consumer) = consumer.filter(|_| limits.records > 0) {
            self.peeked.fill(consumer, limits);
            self.shared.set_peeked(self.peeked_count());
        }

        // Return nothing if a peeked record belongs to a paused partition, because the task would convert that record
        // again for each batch without using it.
        let records = self.peeked.records();
        if records.iter().any(|record| self.paused.holds_back(record)) {
            &[]
        } else {
            records
        }
    }

    /// Discards what was peeked from the given partitions, because the consumer seeks them to these offsets.
    pub(super) fn note_seek(&mut self, offsets: &[(TopicPartition, i64)]) {
        self.peeked
            .discard(|partition| offsets.iter().any(|(sought, _)| sought == partition));
        self.shared.seek(offsets);
        self.shared.set_peeked(self.peeked_count());
    }

    pub(super) fn peeked_count(&self) -> usize {
        self.peeked.records().len()
    }

    pub(super) fn peeked_bytes(&self) -> usize {
        self.peeked.bytes()
    }
}
