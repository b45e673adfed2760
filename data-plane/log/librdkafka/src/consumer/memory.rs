//! Estimates the memory of a consumer's records, and limits the size of a read. It does no I/O.
//!
//! A fetch response holds at least one record batch, which can exceed the memory limit and stays in memory until its
//! last record is read. When that happens, the consumer reads more at a time, to free the batch sooner.

/// A read may use the memory limit divided by this. Its records are in memory twice, because they are converted.
const READ_DIVISOR: usize = 8;
/// librdkafka's memory per queued record, in addition to its key and value.
pub const RECORD_OVERHEAD_BYTES: usize = 400;
/// The record size that is assumed until the first record arrives.
const FIRST_RECORD_BYTES: usize = 1 << 20;

/// Records that were read without waiting for the broker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Burst {
    pub(super) records: usize,
    /// The total size of keys, values and headers.
    pub(super) bytes: usize,
}

impl Burst {
    fn memory(self) -> usize {
        self.bytes + self.records * RECORD_OVERHEAD_BYTES
    }
}

#[derive(Debug)]
pub(super) struct Memory {
    limit: usize,
    /// The mean memory of a record in the last read that returned any.
    record_bytes: usize,
    buffered: usize,
    /// The records that were queued after the last read.
    queued: usize,
    /// The memory used by the most recent records to arrive between two reads.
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

    pub(super) fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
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

    pub(super) fn read_bytes(&self) -> usize {
        self.limit.max(self.arrival_bytes) / READ_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_above_the_memory_limit_is_drained_in_few_reads() {
        let mut memory = Memory::new();
        memory.set_limit(100_000);
        let read = |records| Burst {
            records,
            bytes: records * 1000,
        };
        let mut queued = 1000_usize;
        let mut reads = 0;
        while queued > 0 {
            let records = (memory.read_bytes() / 1000).min(queued);
            queued -= records;
            reads += 1;
            memory.note_read(read(records), queued);
        }
        assert!(reads < 10, "{reads} reads");

        memory.note_read(read(10), 10);
        assert!(memory.read_bytes() < 20_000);
    }
}
