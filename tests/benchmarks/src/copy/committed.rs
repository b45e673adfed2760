//! Counts the records that a `read_committed` consumer sees.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::progress::STALL_TIMEOUT;
use crate::Outcome;

/// Counts the committed records in the topics, each of which has one partition.
pub(super) fn count(bootstrap: &str, topics: &[String]) -> Outcome<u32> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "bench-count")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.queue.backoff.ms", "5")
        .set("isolation.level", "read_committed")
        .create()?;

    let mut partitions = TopicPartitionList::new();
    for topic in topics {
        partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    }
    consumer.assign(&partitions)?;

    let mut records = 0;
    let mut ended = 0;
    while ended < topics.len() {
        match consumer
            .poll(STALL_TIMEOUT)
            .ok_or("the broker has stopped sending records")?
        {
            Ok(_) => records += 1,
            Err(KafkaError::PartitionEOF(_)) => ended += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(records)
}
