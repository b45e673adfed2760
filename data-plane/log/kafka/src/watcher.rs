//! Reads the end offset of a topic, for display.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::Consumer;
use towpath_librdkafka::ResilientConsumer;

/// Watches partition 0 of a topic.
#[derive(Clone)]
pub struct TopicWatcher {
    /// The consumer, or `None` if it could not be created.
    consumer: Option<Arc<ResilientConsumer>>,
    topic: Arc<str>,
}

impl std::fmt::Debug for TopicWatcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopicWatcher")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl TopicWatcher {
    /// Creates a watcher for `topic`. It connects lazily.
    pub fn new(bootstrap_servers: &str, topic: &str) -> Self {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", bootstrap_servers)
            .set("client.id", "towpath-watcher");
        let consumer = ResilientConsumer::new(&config).ok().map(Arc::new);
        Self {
            consumer,
            topic: topic.into(),
        }
    }

    /// Returns the offset that the next record will get, or `None` if the broker does not respond in time.
    pub async fn end_offset(&self, timeout: Duration) -> Option<u64> {
        let consumer = Arc::clone(self.consumer.as_ref()?);
        let topic = Arc::clone(&self.topic);
        let looked = tokio::task::spawn_blocking(move || consumer.fetch_watermarks(&topic, 0, timeout)).await;
        let (_, end) = looked.ok()?.ok()?;
        u64::try_from(end).ok()
    }
}
