//! The offsets topics that at-least-once sources share with Kafka Connect. They are read when a task starts and written
//! on each commit, so either runtime can resume where the other stopped. The control plane also stores the offsets, so
//! an unreadable topic blocks a source only if the control plane has no offsets for it.

use std::sync::Arc;

use tokio::sync::Mutex;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Topic};
use towpath_kafka_api::{
    ClientError, ClientOwner, CompactedTopic, KafkaClients, NewTopic, OutgoingRecord, RawHeader,
    RecordProducer,
};
use towpath_types::Epoch;
use tracing::warn;

use super::reads::ensure_exists;
use super::topic_form::{self, TopicOffsets};
use super::topics::{TopicsError, retrying};
use crate::unit::Environment;

/// Producer settings with short timeouts, so that a delayed offset cannot overwrite one from the task's next run.
const PRODUCER_LIMITS: [(&str, &str); 3] = [
    ("linger.ms", "0"),
    ("request.timeout.ms", "5000"),
    ("delivery.timeout.ms", "10000"),
];

/// Producer settings that partition offsets by key, regardless of the connector's partitioner, because Kafka orders
/// records only within a partition.
const PARTITION_BY_KEY: [(&str, &str); 2] = [("partitioner.class", ""), ("partitioner.ignore.keys", "false")];

/// The task that the offsets belong to.
#[derive(Clone, Copy)]
pub(crate) struct OffsetsOwner<'a> {
    pub(crate) connector: &'a Arc<str>,
    pub(crate) task: u32,
    /// The connector configuration, with secrets resolved.
    pub(crate) config: &'a ConfigMap,
    /// The epoch of the run that writes the offsets.
    pub(crate) epoch: Epoch,
}

impl OffsetsOwner<'_> {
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

/// One connector's offsets in the offsets topics, and a writer for each topic.
pub(crate) struct SharedOffsets {
    connector: Arc<str>,
    /// The header that identifies the run that wrote an offset.
    epoch: RawHeader,
    /// The offsets topics and their contents: first the connector's own topic, then the worker's.
    topics: Vec<(Topic, TopicOffsets)>,
    /// One writer for each entry in `topics`.
    writers: Vec<Writer>,
    /// The first topic that may hold offsets but cannot be read, and why.
    unreadable: Option<(String, ClientError)>,
}

impl SharedOffsets {
    /// Reads the offsets topics named in the worker and connector configurations, creating any that are missing. Waits
    /// while the brokers are unavailable. Topics with a permanent error are skipped.
    ///
    /// # Errors
    /// When one of the connector's offsets cannot be parsed.
    pub(crate) async fn open(
        environment: &Environment,
        offsets_owner: OffsetsOwner<'_>,
    ) -> Result<Self, TopicsError> {
        let mut shared = Self::new(offsets_owner, Vec::new());
        let Some(settings) = environment.offsets_in_kafka.as_deref() else {
            return Ok(shared);
        };

        for topic in settings.topics(offsets_owner.config) {
            let is_workers = settings.topic.as_ref() == Some(&topic);
            let found = if is_workers {
                open_worker_topic(environment, &topic).await
            } else {
                open_connector_topic(environment, offsets_owner, &topic).await
            };
            match found {
                Ok(None) => {}
                Ok(Some((found, writer))) => {
                    let offsets = TopicOffsets::read(offsets_owner.connector, &found)?;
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

    /// Wraps topics that have already been read. They are written with the connector's producer overrides.
    pub(crate) fn from_read_topics(
        environment: &Environment,
        offsets_owner: OffsetsOwner<'_>,
        topics: Vec<(Topic, TopicOffsets)>,
    ) -> Self {
        let mut shared = Self::new(offsets_owner, topics);
        let writer = |_: &_| Writer::new(&environment.clients, offsets_owner.owner("producer.override."));
        shared.writers = shared.topics.iter().map(writer).collect();
        shared
    }

    fn new(offsets_owner: OffsetsOwner<'_>, topics: Vec<(Topic, TopicOffsets)>) -> Self {
        Self {
            connector: Arc::clone(offsets_owner.connector),
            epoch: topic_form::header(offsets_owner.epoch),
            topics,
            writers: Vec::new(),
            unreadable: None,
        }
    }

    /// Checks that every topic was readable. Call this for a source that has no offsets elsewhere and would otherwise
    /// start from the beginning.
    ///
    /// # Errors
    /// When a topic could not be read.
    pub(crate) fn require_readable(&self) -> Result<(), ConnectorError> {
        let Some((topic, cause)) = &self.unreadable else {
            return Ok(());
        };
        if matches!(cause, ClientError::MissingTopic(_)) {
            // Return the cause unchanged, because its message already tells the user what to do.
            return Err(crate::unit::client_error(cause.clone()));
        }

        let what = format!(
            "the offsets topic \"{topic}\" cannot be read, and starting without it could repeat every record. Grant READ and \
             WRITE on the topic, or remove the setting that names it (`offset.storage.topic` of the worker, \
             `offsets.storage.topic` of the connector)"
        );
        Err(ConnectorError::external(what).with_source(cause.clone()))
    }

    /// Returns the topics' offsets as they were when read.
    pub(crate) fn topics(&self) -> &[(Topic, TopicOffsets)] {
        &self.topics
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.topics.iter().map(|(topic, _)| topic.to_string()).collect()
    }

    /// Writes the changes to every topic and waits for the acknowledgements.
    pub(crate) async fn write(&self, changes: &[Change<'_>]) -> Result<(), ClientError> {
        for ((topic, offsets), writer) in self.topics.iter().zip(&self.writers) {
            let record = |change: &Change<'_>| offsets.record(topic, &self.connector, *change, &self.epoch);
            let records: Vec<OutgoingRecord> = changes.iter().filter_map(record).collect();
            writer.write(&records).await?;
        }
        Ok(())
    }
}

/// A topic's content and its writer, or `None` if the topic does not exist and cannot be created.
type Opened = Option<(Arc<CompactedTopic>, Writer)>;

/// Opens the worker's offsets topic with the worker's credentials. Tasks that start together share one read.
async fn open_worker_topic(environment: &Environment, topic: &NewTopic) -> Result<Opened, ClientError> {
    let own = environment.clients.worker_clients();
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

async fn open_connector_topic(
    environment: &Environment,
    offsets_owner: OffsetsOwner<'_>,
    topic: &NewTopic,
) -> Result<Opened, ClientError> {
    let clients = &environment.clients;
    let what = unusable(topic);
    let admin = offsets_owner.owner("admin.override.");
    let consumer = offsets_owner.owner("consumer.override.");

    if !retrying(&what, || ensure_exists(&**clients, &admin, topic)).await? {
        return Ok(None);
    }

    let keep = |key: &[u8]| topic_form::is_key_of(offsets_owner.connector, key);
    let found = retrying(&what, || clients.read_compacted(&consumer, &topic.name, &keep)).await?;
    let writer = Writer::new(clients, offsets_owner.owner("producer.override."));
    Ok(Some((Arc::new(found), writer)))
}

fn unusable(topic: &NewTopic) -> String {
    format!("The offsets topic \"{}\" cannot be used", topic.name)
}

struct Writer {
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    /// The producer, created on first use.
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
        // Take the producer out, so that it is not reused after a failed or cancelled write.
        let mut producer = match kept.take() {
            Some(producer) => producer,
            None => self.clients.producer(&self.owner).await?,
        };
        send_all(&mut *producer, records).await?;
        *kept = Some(producer);
        Ok(())
    }
}

/// Sends the records and waits until Kafka has acknowledged them all.
pub(crate) async fn send_all<P: RecordProducer + ?Sized>(
    producer: &mut P,
    records: &[OutgoingRecord],
) -> Result<(), ClientError> {
    let mut sent = 0;
    while let Some(rest) = records.get(sent..).filter(|rest| !rest.is_empty()) {
        sent += producer.send(rest).await?;
    }
    producer.flush();

    let mut reports = Vec::new();
    let mut delivered = 0;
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

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    fn error_for(cause: ClientError) -> ConnectorError {
        let owner = OffsetsOwner {
            connector: &"orders".into(),
            task: 0,
            config: &ConfigMap::new(),
            epoch: Epoch::from(1),
        };
        let mut shared = SharedOffsets::new(owner, Vec::new());
        shared.unreadable = Some(("offsets".to_owned(), cause));
        shared.require_readable().unwrap_err()
    }

    #[test]
    fn only_a_missing_topic_is_reported_without_advice_on_privileges() {
        let missing = error_for(ClientError::MissingTopic("create it".to_owned()));
        assert_eq!(missing.message(), "create it");

        let other = error_for(ClientError::Config("denied".to_owned()));
        assert!(other.message().contains("Grant READ"), "{other}");
        assert_eq!(other.source().unwrap().to_string(), "denied");
    }
}
