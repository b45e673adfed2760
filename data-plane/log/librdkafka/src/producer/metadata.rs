//! Fetches the metadata of a producer's topics. The requests let brokers auto-create them.

use std::collections::HashMap;
use std::ffi::c_int;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::enqueue::NO_ERROR;
use super::{BatchProducer, Shared};
use crate::native::{Client, Topic, elements, text};

/// The time limit for prompting librdkafka to request a producer id early.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const MAX_PRODUCER_ID_ATTEMPTS: usize = 3;

/// All topics are described at once if at least one in this many is wanted. librdkafka describes either one topic or
/// all that it knows, and this ratio keeps the cost proportional to the number of wanted topics.
const DESCRIBE_ALL_RATIO: usize = 16;

/// A topic's partition count, or `None` if it does not exist.
pub type PartitionCount = Result<Option<i32>, RDKafkaErrorCode>;

#[derive(Debug)]
pub(super) struct Metadata {
    pub(super) brokers: usize,
    topics: HashMap<String, Result<Vec<PartitionMetadata>, RDKafkaErrorCode>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionMetadata {
    pub(super) id: i32,
    pub(super) leader: Option<i32>,
    pub(super) replicas: i32,
    pub(super) in_sync: i32,
}

impl Metadata {
    /// Describes one topic. Blocks for up to `timeout`.
    pub(super) fn of_topic(topic: &Topic, timeout: Duration) -> Result<Self, RDKafkaErrorCode> {
        Self::fetch(topic.client(), Some(topic), timeout)
    }

    /// Describes all topics that the client has had a handle for. There must be at least one such topic. Blocks for up
    /// to `timeout`.
    pub(super) fn of_known_topics(client: &Client, timeout: Duration) -> Result<Self, RDKafkaErrorCode> {
        Self::fetch(client, None, timeout)
    }

    fn fetch(client: &Client, topic: Option<&Topic>, timeout: Duration) -> Result<Self, RDKafkaErrorCode> {
        let mut metadata = ptr::null::<sys::rd_kafka_metadata_t>();
        let timeout = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
        let topic = topic.map_or(ptr::null_mut(), Topic::ptr);
        // SAFETY: the client is alive, the topic is alive or null, and `metadata` is written only on success.
        let error = unsafe { sys::rd_kafka_metadata(client.ptr(), 0, topic, &raw mut metadata, timeout) };
        if error != NO_ERROR {
            return Err(RDKafkaErrorCode::from(error));
        }
        // SAFETY: the call succeeded, so there is metadata, which is ours until it is destroyed.
        let found = unsafe { &*metadata };
        // SAFETY: the array has `topic_cnt` entries.
        let topics = unsafe { elements(found.topics, length(found.topic_cnt)) };
        let copy = Self {
            brokers: length(found.broker_cnt),
            topics: topics.iter().map(read_topic).collect(),
        };
        // SAFETY: the metadata is ours and not used after this.
        unsafe { sys::rd_kafka_metadata_destroy(metadata) };
        Ok(copy)
    }

    /// Returns the partitions of a topic. There are none if it does not exist.
    pub(super) fn partitions(&self, topic: &str) -> Result<&[PartitionMetadata], RDKafkaErrorCode> {
        match self.topics.get(topic) {
            Some(Ok(partitions)) => Ok(partitions),
            Some(Err(code)) => Err(*code),
            None => Ok(&[]),
        }
    }
}

fn length(count: c_int) -> usize {
    usize::try_from(count).unwrap_or(0)
}

fn read_topic(
    topic: &sys::rd_kafka_metadata_topic_t,
) -> (String, Result<Vec<PartitionMetadata>, RDKafkaErrorCode>) {
    // SAFETY: the name is a C string that lives as long as the topic.
    let name = unsafe { text(topic.topic) }.into_owned();
    // SAFETY: the array has `partition_cnt` entries, which live as long as the topic.
    let partitions = unsafe { elements(topic.partitions, length(topic.partition_cnt)) };
    let partitions = partitions.iter().map(|partition| PartitionMetadata {
        id: partition.id,
        leader: (partition.leader >= 0).then_some(partition.leader),
        replicas: partition.replica_cnt,
        in_sync: partition.isr_cnt,
    });
    let partitions = match RDKafkaErrorCode::from(topic.err) {
        RDKafkaErrorCode::NoError => Ok(partitions.collect()),
        RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::LeaderNotAvailable => Ok(Vec::new()),
        code => Err(code),
    };
    (name, partitions)
}

impl BatchProducer {
    /// Describes a topic. Runs on a blocking thread.
    pub async fn partition_count(&self, topic: &str, timeout: Duration) -> PartitionCount {
        let shared = Arc::clone(&self.shared);
        let topic = Arc::<str>::from(topic);
        let answer = tokio::task::spawn_blocking(move || shared.partition_count(&topic, timeout)).await;
        answer.unwrap_or(Err(RDKafkaErrorCode::BrokerDestroy))
    }

    /// Describes many topics at once, and returns their results in order. Runs on a blocking thread.
    pub async fn partition_counts(&self, topics: &[Arc<str>], timeout: Duration) -> Vec<PartitionCount> {
        let shared = Arc::clone(&self.shared);
        let names = topics.to_vec();
        let answer = tokio::task::spawn_blocking(move || shared.partition_counts(&names, timeout)).await;
        answer.unwrap_or_else(|_| vec![Err(RDKafkaErrorCode::BrokerDestroy); topics.len()])
    }
}

impl Shared {
    fn partition_count(&self, name: &Arc<str>, timeout: Duration) -> PartitionCount {
        let native = self.topic(name).ok_or(RDKafkaErrorCode::InvalidTopic)?.native();
        let count = self.note_metadata(name, &Metadata::of_topic(&native, timeout)?)?;
        self.hasten_id(&native, timeout);
        Ok(count)
    }

    fn partition_counts(&self, names: &[Arc<str>], timeout: Duration) -> Vec<PartitionCount> {
        if names.len() == 1 || names.len() * DESCRIBE_ALL_RATIO < self.topics().len() {
            let end = Instant::now() + timeout;
            let count = |name| match end.checked_duration_since(Instant::now()) {
                Some(left) => self.partition_count(name, left),
                None => Err(RDKafkaErrorCode::OperationTimedOut),
            };
            return names.iter().map(count).collect();
        }
        let topics: Vec<_> = names.iter().map(|name| self.topic(name)).collect();
        let metadata = Metadata::of_known_topics(&self.native().client, timeout);
        let counts = topics.iter().map(|topic| {
            let topic = topic.as_ref().ok_or(RDKafkaErrorCode::InvalidTopic)?;
            let count = self.note_metadata(&topic.name, metadata.as_ref().map_err(|code| *code)?)?;
            self.hasten_id(&topic.native(), timeout);
            Ok(count)
        });
        counts.collect()
    }

    fn note_metadata(&self, name: &Arc<str>, metadata: &Metadata) -> PartitionCount {
        let partitions = metadata.partitions(name)?;
        *self.connection_error() = None;
        let Some(topic) = self.topic(name).filter(|_| !partitions.is_empty()) else {
            return Ok(None);
        };
        let leader = partitions.iter().find_map(|partition| partition.leader);
        topic.lock().mark_described(leader);
        let replicas = partitions.iter().map(|partition| partition.replicas).max();
        self.load.note_topic(metadata.brokers, replicas.unwrap_or(1));
        Ok(i32::try_from(partitions.len()).ok())
    }

    /// Avoids a 500 ms delay before an idempotent producer's first send. librdkafka requests the producer id after each
    /// metadata response. After the first one, the bootstrap connection is closing and no other may be open yet, so it
    /// retries only after 500 ms. A second metadata request waits for a connected broker, and so triggers the id
    /// request as soon as there is one.
    fn hasten_id(&self, topic: &Topic, timeout: Duration) {
        if !self.may_lack_id.swap(false, Ordering::Relaxed) {
            return;
        }
        let end = Instant::now() + timeout.min(PRODUCER_ID_TIMEOUT);
        let asks = || Metadata::of_topic(topic, end.saturating_duration_since(Instant::now())).is_ok();
        // Retry, because a request on the closing bootstrap connection fails at once.
        let _asked = (0..MAX_PRODUCER_ID_ATTEMPTS).any(|_| asks());
    }

    /// Like [`Self::hasten_id`], for a client that has replaced another one.
    pub(super) fn request_producer_id(self: &Arc<Self>) {
        self.may_lack_id
            .store(super::may_lack_id(&self.config), Ordering::Relaxed);
        let shared = Arc::clone(self);
        let topic = self.topics().iter().next().cloned();
        let _detached = topic.map(|topic| {
            tokio::task::spawn_blocking(move || shared.partition_count(&topic.name, PRODUCER_ID_TIMEOUT))
        });
    }
}
