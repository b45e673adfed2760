//! Creates and reads the Kafka topics that hold a connector's offsets, and fences earlier tasks from writing to them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use towpath_backoff::Backoff;
use towpath_config::worker_config::OffsetsInKafka;
use towpath_connect::{ConfigMap, ConnectorError, Result, Topic};
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients, NewTopic, TransactionalProducer};
use tracing::warn;

use super::fences;
use super::topic_form::{self, TopicOffsets};
use crate::unit::{Environment, FenceOrder, Fences, TaskStart};

const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// One task's access to its connector's offsets topics.
pub(crate) struct OffsetsTopics<'a> {
    pub(crate) clients: &'a dyn KafkaClients,
    pub(crate) fences: &'a Fences,
    pub(crate) settings: &'a OffsetsInKafka,
    pub(crate) connector: Arc<str>,
    pub(crate) task: u32,
    /// The connector configuration, with secrets resolved.
    pub(crate) config: &'a ConfigMap,
}

impl<'a> OffsetsTopics<'a> {
    /// Creates the accessor for a task, or returns `None` on a standalone worker.
    pub(crate) fn for_task(environment: &'a Environment, start: &'a TaskStart) -> Option<Self> {
        Some(Self {
            clients: environment.clients.as_ref(),
            fences: &environment.fences,
            settings: environment.offsets_in_kafka.as_deref()?,
            connector: Arc::clone(&start.connector),
            task: start.number,
            config: &start.config,
        })
    }

    /// Creates the topics that are missing. Waits while the brokers are unavailable.
    pub(crate) async fn ensure(&self, topics: &[NewTopic]) -> Result<(), ClientError> {
        let owner = self.owner("admin.override.");
        for topic in topics {
            let what = format!("The offsets topic \"{}\" cannot be used", topic.name);
            retrying(&what, || self.clients.ensure_topic(&owner, topic)).await?;
        }
        Ok(())
    }

    /// Returns once no producer of an earlier task set can write. Waits while the brokers are unavailable.
    pub(crate) async fn fence(&self, order: FenceOrder) -> Result<(), ClientError> {
        let owner = self.owner("producer.override.");
        retrying("Earlier tasks cannot be fenced", || {
            self.fences.pass(order, self.clients, &owner, self.settings)
        })
        .await
    }

    /// Fences the tasks with these numbers, even if they have been fenced before.
    pub(crate) async fn fence_tasks(&self, numbers: Range<u32>) -> Result<(), ClientError> {
        let owner = self.owner("producer.override.");
        retrying("Earlier tasks cannot be fenced", || {
            fences::fence(numbers.clone(), self.clients, &owner, self.settings)
        })
        .await
    }

    /// Takes over the task's transactional id, which fences the previous producer and aborts its open transaction.
    /// Waits while the brokers are unavailable.
    pub(crate) async fn producer(&self) -> Result<Box<dyn TransactionalProducer>, ClientError> {
        let owner = self.owner("producer.override.");
        let id = self.settings.transactional_id(&self.connector, self.task);
        let what = "The task's transactional producer cannot be used";
        retrying(what, || self.clients.transactional_producer(&owner, &id)).await
    }

    /// Reads the connector's offsets from the topics. Waits for open transactions, and while the brokers are
    /// unavailable.
    pub(crate) async fn read(&self, topics: &[NewTopic]) -> Result<Vec<(Topic, TopicOffsets)>, TopicsError> {
        let owner = self.owner("consumer.override.");
        let keep = |key: &[u8]| topic_form::is_key_of(&self.connector, key);
        let mut read = Vec::new();
        for topic in topics {
            let what = format!("The offsets topic \"{}\" cannot be read", topic.name);
            let found = retrying(&what, || self.clients.read_compacted(&owner, &topic.name, &keep)).await?;
            let offsets = TopicOffsets::read(&self.connector, &found)?;
            read.push((topic.name.as_str().into(), offsets));
        }
        Ok(read)
    }

    /// Like [`Self::read`], but skips the topics that have been deleted.
    pub(super) async fn read_existing(
        &self,
        names: &[String],
    ) -> Result<Vec<(Topic, TopicOffsets)>, TopicsError> {
        let owner = self.owner("admin.override.");
        let mut existing = Vec::new();
        for name in names {
            if self.clients.topic_exists(&owner, name).await? {
                existing.push(self.settings.topic_named(name));
            }
        }
        self.read(&existing).await
    }

    fn owner(&self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: Arc::clone(&self.connector),
            task: self.task,
            overrides: self.config.with_prefix(prefix),
        }
    }
}

/// An error from reading the offsets topics.
#[derive(Debug)]
pub(crate) enum TopicsError {
    Client(ClientError),
    /// A stored offset cannot be parsed.
    Offset(ConnectorError),
}

impl From<ClientError> for TopicsError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<ConnectorError> for TopicsError {
    fn from(error: ConnectorError) -> Self {
        Self::Offset(error)
    }
}

/// Retries `attempt` for as long as it fails with a retriable error.
pub(crate) async fn retrying<T, F: Future<Output = Result<T, ClientError>>>(
    what: &str,
    attempt: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut backoff = retry_backoff();
    loop {
        match attempt().await {
            Err(error @ ClientError::Retriable(_)) => {
                if backoff.attempts() == 0 {
                    warn!(error = %error, "{what}; retrying");
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
            done => return done,
        }
    }
}

/// The backoff for steps that must succeed before a task can start.
pub(crate) fn retry_backoff() -> Backoff {
    Backoff::new(FIRST_RETRY, MAX_RETRY)
}
