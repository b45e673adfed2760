//! Creates and reads compacted topics such as the offsets topic, where only the latest value of each key matters.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, Message};
use rdkafka::metadata::MetadataTopic;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use towpath_connect::ConfigMap;
use towpath_kafka_api::{ClientError, CompactedRecord, CompactedTopic, INTERNAL_TOPIC_CREATION, NewTopic};
use towpath_librdkafka::{Authenticated, ErrorCode, ResilientConsumer};

use crate::admin::{Admin, blocking};
use crate::config::Translated;
use crate::errors::{is_harmless_to_reader, kafka_error};

/// How long one librdkafka call may block its thread. A cancelled reader stops after at most this long.
const SLICE: Duration = Duration::from_millis(200);
/// The timeout for discarding queued errors. With zero, a poll would end at the first log event.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(5);
/// Interval between checks for open transactions.
const OPEN_TRANSACTION_PAUSE: Duration = Duration::from_millis(50);
/// A warning is logged after waiting this long for open transactions.
const LONG_WAIT: Duration = Duration::from_secs(5);

pub(crate) fn is_creation_enabled(worker: &ConfigMap) -> bool {
    let value = worker.get(INTERNAL_TOPIC_CREATION).unwrap_or_default();
    !value.trim().eq_ignore_ascii_case("false")
}

/// Creates the topic if it does not exist and the worker configuration allows it, and otherwise checks that it is
/// compacted.
pub(crate) async fn ensure(admin: &Admin, topic: &NewTopic, worker: &ConfigMap) -> Result<(), ClientError> {
    if is_creation_enabled(worker) {
        let mut topic = topic.clone();
        topic.configs.insert("cleanup.policy", "compact");
        if admin.create_topic(&topic).await? {
            tracing::info!(topic = topic.name, partitions = topic.partitions, "topic created");
            return Ok(());
        }
    } else if !admin.topic_exists(&topic.name).await? {
        return Err(ClientError::MissingTopic(format!(
            "topic \"{}\" does not exist, and `{INTERNAL_TOPIC_CREATION}` is `false`; create the topic with \
             `cleanup.policy=compact` and restart the failed tasks, or set the key to `true`",
            topic.name
        )));
    }

    match admin.cleanup_policy(&topic.name).await {
        Some(policy) if policy.trim() != "compact" => {
            Err(ClientError::Config(not_compacted(&topic.name, &policy)))
        }
        Some(_) | None => Ok(()),
    }
}

fn not_compacted(topic: &str, policy: &str) -> String {
    format!(
        "Topic '{topic}' supplied via the 'offset.storage.topic' property is required to have 'cleanup.policy=compact' to \
         guarantee consistency and durability of source connector offsets, but found the topic currently has \
         'cleanup.policy={policy}'. Continuing would likely result in eventually losing source connector offsets and \
         problems restarting this Connect cluster in the future. Change the 'offset.storage.topic' property in the Connect \
         worker configurations to use a topic with 'cleanup.policy=compact'."
    )
}

/// Reads every record that was committed before the call.
pub(crate) async fn read(
    mut translated: Translated,
    topic: &str,
    keep: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
) -> Result<CompactedTopic, ClientError> {
    let what = format!("topic \"{topic}\" could not be read");
    let timeout = translated.local.api_timeout;

    // Read from the leader, because a closer replica may lag.
    translated.librdkafka.remove("client.rack");
    let mut config = translated.librdkafka.to_client_config();
    config
        .remove("group.instance.id")
        .set("allow.auto.create.topics", "false")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "earliest");

    let ends = ends(&config, topic, timeout, &what).await?;
    if ends.count() == 0 {
        return Ok(CompactedTopic::new());
    }

    config.set("isolation.level", "read_committed");
    let mut reader = Reader::open(config, topic, &ends, timeout, &what).await?;
    let mut found = CompactedTopic::new();
    while !reader.is_done() {
        let records;
        (reader, records) = reader.next(&what).await?;
        found.extend(records.into_iter().filter(|(key, _)| keep(key)));
    }
    Ok(found)
}

/// Returns the end offsets of the non-empty partitions, including open transactions.
async fn ends(
    config: &ClientConfig,
    topic: &str,
    timeout: Duration,
    what: &str,
) -> Result<TopicPartitionList, ClientError> {
    let mut config = config.clone();
    config.set("isolation.level", "read_uncommitted");
    let topic = topic.to_owned();
    blocking(what, move || {
        let consumer = Authenticated::consumer(&config)?;
        let metadata = consumer.fetch_metadata(Some(&topic), timeout)?;
        if let Some(error) = metadata.topics().iter().find_map(MetadataTopic::error) {
            return Err(KafkaError::MetadataFetch(error.into()));
        }

        let mut wanted = TopicPartitionList::new();
        for partition in metadata.topics().iter().flat_map(MetadataTopic::partitions) {
            wanted.add_partition_offset(&topic, partition.id(), Offset::End)?;
        }
        if wanted.count() == 0 {
            return Err(KafkaError::MetadataFetch(ErrorCode::UnknownTopicOrPartition));
        }

        let ends = consumer.offsets_for_times(wanted, timeout)?;
        let mut filled = TopicPartitionList::new();
        for end in ends.elements() {
            end.error()?;
            if matches!(end.offset(), Offset::Offset(1..)) {
                filled.add_partition_offset(&topic, end.partition(), end.offset())?;
            }
        }
        Ok(filled)
    })
    .await
}

/// A key and its record. `None` is a tombstone.
type Record = (Bytes, Option<CompactedRecord>);

/// Reads each partition up to the end offset that it had when the read began.
struct Reader {
    consumer: ResilientConsumer,
    topic: String,
    /// The partitions that are not fully read yet, with their end offsets.
    unread: HashMap<i32, i64>,
}

impl Reader {
    /// Waits until all transactions below `ends` are committed or aborted, then assigns the partitions.
    async fn open(
        config: ClientConfig,
        topic: &str,
        ends: &TopicPartitionList,
        timeout: Duration,
        what: &str,
    ) -> Result<Self, ClientError> {
        let mut consumer = ResilientConsumer::new(&config).map_err(|error| kafka_error(what, &error))?;

        let started = Instant::now();
        let mut said = false;
        loop {
            let ends = ends.clone();
            let (kept, are_stable) = blocking(what, move || {
                let are_stable = are_stable(&consumer, &ends, timeout)?;
                // Discard the queued errors of earlier connections, which are obsolete now that the request has
                // succeeded.
                while consumer.poll(DRAIN_TIMEOUT).is_some() {}
                Ok((consumer, are_stable))
            })
            .await?;
            consumer = kept;
            if are_stable {
                break;
            }

            if !said && started.elapsed() > LONG_WAIT {
                said = true;
                tracing::warn!(
                    topic,
                    "waiting for open transactions on the offsets topic to be committed or aborted. A dead producer's transaction \
                     is aborted after `transaction.timeout.ms`; one that stays open longer is hanging: find it with \
                     `kafka-transactions.sh find-hanging` and end it with `abort`"
                );
            }
            tokio::time::sleep(OPEN_TRANSACTION_PAUSE).await;
        }

        let mut begin = TopicPartitionList::new();
        for end in ends.elements() {
            begin
                .add_partition_offset(end.topic(), end.partition(), Offset::Beginning)
                .map_err(|error| kafka_error(what, &error))?;
        }
        consumer
            .assign(&begin)
            .map_err(|error| kafka_error(what, &error))?;

        let elements = ends.elements();
        let unread = elements.iter().filter_map(|end| match end.offset() {
            Offset::Offset(offset) => Some((end.partition(), offset)),
            _ => None,
        });
        let unread = unread.collect();
        let topic = topic.to_owned();
        Ok(Self {
            consumer,
            topic,
            unread,
        })
    }

    /// Marks the partition as fully read if `offset` is the last one before its end offset. Waiting for EOF would not
    /// work on a partition that is written continuously.
    fn mark_read(&mut self, partition: i32, offset: i64) {
        if self
            .unread
            .get(&partition)
            .is_some_and(|end| offset.saturating_add(1) >= *end)
        {
            self.unread.remove(&partition);
        }
    }

    /// Marks the partition as fully read on EOF, unless the broker's high watermark is still below the end offset.
    /// `mark_read` alone is not enough, because the last offsets may be transaction markers or compacted away.
    fn mark_eof(&mut self, partition: i32) {
        let known = self.consumer.high_watermark(&self.topic, partition);
        if self.unread.get(&partition).is_some_and(|end| known >= *end) {
            self.unread.remove(&partition);
        }
    }

    fn is_done(&self) -> bool {
        self.unread.is_empty()
    }

    /// Returns the records that arrive within one [`SLICE`].
    async fn next(mut self, what: &str) -> Result<(Self, Vec<Record>), ClientError> {
        blocking(what, move || {
            let until = Instant::now() + SLICE;
            let mut records = Vec::new();
            while !self.is_done() && Instant::now() < until {
                match self.consumer.poll(SLICE) {
                    None => {}
                    Some(Ok(message)) => {
                        let key = message.key().map(Bytes::copy_from_slice);
                        records.extend(key.map(|key| (key, record_of(&message))));
                        let partition = message.partition();
                        let offset = message.offset();
                        drop(message);
                        self.mark_read(partition, offset);
                    }
                    Some(Err(KafkaError::PartitionEOF(partition))) => self.mark_eof(partition),
                    Some(Err(error)) if is_harmless_to_reader(&error) => {}
                    Some(Err(error)) => return Err(error),
                }
            }
            Ok((self, records))
        })
        .await
    }
}

fn record_of(message: &impl Message) -> Option<CompactedRecord> {
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    Some(CompactedRecord {
        value: Bytes::copy_from_slice(message.payload()?),
        headers: headers
            .map(|header| (Arc::from(header.key), header.value.map(Bytes::copy_from_slice)))
            .collect(),
    })
}

/// Whether every transaction below these end offsets is committed or aborted.
fn are_stable(
    consumer: &ResilientConsumer,
    ends: &TopicPartitionList,
    timeout: Duration,
) -> rdkafka::error::KafkaResult<bool> {
    let mut wanted = TopicPartitionList::new();
    for end in ends.elements() {
        wanted.add_partition_offset(end.topic(), end.partition(), Offset::End)?;
    }

    let stable = consumer.offsets_for_times(wanted, timeout)?;
    for end in ends.elements() {
        let found = stable
            .find_partition(end.topic(), end.partition())
            .map(|found| found.offset());
        let (Some(Offset::Offset(found)), Offset::Offset(wanted)) = (found, end.offset()) else {
            return Ok(false);
        };
        if found < wanted {
            return Ok(false);
        }
    }
    Ok(true)
}
