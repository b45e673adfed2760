//! Converts records and partitions between the types of `towpath-librdkafka` and those of the runtime.

use std::sync::Arc;

use towpath_connect::{TimestampType, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::ConsumedRecord;
use towpath_librdkafka::{Message, TimestampKind, TopicPartition as KafkaPartition};

pub(super) fn record(message: Message) -> ConsumedRecord {
    let timestamp_type = match message.timestamp.map(|timestamp| timestamp.kind) {
        None => TimestampType::NoTimestampType,
        Some(TimestampKind::Create) => TimestampType::CreateTime,
        Some(TimestampKind::LogAppend) => TimestampType::LogAppendTime,
    };
    ConsumedRecord {
        topic: message.topic,
        partition: message.partition,
        offset: message.offset,
        key: message.key,
        value: message.value,
        timestamp: message.timestamp.map(|timestamp| timestamp.millis),
        timestamp_type,
        headers: message.headers.into(),
    }
}

pub(super) fn to_runtime_partitions(partitions: Vec<KafkaPartition>) -> Vec<TopicPartition> {
    let convert = |entry: KafkaPartition| TopicPartition {
        topic: entry.topic,
        partition: entry.partition,
    };
    partitions.into_iter().map(convert).collect()
}

pub(super) fn to_rdkafka_partition(partition: &TopicPartition) -> KafkaPartition {
    KafkaPartition {
        topic: Arc::clone(&partition.topic),
        partition: partition.partition,
    }
}

pub(super) fn to_rdkafka_partitions(partitions: &[TopicPartition]) -> Vec<KafkaPartition> {
    partitions.iter().map(to_rdkafka_partition).collect()
}

pub(super) fn to_rdkafka_offsets(offsets: &TopicPartitionOffsets) -> Vec<(KafkaPartition, i64)> {
    let entries = offsets.iter();
    entries
        .map(|(partition, &offset)| (to_rdkafka_partition(partition), offset))
        .collect()
}

pub(super) fn to_runtime_offsets(offsets: Vec<(KafkaPartition, i64)>) -> TopicPartitionOffsets {
    let convert =
        |(KafkaPartition { topic, partition }, offset)| (TopicPartition { topic, partition }, offset);
    offsets.into_iter().map(convert).collect()
}
