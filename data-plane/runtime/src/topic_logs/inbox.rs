//! A topic that users write and a source task reads, such as Debezium's signal topic. The consumer group only stores an
//! offset: the task never joins it.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use towpath_connect::sink::TopicChange;
use towpath_connect::topic_log::{InboxBatch, InboxRecord, TopicInbox};
use towpath_connect::{ConnectorError, Result, TopicPartition};
use towpath_kafka_api::{
    ClientError, ClientOwner, KafkaClients, Mark, OffsetRanges, ReadAs, SinkGroup, Subscription, TopicReader,
};
use towpath_types::quoted;

/// The maximum number of records in one read.
const MAX_RECORDS: usize = 64;
/// How long an idle reader is reused. An idle reader is never polled, so its event queue would grow without limit if it
/// were kept forever.
const READER_LIFETIME: Duration = Duration::from_secs(300);
/// How long an admin client may take to explain why the reader failed.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(3);

type Job = Box<dyn FnOnce(&dyn TopicReader) + Send>;

/// A reader on its own blocking thread. The thread ends when this value is dropped.
struct ReaderThread {
    jobs: mpsc::Sender<Job>,
    started_at: Instant,
}

impl ReaderThread {
    async fn start(clients: Arc<dyn KafkaClients>, owner: ClientOwner) -> Result<Self, ClientError> {
        let (jobs, mut queue) = mpsc::channel::<Job>(1);
        let (created, creation) = oneshot::channel();
        drop(spawn_blocking(move || {
            let reader = clients.reader(&owner, ReadAs::Consumer);
            drop(created.send(reader.as_ref().map(drop).map_err(Clone::clone)));
            let Ok(reader) = reader else { return };
            while let Some(job) = queue.blocking_recv() {
                job(&*reader);
            }
        }));
        creation.await.map_err(|_| thread_ended())??;
        Ok(Self {
            jobs,
            started_at: Instant::now(),
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn TopicReader) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, ClientError> {
        let (sender, outcome) = oneshot::channel();
        let job: Job = Box::new(move |reader| drop(sender.send(call(reader))));
        self.jobs.send(job).await.map_err(|_| thread_ended())?;
        outcome.await.map_err(|_| thread_ended())?
    }
}

fn thread_ended() -> ClientError {
    ClientError::Retriable("the thread that reads the topic has ended".to_owned())
}

pub(super) struct KafkaInbox {
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    partition: TopicPartition,
    /// The reader from the last read, kept only if that read succeeded and found no record.
    reader: Option<ReaderThread>,
    /// Whether the last successful read found the topic. `None` before the first one.
    topic_existed: Option<bool>,
    /// The ID of the topic that the caller's position belongs to.
    topic_id: Option<String>,
}

impl KafkaInbox {
    pub(super) async fn open(
        clients: Arc<dyn KafkaClients>,
        owner: ClientOwner,
        topic: &str,
    ) -> Result<Self> {
        let mut inbox = Self {
            clients,
            owner,
            partition: TopicPartition {
                topic: topic.into(),
                partition: 0,
            },
            reader: None,
            topic_existed: None,
            topic_id: None,
        };
        let reader = inbox.new_reader().await;
        inbox.reader = Some(reader.map_err(|error| inbox.error("read", error))?);
        Ok(inbox)
    }

    async fn new_reader(&self) -> Result<ReaderThread, ClientError> {
        ReaderThread::start(Arc::clone(&self.clients), self.owner.clone()).await
    }

    fn error(&self, action: &str, error: ClientError) -> ConnectorError {
        let error = crate::unit::client_error(error);
        // The settings reach the clients as overrides, but the user did not write them that way.
        let prefixes = [
            ("admin.override.", "consumer."),
            ("consumer.override.", "consumer."),
        ];
        let cause = quoted::replace_prefixes(error.message(), &prefixes);
        let topic = &self.partition.topic;
        ConnectorError::new(
            error.kind(),
            format!("cannot {action} topic \"{topic}\": {cause}"),
        )
    }

    fn subscription(&self) -> Subscription {
        Subscription::Topics(vec![self.partition.topic.to_string()])
    }

    /// The offsets that the partition has, or `None` if the topic does not exist.
    async fn range(&self, reader: &ReaderThread) -> Result<Option<Range<i64>>, ClientError> {
        let partition = self.partition.clone();
        let topics = self.subscription();
        let is_known = self.topic_existed == Some(true);
        let look = move |reader: &dyn TopicReader| {
            let offset = |mark| {
                let offsets = reader.offsets(std::slice::from_ref(&partition), mark)?;
                let found = offsets.get(&partition).copied();
                found.ok_or_else(|| ClientError::Retriable("the broker returned no offset".to_owned()))
            };

            if !is_known {
                match reader.partitions(&topics)?.len() {
                    0 => return Ok(None),
                    1 => {}
                    partitions => tracing::warn!(topic = %partition.topic, partitions,
                        "only partition 0 of the topic is read; write to that partition, or use a topic with one"),
                }
            }
            Ok(Some(offset(Mark::Start)?..offset(Mark::End)?))
        };
        reader.run(look).await
    }

    /// Returns the offset at which a task without a stored position starts.
    async fn initial_position(&self, range: &Range<i64>) -> Result<i64, ClientError> {
        let subscription = self.subscription();
        let committed = self.clients.group_offsets(&self.owner, &subscription).await?;
        if let Some(offset) = committed.get(&self.partition) {
            return Ok(*offset);
        }
        let reset = self.owner.overrides.get("auto.offset.reset").unwrap_or_default();
        match reset.trim().to_ascii_lowercase().as_str() {
            // Skip to the end only if the topic existed when the task started. In a topic that was created later, every
            // record is new.
            "latest" if self.topic_existed != Some(false) => Ok(range.end),
            "none" => Err(ClientError::Config(
                "the consumer group has no offset, and `consumer.auto.offset.reset` is `none`".to_owned(),
            )),
            reset if reset.starts_with("by_duration") => Err(ClientError::Config(
                "`consumer.auto.offset.reset` cannot be `by_duration` here; use `earliest` or `latest`"
                    .to_owned(),
            )),
            _ => Ok(range.start),
        }
    }

    async fn try_read(&mut self, position: Option<i64>) -> Result<Option<InboxBatch>, ClientError> {
        let kept = self.reader.take();
        let mut reader = match kept.filter(|reader| reader.started_at.elapsed() < READER_LIFETIME) {
            Some(reader) => reader,
            None => self.new_reader().await?,
        };
        let Some(mut range) = self.range(&reader).await? else {
            self.reader = Some(reader);
            self.topic_existed = Some(false);
            return Ok(None);
        };

        let topic = Arc::clone(&self.partition.topic);
        let id = reader.run(move |reader| reader.topic_id(&topic)).await?;
        let ids = self.topic_id.as_deref().zip(id.as_deref());
        let change = ids.and_then(|(stored, current)| TopicChange::between(stored, current));
        if change == Some(TopicChange::OtherCluster) {
            tracing::warn!(topic = %self.partition.topic, position,
                "the topic is in another Kafka cluster; continuing at the stored position, as in a mirror");
        }

        let is_recreated = change == Some(TopicChange::Recreated);
        if is_recreated {
            tracing::warn!(topic = %self.partition.topic, "the topic was recreated; reading it from its start");
            // Replace the reader and the offset range, because both may belong to the deleted topic.
            reader = self.new_reader().await?;
            range = self.range(&reader).await?.unwrap_or(0..0);
        }

        let mut next = match position {
            _ if is_recreated => range.start,
            Some(position) => position,
            None => self.initial_position(&range).await?,
        };
        if !(range.start..=range.end).contains(&next) {
            tracing::warn!(topic = %self.partition.topic, position = next, ?range,
                "unread records were deleted, or the topic was recreated; reading it from its start");
            next = range.start;
        }
        self.topic_existed = Some(true);

        let batch = if next == range.end {
            self.reader = Some(reader);
            InboxBatch {
                next,
                ..InboxBatch::default()
            }
        } else {
            let partition = self.partition.clone();
            reader
                .run(move |reader| fetch(reader, &partition, next..range.end))
                .await?
        };

        // Store the topic ID only now, because only a successful read gives the caller a position in this topic.
        self.topic_id = id.or(self.topic_id.take());
        Ok(Some(batch))
    }
}

fn fetch(
    reader: &dyn TopicReader,
    partition: &TopicPartition,
    range: Range<i64>,
) -> Result<InboxBatch, ClientError> {
    let mut records = Vec::new();
    let wanted = OffsetRanges::from([(partition.clone(), range.clone())]);
    let unread = reader.read(wanted, &mut |record| {
        records.push(InboxRecord {
            offset: record.offset,
            key: record.key,
            value: record.value,
        });
        if records.len() < MAX_RECORDS {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;

    let next = unread.get(partition).map_or(range.end, |rest| rest.start);
    if next == range.start {
        return Err(ClientError::Retriable(
            "the broker sent no record in time".to_owned(),
        ));
    }

    Ok(InboxBatch {
        records,
        next,
        has_more: next < range.end,
    })
}

#[async_trait]
impl TopicInbox for KafkaInbox {
    async fn read(&mut self, position: Option<i64>) -> Result<Option<InboxBatch>> {
        let error = match self.try_read(position).await {
            Ok(batch) => return Ok(batch),
            Err(error) => error,
        };
        // Diagnose the failure with an admin client, because it reports why a login or a TLS handshake fails, and the
        // reader does not.
        let exists = self.clients.topic_exists(&self.owner, &self.partition.topic);
        let diagnosis = timeout(DIAGNOSIS_TIMEOUT, exists).await;
        match diagnosis {
            Ok(Ok(false)) => {
                self.topic_existed = Some(false);
                Ok(None)
            }
            Ok(Err(cause)) => Err(self.error("read", cause)),
            Ok(Ok(true)) | Err(_) => Err(self.error("read", error)),
        }
    }

    fn topic_id(&self) -> Option<String> {
        self.topic_id.clone()
    }

    fn restore_topic_id(&mut self, id: String) {
        self.topic_id = Some(id);
    }

    async fn commit(&mut self, position: i64) -> Result<()> {
        let group = SinkGroup {
            consumer: self.owner.clone(),
            admin_overrides: self.owner.overrides.clone(),
        };
        let offsets = [(self.partition.clone(), Some(position))];
        let committed = self.clients.alter_group_offsets(&group, &offsets).await;
        committed.map_err(|error| self.error("commit the offset of", error))
    }
}
