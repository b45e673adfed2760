//! What a sink task that was written for Kafka Connect needs in addition to the native calls.

use async_trait::async_trait;

use super::SinkTaskContext;
use crate::error::Result;

/// The rules by which the runtime calls a sink task.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkCalls {
    /// The rules that [`SinkTask`](super::SinkTask) documents.
    Native,
    /// Kafka Connect's rules, which differ as follows:
    ///
    /// - `pre_commit` gets the position of every assigned partition, after all dead letters are acknowledged.
    /// - `open` is called for an empty assignment too.
    /// - The offsets of closing partitions are committed after `close`, and only if it succeeds.
    /// - Without a requested timeout, a `put` is retried at the next commit.
    /// - A seek does not remove records from a batch that `put` has rejected.
    KafkaConnect,
}

/// Writes a task's dead letters while one of its calls is in progress. Implemented by the runtime.
#[doc(hidden)]
#[async_trait]
pub trait ReportFlusher: std::fmt::Debug + Send + Sync {
    /// See [`SinkTaskContext::flush_reports`].
    async fn flush(&self) -> Result<bool>;
}

impl SinkTaskContext {
    /// Sets the implementation of [`SinkTaskContext::flush_reports`]. Called by the runtime.
    #[doc(hidden)]
    pub fn set_report_flusher(&self, flusher: Box<dyn ReportFlusher>) {
        self.report_flusher.get_or_init(|| flusher);
    }

    /// Waits until Kafka has acknowledged the dead letters of all [reported](SinkTaskContext::report) records. Returns
    /// `false` if that takes longer than `offset.flush.timeout.ms`. The runtime writes them only while one of the
    /// task's methods is running.
    ///
    /// # Errors
    /// If a dead letter cannot be written. The task fails even if it ignores the error.
    pub async fn flush_reports(&self) -> Result<bool> {
        match self.report_flusher.get() {
            Some(flusher) => flusher.flush().await,
            None => Ok(true),
        }
    }
}
