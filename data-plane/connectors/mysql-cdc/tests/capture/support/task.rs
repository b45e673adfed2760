//! What the runtime provides to a task, and what the tests read from its records.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::topic_log::{TopicLog, TopicLogSettings, TopicLogs};
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, OffsetMap, OffsetReader, Result, SourceRecord, SourceTask,
    SourceTaskContext, Value,
};

use super::DEADLINE;

const POLL: Duration = Duration::from_millis(20);

/// The schema history topic, in memory. It holds `None` while the topic does not exist.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<Option<Vec<Bytes>>>>);

impl History {
    pub(crate) fn delete(&self) {
        *self.0.lock().unwrap() = None;
    }
}

#[async_trait]
impl TopicLogs for History {
    async fn open(&self, _settings: &TopicLogSettings) -> Result<Box<dyn TopicLog>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl TopicLog for History {
    async fn create(&mut self) -> Result<bool> {
        let mut topic = self.0.lock().unwrap();
        let is_new = topic.is_none();
        topic.get_or_insert_default();
        Ok(is_new)
    }

    async fn read(&mut self, take: &mut (dyn FnMut(Bytes) -> Result<()> + Send)) -> Result<()> {
        let values = self.0.lock().unwrap().clone();
        values.into_iter().flatten().try_for_each(take)
    }

    async fn append(&mut self, values: Vec<Bytes>) -> Result<()> {
        let mut topic = self.0.lock().unwrap();
        topic.as_mut().expect("the topic was not created").extend(values);
        Ok(())
    }
}

struct Stored(Option<OffsetMap>);

#[async_trait]
impl OffsetReader for Stored {
    async fn offsets(&self, _partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        Ok(vec![self.0.clone()])
    }
}

/// A running task. Dropping it is like killing its worker.
pub(crate) struct Task {
    task: Box<dyn SourceTask>,
    /// The offset after everything that has been polled.
    pub(crate) offset: Option<OffsetMap>,
}

impl Task {
    pub(super) async fn start(
        mut task: Box<dyn SourceTask>,
        config: &ConfigMap,
        history: &History,
        offset: Option<OffsetMap>,
    ) -> Result<Self> {
        // Stored offsets are JSON.
        let stored = offset
            .as_ref()
            .map(|offset| serde_json::from_value(json!(offset)).unwrap());
        let context = SourceTaskContext::new("cdc", 0, Arc::new(Stored(stored)));
        task.start(context.with_topic_logs(Arc::new(history.clone())), config)
            .await?;
        Ok(Self { task, offset })
    }

    pub(crate) async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let records = self.task.poll(POLL).await?;
        if let Some((_, offset)) = self.task.take_offset() {
            self.offset = Some(offset);
        }
        Ok(records)
    }

    /// Polls until at least `count` records have arrived. Like the runtime, it polls again after a retriable error.
    pub(crate) async fn take(&mut self, count: usize) -> Vec<SourceRecord> {
        let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        while records.len() < count {
            assert!(
                Instant::now() < deadline,
                "only {} of {count} records arrived",
                records.len()
            );
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) if error.kind() == ErrorKind::Retriable => tokio::time::sleep(POLL).await,
                Err(error) => panic!("{error:?}"),
            }
        }
        records
    }

    /// Polls until an error occurs, and returns the records before it too.
    pub(crate) async fn until_error(&mut self) -> (Vec<SourceRecord>, ConnectorError) {
        let (mut records, deadline) = (Vec::new(), Instant::now() + DEADLINE);
        loop {
            assert!(
                Instant::now() < deadline,
                "no error occurred after {:?}",
                lines(&records)
            );
            match self.poll().await {
                Ok(polled) => records.extend(polled),
                Err(error) => return (records, error),
            }
        }
    }

    pub(crate) fn metrics(&self) -> Arc<dyn SourceMetrics> {
        self.task.metrics().unwrap()
    }

    pub(crate) async fn stop(mut self) {
        self.task.stop().await;
    }
}

/// The messages of an error and its sources.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let messages = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    messages.collect::<Vec<_>>().join(": ")
}

pub(crate) fn resume_position(offset: &OffsetMap) -> (String, u64) {
    let offset = json!(offset);
    (
        offset["file"].as_str().unwrap().to_owned(),
        offset["pos"].as_u64().unwrap(),
    )
}

/// The offset that the runtime would store if exactly these records were acknowledged.
pub(crate) fn offset_after(records: &[SourceRecord]) -> Option<OffsetMap> {
    records
        .iter()
        .rev()
        .find_map(|record| record.source_offset.clone())
}

pub(crate) fn to_json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(flag) => json!(flag),
        Value::String(text) => json!(&**text),
        Value::Bytes(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Array(elements) => elements.iter().map(to_json).collect(),
        Value::Struct(fields) => {
            let names = fields
                .schema()
                .fields()
                .iter()
                .map(|field| field.name.to_string());
            names.zip(fields.values().iter().map(to_json)).collect()
        }
        other => other
            .as_integer()
            .map_or_else(|| json!(format!("{other:?}")), Json::from),
    }
}

/// One line for each record: the last part of its topic, its operation or status, and its row or else its key.
pub(crate) fn lines(records: &[SourceRecord]) -> Vec<String> {
    let line = |SourceRecord { record, .. }: &SourceRecord| {
        let (topic, value) = (record.topic.rsplit('.').next().unwrap(), to_json(&record.value));
        if let Some(status) = value["status"].as_str() {
            return format!("{status} {}", value["event_count"]);
        }
        let content = match &value["after"] {
            Json::Null => to_json(&record.key),
            row => row.clone(),
        };
        format!(
            "{topic} {} {content}",
            value["op"].as_str().unwrap_or("tombstone")
        )
    };
    records.iter().map(line).collect()
}
