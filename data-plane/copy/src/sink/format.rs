//! What a sink connector needs to offer ordered copies in addition to its default format.

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition,
    TopicPartitionOffsets,
};

use super::Stored;
use crate::messages::StreamState;

/// Returns the task that a configuration needs, or `None` for the default task. An error fails the start.
type ChooseTask = fn(&ConfigMap) -> Result<Option<Box<dyn SinkTask>>>;

/// A task that chooses its implementation in `start`, because the runtime creates tasks without their configuration.
pub struct FormatTask {
    task: Box<dyn SinkTask>,
    choose: ChooseTask,
}

impl FormatTask {
    /// Creates a task that runs the default `task`, unless `choose` returns a replacement.
    pub fn new(task: Box<dyn SinkTask>, choose: ChooseTask) -> Self {
        Self { task, choose }
    }
}

impl fmt::Debug for FormatTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FormatTask").finish_non_exhaustive()
    }
}

#[async_trait]
impl SinkTask for FormatTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        if let Some(task) = (self.choose)(config)? {
            self.task = task;
        }
        self.task.start(context, config).await
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.task.open(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.task.put(records).await
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        self.task.pre_commit(delivered).await
    }

    fn findings(&self) -> Vec<Finding> {
        self.task.findings()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        self.task.close(partitions).await;
    }

    async fn stop(&mut self) {
        self.task.stop().await;
    }
}

impl Stored {
    /// Returns the `stream` to store after an offset reset, which clears the position and the origin. It keeps the table
    /// numbering and `fingerprint`, so that the sink still recognizes its tables, the `revision` of their types, and
    /// the `exclusions`.
    ///
    /// # Errors
    /// If the request is not a reset, or the state cannot be read.
    pub fn reset_stream(&self, offsets: &[(TopicPartition, Option<i64>)]) -> Result<Bytes> {
        if offsets.iter().any(|(_, offset)| offset.is_some()) {
            return Err(ConnectorError::config(
                "the offset of an ordered copy can only be reset; use `kcctl resync` to load tables again, or \
                 `copy.skip.offsets` to skip a damaged record",
            ));
        }
        let StreamState {
            format,
            last_number,
            fingerprint,
            revision,
            exclusions,
            ..
        } = self.decode()?.stream;
        Ok(StreamState {
            format,
            last_number,
            fingerprint,
            revision,
            exclusions,
            ..StreamState::default()
        }
        .encode_to_vec()
        .into())
    }
}
