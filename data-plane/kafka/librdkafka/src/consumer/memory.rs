//! Divides a consumer's memory limit among the places that hold records. It does no I/O.
//!
//! librdkafka fetches whenever its queue is below a depth, so a consumer holds that depth, a round of responses, and
//! the records that were read last. Its limit in bytes cannot be changed at run time, so the depth is set in records.
//!
//! A response holds at least one record batch, which can exceed the limit and stays in memory until its last record is
//! read. The consumer then fetches only when its queue is empty, and reads more at a time to free the batch sooner.

use super::fetch_size::Burst;

/// Each of these gets the limit divided by its number. The last read exists twice, because it is converted.
const RESPONSES_DIVISOR: usize = 2;
const QUEUE_DIVISOR: usize = 4;
const READ_DIVISOR: usize = 8;
/// The record size that is assumed until the first record arrives.
const FIRST_RECORD_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Memory {
    limit: usize,
    /// The mean memory of a record in the last read that returned any.
    record_bytes: usize,
    buffered: usize,
    /// The records that were queued after the last read.
    queued: usize,
    /// The memory of the records that last arrived between two reads.
    arrival_bytes: usize,
}

impl Memory {
    pub(super) fn new() -> Self {
        Self {
            limit: usize::MAX,
            record_bytes: FIRST_RECORD_BYTES,
            buffered: 0,
            queued: 0,
            arrival_bytes: 0,
        }
    }

    /// Returns whether the limit has changed.
    pub(super) fn set_limit(&mut self, bytes: usize) -> bool {
        std::mem::replace(&mut self.limit, bytes) != bytes
    }

    pub(super) fn note_read(&mut self, read: Burst, queued: usize) {
        self.record_bytes = read
            .memory()
            .checked_div(read.records)
            .unwrap_or(self.record_bytes);
        self.buffered = read.memory() + queued * self.record_bytes;
        let arrived = (read.records + queued).saturating_sub(std::mem::replace(&mut self.queued, queued));
        if arrived > 0 {
            self.arrival_bytes = arrived * self.record_bytes;
        }
    }

    pub(super) fn buffered(&self) -> usize {
        self.buffered
    }

    pub(super) fn response_bytes(&self) -> usize {
        self.limit / RESPONSES_DIVISOR
    }

    pub(super) fn queued_records(&self) -> usize {
        let room = self.limit.saturating_sub(self.arrival_bytes);
        (room.min(self.limit / QUEUE_DIVISOR) / self.record_bytes).max(1)
    }

    pub(super) fn read_bytes(&self) -> usize {
        self.limit.max(self.arrival_bytes) / READ_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_above_the_memory_limit_is_drained_before_the_next_fetch() {
        let mut memory = Memory::new();
        memory.set_limit(100_000);
        let read = |records| Burst {
            records,
            bytes: records * 1000,
        };
        let (mut queued, mut reads) = (1000_usize, 0);
        while queued > 0 {
            let records = (memory.read_bytes() / 1000).min(queued);
            (queued, reads) = (queued - records, reads + 1);
            memory.note_read(read(records), queued);
            assert_eq!(memory.queued_records(), 1);
        }
        assert!(reads < 10, "{reads} reads");

        memory.note_read(read(10), 10);
        assert!(memory.queued_records() > 10);
        assert!(memory.read_bytes() < 20_000);
    }
}
