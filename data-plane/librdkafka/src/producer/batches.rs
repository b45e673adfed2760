//! How large the batches of a topic may be.
//!
//! librdkafka gathers up to `batch.size` bytes, whatever the topic takes, and a batch that is too large is refused with all
//! its records. Java's producer splits it and sends the parts; here whoever uses the producer has to take another one with a
//! smaller `batch.size`, preferably before the first record.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::ptr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::{BatchProducer, enqueue};
use crate::native::admin::{Options, Replies};
use crate::native::{Client, Event, text};

/// librdkafka's default for both of its limits.
const BATCH_BYTES: usize = 1_000_000;
/// What a batch has beside keys and values, for two records at least: a record that needs the rest goes alone.
const FRAMING_BYTES: usize = 128;

/// The configuration of a topic, by key.
type TopicConfig = BTreeMap<String, String>;

/// The batches of one producer.
#[derive(Debug)]
pub(super) struct Batches {
    /// What they may have, framing included. A record that is larger goes alone.
    pub(super) most_bytes: usize,
    /// Topics that have refused one of several records.
    refused_by: Mutex<BTreeSet<Arc<str>>>,
    /// Topics that have rejected valid records together with an invalid one, until they are taken.
    invalid_batches: Mutex<BTreeSet<Arc<str>>>,
}

impl Batches {
    pub(super) fn of(config: &ClientConfig) -> Self {
        let bytes = |key| config.get(key).and_then(|bytes| bytes.parse().ok());
        let limits = ["batch.size", "message.max.bytes"].map(|key| bytes(key).unwrap_or(BATCH_BYTES));
        Self {
            most_bytes: limits[0].min(limits[1]),
            refused_by: Mutex::default(),
            invalid_batches: Mutex::default(),
        }
    }

    /// What the refusal of a record means, which has `bytes` of key and value. The broker says the same of a record that is
    /// too large and of one that was in a batch that is.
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
    /// How many bytes its batches may have.
    pub fn batch_bytes(&self) -> usize {
        self.shared.batches.most_bytes
    }

    /// The topics that have refused a batch whose records may each be small enough. Their deliveries say
    /// `MessageBatchTooLarge`; `MessageSizeTooLarge` is said only of records that went alone.
    pub fn refused_by(&self) -> Vec<Arc<str>> {
        let refused_by = &self.shared.batches.refused_by;
        let refused_by = refused_by.lock().unwrap_or_else(PoisonError::into_inner);
        refused_by.iter().cloned().collect()
    }

    /// The topics for which a delivery has said `InvalidDifferentRecord` since the last call.
    pub fn take_invalid_batches(&self) -> BTreeSet<Arc<str>> {
        let topics = &self.shared.batches.invalid_batches;
        std::mem::take(&mut *topics.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The configuration of a topic; `None` if it cannot be read. Waits on a thread that may block.
    pub async fn topic_config(&self, topic: &str, timeout: Duration) -> Option<TopicConfig> {
        let (shared, name) = (Arc::clone(&self.shared), Arc::<str>::from(topic));
        let asked = tokio::task::spawn_blocking(move || {
            let topic = shared.topic(&name)?;
            // Not the controller, which librdkafka would ask: this broker is there, and records go to it anyway.
            let leader = enqueue::describe(&shared.client, &topic, timeout).ok()??.leader;
            topic_config(&shared.client, (&name, leader), timeout)
        });
        asked.await.ok()?
    }
}

fn topic_config(client: &Client, (topic, broker): (&str, i32), timeout: Duration) -> Option<TopicConfig> {
    let topic = CString::new(topic).ok()?;
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
    // SAFETY: the client is borrowed, and outlives both.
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
    // SAFETY: the event is alive; null if it is of another kind.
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
    // SAFETY: an array that is not empty.
    let resource = unsafe { *resources };
    // SAFETY: the resource lives as long as the event. One that may not be read has no entries.
    let entries = unsafe { sys::rd_kafka_ConfigResource_configs(resource, &raw mut count) };
    if count == 0 || ptr::eq(entries, ptr::null()) {
        return None;
    }
    // SAFETY: an array of `count` entries that lives as long as the event.
    let entries = unsafe { std::slice::from_raw_parts(entries, count) };
    let pairs = entries.iter().map(|&entry| {
        // SAFETY: the entry is alive and lends its name.
        let name = unsafe { sys::rd_kafka_ConfigEntry_name(entry) };
        // SAFETY: a C string that lives as long as the entry.
        let name = unsafe { text(name) };
        // SAFETY: the entry is alive and lends its value, which may be null.
        let value = unsafe { sys::rd_kafka_ConfigEntry_value(entry) };
        // SAFETY: null, or a C string that lives as long as the entry.
        let value = unsafe { text(value) };
        (name.into_owned(), value.into_owned())
    });
    Some(pairs.collect())
}
