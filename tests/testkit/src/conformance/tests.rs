//! The suite catches connectors that lose records.

use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectRecord, ConnectorContext, OffsetMap, Plugin, PluginFactory, Result,
    SinkConnector, SinkRecord, SinkTask, SinkTaskContext, SourceConnector, SourceRecord, SourceTask,
    SourceTaskContext, TopicPartitionOffsets, Value,
};

use super::*;

/// A faulty connector: as a source it resumes one record too late, and as a sink it commits without writing.
#[derive(Default)]
struct Lossy {
    next: i64,
}

macro_rules! connector {
    ($connector:ident, $task:ident) => {
        #[async_trait]
        impl $connector for Lossy {
            async fn start(&mut self, _: ConnectorContext, _: &ConfigMap) -> Result<()> {
                Ok(())
            }
            async fn task_configs(&mut self, _: usize) -> Result<Vec<ConfigMap>> {
                Ok(vec![ConfigMap::new()])
            }
            async fn stop(&mut self) {}
            fn new_task(&self) -> Box<dyn $task> {
                Box::<Self>::default()
            }
            fn task_class(&self) -> &'static str {
                "Lossy"
            }
        }
    };
}
connector!(SourceConnector, SourceTask);
connector!(SinkConnector, SinkTask);

#[async_trait]
impl SourceTask for Lossy {
    async fn start(&mut self, context: SourceTaskContext, _: &ConfigMap) -> Result<()> {
        let stored = context.offset(&OffsetMap::new()).await?;
        self.next = stored.map_or(0, |offset| offset.get_long("next").unwrap() + 1);
        Ok(())
    }
    async fn poll(&mut self, _: Duration) -> Result<Vec<SourceRecord>> {
        let record = |n| SourceRecord {
            record: ConnectRecord::of_value("t".into(), None, Value::Int64(n)),
            source_partition: Some(Arc::default()),
            source_offset: Some(OffsetMap::new().with("next", n + 1)),
        };
        Ok((std::mem::replace(&mut self.next, 5)..5).map(record).collect())
    }
    async fn stop(&mut self) {}
}

#[async_trait]
impl SinkTask for Lossy {
    async fn start(&mut self, _: SinkTaskContext, _: &ConfigMap) -> Result<()> {
        Ok(())
    }
    async fn put(&mut self, _: &[SinkRecord]) -> Result<()> {
        Ok(())
    }
    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        Ok(delivered.clone())
    }
    async fn stop(&mut self) {}
}

fn plugin(factory: PluginFactory) -> Plugin {
    Plugin {
        class: "Lossy",
        aliases: &[],
        version: "1",
        config_def: ConfigDef::new,
        factory,
    }
}

#[tokio::test]
async fn source_that_skips_a_record_after_a_restart_fails_conformance() {
    let lossy = plugin(PluginFactory::Source(|| Box::<Lossy>::default()));
    let violation = source(&lossy, &ConfigMap::new(), 5).await.unwrap_err();
    assert!(violation.to_string().contains("were lost"), "{violation}");
}

#[tokio::test]
async fn sink_that_commits_unwritten_records_fails_conformance() {
    let lossy = plugin(PluginFactory::Sink(|| Box::<Lossy>::default()));
    let violation = sink(&lossy, &ConfigMap::new(), async || Vec::new())
        .await
        .unwrap_err();
    assert!(
        violation.to_string().contains("before they were written"),
        "{violation}"
    );
}
