//! Batch size limits, and topics that reject batches.
//!
//! librdkafka fills a batch up to `batch.size` regardless of the topic's limit, and the broker rejects an oversized
//! batch with all its records. Java's producer splits such a batch and retries. Here the caller must switch to a
//! producer with a smaller `batch.size`, ideally before the first record.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::{BatchProducer, Shared, limits};
use crate::native::{TopicConfig, topic_configs};

/// The minimum overhead of a batch of two records. A record that fills the rest of a batch is sent alone.
const FRAMING_BYTES: usize = 128;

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
        // SAFETY: `native` keeps the client alive.
        unsafe { topic_configs(native.client.ptr(), names, leader.unwrap_or(-1), timeout) }
    }
}
