//! A sink that logs each record that it receives to its journal.

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use towpath_connect::{
    ConfigMap, ConnectorContext, Result, SinkConnector, SinkRecord, SinkTask, SinkTaskContext, TimestampType,
    TopicPartitionOffsets,
};

use super::journal::Journal;
use crate::notation::{write_schema, write_value};

#[derive(Debug, Default)]
pub(super) struct RecordSink {
    config: ConfigMap,
}

#[async_trait]
impl SinkConnector for RecordSink {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone()])
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(RecordSinkTask::default())
    }

    fn task_class(&self) -> &'static str {
        "towpath.oracle.RecordSink$RecordSinkTask"
    }
}

#[derive(Debug, Default)]
struct RecordSinkTask {
    journal: Journal,
    done: i64,
}

#[async_trait]
impl SinkTask for RecordSinkTask {
    async fn start(&mut self, _context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        self.journal = Journal::from_config(config);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let lines: Vec<Json> = records.iter().map(line).collect();
        self.journal.write(&lines)
    }

    /// Reports progress from the offsets, which also count the records that were dropped.
    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let sum = delivered.values().sum();
        if sum > self.done {
            self.journal.write(&[json!({ "done": sum })])?;
            self.done = sum;
        }
        Ok(delivered.clone())
    }

    async fn stop(&mut self) {
        // Ignore errors: earlier writes to the journal have already succeeded.
        self.journal.write(&[json!({ "stopped": true })]).ok();
    }
}

fn line(record: &SinkRecord) -> Json {
    let timestamp_type = match record.timestamp_type() {
        TimestampType::NoTimestampType => "NoTimestampType",
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    };

    let offset = record.original_offset();
    let record = &record.record;
    let headers = record.headers.iter().map(|header| {
        let schema = header.schema.as_ref();
        json!([
            &*header.key,
            write_schema(schema),
            write_value(schema, &header.value)
        ])
    });
    json!({
        "offset": offset,
        "topic": &*record.topic,
        "partition": record.partition,
        "timestamp": record.timestamp,
        "timestampType": timestamp_type,
        "keySchema": write_schema(record.key_schema.as_ref()),
        "key": write_value(record.key_schema.as_ref(), &record.key),
        "valueSchema": write_schema(record.value_schema.as_ref()),
        "value": write_value(record.value_schema.as_ref(), &record.value),
        "headers": headers.collect::<Vec<_>>(),
    })
}
