//! A source that sends the records described in a file, once.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorContext, ConnectorError, Headers, OffsetMap, Result, SourceConnector,
    SourceRecord, SourceTask, SourceTaskContext,
};

use super::journal::Journal;
use crate::keys::{INPUT, TOPIC_PREFIX};
use crate::notation::{read_schema, read_value};

#[derive(Debug, Default)]
pub(super) struct RecordSource {
    config: ConfigMap,
}

#[async_trait]
impl SourceConnector for RecordSource {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone()])
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(RecordSourceTask::default())
    }

    fn task_class(&self) -> &'static str {
        "towpath.oracle.RecordSource$RecordSourceTask"
    }
}

#[derive(Debug, Default)]
struct RecordSourceTask {
    journal: Journal,
    /// The records to send. `None` once they have been sent.
    records: Option<Vec<SourceRecord>>,
    count: usize,
}

#[async_trait]
impl SourceTask for RecordSourceTask {
    async fn start(&mut self, _context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        self.journal = Journal::from_config(config);
        let text = std::fs::read_to_string(config.get(INPUT).unwrap_or_default()).map_err(|cause| {
            ConnectorError::config("the file of records cannot be read").with_source(cause)
        })?;
        let prefix = config.get(TOPIC_PREFIX).unwrap_or_default();
        let partition = Arc::new(OffsetMap::new().with("file", "records"));
        let mut records = Vec::new();
        for (n, line) in (0_i64..).zip(text.lines()) {
            let json: Json = serde_json::from_str(line)
                .map_err(|cause| ConnectorError::config("a record is no JSON").with_source(cause))?;
            records.push(SourceRecord {
                record: record(&json, prefix)?,
                source_partition: Some(Arc::clone(&partition)),
                source_offset: Some(OffsetMap::new().with("n", n)),
            });
        }
        self.count = records.len();
        self.records = Some(records);
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        match self.records.take() {
            Some(records) => Ok(records),
            None => {
                if self.count > 0 {
                    self.journal.write(&[json!({ "done": self.count })])?;
                    self.count = 0;
                }
                tokio::time::sleep(max_wait).await;
                Ok(Vec::new())
            }
        }
    }

    /// Called after Kafka has acknowledged all records.
    async fn stop(&mut self) {
        // Ignore errors: earlier writes to the journal have already succeeded.
        self.journal.write(&[json!({ "stopped": true })]).ok();
    }
}

fn record(json: &Json, prefix: &str) -> Result<ConnectRecord> {
    let key_schema = read_schema(&json["keySchema"])?;
    let value_schema = read_schema(&json["valueSchema"])?;

    let mut headers = Headers::new();
    for header in json["headers"].as_array().into_iter().flatten() {
        let schema = read_schema(&header[1])?;
        let value = read_value(schema.as_ref(), &header[2])?;
        headers.add_checked(header[0].as_str().unwrap_or_default(), schema, value)?;
    }

    Ok(ConnectRecord {
        topic: format!("{prefix}{}", json["topic"].as_str().unwrap_or_default()).into(),
        partition: None,
        key: read_value(key_schema.as_ref(), &json["key"])?,
        key_schema,
        value: read_value(value_schema.as_ref(), &json["value"])?,
        value_schema,
        timestamp: json["timestamp"].as_i64(),
        headers,
    })
}
