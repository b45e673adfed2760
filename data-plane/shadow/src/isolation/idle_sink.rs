//! Replaces a sink that has no scratch target, so that only its converters and transforms run.

use async_trait::async_trait;
use towpath_connect::{
    ConfigMap, ConnectorContext, Result, SinkConnector, SinkRecord, SinkTask, SinkTaskContext,
    TopicPartitionOffsets,
};

pub(super) struct IdleSink;

#[async_trait]
impl SinkConnector for IdleSink {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![ConfigMap::new()])
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(Self)
    }

    fn task_class(&self) -> &'static str {
        "towpath.shadow.IdleSink"
    }
}

#[async_trait]
impl SinkTask for IdleSink {
    async fn start(&mut self, _context: SinkTaskContext, _config: &ConfigMap) -> Result<()> {
        Ok(())
    }

    async fn put(&mut self, _records: &[SinkRecord]) -> Result<()> {
        Ok(())
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        Ok(delivered.clone())
    }

    async fn stop(&mut self) {}
}
