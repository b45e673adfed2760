//! Batch size limits, and topics that reject batches.
//!
//! librdkafka fills a batch up to `batch.size` regardless of the topic's limit, and the broker rejects an oversized
//! batch with all its records. Java's producer splits such a batch and retries. Here the caller must switch to a
//! producer with a smaller `batch.size`, ideally before the first record.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::CString;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::{BatchProducer, Shared, limits};
use crate::native::admin::{Options, Replies};
use crate::native::{Client, Event, elements, text};

/// The minimum overhead of a batch of two records. A record that fills the rest of a batch is sent alone.
const FRAMING_BYTES: usize = 128;

/// The number of topics per `DescribeConfigs` request. The response has about 3 kB for each.
const TOPICS_PER_REQUEST: usize = 250;

/// The configuration of a topic, by key.
pub type TopicConfig = BTreeMap<String, String>;

/// The batch size limit of one producer, and the topics that rejected its batches.
#[derive(Debug)]
pub(super) struct Batches {
    /// The maximum batch size, including framing. A larger record is sent alone.
    pub(super) most_bytes: usize,
    /// Topics that have rejected a multi-record batch as too large.
    refused_by: Mutex<BTreeSet<Arc<str>>>,
    /// Topics that have rejected valid records together with an invalid one. Cleared when read.
    invalid_batches: Mutex<BTreeSet<Arc<str>>>,
}

impl Batches {
    pub(super) fn from_config(config: &ClientConfig) -> Self {
        Self {
            most_bytes: limits::batch_bytes(config),
            refused_by: Mutex::default(),
            invalid_batches: Mutex::default(),
        }
    }

    /// Classifies the error of a record with `bytes` of key and value. The broker returns the same code for an
    /// oversized record and for a record in an oversized batch.
    #[cold]
    pub(super) fn judge(&self, code: RDKafkaErrorCode, bytes: usize, topic: &str) -> RDKafkaErrorCode {
        if code == RDKafkaErrorCode::InvalidDifferentRecord {
            let mut topics = self
                .invalid_batches
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if !topics.contains(topic) {
                topics.insert(Arc::from(topic));
            }
        }

        let is_too_large = matches!(
            code,
            RDKafkaErrorCode::MessageSizeTooLarge | RDKafkaErrorCode::MessageBatchTooLarge
        );
        if !is_too_large {
            return code;
        }
        if bytes + FRAMING_BYTES >= self.most_bytes {
            return RDKafkaErrorCode::MessageSizeTooLarge;
        }

        let mut refused_by = self.refused_by.lock().unwrap_or_else(PoisonError::into_inner);
        if !refused_by.contains(topic) {
            refused_by.insert(Arc::from(topic));
        }
        RDKafkaErrorCode::MessageBatchTooLarge
    }
}

impl BatchProducer {
    /// Returns the maximum batch size in bytes.
    pub fn batch_bytes(&self) -> usize {
        self.shared.batches.most_bytes
    }

    /// Returns the topics that rejected a batch as too large although each record may fit. Those records are reported
    /// as `MessageBatchTooLarge`. `MessageSizeTooLarge` is reported only for records that were sent alone.
    pub fn refused_by(&self) -> Vec<Arc<str>> {
        let refused_by = &self.shared.batches.refused_by;
        let refused_by = refused_by.lock().unwrap_or_else(PoisonError::into_inner);
        refused_by.iter().cloned().collect()
    }

    /// Returns the topics that had an `InvalidDifferentRecord` delivery error since the last call.
    pub fn take_invalid_batches(&self) -> BTreeSet<Arc<str>> {
        let topics = &self.shared.batches.invalid_batches;
        std::mem::take(&mut *topics.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the configurations of described topics, except those that cannot be read. Runs on a blocking thread.
    pub async fn topic_configs(
        &self,
        topics: &[Arc<str>],
        timeout: Duration,
    ) -> HashMap<Arc<str>, TopicConfig> {
        let shared = Arc::clone(&self.shared);
        let names = topics.to_vec();
        let asked = tokio::task::spawn_blocking(move || shared.topic_configs(&names, timeout));
        asked.await.unwrap_or_default()
    }
}

impl Shared {
    /// Requests the configurations of these topics. The names must be distinct.
    pub(super) fn topic_configs(
        &self,
        names: &[Arc<str>],
        timeout: Duration,
    ) -> HashMap<Arc<str>, TopicConfig> {
        // Ask a partition leader instead of librdkafka's default, the controller: the leader is known to exist, and
        // records go to it anyway.
        let leader = names.iter().find_map(|name| self.topic(name)?.lock().leader());
        let native = self.native();
        // SAFETY: the client outlives the queue.
        let replies = unsafe { Replies::new(native.client.ptr()) };
        let requests = names.chunks(TOPICS_PER_REQUEST);
        for names in requests.clone() {
            describe_configs(&native.client, names, leader.unwrap_or(-1), timeout, &replies);
        }
        let events = requests.map_while(|_| replies.wait(timeout.saturating_mul(2)));
        events.flat_map(|event| configs_in(&event)).collect()
    }
}

fn describe_configs(client: &Client, names: &[Arc<str>], broker: i32, timeout: Duration, replies: &Replies) {
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
    // SAFETY: the client is borrowed and outlives the options.
    let options = unsafe { Options::new(client.ptr(), operation, timeout) }.for_broker(broker);
    let kind = sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
    let names = names.iter().filter_map(|name| CString::new(&**name).ok());
    // SAFETY: a C string that is copied.
    let resources = names.map(|name| unsafe { sys::rd_kafka_ConfigResource_new(kind, name.as_ptr()) });
    let mut resources: Vec<_> = resources.filter(|resource| !resource.is_null()).collect();
    let first = resources.as_mut_ptr();
    let count = resources.len();
    // SAFETY: everything is alive, there are `count` resources, and librdkafka copies them.
    unsafe { sys::rd_kafka_DescribeConfigs(client.ptr(), first, count, options.ptr(), replies.ptr()) };
    // SAFETY: the resources are ours and not used after this.
    unsafe { sys::rd_kafka_ConfigResource_destroy_array(first, count) };
}

fn configs_in(event: &Event) -> Vec<(Arc<str>, TopicConfig)> {
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeConfigs_result(event.ptr()) };
    if result.is_null() {
        return Vec::new();
    }

    let mut count = 0;
    // SAFETY: the result lives as long as the event.
    let resources = unsafe { sys::rd_kafka_DescribeConfigs_result_resources(result, &raw mut count) };
    // SAFETY: an array of `count` resources that lives as long as the event.
    let resources = unsafe { elements(resources, count) };

    let configs = resources.iter().filter_map(|&resource| {
        // SAFETY: the resource is alive. A resource that the client may not read has no entries.
        let entries = unsafe { sys::rd_kafka_ConfigResource_configs(resource, &raw mut count) };
        // SAFETY: an array of `count` entries that lives as long as the event.
        let entries = unsafe { elements(entries, count) };
        // SAFETY: the resource is alive and owns the returned name.
        let topic = unsafe { sys::rd_kafka_ConfigResource_name(resource) };
        // SAFETY: a C string that lives as long as the resource.
        let topic = Arc::from(unsafe { text(topic) });
        // SAFETY: the entries are alive.
        let pairs = entries.iter().map(|&entry| unsafe { read_entry(entry) });
        (!entries.is_empty()).then(|| (topic, pairs.collect()))
    });
    configs.collect()
}

/// # Safety
/// The entry is alive.
unsafe fn read_entry(entry: *const sys::rd_kafka_ConfigEntry_t) -> (String, String) {
    // SAFETY: the entry is alive and owns the returned name.
    let name = unsafe { sys::rd_kafka_ConfigEntry_name(entry) };
    // SAFETY: a C string that lives as long as the entry.
    let name = unsafe { text(name) };
    // SAFETY: the entry is alive and owns the returned value, which may be null.
    let value = unsafe { sys::rd_kafka_ConfigEntry_value(entry) };
    // SAFETY: null, or a C string that lives as long as the entry.
    let value = unsafe { text(value) };
    (name.into_owned(), value.into_owned())
}
