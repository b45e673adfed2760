//! A consumer that reads given offsets, outside of any group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, Message};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{Offset, Timestamp, TopicPartitionList};
use towpath_connect::{TimestampType, Topic, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ConsumedRecord, Mark, OffsetRanges, ReadAs, Subscription, TopicReader};
use towpath_librdkafka::{ErrorCode, ResilientConsumer, cluster_id, describe_topic};

use crate::admin::offsets_in;
use crate::config::{LocalSettings, Translated};
use crate::errors::{client_error, is_harmless_to_reader, kafka_error};
use crate::subscription::TopicPattern;

/// The request timeout. It is short because a user is waiting for the result.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
/// The fetch size of a verification. It is small because a verification reads all partitions of all topics at once, and
/// change events with schemas expand thirtyfold.
const VERIFIER_FETCH_BYTES: &str = "1048576";

pub(crate) struct Reader {
    consumer: ResilientConsumer,
    /// A `read_uncommitted` consumer for [`ReadAs::Verifier`]. It is needed because the end offsets that `consumer`
    /// sees stop at the first open transaction.
    uncommitted: Option<ResilientConsumer>,
    local: LocalSettings,
}

impl Reader {
    pub(crate) fn new(translated: Translated, connector: &str, client: ReadAs) -> Result<Self, ClientError> {
        let mut config = translated.librdkafka.to_client_config();
        // Keep `group.id`, which librdkafka requires for `assign`. The reader does not subscribe, so it joins no group.
        config
            .remove("group.instance.id")
            // Use a separate client id, so that reading does not consume a task's quota.
            .set("client.id", format!("connector-reader-{connector}"))
            .set("allow.auto.create.topics", "false")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "earliest")
            .set("fetch.wait.max.ms", "50");

        let uncommitted = match client {
            ReadAs::Consumer | ReadAs::Producer => {
                config.set("queued.min.messages", "1000");
                None
            }
            // Prefetches as much as a sink task: 20,000 records or 8 MB.
            ReadAs::Verifier => {
                if translated.local.chooses_fetch_size {
                    config.set("fetch.max.bytes", VERIFIER_FETCH_BYTES);
                }
                let mut config = config.clone();
                config.set("isolation.level", "read_uncommitted");
                Some(ResilientConsumer::new(&config).map_err(failed)?)
            }
        };

        Ok(Self {
            consumer: ResilientConsumer::new(&config).map_err(failed)?,
            uncommitted,
            local: translated.local,
        })
    }

    /// Starts to fetch the ranges, and stops fetching all others.
    fn assign(&self, ranges: &OffsetRanges) -> Result<(), ClientError> {
        let starts = || {
            let ranges = ranges.iter();
            list_of(ranges.map(|(partition, range)| (partition, Offset::Offset(range.start))))
        };
        // Unassign to reset the positions from an earlier call. Resume too, because pauses survive an unassignment.
        self.consumer.unassign().map_err(failed)?;
        self.consumer.resume(&starts()?).map_err(failed)?;
        self.consumer.assign(&starts()?).map_err(failed)
    }

    /// Fails if the topic is missing from the metadata only because the principal is not authorized to describe it.
    fn check_missing(&self, topic: &str) -> Result<(), ClientError> {
        let metadata = self
            .consumer
            .fetch_metadata(Some(topic), TIMEOUT)
            .map_err(failed)?;
        match metadata
            .topics()
            .iter()
            .find_map(|topic| topic.error().map(ErrorCode::from))
        {
            None | Some(ErrorCode::UnknownTopicOrPartition) => Ok(()),
            Some(code) => Err(client_error(format!("topic \"{topic}\" could not be read"), code)),
        }
    }

    /// Removes the ranges that the consumer has moved past. A range may end with a transaction marker, which advances
    /// the position without a record.
    fn forget_passed(&self, unread: &mut OffsetRanges) -> Result<(), ClientError> {
        let positions = offsets_in(
            &self
                .consumer
                .position()
                .and_then(without_errors)
                .map_err(failed)?,
        );
        unread.retain(|partition, range| positions.get(partition).is_none_or(|at| *at < range.end));
        Ok(())
    }

    /// Finds out which ranges of one topic have a record. It handles one topic at a time, because an EOF event names
    /// only its partition, not its topic.
    fn probe(
        &self,
        topic: &Topic,
        mut unknown: OffsetRanges,
        deadline: Instant,
    ) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        // Look up the last stable offsets, because the consumer reports EOF at the first open transaction. Only a
        // verifier's ranges can include an open transaction.
        let stable = match self.uncommitted {
            Some(_) => list_offsets(&self.consumer, unknown.keys(), Offset::End)?,
            None => TopicPartitionOffsets::new(),
        };

        self.assign(&unknown)?;
        let mut known = BTreeMap::new();
        while !unknown.is_empty() && Instant::now() < deadline {
            let (partition, record) = match self.consumer.poll(POLL) {
                Some(Ok(message)) if message.topic() == &**topic => {
                    (message.partition(), Some(message.offset()))
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => (partition, None),
                Some(Err(error)) if !is_harmless_to_reader(&error) => return Err(failed(error)),
                Some(_) | None => continue,
            };

            let partition = TopicPartition {
                topic: Topic::clone(topic),
                partition,
            };
            let Some(end) = unknown.get(&partition).map(|range| range.end) else {
                continue;
            };
            // Ignore a premature EOF, which a new partition leader can report before its high watermark has reached the
            // end offset.
            if record.is_none() && self.consumer.high_watermark(topic, partition.partition) < end {
                continue;
            }

            self.consumer
                .pause(&list_of([(&partition, Offset::Invalid)])?)
                .map_err(failed)?;
            unknown.remove(&partition);
            if record.is_some() || stable.get(&partition).is_none_or(|stable| *stable >= end) {
                known.insert(partition, record.is_some_and(|offset| offset < end));
            }
        }
        Ok(known)
    }
}

impl TopicReader for Reader {
    fn topic_id(&self, topic: &str) -> Result<Option<String>, ClientError> {
        let found = describe_topic(self.consumer.client(), topic, TIMEOUT)
            .ok_or_else(crate::topic_ids::unanswered)?;
        let id = found.get(topic).and_then(|found| found.id.to_hex());
        Ok(id.map(|id| crate::topic_ids::qualified(&id, &cluster_id(self.consumer.client()))))
    }

    fn partitions(&self, topics: &Subscription) -> Result<Vec<TopicPartition>, ClientError> {
        let metadata = self.consumer.fetch_metadata(None, TIMEOUT).map_err(failed)?;

        let mut found = Vec::new();
        match topics {
            Subscription::Topics(names) => {
                for name in names {
                    match metadata.topics().iter().find(|topic| topic.name() == name) {
                        Some(topic) => found.push(topic),
                        None => self.check_missing(name)?,
                    }
                }
            }
            Subscription::Pattern(pattern) => {
                let pattern = TopicPattern::new(pattern, &self.local)?;
                found.extend(
                    metadata
                        .topics()
                        .iter()
                        .filter(|topic| pattern.matches(topic.name())),
                );
            }
        }

        let partitions = found.into_iter().flat_map(|topic| {
            topic.partitions().iter().map(|partition| TopicPartition {
                topic: topic.name().into(),
                partition: partition.id(),
            })
        });
        Ok(partitions.collect())
    }

    fn offsets(
        &self,
        partitions: &[TopicPartition],
        mark: Mark,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        if partitions.is_empty() {
            return Ok(TopicPartitionOffsets::new());
        }
        let mark = match mark {
            Mark::Start => Offset::Beginning,
            Mark::End => Offset::End,
            Mark::Time(millis) => Offset::Offset(millis),
        };
        let consumer = self.uncommitted.as_ref().unwrap_or(&self.consumer);
        list_offsets(consumer, partitions, mark)
    }

    fn have_records(&self, ranges: &OffsetRanges) -> Result<BTreeMap<TopicPartition, bool>, ClientError> {
        let deadline = Instant::now() + TIMEOUT;
        let topics: BTreeSet<&Topic> = ranges.keys().map(|partition| &partition.topic).collect();
        let mut known = BTreeMap::new();
        for topic in topics {
            let mut of_topic = ranges.clone();
            of_topic.retain(|partition, _| partition.topic == *topic);
            known.extend(self.probe(topic, of_topic, deadline)?);
        }
        Ok(known)
    }

    fn read(
        &self,
        mut unread: OffsetRanges,
        take: &mut dyn FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<OffsetRanges, ClientError> {
        unread.retain(|_, range| !range.is_empty());
        self.assign(&unread)?;

        let deadline = Instant::now() + TIMEOUT;
        // Consecutive records share their topic's name.
        let mut partition = TopicPartition {
            topic: "".into(),
            partition: 0,
        };
        while !unread.is_empty() && Instant::now() < deadline {
            let message = match self.consumer.poll(POLL) {
                Some(Ok(message)) => message,
                Some(Err(error)) if !is_harmless_to_reader(&error) => return Err(failed(error)),
                Some(Err(_)) | None => {
                    self.forget_passed(&mut unread)?;
                    continue;
                }
            };

            if *partition.topic != *message.topic() {
                partition.topic = message.topic().into();
            }
            partition.partition = message.partition();
            let Some(range) = unread.get_mut(&partition) else {
                continue;
            };

            let is_wanted = range.contains(&message.offset());
            range.start = range.start.max(message.offset() + 1);
            if range.is_empty() {
                unread.remove(&partition);
                // Pause a finished partition, or it would keep being fetched until all the others are done.
                self.consumer
                    .pause(&list_of([(&partition, Offset::Invalid)])?)
                    .map_err(failed)?;
            }

            if is_wanted && take(record_of(&partition.topic, &message)).is_break() {
                break;
            }
        }
        Ok(unread)
    }
}

fn failed(error: KafkaError) -> ClientError {
    kafka_error("the connector's topics could not be read", &error)
}

fn list_offsets<'a>(
    consumer: &ResilientConsumer,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    mark: Offset,
) -> Result<TopicPartitionOffsets, ClientError> {
    let wanted = list_of(partitions.into_iter().map(|partition| (partition, mark)))?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let found = consumer.offsets_for_times(wanted.clone(), TIMEOUT);
        match found.and_then(without_errors) {
            // Retry, because the leader of a new or moving partition is briefly unavailable.
            Err(error) if lacks_leader(&error) && Instant::now() < deadline => {
                consumer.poll(POLL);
                consumer.fetch_metadata(None, TIMEOUT).map_err(failed)?;
            }
            found => return Ok(offsets_in(&found.map_err(failed)?)),
        }
    }
}

fn list_of<'a>(
    entries: impl IntoIterator<Item = (&'a TopicPartition, Offset)>,
) -> Result<TopicPartitionList, ClientError> {
    let mut list = TopicPartitionList::new();
    for (entry, offset) in entries {
        list.add_partition_offset(&entry.topic, entry.partition, offset)
            .map_err(failed)?;
    }
    Ok(list)
}

fn without_errors(list: TopicPartitionList) -> Result<TopicPartitionList, KafkaError> {
    list.elements()
        .iter()
        .try_for_each(TopicPartitionListElem::error)?;
    Ok(list)
}

fn lacks_leader(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            ErrorCode::NotLeaderForPartition
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::OffsetNotAvailable
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownLeaderEpoch
        )
    )
}

fn record_of(topic: &Topic, message: &impl Message) -> ConsumedRecord {
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    ConsumedRecord {
        topic: Topic::clone(topic),
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(Bytes::copy_from_slice),
        value: message.payload().map(Bytes::copy_from_slice),
        timestamp: message.timestamp().to_millis(),
        timestamp_type: match message.timestamp() {
            Timestamp::NotAvailable => TimestampType::NoTimestampType,
            Timestamp::CreateTime(_) => TimestampType::CreateTime,
            Timestamp::LogAppendTime(_) => TimestampType::LogAppendTime,
        },
        headers: headers
            .map(|header| (header.key.into(), header.value.map(Bytes::copy_from_slice)))
            .collect(),
    }
}
