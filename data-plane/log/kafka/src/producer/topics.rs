//! Prepares a task's producer for new topics: waits until they exist, and adapts to their limits.

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashSet;
use tokio::time::Instant;
use towpath_backoff::{Backoff, Jitter};
use towpath_connect::Topic;
use towpath_kafka_api::{ClientError, OutgoingRecord};
use towpath_librdkafka::{ErrorCode, TopicConfig};

use super::{METADATA_BACKOFF, METADATA_TIMEOUT, OnFatalError, TaskProducer};
use crate::errors::is_permanent;

/// The maximum backoff between metadata requests.
const METADATA_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The topics that are known to exist. Records for other topics are held back, so that they cannot fill a shared
/// buffer.
#[derive(Default)]
pub(super) struct KnownTopics {
    all: HashSet<Topic>,
    last: Option<Topic>,
}

impl KnownTopics {
    /// Counts the leading records whose topics are known.
    pub(super) fn sendable(&mut self, records: &[OutgoingRecord]) -> usize {
        let is_known = |record: &&OutgoingRecord| {
            // Most records go to the same topic as the previous one.
            if self
                .last
                .as_ref()
                .is_some_and(|last| Arc::ptr_eq(last, &record.topic))
            {
                return true;
            }
            let known = self.all.contains(&record.topic);
            if known {
                self.last = Some(Topic::clone(&record.topic));
            }
            known
        };
        records.iter().take_while(is_known).count()
    }

    /// The topic of a recent record.
    pub(super) fn last(&self) -> Option<&Topic> {
        self.last.as_ref()
    }

    pub(super) fn forget(&mut self, topic: &Topic) {
        self.all.remove(topic);
        self.last = None;
    }

    /// Returns the distinct topics of these records that are not known to exist.
    fn unknown(&mut self, records: &[OutgoingRecord]) -> Vec<Topic> {
        let topics = records
            .iter()
            .skip(self.sendable(records))
            .map(|record| &record.topic);
        let mut seen = HashSet::default();
        let unknown = topics.filter(|topic| !self.all.contains(*topic) && seen.insert(*topic));
        unknown.cloned().collect()
    }
}

impl TaskProducer {
    /// Prepares the records' new topics together, for as long as the brokers make progress in creating them.
    /// [`Self::topic_exists`] handles the remaining cases: only one new topic, or a topic that is missing or has an
    /// error. Cancel safe.
    pub(crate) async fn prepare_topics(&mut self, records: &[OutgoingRecord]) -> Result<(), ClientError> {
        let mut missing = self.known.unknown(records);
        if missing.len() < 2 {
            return Ok(());
        }

        let max_block = self.pooled.local().max_block;
        let longest_wait = max_block.map_or(METADATA_BACKOFF_MAX, |limit| limit.min(METADATA_BACKOFF_MAX));
        let mut progressed = Instant::now();
        loop {
            let counts = self
                .pooled
                .producer()
                .partition_counts(&missing, METADATA_TIMEOUT)
                .await;
            let mut found = Vec::new();
            for (topic, count) in std::mem::take(&mut missing).into_iter().zip(counts) {
                match count {
                    Ok(Some(_)) => found.push(topic),
                    Ok(None) => missing.push(topic),
                    Err(_) => {}
                }
            }

            if !found.is_empty() {
                self.adopt(found).await?;
                progressed = Instant::now();
            }

            if missing.is_empty() || progressed.elapsed() >= longest_wait {
                return Ok(());
            }
            tokio::time::sleep(METADATA_BACKOFF).await;
        }
    }

    /// Waits until a topic exists, whether it is auto-created or created by an operator. Returns `false` if the topic
    /// name is invalid.
    pub(super) async fn topic_exists(&mut self, topic: &Topic) -> Result<bool, ClientError> {
        let started = Instant::now();
        let max_block = self.pooled.local().max_block;
        let mut backoff = Backoff::new(METADATA_BACKOFF, METADATA_BACKOFF_MAX).with_jitter(Jitter::None);

        loop {
            let wait = backoff.next_wait();
            match self
                .pooled
                .producer()
                .partition_count(topic, METADATA_TIMEOUT)
                .await
            {
                Ok(Some(1..)) => {
                    self.adopt(vec![Topic::clone(topic)]).await?;
                    return Ok(true);
                }
                Ok(_) if wait == METADATA_BACKOFF_MAX => {
                    tracing::warn!(%topic, "the topic does not exist and brokers do not create it: waiting for it");
                }
                Ok(_) => {}
                // Fail only this record: a transform may produce an invalid name for one record and a valid one for the
                // next.
                Err(ErrorCode::InvalidTopic) => return Ok(false),
                Err(code) if is_permanent(code) => {
                    self.check_idempotence()?;
                    return Err(ClientError::Fatal(format!(
                        "topic \"{topic}\" cannot be written: {code}"
                    )));
                }
                Err(_) => self.fail_if_unrecoverable(topic)?,
            }

            self.waits = true;
            if max_block.is_some_and(|limit| started.elapsed() >= limit) {
                let millis = started.elapsed().as_millis();
                let text = format!("Topic {topic} not present in metadata after {millis} ms.");
                return Err(ClientError::Retriable(text));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Adapts to the configurations of existing topics, and marks them as known. Cancel safe.
    async fn adopt(&mut self, topics: Vec<Topic>) -> Result<(), ClientError> {
        self.waits = false;
        let configs = self
            .pooled
            .producer()
            .topic_configs(&topics, METADATA_TIMEOUT)
            .await;
        if let Some(topic) = topics.iter().find(|topic| !configs.contains_key(*topic)) {
            let count = topics.len().saturating_sub(configs.len());
            tracing::info!(%topic, count, "could not read the topic's configuration; assuming the default limits");
        }

        let unreadable = TopicConfig::new();
        let mut smallest = None;
        for topic in &topics {
            let config = configs.get(topic).unwrap_or(&unreadable);
            let limits = self.batch_sizes.for_topic(config, self.pooled.settings(), topic);
            // Screen only without transactions. An invalid record aborts a transaction even if it is sent alone.
            if self.on_fatal_error == OnFatalError::Replace {
                self.screening.set(topic, limits.suspects);
            }
            if smallest.is_none_or(|(most, _)| limits.batch_bytes < most) {
                smallest = Some((limits.batch_bytes, topic));
            }
        }

        if let Some((most, topic)) = smallest.filter(|(most, _)| *most < self.pooled.producer().batch_bytes())
        {
            self.reduce_batches(topic, most).await?;
        }

        self.pooled.lane().hold_topics(&topics);
        self.known.all.extend(topics);
        Ok(())
    }

    async fn reduce_batches(&mut self, topic: &Topic, most: usize) -> Result<(), ClientError> {
        tracing::info!(%topic, bytes = most, "the topic accepts only small batches; reducing the task's batch size");
        if self.on_fatal_error == OnFatalError::Fail {
            let id = self.pooled.settings().get("transactional.id").unwrap_or_default();
            self.batch_sizes.keep_for(id, most);
            return Err(ClientError::RestartTask(format!(
                "topic \"{topic}\" accepts batches of at most {most} bytes, so the transaction restarts with smaller batches"
            )));
        }
        self.change_setting("batch.size", &most.to_string()).await
    }
}
