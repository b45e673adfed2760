//! A topic, and the part of the runtime that delivers its records to the real sink task.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt as _;
use towpath_connect::copy::{CopyReport, CopyReporter};
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{
    ConnectRecord, ConnectorError, ErrorKind, Result, SinkRecord, SinkTask, SinkTaskContext, TimestampType,
    TopicPartition, TopicPartitionOffsets, Value,
};
use towpath_copy::sink::{CopyTask, Settings};

use super::Backend;

#[derive(Default)]
pub struct Topic {
    pub id: u32,
    /// The index of a record is its offset.
    pub records: Vec<Bytes>,
    /// The log start offset. Records at lower offsets have expired.
    pub start: usize,
}

/// The reports of all sink tasks, oldest first, and the total of the tasks' row counts.
#[derive(Debug, Default)]
pub struct Reports(pub Mutex<Vec<CopyReport>>, pub Mutex<u32>);

#[derive(Debug)]
struct Group {
    topic_id: u32,
}

pub struct Consumer<T> {
    pub task: CopyTask<T>,
    pub offset: usize,
    context: SinkTaskContext,
    partition: TopicPartition,
}

impl<T: Backend> Consumer<T> {
    pub fn new(topic: &Topic, target: T, settings: Settings, reports: Arc<Reports>) -> Self {
        let context = SinkTaskContext::new("sink", 0).with_copy_reporter(reports);
        context.set_consumer_group(Arc::new(Group { topic_id: topic.id }));
        let partition = TopicPartition {
            topic: super::TOPIC.into(),
            partition: 0,
        };
        let mut task = CopyTask::with_target(context.clone(), settings, target);
        task.open(std::slice::from_ref(&partition))
            .now_or_never()
            .unwrap()
            .unwrap();
        // Start at the end of the topic, to check that the task seeks to the offset stored in the target.
        let mut consumer = Self {
            task,
            offset: topic.records.len(),
            context,
            partition,
        };
        consumer.follow_seek();
        consumer
    }

    /// Delivers up to `count` records to the task. Returns only the errors that would fail the task.
    pub fn put(&mut self, topic: &Topic, count: usize) -> Result<()> {
        if !(topic.start..=topic.records.len()).contains(&self.offset) {
            self.offset = topic.start;
        }

        let records: Vec<_> = (self.offset..topic.records.len())
            .take(count)
            .map(|offset| {
                let value = Value::Bytes(topic.records[offset].clone());
                let record = ConnectRecord::of_value(self.partition.topic.clone(), None, value);
                SinkRecord::new(record, 0, offset.try_into().unwrap(), TimestampType::CreateTime)
            })
            .collect();

        match self.task.put(&records).now_or_never().unwrap() {
            Ok(()) => self.offset += records.len(),
            Err(error) if error.kind() == ErrorKind::Retriable && !error.message().starts_with("table") => {}
            Err(error) => return Err(error),
        }
        self.follow_seek();
        Ok(())
    }

    pub fn committable_offset(&mut self) -> i64 {
        let delivered = [(self.partition.clone(), self.offset.try_into().unwrap())].into();
        self.task.pre_commit(&delivered).now_or_never().unwrap().unwrap()[&self.partition]
    }

    fn follow_seek(&mut self) {
        if let Some((_, offset)) = self.context.take_requests().seek.pop_first() {
            self.offset = offset.try_into().unwrap();
        }
    }
}

impl CopyReporter for Reports {
    fn count_rows(&self, rows: u32) {
        *self.1.lock().unwrap() += rows;
    }

    fn report(&self, report: CopyReport) {
        self.0.lock().unwrap().push(report);
    }
}

#[async_trait]
impl ConsumerGroup for Group {
    async fn metadata(&self) -> Result<GroupMetadata> {
        Err(ConnectorError::bug("the sink must not rely on its group"))
    }

    async fn committed(&self, _: &[TopicPartition]) -> Result<TopicPartitionOffsets> {
        Err(ConnectorError::bug("the sink must not rely on its group"))
    }

    fn topic_id(&self, _: &str) -> Option<String> {
        Some(self.topic_id.to_string())
    }
}
