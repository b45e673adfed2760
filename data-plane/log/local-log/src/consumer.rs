//! The consumer of a sink, which is the only member of its group. It reads one topic, and its task restarts if that
//! topic is replaced.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use tokio::time::timeout;
use towpath_connect::sink::{ConsumerGroup, GroupMetadata};
use towpath_connect::{
    ConnectorError, Finding, FindingKind, Severity, TopicPartition, TopicPartitionOffsets,
};
use towpath_kafka_api::{
    BatchLimit, ClientError, ConsumedRecord, ConsumerEvent, GroupConsumer, Subscription,
};
use tracing::warn;
use uuid::Uuid;

use crate::frame::content_bytes;
use crate::reader::{GroupView, MAX_BATCH};
use crate::state::{Group, Read, State, Topic, partition_of};

pub(crate) struct Consumer {
    member: Arc<Member>,
    /// The next offset to return, once the assignment is complete.
    position: Option<i64>,
    is_paused: bool,
    limit: BatchLimit,
    memory_bytes: usize,
    batch_bytes: usize,
}

#[derive(Debug)]
struct Member {
    id: Uuid,
    view: GroupView,
    /// The topic's ID, set when the topic is assigned.
    topic_id: OnceLock<String>,
}

enum Ready {
    Assignment,
    Records(Read),
}

impl Member {
    /// Returns `None` until the topic has been assigned.
    fn topic<'a>(&self, state: &'a mut State) -> Result<Option<&'a mut Topic>, ClientError> {
        state.check_open()?;
        if state.consumers.get(&self.view.connector) != Some(&self.id) {
            let message = "a newer task of this connector reads the local log";
            return Err(ClientError::RestartTask(message.to_owned()));
        }
        let name = &self.view.topic;
        let lost = || ClientError::RestartTask(format!("topic \"{name}\" was removed from the local log"));
        let assigned = self.topic_id.get();
        assigned
            .map(|id| state.topic_mut(name, id).ok_or_else(lost))
            .transpose()
    }

    fn group<'a>(&self, topic: &'a mut Topic) -> &'a mut Group {
        topic.groups.entry(Arc::clone(&self.view.connector)).or_default()
    }

    fn with_topic<T>(&self, action: impl FnOnce(&mut Topic) -> T) -> Result<Option<T>, ClientError> {
        Ok(self.topic(&mut self.view.shared.lock())?.map(action))
    }

    fn offset_in(&self, offsets: &TopicPartitionOffsets) -> Option<i64> {
        offsets.get(&partition_of(&self.view.topic)).copied()
    }
}

impl Consumer {
    /// Creates a consumer, and fences the connector's earlier one.
    pub(crate) fn new(view: GroupView) -> Self {
        let id = Uuid::new_v4();
        view.shared
            .lock()
            .consumers
            .insert(Arc::clone(&view.connector), id);
        let topic_id = OnceLock::new();
        Self {
            member: Arc::new(Member { id, view, topic_id }),
            position: None,
            is_paused: false,
            limit: MAX_BATCH,
            memory_bytes: usize::MAX,
            batch_bytes: 0,
        }
    }

    fn poll(&self, state: &mut State) -> Result<Option<Ready>, ClientError> {
        let member = &self.member;
        let Some(topic) = member.topic(state)? else {
            return Ok(state.topics.get_mut(&member.view.topic).map(|topic| {
                member.topic_id.get_or_init(|| topic.id.clone());
                member.group(topic);
                Ready::Assignment
            }));
        };

        let Some(position) = self
            .position
            .filter(|_| !self.is_paused && self.limit.records > 0)
        else {
            return Ok(None);
        };

        let group = member.group(topic);
        group.position = position;
        group.polled_at = Some(Instant::now());

        let read = Read {
            topic: Arc::clone(&member.view.topic),
            topic_id: topic.id.clone(),
            offsets: position.max(topic.start.offset)..topic.end.offset,
            limit: BatchLimit {
                records: self.limit.records.min(MAX_BATCH.records),
                // Use only a quarter of the memory for the batch, because the sink also holds the decoded rows.
                bytes: self.limit.bytes.min(MAX_BATCH.bytes).min(self.memory_bytes / 4),
            },
        };
        Ok((!read.offsets.is_empty()).then_some(Ready::Records(read)))
    }

    fn move_to(&mut self, offset: i64) -> Result<(), ClientError> {
        self.position = self.member.with_topic(|topic| {
            // An offset beyond the end means that the log has lost its tail and the target is ahead of it. Read from
            // the start, because the sink recognizes the records that it has already applied.
            let offset = if offset > topic.end.offset {
                topic.start.offset
            } else {
                offset
            };
            self.member.group(topic).position = offset;
            offset
        })?;
        Ok(())
    }

    fn leave(&self) {
        let mut state = self.member.view.shared.lock();
        state.consumers.retain(|_, id| *id != self.member.id);
    }
}

#[async_trait]
impl GroupConsumer for Consumer {
    async fn next(
        &mut self,
        max_wait: Duration,
        batch: &mut Vec<ConsumedRecord>,
    ) -> Result<ConsumerEvent, ClientError> {
        self.batch_bytes = 0;
        let GroupView { shared, topic, .. } = &self.member.view;
        let Ok(ready) = timeout(max_wait, shared.wait_for(|state| self.poll(state).transpose())).await else {
            return Ok(ConsumerEvent::Idle);
        };

        let records = match ready? {
            Ready::Assignment => return Ok(ConsumerEvent::Assigned(vec![partition_of(topic)])),
            Ready::Records(read) => shared.read(read).await.unwrap_or_default(),
        };
        let Some(first) = records.first() else {
            return Ok(ConsumerEvent::Idle);
        };

        if let Some(offset) = self.position.filter(|position| *position < first.offset) {
            let records = first.offset - offset;
            warn!(%topic, offset, records, "the local log has deleted records that the sink had not read");
            shared.lock().refit_source(topic);
        }

        for record in records {
            self.position = Some(record.offset + 1);
            self.batch_bytes += content_bytes([&record.key, &record.value]);
            batch.push(record);
        }
        Ok(ConsumerEvent::Records)
    }

    async fn complete_assignment(&mut self, start: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.move_to(self.member.offset_in(start).unwrap_or(0))
    }

    async fn complete_revocation(&mut self) -> Result<(), ClientError> {
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        if !partitions.is_empty() {
            self.is_paused = true;
            // Ignore a fencing error, because returning it here would fail the task. The next poll restarts the task
            // instead.
            let _fenced = self
                .member
                .with_topic(|topic| self.member.group(topic).polled_at = None);
        }
        Ok(())
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.is_paused &= partitions.is_empty();
        Ok(())
    }

    async fn seek(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        self.member
            .offset_in(offsets)
            .map_or(Ok(()), |offset| self.move_to(offset))
    }

    async fn commit(&mut self, offsets: &TopicPartitionOffsets) -> Result<(), ClientError> {
        let member = &self.member;
        if let Some(offset) = member.offset_in(offsets) {
            member.with_topic(|topic| member.group(topic).committed = Some(offset))?;
        }
        Ok(())
    }

    async fn committed(&mut self, _: &[TopicPartition]) -> Result<TopicPartitionOffsets, ClientError> {
        Ok(self.member.view.offsets())
    }

    fn limit_batches(&mut self, limit: BatchLimit) {
        self.limit = limit;
    }

    fn limit_memory(&mut self, bytes: usize) {
        self.memory_bytes = bytes;
    }

    fn buffered_bytes(&self) -> usize {
        self.batch_bytes
    }

    fn group(&self) -> Option<Arc<dyn ConsumerGroup>> {
        Some(self.member.clone())
    }

    async fn close(&mut self) {
        self.leave();
    }

    fn missing_input(&self) -> Option<Finding> {
        let view = &self.member.view;
        let state = view.shared.lock();
        let Some(topic) = state.topics.get(&view.topic) else {
            return Subscription::Topics(vec![view.topic.to_string()]).missing_input([]);
        };
        topic
            .groups
            .get(&view.connector)
            .filter(|group| group.is_at_risk)?;

        let message = "unread changes fill more than half of the local log; when it is full, it deletes the oldest \
                       ones, and the sink must reload its tables";
        let fix = if state.limit_bytes < state.max_bytes {
            "let the sink catch up, or free space on the disk of the data directory"
        } else {
            "let the sink catch up, or restart Towpath with a larger `--log-limit`"
        };
        Some(Finding::new(
            FindingKind::RetainedLog,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    fn lag(&self) -> Option<u64> {
        let position = self.position?;
        let lag = |topic: &mut Topic| topic.end.offset - position.max(topic.start.offset);
        self.member.with_topic(lag).ok()??.try_into().ok()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.leave();
    }
}

#[async_trait]
impl ConsumerGroup for Member {
    async fn metadata(&self) -> towpath_connect::Result<GroupMetadata> {
        Err(ConnectorError::config("consumer group metadata needs Kafka"))
    }

    async fn committed(&self, _: &[TopicPartition]) -> towpath_connect::Result<TopicPartitionOffsets> {
        Ok(self.view.offsets())
    }

    fn topic_id(&self, _topic: &str) -> Option<String> {
        self.topic_id.get().cloned()
    }
}
