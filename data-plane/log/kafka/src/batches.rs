//! Batch sizes for topics whose size limit is below librdkafka's batch size.
//!
//! The broker rejects a whole batch that exceeds the topic's `max.message.bytes`. So a task fetches the topic's
//! configuration before its first send, and switches to a producer with smaller batches if needed. If the limit is
//! unreadable or is lowered later, a batch is rejected and the task restarts with a smaller batch size.
//! [`crate::screening`] uses the same topic configuration to predict which records may be rejected.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use towpath_connect::Topic;
use towpath_librdkafka::{BatchProducer, TopicConfig};

use crate::config::Settings;
use crate::screening::Suspects;

/// The divisor for the batch size after each rejection. Four rejections reduce librdkafka's default size to one record
/// per batch.
const SHRINK_FACTOR: usize = 16;
/// Topic settings that limit the size of a batch.
const LIMITS: [&str; 2] = ["max.message.bytes", "segment.bytes"];
/// For this long after a topic rejects a batch, a starting task is assumed to be resending that batch.
const REPLAY_WINDOW: Duration = Duration::from_secs(600);

/// The limits that a producer must respect when it writes to a topic.
pub(crate) struct TopicLimits {
    pub(crate) batch_bytes: usize,
    pub(crate) suspects: Suspects,
}

/// How often a topic has rejected a batch because of an invalid record.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    count: u32,
    last: Instant,
}

/// Limits learned from rejected batches, shared by all producers of a worker. Grows with the number of topics that
/// reject a batch.
#[derive(Debug, Default)]
pub(crate) struct BatchSizes {
    /// The smallest batch size that a topic has rejected, keyed by bootstrap servers and topic.
    refused: Mutex<HashMap<(String, Topic), usize>>,
    /// Topics that rejected valid records together with an invalid one, keyed by bootstrap servers and topic.
    rejected: Mutex<HashMap<(String, Topic), Rejections>>,
    /// The initial batch size for each transactional id. A transactional producer cannot change its batch size while it
    /// runs.
    transactional: Mutex<HashMap<String, usize>>,
}

impl BatchSizes {
    /// Returns the limits for writing to a topic. `config` is empty if it could not be read.
    pub(crate) fn for_topic(&self, config: &TopicConfig, settings: &Settings, topic: &Topic) -> TopicLimits {
        let limits = LIMITS
            .iter()
            .filter_map(|key| config.get(*key)?.parse::<usize>().ok());
        let limit = limits.min().unwrap_or(usize::MAX);
        let topic_key = topic_key(settings, topic);
        let refused = self.refused().get(&topic_key).copied();
        let batch_bytes = match refused {
            // The configured limit does not explain the rejection, so try a smaller size.
            Some(refused) if limit >= refused => (refused / SHRINK_FACTOR).max(1),
            _ => limit,
        };
        let mut suspects = Suspects::from_config(config);
        if let Some(rejections) = self.rejected().get(&topic_key) {
            suspects = suspects.after_rejection(rejections.last.elapsed() < REPLAY_WINDOW, rejections.count);
        }
        TopicLimits {
            batch_bytes,
            suspects,
        }
    }

    /// Remembers which topics have rejected a batch of this producer because of an invalid record.
    #[cold]
    pub(crate) fn learn_invalid(&self, producer: &BatchProducer, settings: &Settings) {
        for topic in producer.take_invalid_batches() {
            tracing::warn!(
                %topic,
                "the topic rejected a batch because of an invalid record: the task restarts and sends the records one by one. \
                 Grant DESCRIBE_CONFIGS on the topic, so that such records are found in advance"
            );
            let mut known = self.rejected();
            let topic_key = topic_key(settings, &topic);
            let count = known
                .get(&topic_key)
                .map_or(1, |earlier| earlier.count.saturating_add(1));
            let last = Instant::now();
            known.insert(topic_key, Rejections { count, last });
        }
    }

    /// Remembers which topics have rejected a batch of this producer as too large.
    #[cold]
    pub(crate) fn learn(&self, producer: &BatchProducer, settings: &Settings) {
        let bytes = producer.batch_bytes();
        for topic in producer.refused_by() {
            let mut known = self.refused();
            let refused = known.entry(topic_key(settings, &topic)).or_insert(usize::MAX);
            if bytes < *refused {
                *refused = bytes;
                tracing::warn!(
                    %topic,
                    bytes,
                    "the topic rejected a batch as too large (`max.message.bytes`); resending its records in smaller batches"
                );
            }
        }
    }

    /// Sets the batch size for the next producer with this transactional id.
    pub(crate) fn keep_for(&self, transactional_id: &str, bytes: usize) {
        self.transactional().insert(transactional_id.to_owned(), bytes);
    }

    pub(crate) fn transactional_batch_bytes(&self, id: &str) -> Option<usize> {
        self.transactional().get(id).copied()
    }

    fn refused(&self) -> MutexGuard<'_, HashMap<(String, Topic), usize>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rejected(&self) -> MutexGuard<'_, HashMap<(String, Topic), Rejections>> {
        self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn transactional(&self) -> MutexGuard<'_, HashMap<String, usize>> {
        self.transactional.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn topic_key(settings: &Settings, topic: &Topic) -> (String, Topic) {
    let servers = settings.get("bootstrap.servers").unwrap_or_default();
    (servers.to_owned(), Arc::clone(topic))
}
