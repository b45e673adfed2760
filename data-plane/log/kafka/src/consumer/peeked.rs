//! A buffer for records that were taken from librdkafka early. They stay in the buffer until their partition may be
//! read, as if librdkafka still had them.

use bytes::Bytes;
use towpath_kafka_api::ConsumedRecord;
use towpath_librdkafka::{BatchConsumer, GroupError, ReadLimits, TopicPartition};

use super::convert;

#[derive(Default)]
pub(super) struct Peeked {
    records: Vec<ConsumedRecord>,
    /// The errors that follow the records. No later record may be read until they are handled.
    pub(super) errors: Vec<GroupError>,
    /// The size of the records that were last taken, which the task still holds.
    taken_bytes: usize,
}

impl Peeked {
    /// Takes records from librdkafka, unless the buffer already has some.
    pub(super) fn fill(&mut self, consumer: &mut BatchConsumer, limits: ReadLimits) {
        if self.records.is_empty() && self.errors.is_empty() {
            self.errors = consumer.read_ahead(limits, |message| self.records.push(convert::record(message)));
        }
    }

    pub(super) fn records(&self) -> &[ConsumedRecord] {
        &self.records
    }

    /// The total size of the keys and values that are buffered or were last taken from the buffer.
    pub(super) fn bytes(&self) -> usize {
        self.taken_bytes + self.records.iter().map(size_of).sum::<usize>()
    }

    /// Drops the records and errors of partitions that were revoked or moved to another offset.
    pub(super) fn discard(&mut self, is_affected: impl Fn(&TopicPartition) -> bool) {
        self.records.retain(|record| !is_affected(&partition_of(record)));
        self.errors.retain(|error| !error.concerns(&is_affected));
    }

    /// Appends the records of the partitions that are not paused to `batch`, and returns what is left of `limits`.
    /// Returns `None` if no further record may be read.
    pub(super) fn take(
        &mut self,
        mut limits: ReadLimits,
        is_paused: impl Fn(&ConsumedRecord) -> bool,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Option<ReadLimits> {
        let mut has_room = true;
        self.taken_bytes = 0;
        let try_take = |record: &mut ConsumedRecord| {
            let is_taken = has_room && !is_paused(record);
            if is_taken {
                self.taken_bytes += size_of(record);
                limits.records = limits.records.saturating_sub(1);
                limits.bytes = limits.bytes.saturating_sub(size_of(record));
                has_room = limits.records > 0 && limits.bytes > 0;
            }
            is_taken
        };
        batch.extend(self.records.extract_if(.., try_take));
        (has_room && self.errors.is_empty()).then_some(limits)
    }
}

pub(super) fn partition_of(record: &ConsumedRecord) -> TopicPartition {
    TopicPartition {
        topic: record.topic.clone(),
        partition: record.partition,
    }
}

fn size_of(record: &ConsumedRecord) -> usize {
    record.key.iter().chain(&record.value).map(Bytes::len).sum()
}
