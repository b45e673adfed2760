//! Kafka clients that change nothing. A source's records go to the comparison, and a sink's come from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use tokio::sync::mpsc;
use towpath_connect::source::Position;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{
    ClientError, ClientOwner, CompactedTopic, Delivery, GroupConsumer, KafkaClients, NewTopic,
    OutgoingRecord, ReadAs, RecordProducer, SinkGroup, Subscription, TopicReader, TransactionalProducer,
};

use crate::sink::Feed;

/// The most records in one [`Sent`].
const MAX_BATCH_RECORDS: usize = 500;

/// Connects a shadow's tasks with its comparison.
pub(crate) enum Channel {
    Source(mpsc::Sender<Sent>),
    Sink(Arc<Feed>),
}

/// Records that a source task would have produced.
pub(crate) struct Sent {
    pub(crate) task: u32,
    pub(crate) at_ms: i64,
    pub(crate) records: Vec<OutgoingRecord>,
}

pub(super) struct ShadowClients {
    real: Arc<dyn KafkaClients>,
    channel: Channel,
    /// Whether a task has ended after it had sent records.
    is_interrupted: Arc<AtomicBool>,
}

impl ShadowClients {
    pub(super) fn new(real: Arc<dyn KafkaClients>, channel: Channel) -> Self {
        Self {
            real,
            channel,
            is_interrupted: Arc::default(),
        }
    }
}

fn refused<T>(action: &str) -> Result<T, ClientError> {
    Err(ClientError::Fatal(format!("a shadow cannot {action}")))
}

#[async_trait]
impl KafkaClients for ShadowClients {
    async fn producer(&self, owner: &ClientOwner) -> Result<Box<dyn RecordProducer>, ClientError> {
        if self.is_interrupted.load(Ordering::Relaxed) {
            return refused("restart a source task, because it would repeat or skip records; start it again");
        }
        let comparison = match &self.channel {
            Channel::Source(sender) => Some(sender.clone()),
            // A sink produces only dead letters and reports.
            Channel::Sink(_) => None,
        };
        Ok(Box::new(Producer {
            task: owner.task,
            comparison,
            deliveries: Vec::new(),
            has_sent: false,
            is_interrupted: Arc::clone(&self.is_interrupted),
        }))
    }

    async fn consumer(
        &self,
        _: &ClientOwner,
        _: &Subscription,
    ) -> Result<Box<dyn GroupConsumer>, ClientError> {
        match &self.channel {
            Channel::Sink(feed) => Ok(feed.consumer()),
            Channel::Source(_) => refused("join a consumer group"),
        }
    }

    fn reader(&self, owner: &ClientOwner, client: ReadAs) -> Result<Box<dyn TopicReader>, ClientError> {
        self.real.reader(owner, client)
    }

    async fn cluster_id(&self) -> Result<String, ClientError> {
        self.real.cluster_id().await
    }

    async fn list_topics(&self, owner: &ClientOwner) -> Result<Vec<String>, ClientError> {
        self.real.list_topics(owner).await
    }

    async fn ensure_topic(&self, _: &ClientOwner, _: &NewTopic) -> Result<(), ClientError> {
        Ok(())
    }

    async fn create_topic(&self, _: &ClientOwner, _: &NewTopic) -> Result<bool, ClientError> {
        Ok(false)
    }

    async fn group_offsets(
        &self,
        _: &ClientOwner,
        _: &Subscription,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        Ok(TopicPartitionOffsets::new())
    }

    async fn transactional_producer(
        &self,
        _: &ClientOwner,
        _: &str,
    ) -> Result<Box<dyn TransactionalProducer>, ClientError> {
        refused("use transactions")
    }

    async fn delete_topics(
        &self,
        _: &ClientOwner,
        _: &[String],
    ) -> Result<Vec<(String, String)>, ClientError> {
        refused("delete topics")
    }

    async fn read_compacted(
        &self,
        _: &ClientOwner,
        _: &str,
        _: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic, ClientError> {
        refused("use an offsets topic")
    }

    async fn alter_group_offsets(
        &self,
        _: &SinkGroup,
        _: &[(TopicPartition, Option<i64>)],
    ) -> Result<(), ClientError> {
        refused("change a consumer group")
    }

    async fn delete_group(&self, _: &SinkGroup) -> Result<(), ClientError> {
        refused("change a consumer group")
    }
}

struct Producer {
    task: u32,
    comparison: Option<mpsc::Sender<Sent>>,
    deliveries: Vec<Delivery>,
    has_sent: bool,
    is_interrupted: Arc<AtomicBool>,
}

#[async_trait]
impl RecordProducer for Producer {
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        let records = &records[..records.len().min(MAX_BATCH_RECORDS)];
        // The channel closes only when the shadow is ending, and the records are then of no use.
        if let Some(comparison) = &self.comparison
            && let Ok(permit) = comparison.reserve().await
        {
            self.has_sent = true;
            permit.send(Sent {
                task: self.task,
                at_ms: towpath_clock::now_ms(),
                records: records.to_vec(),
            });
        }

        self.deliveries.extend(records.iter().map(|record| Delivery {
            token: record.token,
            result: Ok(Position {
                partition: record.partition.unwrap_or_default(),
                offset: -1,
            }),
        }));
        Ok(records.len())
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        out.append(&mut self.deliveries);
    }

    async fn delivered(&mut self) {
        if self.deliveries.is_empty() {
            std::future::pending::<()>().await;
        }
    }

    fn flush(&mut self) {}
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.is_interrupted.fetch_or(self.has_sent, Ordering::Relaxed);
    }
}
