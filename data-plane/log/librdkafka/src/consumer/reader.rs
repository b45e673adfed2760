//! The records that librdkafka has fetched for a consumer, and the errors among them. Group events are not read here.

use std::collections::VecDeque;

use bytes::Bytes;

use super::fetch::{DataQueue, ReadLimits};
use super::memory::Burst;
use super::positions::Positions;
use super::prefetch::Prefetch;
use super::{GroupError, Message, TopicPartition, seek};
use crate::rebootstrap::ResilientConsumer;

/// Reads batches from the data queue.
///
/// - Every record that is returned has been noted in the [`Positions`], and every read in the [`Prefetch`].
/// - A fatal error precedes all other errors.
/// - A partition's errors do not outlive its revocation.
pub(super) struct Reader {
    /// Declared first, because its queues are forwarded to the data queue.
    prefetch: Prefetch,
    data: DataQueue,
    /// Errors that arrived on the data queue and were not returned to the caller yet.
    errors: VecDeque<GroupError>,
}

impl Reader {
    pub(super) fn new(prefetch: Prefetch, data: DataQueue) -> Self {
        Self {
            prefetch,
            data,
            errors: VecDeque::new(),
        }
    }

    pub(super) fn limit_memory(&mut self, bytes: usize) {
        self.prefetch.memory.set_limit(bytes);
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.prefetch.memory.buffered()
    }

    /// Calls `out` with each available record, in order and within `limits`, and returns the count. Never waits.
    pub(super) fn read(
        &mut self,
        consumer: &ResilientConsumer,
        positions: &mut Positions,
        mut limits: ReadLimits,
        mut out: impl FnMut(Message),
    ) -> usize {
        limits.bytes = limits.bytes.min(self.prefetch.memory.read_bytes());
        let mut header_bytes = 0;
        let measure = |message: Message| {
            for (name, value) in message.headers.as_deref().unwrap_or_default() {
                header_bytes += name.len() + value.as_ref().map_or(0, Bytes::len);
            }
            positions.note(&message);
            out(message);
        };
        let mut read = self.data.read(limits, measure, &mut self.errors);
        read.bytes += header_bytes;

        let rewound = positions.end_read();
        if self.errors.front().is_some_and(|error| error.fatal) {
            positions.mark_all_unreliable();
        }
        if !rewound.is_empty() {
            seek::correct_positions(consumer, &rewound);
        }

        self.prefetch.note_read(&self.data, positions, read);
        read.records
    }

    /// Polls without taking records.
    pub(super) fn keep_alive(&mut self, positions: &mut Positions) {
        self.data.poll_nothing();
        self.prefetch.note_read(&self.data, positions, Burst::default());
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    pub(super) fn take_error(&mut self) -> Option<GroupError> {
        self.errors.pop_front()
    }

    pub(super) fn take_errors(&mut self) -> Vec<GroupError> {
        self.errors.drain(..).collect()
    }

    pub(super) fn discard_errors(&mut self, is_selected: impl Fn(&TopicPartition) -> bool) {
        self.errors.retain(|error| !error.concerns(&is_selected));
    }

    pub(super) fn discard_records(&mut self) {
        self.data.discard();
    }

    /// Forwards the records of these partitions to the data queue. Must be called before they are assigned.
    pub(super) fn forward(&self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.prefetch.forward(partition, &self.data);
        }
    }

    /// Drops the state of revoked partitions. Must be called before librdkafka stops fetching the partitions for which
    /// `is_revoked` is true.
    pub(super) fn forget(&mut self, positions: &mut Positions, is_revoked: impl Fn(&TopicPartition) -> bool) {
        self.prefetch.abandon_round(&self.data);
        self.discard_errors(&is_revoked);
        positions.remove(is_revoked);
        self.data.forget_topics();
    }
}
