//! The callback interface for client statistics.

/// Receives the statistics of one client. It is called by the task that polls the client, so it must not block.
pub trait Listener: Send + Sync {
    /// Receives cumulative and per-interval statistics as JSON (see librdkafka's STATISTICS.md). Called every
    /// `statistics.interval.ms`, and never if that is unset.
    fn statistics(&self, json: &str);

    /// A record for this topic failed. Its lane also gets a delivery report.
    fn not_written(&self, topic: &str);
}
