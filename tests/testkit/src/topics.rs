//! Creates, writes and reads topics with plain rdkafka clients, independently of Towpath's own.

use std::time::{Duration, Instant};

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
    TopicResult,
};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
pub use rdkafka::message::{Headers, Message, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::{TimedOut, wait_until};

/// The timeout. It is longer than a transaction may stay open by default.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_TIMEOUT: Duration = Duration::from_millis(20);

/// Topics could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    #[error(transparent)]
    Unavailable(#[from] TimedOut),
    #[error("timed out reading topic \"{topic}\" up to offset {end}; a transaction may still be open")]
    TimedOut { topic: String, end: i64 },
}

/// The topics of one Kafka cluster.
#[derive(Clone, Debug)]
pub struct Topics {
    config: ClientConfig,
}

/// The offsets of a partition that is not empty.
struct Extent {
    topic: String,
    partition: i32,
    start: i64,
    end: i64,
}

fn succeeded_or(results: &[TopicResult], harmless: RDKafkaErrorCode) -> KafkaResult<()> {
    match results {
        [Err((_, code))] if *code != harmless => Err(KafkaError::AdminOp(*code)),
        _ => Ok(()),
    }
}

impl Topics {
    pub fn new(bootstrap: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap);
        Self { config }
    }

    /// Creates a topic, and waits until the leader of each partition accepts requests.
    pub async fn create(&self, topic: &str, partitions: i32, cleanup_policy: &str) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1))
            .set("cleanup.policy", cleanup_policy);
        for result in admin.create_topics([&new], &AdminOptions::new()).await? {
            result.map_err(|(_, code)| KafkaError::AdminOp(code))?;
        }

        let served = || {
            let config = self.config.clone();
            let topic = topic.to_owned();
            blocking(move || {
                let consumer: BaseConsumer = config.create()?;
                (0..partitions)
                    .try_for_each(|number| consumer.fetch_watermarks(&topic, number, TIMEOUT).map(drop))
            })
        };
        let waited = wait_until("the new topic's leaders", TIMEOUT, served).await;
        waited.map_err(|timeout| KafkaError::AdminOpCreation(timeout.to_string()))
    }

    /// Creates a topic with three replicas, unless it exists.
    pub async fn ensure_replicated(&self, topic: &str, partitions: i32, min_in_sync: u8) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let min_in_sync = min_in_sync.to_string();
        let topic = NewTopic::new(topic, partitions, TopicReplication::Fixed(3))
            .set("min.insync.replicas", &min_in_sync);
        let results = admin.create_topics([&topic], &AdminOptions::new()).await?;
        succeeded_or(&results, RDKafkaErrorCode::TopicAlreadyExists)
    }

    /// Adds partitions to a topic until it has `count`.
    pub async fn grow(&self, topic: &str, count: usize) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let grown = NewPartitions::new(topic, count);
        for result in admin.create_partitions([&grown], &AdminOptions::new()).await? {
            result.map_err(|(_, code)| KafkaError::AdminOp(code))?;
        }
        Ok(())
    }

    /// Deletes a topic, if it exists.
    pub async fn delete(&self, topic: &str) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let results = admin.delete_topics(&[topic], &AdminOptions::new()).await?;
        succeeded_or(&results, RDKafkaErrorCode::UnknownTopicOrPartition)
    }

    /// Replaces a topic's configuration with one setting.
    pub async fn configure(&self, topic: &str, key: &str, value: &str) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let change = AlterConfig::new(ResourceSpecifier::Topic(topic)).set(key, value);
        for result in admin.alter_configs([&change], &AdminOptions::new()).await? {
            result.map_err(|(_, code)| KafkaError::AdminOp(code))?;
        }
        Ok(())
    }

    /// Deletes all records of a partition, as retention does.
    pub async fn delete_records(&self, topic: &str, partition: i32) -> KafkaResult<()> {
        let admin: AdminClient<_> = self.config.create()?;
        let mut ends = TopicPartitionList::new();
        ends.add_partition_offset(topic, partition, Offset::End)?;
        let deleted = admin.delete_records(&ends, &AdminOptions::new()).await?;
        deleted
            .elements()
            .iter()
            .try_for_each(TopicPartitionListElem::error)
    }

    /// Writes keys and values in order, to the partitions that Java's producer would choose.
    pub async fn write(&self, topic: &str, records: &[(String, Option<String>)]) -> KafkaResult<()> {
        let producer: FutureProducer = self
            .config
            .clone()
            .set("partitioner", "murmur2_random")
            .create()?;
        for (key, value) in records {
            let mut record = FutureRecord::to(topic).key(key);
            record.payload = value.as_ref();
            producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
        }
        Ok(())
    }

    /// Writes the keys and values of these records again, in order, at the end of their partitions.
    pub async fn append_copies(&self, originals: &[&OwnedMessage]) -> KafkaResult<()> {
        let producer: FutureProducer = self.config.create()?;
        for original in originals {
            let mut record = FutureRecord::<[u8], [u8]>::to(original.topic()).partition(original.partition());
            record.key = original.key();
            record.payload = original.payload();
            producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
        }
        Ok(())
    }

    /// Returns the sum of a topic's end offsets, which count uncommitted records and transaction markers too.
    pub async fn end_offset(&self, topic: &str) -> Result<i64, ReadError> {
        let extents = self.await_extents(vec![topic.to_owned()]).await?;
        Ok(extents.iter().map(|extent| extent.end).sum())
    }

    /// Reads the committed records up to where the topics end now, and waits for open transactions. The result is
    /// ordered by topic, partition and offset. A missing topic counts as empty.
    pub async fn read(&self, topics: Vec<String>) -> Result<Vec<OwnedMessage>, ReadError> {
        let this = self.clone();
        let extents = self.await_extents(topics).await?;
        let mut records = blocking(move || this.read_extents(extents)).await?;
        records.sort_by(|a, b| (a.topic(), a.partition()).cmp(&(b.topic(), b.partition())));
        Ok(records)
    }

    /// [Reads](Self::read) a topic's values as text. A tombstone is `null`.
    pub async fn values(&self, topic: &str) -> Result<Vec<String>, ReadError> {
        let text =
            |record: &OwnedMessage| String::from_utf8_lossy(record.payload().unwrap_or(b"null")).into_owned();
        Ok(self
            .read(vec![topic.to_owned()])
            .await?
            .iter()
            .map(text)
            .collect())
    }

    /// Waits until the partitions' offsets can be read. A topic that was just created appears in the metadata before
    /// its partitions have leaders.
    async fn await_extents(&self, topics: Vec<String>) -> Result<Vec<Extent>, TimedOut> {
        let extents = || {
            let this = self.clone();
            let topics = topics.clone();
            blocking(move || this.extents(&topics))
        };
        wait_until("the topics' offsets", TIMEOUT, extents).await
    }

    fn extents(&self, topics: &[String]) -> KafkaResult<Vec<Extent>> {
        let consumer: BaseConsumer = self
            .config
            .clone()
            .set("isolation.level", "read_uncommitted")
            .create()?;

        let mut extents = Vec::new();
        for topic in topics {
            let metadata = consumer.fetch_metadata(Some(topic), TIMEOUT)?;
            let described = &metadata.topics()[0];
            if let Some(code) = described.error().map(RDKafkaErrorCode::from)
                && code != RDKafkaErrorCode::UnknownTopicOrPartition
            {
                return Err(KafkaError::MetadataFetch(code));
            }

            for partition in described.partitions() {
                let topic = topic.clone();
                let partition = partition.id();
                let (start, end) = consumer.fetch_watermarks(&topic, partition, TIMEOUT)?;
                extents.extend((start < end).then_some(Extent {
                    topic,
                    partition,
                    start,
                    end,
                }));
            }
        }
        Ok(extents)
    }

    fn read_extents(&self, mut unread: Vec<Extent>) -> Result<Vec<OwnedMessage>, ReadError> {
        let mut config = self.config.clone();
        // librdkafka needs a group ID to assign partitions. The group is never joined.
        config
            .set("group.id", "testkit")
            .set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.set("fetch.wait.max.ms", "20").create()?;

        let mut starts = TopicPartitionList::new();
        for extent in &unread {
            starts.add_partition_offset(&extent.topic, extent.partition, Offset::Offset(extent.start))?;
        }
        consumer.assign(&starts)?;

        let mut records = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        while let Some(Extent {
            topic,
            partition,
            end,
            ..
        }) = unread.pop()
        {
            let is_read = |positions: TopicPartitionList| {
                let position = positions.find_partition(&topic, partition);
                position.and_then(|position| position.offset().to_raw()) >= Some(end)
            };
            while !is_read(consumer.position()?) {
                if Instant::now() > deadline {
                    return Err(ReadError::TimedOut { topic, end });
                }
                // Read many records between position checks, because asking for the positions costs more than reading a
                // record.
                for record in std::iter::from_fn(|| consumer.poll(POLL_TIMEOUT)).take(1000) {
                    records.push(record?.detach());
                }
            }
        }
        Ok(records)
    }
}

async fn blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(call)
        .await
        .expect("Kafka calls do not panic")
}
