//! Follows the partitions of Kafka Connect's topics, outside any consumer group.

use std::ops::ControlFlow;

use towpath_connect::{Result, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ConsumedRecord, Mark, OffsetRanges, TopicReader};

use crate::from_kafka;

/// The most that one read returns, counted as [`size_of_record`] does.
const MAX_READ_BYTES: usize = 16 << 20;
/// The memory of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 256;

pub(crate) struct Follower {
    pub(crate) reader: Box<dyn TopicReader>,
    /// The next offset to read in each partition.
    pub(crate) positions: TopicPartitionOffsets,
}

impl Follower {
    pub(crate) fn new(reader: Box<dyn TopicReader>) -> Self {
        Self {
            reader,
            positions: TopicPartitionOffsets::new(),
        }
    }

    pub(crate) fn offsets(&self, partitions: &[TopicPartition], mark: Mark) -> Result<TopicPartitionOffsets> {
        self.reader.offsets(partitions, mark).map_err(from_kafka)
    }

    /// Returns the current end of each followed partition.
    pub(crate) fn ends(&self) -> Result<TopicPartitionOffsets> {
        self.offsets(&Vec::from_iter(self.positions.keys().cloned()), Mark::End)
    }

    /// Returns the next records, without waiting for new ones.
    pub(crate) fn read(&mut self) -> Result<Vec<ConsumedRecord>> {
        let ends = self.ends()?.into_iter();
        let ranges = ends.filter_map(|(partition, end)| {
            let range = *self.positions.get(&partition)?..end;
            (!range.is_empty()).then_some((partition, range))
        });
        let ranges: OffsetRanges = ranges.collect();
        if ranges.is_empty() {
            return Ok(Vec::new());
        }

        let mut records = Vec::new();
        let mut bytes = 0;
        let mut take = |record| {
            bytes += size_of_record(&record);
            records.push(record);
            if bytes < MAX_READ_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        let unread = self.reader.read(ranges.clone(), &mut take).map_err(from_kafka)?;

        for (partition, range) in ranges {
            let position = unread.get(&partition).map_or(range.end, |rest| rest.start);
            self.positions.insert(partition, position);
        }
        Ok(records)
    }
}

pub(crate) fn size_of_record(record: &ConsumedRecord) -> usize {
    let parts = [&record.key, &record.value].into_iter().flatten();
    RECORD_OVERHEAD_BYTES + parts.map(bytes::Bytes::len).sum::<usize>()
}

pub(crate) fn partition_of(record: &ConsumedRecord) -> TopicPartition {
    TopicPartition {
        topic: record.topic.clone(),
        partition: record.partition,
    }
}
