//! Topics that take smaller batches than librdkafka makes.
//!
//! A batch that is larger than `max.message.bytes` of its topic is refused, and all its records with it. So a topic is asked
//! for its limit before the first record goes there, and a task whose topic has a low one gets a producer that makes smaller
//! batches. A limit that may not be read, or is lowered later, is found by trying: the refusal is remembered, and the task's
//! next run begins with less. The same request tells which records the topic may reject; see [`crate::screening`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use towpath_connect::Topic;
use towpath_librdkafka::BatchProducer;

use crate::config::Settings;
use crate::screening::Suspects;

/// How long the answer to the question for a limit may take. Without one, batches are as large as they are for others.
const TIMEOUT: Duration = Duration::from_secs(5);
/// After a refusal, batches are this many times smaller. Starting from librdkafka's size, records go alone after four of them.
const NEXT_PART: usize = 16;
/// Configurations of a topic that limit a batch.
const LIMITS: [&str; 2] = ["max.message.bytes", "segment.bytes"];
/// A task that starts this soon after a topic has rejected a batch is probably replaying that batch.
const REPLAY_WINDOW: Duration = Duration::from_secs(600);

/// What a producer has to respect when it writes to a topic.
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

/// What refusals have taught, for all producers of a worker. Grows with the topics that refuse something.
#[derive(Debug, Default)]
pub(crate) struct BatchSizes {
    /// The smallest batch that a topic has refused, by the cluster's bootstrap servers.
    refused: Mutex<HashMap<(String, Topic), usize>>,
    /// Topics that rejected valid records together with an invalid one, by the cluster's bootstrap servers.
    rejected: Mutex<HashMap<(String, Topic), Rejections>>,
    /// What the producers of these transactional ids begin with: one cannot change its batches on the way.
    transactional: Mutex<HashMap<String, usize>>,
}

impl BatchSizes {
    pub(crate) async fn for_topic(
        &self,
        producer: &BatchProducer,
        settings: &Settings,
        topic: &Topic,
    ) -> TopicLimits {
        let config = producer.topic_config(topic, TIMEOUT).await.unwrap_or_default();
        let limits = LIMITS
            .iter()
            .filter_map(|key| config.get(*key)?.parse::<usize>().ok());
        let limit = limits.min().unwrap_or(usize::MAX);
        let place = place(settings, topic);
        let refused = self.refused().get(&place).copied();
        let batch_bytes = match refused {
            // The limit does not explain it.
            Some(refused) if limit >= refused => (refused / NEXT_PART).max(1),
            _ => limit,
        };
        let mut suspects = Suspects::from_config(&config);
        if let Some(rejections) = self.rejected().get(&place) {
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
            let (mut known, place) = (self.rejected(), place(settings, &topic));
            let count = known
                .get(&place)
                .map_or(1, |earlier| earlier.count.saturating_add(1));
            let last = Instant::now();
            known.insert(place, Rejections { count, last });
        }
    }

    /// Remembers which topics have refused a batch of this producer.
    #[cold]
    pub(crate) fn learn(&self, producer: &BatchProducer, settings: &Settings) {
        let bytes = producer.batch_bytes();
        for topic in producer.refused_by() {
            let mut known = self.refused();
            let refused = known.entry(place(settings, &topic)).or_insert(usize::MAX);
            if bytes < *refused {
                *refused = bytes;
                tracing::warn!(
                    %topic,
                    bytes,
                    "the topic has refused a batch (`max.message.bytes`): its records are sent again in smaller ones"
                );
            }
        }
    }

    /// Has the next producer of a transactional id make batches of this size.
    pub(crate) fn keep_for(&self, transactional_id: &str, bytes: usize) {
        self.transactional().insert(transactional_id.to_owned(), bytes);
    }

    pub(crate) fn of_transactional(&self, id: &str) -> Option<usize> {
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

fn place(settings: &Settings, topic: &Topic) -> (String, Topic) {
    let servers = settings.get("bootstrap.servers").unwrap_or_default();
    (servers.to_owned(), Arc::clone(topic))
}
