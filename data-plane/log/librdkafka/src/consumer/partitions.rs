//! Converts partitions and offsets to and from librdkafka's lists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::TopicPartition;
use crate::rebootstrap::ResilientConsumer;

pub(super) fn list_of(partitions: &[TopicPartition]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::with_capacity(partitions.len());
    for entry in partitions {
        list.add_partition(&entry.topic, entry.partition);
    }
    Ok(list)
}

pub(super) fn list_with_offsets(offsets: &[(TopicPartition, i64)]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for (entry, offset) in offsets {
        list.add_partition_offset(&entry.topic, entry.partition, Offset::Offset(*offset))?;
    }
    Ok(list)
}

/// Returns the first offset at or after each timestamp in the list, or the end offset if there is none. Blocks the
/// thread.
pub(super) fn since(
    consumer: &ResilientConsumer,
    times: TopicPartitionList,
    timeout: Duration,
) -> KafkaResult<Vec<(TopicPartition, i64)>> {
    let found = consumer.offsets_for_times(times, timeout)?;
    let mut offsets = offsets_of(&found);
    for entry in found.elements() {
        entry.error()?;
        if !matches!(entry.offset(), Offset::Offset(_)) {
            let (_, end) = consumer.fetch_watermarks(entry.topic(), entry.partition(), timeout)?;
            let partition = TopicPartition {
                topic: Arc::from(entry.topic()),
                partition: entry.partition(),
            };
            offsets.push((partition, end));
        }
    }
    Ok(offsets)
}

/// Returns the end offsets of these partitions, with one request per broker. Blocks the thread.
pub(super) fn ends(
    consumer: &ResilientConsumer,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> KafkaResult<Vec<(TopicPartition, i64)>> {
    look_up(consumer, partitions, Offset::End, timeout)
}

/// Returns the offsets that `Offset::Beginning` or `Offset::End` stands for in these partitions. Blocks the thread.
pub(super) fn look_up(
    consumer: &ResilientConsumer,
    partitions: &[TopicPartition],
    mark: Offset,
    timeout: Duration,
) -> KafkaResult<Vec<(TopicPartition, i64)>> {
    let mut list = list_of(partitions)?;
    // Kafka accepts `Beginning` and `End` in place of a timestamp.
    list.set_all_offsets(mark)?;
    Ok(offsets_of(&consumer.offsets_for_times(list, timeout)?))
}

/// Returns librdkafka's own positions, which include transaction markers. A partition has none until something was read
/// after its assignment or last seek. Never blocks.
pub(super) fn native_positions<'a>(
    consumer: &ResilientConsumer,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> BTreeMap<TopicPartition, i64> {
    let mut list = TopicPartitionList::new();
    for entry in partitions {
        list.add_partition(&entry.topic, entry.partition);
    }
    // SAFETY: the client and the list are alive. An entry without a position keeps its invalid offset.
    unsafe { rdkafka_sys::rd_kafka_position(consumer.client().native_ptr(), list.ptr()) };
    offsets_of(&list).into_iter().collect()
}

/// Returns the entries that have a concrete offset.
pub(super) fn offsets_of(list: &TopicPartitionList) -> Vec<(TopicPartition, i64)> {
    let entries = list.elements();
    let known = entries.iter().filter_map(|entry| match entry.offset() {
        Offset::Offset(offset) => {
            let partition = TopicPartition {
                topic: Arc::from(entry.topic()),
                partition: entry.partition(),
            };
            Some((partition, offset))
        }
        Offset::Beginning | Offset::End | Offset::Stored | Offset::Invalid | Offset::OffsetTail(_) => None,
    });
    known.collect()
}
