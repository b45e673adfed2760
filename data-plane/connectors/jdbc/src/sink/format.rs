//! Chooses the task for the topic's format. The runtime creates a task before it has the configuration.

use async_trait::async_trait;
use towpath_connect::{
    ConfigMap, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets,
};
use towpath_copy::sink::CopyTask;

use super::settings::SinkClass;
use super::task::JdbcSinkTask;
use crate::ordered::PostgresTarget;

pub(super) struct FormatTask(Box<dyn SinkTask>);

impl FormatTask {
    pub(super) fn new(class: SinkClass) -> Self {
        Self(Box::new(JdbcSinkTask::new(class)))
    }
}

#[async_trait]
impl SinkTask for FormatTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        if config.is_ordered_copy() {
            self.0 = Box::<CopyTask<PostgresTarget>>::default();
        }
        self.0.start(context, config).await
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.0.open(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.0.put(records).await
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        self.0.pre_commit(delivered).await
    }

    fn findings(&self) -> Vec<Finding> {
        self.0.findings()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        self.0.close(partitions).await;
    }

    async fn stop(&mut self) {
        self.0.stop().await;
    }
}
