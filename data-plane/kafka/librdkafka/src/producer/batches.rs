//! Batch size limits, and topics that reject batches.
//!
//! librdkafka fills a batch up to `batch.size` regardless of the topic's limit, and the broker rejects an oversized
//! batch with all its records. Java's producer splits such a batch and retries. Here the caller must switch to a
//! producer with a smaller `batch.size`, ideally before the first record.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::ptr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::{BatchProducer, enqueue, limits};
use crate::native::admin::{Options, Replies};
use crate::native::{Client, Event, text};

/// The minimum overhead of a batch of two records. A record that fills the rest of a batch is sent alone.
const FRAMING_BYTES: usize = 128;

/// The configuration of a topic, by key.
type TopicConfig = BTreeMap<String, String>;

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

    /// Returns the configuration of a topic, or `None` if it cannot be read. Runs on a blocking thread.
    pub async fn topic_config(&self, topic: &str, timeout: Duration) -> Option<TopicConfig> {
        let (shared, name) = (Arc::clone(&self.shared), Arc::<str>::from(topic));
        let asked = tokio::task::spawn_blocking(move || {
            let topic = shared.topic(&name)?.native();
            // Ask a partition leader instead of librdkafka's default, the controller: the leader is known to exist, and
            // records go to it anyway.
            let leader = enqueue::describe(&topic, timeout).ok()??.leader;
            topic_config(topic.client(), &name, leader, timeout)
        });
        asked.await.ok()?
    }
}

fn topic_config(client: &Client, topic: &str, broker: i32, timeout: Duration) -> Option<TopicConfig> {
    let topic = CString::new(topic).ok()?;
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
    // SAFETY: the client is borrowed and outlives both the options and the queue.
    let options = unsafe { Options::new(client.ptr(), operation, timeout) }.for_broker(broker);
    // SAFETY: as above.
    let replies = unsafe { Replies::new(client.ptr()) };
    let kind = sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
    // SAFETY: a C string that is copied.
    let mut resource = unsafe { sys::rd_kafka_ConfigResource_new(kind, topic.as_ptr()) };
    // SAFETY: everything is alive, there is one resource, and librdkafka copies it.
    unsafe {
        sys::rd_kafka_DescribeConfigs(client.ptr(), &raw mut resource, 1, options.ptr(), replies.ptr());
    };
    // SAFETY: the resource is ours and not used after this.
    unsafe { sys::rd_kafka_ConfigResource_destroy(resource) };
    config_in(&replies.wait(timeout.saturating_mul(2))?)
}

fn config_in(event: &Event) -> Option<TopicConfig> {
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeConfigs_result(event.ptr()) };
    if result.is_null() {
        return None;
    }
    let mut count = 0;
    // SAFETY: the result lives as long as the event.
    let resources = unsafe { sys::rd_kafka_DescribeConfigs_result_resources(result, &raw mut count) };
    if count == 0 {
        return None;
    }
    // SAFETY: `resources` points to `count` elements, and `count` is not zero.
    let resource = unsafe { *resources };
    // SAFETY: the resource lives as long as the event. A resource that the client may not read has no entries.
    let entries = unsafe { sys::rd_kafka_ConfigResource_configs(resource, &raw mut count) };
    if count == 0 || ptr::eq(entries, ptr::null()) {
        return None;
    }
    // SAFETY: an array of `count` entries that lives as long as the event.
    let entries = unsafe { std::slice::from_raw_parts(entries, count) };
    let pairs = entries.iter().map(|&entry| {
        // SAFETY: the entry is alive and owns the returned name.
        let name = unsafe { sys::rd_kafka_ConfigEntry_name(entry) };
        // SAFETY: a C string that lives as long as the entry.
        let name = unsafe { text(name) };
        // SAFETY: the entry is alive and owns the returned value, which may be null.
        let value = unsafe { sys::rd_kafka_ConfigEntry_value(entry) };
        // SAFETY: null, or a C string that lives as long as the entry.
        let value = unsafe { text(value) };
        (name.into_owned(), value.into_owned())
    });
    Some(pairs.collect())
}
