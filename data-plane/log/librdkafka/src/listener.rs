//! The callback interface for client statistics.

use std::collections::HashMap;

use crate::TopicPartition;

/// The state of a producer's buffer. It includes the records that have not been passed to librdkafka yet, which
/// librdkafka's own statistics omit.
#[derive(Clone, Copy, Debug)]
pub struct BufferUsage {
    pub used_bytes: usize,
    pub total_bytes: usize,
}

/// Receives the statistics of one client. It is called by the task that polls the client, so it must not block.
pub trait Listener: Send + Sync {
    /// Receives cumulative and per-interval statistics as JSON (see librdkafka's STATISTICS.md). Called every
    /// `statistics.interval.ms`, and never if that is unset. `buffer` is `None` for a consumer.
    fn statistics(&self, json: &str, buffer: Option<BufferUsage>);

    /// Receives a consumer's next offsets, just before its statistics. librdkafka reports them only for partitions
    /// that have returned a record since they were assigned or sought.
    fn positions(&self, _next: HashMap<TopicPartition, i64>) {}

    /// Receives the latest statistics of a producer's additional clients, just before the statistics of its first
    /// client.
    fn additional_statistics(&self, _json: Vec<String>) {}

    /// Called when a record for this topic has failed. The record's lane also gets a delivery report.
    fn not_written(&self, topic: &str);
}
