//! Shares one read of the worker's offsets topic among concurrent callers. The topic holds the offsets of all
//! connectors, and hundreds of tasks may start at once when a worker is lost.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use towpath_kafka_api::{ClientError, ClientOwner, CompactedTopic, KafkaClients, NewTopic};
use tracing::warn;

/// Coordinates one worker's reads of offsets topics.
#[derive(Debug, Default)]
pub struct TopicReads {
    /// The number of reads started.
    begun: AtomicU64,
    /// The last read of each topic, kept while callers are waiting for it. A std mutex: never held across an await.
    topics: Mutex<HashMap<String, Arc<LastRead>>>,
}

type LastRead = tokio::sync::Mutex<Option<Read>>;

#[derive(Debug)]
struct Read {
    number: u64,
    found: Result<Option<Arc<CompactedTopic>>, ClientError>,
}

impl TopicReads {
    /// Returns the topic's content as of this call or later, creating the topic if necessary. Returns `None` if the
    /// topic does not exist and cannot be created.
    ///
    /// # Errors
    /// When the topic cannot be read. All waiting callers get the same error.
    pub(crate) async fn read(
        &self,
        clients: &dyn KafkaClients,
        worker: &ClientOwner,
        topic: &NewTopic,
    ) -> Result<Option<Arc<CompactedTopic>>, ClientError> {
        let before = self.begun.load(Ordering::SeqCst);
        let cell = self.last(&topic.name);
        let mut last = cell.lock().await;

        let found = match last.take() {
            // Reuse a read that started after this call did, because its result is recent enough.
            Some(read) if read.number > before => read,
            _ => Read {
                number: self.begun.fetch_add(1, Ordering::SeqCst) + 1,
                found: read(clients, worker, topic).await,
            },
        };

        let answer = found.found.clone();
        // The map holds one reference and this call another. Keep the result only if more callers are waiting.
        if Arc::strong_count(&cell) > 2 {
            *last = Some(found);
        }
        answer
    }

    fn last(&self, topic: &str) -> Arc<LastRead> {
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(topics.entry(topic.to_owned()).or_default())
    }
}

async fn read(
    clients: &dyn KafkaClients,
    worker: &ClientOwner,
    topic: &NewTopic,
) -> Result<Option<Arc<CompactedTopic>>, ClientError> {
    if !ensure_exists(clients, worker, topic).await? {
        return Ok(None);
    }
    let found = clients.read_compacted(worker, &topic.name, &|_| true).await?;
    Ok(Some(Arc::new(found)))
}

/// Creates an offsets topic for at-least-once sources if it is missing. Returns `false` if it is missing and cannot be
/// created. A wrong cleanup policy is accepted, because the control plane stores the offsets too.
///
/// # Errors
/// When it is unknown whether the topic exists, or it is missing and the worker is configured not to create it. In the
/// latter case the topic's name may be misspelled, and continuing would restart the source from the beginning.
pub(super) async fn ensure_exists(
    clients: &dyn KafkaClients,
    admin: &ClientOwner,
    topic: &NewTopic,
) -> Result<bool, ClientError> {
    let error = match clients.ensure_topic(admin, topic).await {
        Ok(()) => return Ok(true),
        Err(error @ ClientError::Retriable(_)) => return Err(error),
        Err(error) => error,
    };
    let exists = clients.topic_exists(admin, &topic.name).await?;
    if !exists && !clients.creates_internal_topics() {
        return Err(error);
    }

    if exists {
        warn!(topic = topic.name, %error, "the offsets topic is used although Kafka Connect would refuse it");
    } else {
        warn!(topic = topic.name, %error, "the offsets topic cannot be created: only the control plane keeps source offsets");
    }
    Ok(exists)
}
