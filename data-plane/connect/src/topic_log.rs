//! Topics with one partition that a source task uses itself: a log of its own state, such as Debezium's schema history,
//! or an inbox of requests from users, such as Debezium's signals.

use async_trait::async_trait;
use bytes::Bytes;

use crate::config::ConfigMap;
use crate::error::{ConnectorError, Result};

/// The topic, and the clients that access it. The clients inherit no setting from the worker.
#[derive(Clone, Debug)]
pub struct TopicLogSettings {
    /// The topic's name.
    pub topic: String,
    /// The settings of the producer and the admin client under their Java names, including `bootstrap.servers`.
    pub producer: ConfigMap,
    /// The settings of the consumer, in the same form.
    pub consumer: ConfigMap,
}

/// Opens topics for source tasks. Implemented by the runtime.
#[async_trait]
pub trait TopicLogs: Send + Sync {
    /// Creates the clients. The topic need not exist.
    ///
    /// # Errors
    /// `Config` if a client setting is invalid.
    async fn open(&self, settings: &TopicLogSettings) -> Result<Box<dyn TopicLog>>;

    /// Opens partition 0 of a topic that other clients write to. `consumer` has the client's settings under their Java
    /// names, including `bootstrap.servers` and `group.id`. Does not wait for a broker, and the topic need not exist.
    ///
    /// # Errors
    /// `Config` if a client setting is invalid, or the connector may not use the topic.
    async fn open_inbox(&self, topic: &str, _consumer: &ConfigMap) -> Result<Box<dyn TopicInbox>> {
        Err(ConnectorError::config(format!(
            "cannot read topic \"{topic}\": this runtime does not let tasks read topics"
        )))
    }
}

/// An open topic. Its methods fail with `Retriable` if Kafka is unavailable.
#[async_trait]
pub trait TopicLog: Send + Sync {
    /// Creates the topic with unlimited retention unless it exists, and returns whether it was created.
    async fn create(&mut self) -> Result<bool>;

    /// Passes the value of every record to `take`, oldest first, and stops at its first error. A missing topic is empty.
    async fn read(&mut self, take: &mut (dyn FnMut(Bytes) -> Result<()> + Send)) -> Result<()>;

    /// Appends records without keys, and waits until Kafka has acknowledged all of them.
    async fn append(&mut self, values: Vec<Bytes>) -> Result<()>;
}

/// A topic that a task reads from a position of its choice, without joining the consumer group. Its methods fail with
/// `Retriable` if Kafka is unavailable.
#[async_trait]
pub trait TopicInbox: Send + Sync {
    /// Returns the next batch of records from the offset `position` on, or `None` if the topic does not exist. Without
    /// a position, reading starts at the group's committed offset, or else follows `auto.offset.reset`.
    async fn read(&mut self, position: Option<i64>) -> Result<Option<InboxBatch>>;

    /// The ID of the topic that the last read's position belongs to, if the brokers report one. Store it with the position.
    fn topic_id(&self) -> Option<String> {
        None
    }

    /// Sets the ID that was stored with a position. If the topic was recreated since, reading starts at its beginning.
    fn restore_topic_id(&mut self, _id: String) {}

    /// Commits the offset of the next record to the consumer group.
    async fn commit(&mut self, position: i64) -> Result<()>;
}

/// The result of [`TopicInbox::read`].
#[derive(Clone, Debug, Default)]
pub struct InboxBatch {
    /// The records, oldest first.
    pub records: Vec<InboxRecord>,
    /// The position for the next read.
    pub next: i64,
    /// Whether the topic has records at or after `next`.
    pub has_more: bool,
}

/// A record of a [`TopicInbox`].
#[derive(Clone, Debug)]
pub struct InboxRecord {
    /// The record's offset in its partition.
    pub offset: i64,
    /// `None` if the record has no key.
    pub key: Option<Bytes>,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}
