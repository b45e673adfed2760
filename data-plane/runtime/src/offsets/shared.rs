//! The offsets topics that sources share with Kafka Connect if they deliver at least once: read when a task begins, and
//! written with each commit, so that either runtime goes on where the other has left off. The control plane has the offsets
//! too, so a topic that cannot be read stops only sources for which it has none.

use std::sync::Arc;

use tokio::sync::Mutex;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Topic};
use towpath_types::Epoch;
use tracing::warn;

use super::reads::ensure_exists;
use super::topic_form::{self, TopicOffsets};
use super::topics::{TopicsError, retrying};
use crate::clients::{
    ClientError, ClientOwner, CompactedTopic, KafkaClients, NewTopic, OutgoingRecord, RawHeader,
    RecordProducer,
};
use crate::unit::Environment;

/// An offset that arrives later than this could take the place of a newer one, written by the next run of the task.
const PRODUCER_LIMITS: [(&str, &str); 3] = [
    ("linger.ms", "0"),
    ("request.timeout.ms", "5000"),
    ("delivery.timeout.ms", "10000"),
];

/// The newest offset of a key is known only within one partition, whatever partitioner the connector uses for its records.
const PARTITION_BY_KEY: [(&str, &str); 2] = [("partitioner.class", ""), ("partitioner.ignore.keys", "false")];

/// Whose offsets they are.
#[derive(Clone, Copy)]
pub(crate) struct Whose<'a> {
    pub(crate) connector: &'a Arc<str>,
    pub(crate) task: u32,
    /// Of the connector, secrets resolved.
    pub(crate) config: &'a ConfigMap,
    /// Of the run that writes.
    pub(crate) epoch: Epoch,
}

impl Whose<'_> {
    fn owner(self, prefix: &str) -> ClientOwner {
        ClientOwner {
            connector: Arc::clone(self.connector),
            task: self.task,
            overrides: self.config.with_prefix(prefix),
        }
    }
}

/// A source partition, which may be null, and its offset; `None` removes it.
pub(crate) type Change<'a> = (Option<&'a OffsetMap>, Option<&'a OffsetMap>);

/// What the topics hold of one connector, and the way to write there.
pub(crate) struct SharedOffsets {
    connector: Arc<str>,
    /// Says which run has written an offset.
    epoch: RawHeader,
    /// The connector's own topic comes first, then the worker's.
    topics: Vec<(Topic, TopicOffsets)>,
    /// One for each topic.
    writers: Vec<Writer>,
    /// The first topic that may hold offsets but cannot be read, and why.
    unreadable: Option<(String, ClientError)>,
}

impl SharedOffsets {
    /// Reads the topics that the worker's and the connector's configuration name, and creates those that are not there. Waits
    /// while brokers are away. Those that cannot be used until a person has changed something are left out.
    ///
    /// # Errors
    /// When an offset of the connector cannot be read.
    pub(crate) async fn open(environment: &Environment, whose: Whose<'_>) -> Result<Self, TopicsError> {
        let mut shared = Self::of(whose, Vec::new());
        let Some(settings) = environment.offsets_in_kafka.as_deref() else {
            return Ok(shared);
        };
        for topic in settings.topics(whose.config) {
            let is_workers = settings.topic.as_ref() == Some(&topic);
            let found = if is_workers {
                of_worker(environment, &topic).await
            } else {
                of_connector(environment, whose, &topic).await
            };
            match found {
                Ok(None) => {}
                Ok(Some((found, writer))) => {
                    let offsets = TopicOffsets::read(whose.connector, &found)?;
                    shared.topics.push((topic.name.as_str().into(), offsets));
                    shared.writers.push(writer);
                }
                Err(error) => {
                    warn!(
                        topic = topic.name,
                        error = %error,
                        "the offsets topic cannot be read: offsets are not shared with Kafka Connect"
                    );
                    shared.unreadable.get_or_insert((topic.name, error));
                }
            }
        }
        Ok(shared)
    }

    /// Topics that were read already, written with the connector's own settings.
    pub(crate) fn of_transactions(
        environment: &Environment,
        whose: Whose<'_>,
        topics: Vec<(Topic, TopicOffsets)>,
    ) -> Self {
        let mut shared = Self::of(whose, topics);
        let writer = |_: &_| Writer::new(&environment.clients, whose.owner("producer.override."));
        shared.writers = shared.topics.iter().map(writer).collect();
        shared
    }

    fn of(whose: Whose<'_>, topics: Vec<(Topic, TopicOffsets)>) -> Self {
        Self {
            connector: Arc::clone(whose.connector),
            epoch: topic_form::header(whose.epoch),
            topics,
            writers: Vec::new(),
            unreadable: None,
        }
    }

    /// For a source that has no offsets elsewhere, and would otherwise start from the beginning.
    ///
    /// # Errors
    /// When a topic could not be read.
    pub(crate) fn require_readable(&self) -> Result<(), ConnectorError> {
        let Some((topic, cause)) = &self.unreadable else {
            return Ok(());
        };
        let what = format!(
            "the offsets topic \"{topic}\" cannot be read, and starting without it could repeat every record. Grant READ and \
             WRITE on the topic, or remove the setting that names it (`offset.storage.topic` of the worker, \
             `offsets.storage.topic` of the connector)"
        );
        Err(ConnectorError::external(what).with_source(cause.clone()))
    }

    /// As they were when they were read.
    pub(crate) fn topics(&self) -> &[(Topic, TopicOffsets)] {
        &self.topics
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.topics.iter().map(|(topic, _)| topic.to_string()).collect()
    }

    /// Returns once all topics have them.
    pub(crate) async fn write(&self, changes: &[Change<'_>]) -> Result<(), ClientError> {
        for ((topic, offsets), writer) in self.topics.iter().zip(&self.writers) {
            let record = |change: &Change<'_>| offsets.record(topic, &self.connector, *change, &self.epoch);
            let records: Vec<OutgoingRecord> = changes.iter().filter_map(record).collect();
            writer.write(&records).await?;
        }
        Ok(())
    }
}

/// `None`: the topic does not exist and cannot be created.
type Opened = Option<(Arc<CompactedTopic>, Writer)>;

/// With the worker's own login, and read once for all tasks that begin together.
async fn of_worker(environment: &Environment, topic: &NewTopic) -> Result<Opened, ClientError> {
    let own = environment.clients.of_worker();
    let clients = own.unwrap_or_else(|| Arc::clone(&environment.clients));
    let worker = ClientOwner {
        connector: "".into(),
        task: 0,
        overrides: ConfigMap::new(),
    };
    let what = unusable(topic);
    let reads = &environment.topic_reads;
    let found = retrying(&what, || reads.read(&*clients, &worker, topic)).await?;
    Ok(found.map(|found| (found, Writer::new(&clients, worker))))
}

async fn of_connector(
    environment: &Environment,
    whose: Whose<'_>,
    topic: &NewTopic,
) -> Result<Opened, ClientError> {
    let (clients, what) = (&environment.clients, unusable(topic));
    let (admin, consumer) = (whose.owner("admin.override."), whose.owner("consumer.override."));
    if !retrying(&what, || ensure_exists(&**clients, &admin, topic)).await? {
        return Ok(None);
    }
    let keep = |key: &[u8]| topic_form::is_of(whose.connector, key);
    let found = retrying(&what, || clients.read_compacted(&consumer, &topic.name, &keep)).await?;
    let writer = Writer::new(clients, whose.owner("producer.override."));
    Ok(Some((Arc::new(found), writer)))
}

fn unusable(topic: &NewTopic) -> String {
    format!("The offsets topic \"{}\" cannot be used", topic.name)
}

/// Writes to one topic.
struct Writer {
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    /// Made when it is first needed.
    producer: Mutex<Option<Box<dyn RecordProducer>>>,
}

impl Writer {
    fn new(clients: &Arc<dyn KafkaClients>, mut owner: ClientOwner) -> Self {
        for (key, value) in PRODUCER_LIMITS.into_iter().chain(PARTITION_BY_KEY) {
            owner.overrides.insert(key, value);
        }
        Self {
            clients: Arc::clone(clients),
            owner,
            producer: Mutex::new(None),
        }
    }

    async fn write(&self, records: &[OutgoingRecord]) -> Result<(), ClientError> {
        if records.is_empty() {
            return Ok(());
        }
        let mut kept = self.producer.lock().await;
        // One that has failed, or that nobody waited for to the end, is not used again.
        let mut producer = match kept.take() {
            Some(producer) => producer,
            None => self.clients.producer(&self.owner).await?,
        };
        send_all(&mut *producer, records).await?;
        *kept = Some(producer);
        Ok(())
    }
}

/// Returns once Kafka has them all.
pub(crate) async fn send_all<P: RecordProducer + ?Sized>(
    producer: &mut P,
    records: &[OutgoingRecord],
) -> Result<(), ClientError> {
    let mut sent = 0;
    while let Some(rest) = records.get(sent..).filter(|rest| !rest.is_empty()) {
        sent += producer.send(rest).await?;
    }
    producer.flush();
    let (mut reports, mut delivered) = (Vec::new(), 0);
    while delivered < sent {
        producer.delivered().await;
        producer.drain_deliveries(&mut reports);
        for report in reports.drain(..) {
            report.result?;
            delivered += 1;
        }
    }
    Ok(())
}
