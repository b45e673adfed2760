//! A topic with one partition in which a source task keeps its own state, such as Debezium's schema history.

use async_trait::async_trait;
use bytes::Bytes;

use crate::config::ConfigMap;
use crate::error::Result;

/// The topic, and the clients that access it. The clients inherit no setting from the worker.
#[derive(Clone, Debug)]
pub struct TopicLogSettings {
    /// The topic's name.
    pub topic: String,
    /// The settings of the producer and the admin client under their Java names, including `bootstrap.servers`.
    pub producer: ConfigMap,
    /// The same for the consumer.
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
