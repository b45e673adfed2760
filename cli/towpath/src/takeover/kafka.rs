//! Reads and writes Kafka Connect's internal topics, with the worker's own client settings.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_config::worker_config::OffsetsInKafka;
use towpath_connect::ConfigMap;
use towpath_kafka::{Group, RdKafkaClients};
use towpath_kafka_api::{
    ClientError, ClientOwner, CompactedTopic, KafkaClients as _, OutgoingRecord, ReadAs, Subscription,
};
use towpath_runtime::debezium::version_in_topics;
use towpath_worker::WorkerSettings;

use super::config_topic::{self, Connector, Marker};
use super::status_topic::Statuses;

/// Short timeouts, so that a delayed record cannot stop a connector that was resumed in Kafka Connect much later.
const PRODUCER_LIMITS: [(&str, &str); 4] = [
    ("linger.ms", "0"),
    ("request.timeout.ms", "5000"),
    ("delivery.timeout.ms", "10000"),
    ("max.block.ms", "10000"),
];
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// The most topics of a connector that are searched for its Debezium release.
const MAX_TOPICS: usize = 200;

pub(super) struct Kafka {
    pub(super) clients: Arc<RdKafkaClients>,
    pub(super) group_id: String,
    pub(super) worker_id: String,
    pub(super) config_topic: Option<String>,
    status_topic: Option<String>,
    pub(super) offsets: Option<Arc<OffsetsInKafka>>,
}

impl Kafka {
    pub(super) fn new(settings: &WorkerSettings) -> Self {
        let topic = |key| {
            let name = settings.config.get(key).map(str::trim);
            name.filter(|name| !name.is_empty()).map(str::to_owned)
        };
        Self {
            clients: Arc::new(RdKafkaClients::new(Arc::clone(&settings.config)).with_own_settings()),
            group_id: settings.group_id.clone(),
            worker_id: settings.worker_id.clone(),
            config_topic: topic("config.storage.topic"),
            status_topic: topic("status.storage.topic"),
            offsets: settings.offsets_in_kafka.clone(),
        }
    }

    /// Returns a client that observes Kafka Connect's group and its config topic.
    pub(super) fn connect_group(&self, config_topic: &str) -> Result<Group, ClientError> {
        self.clients.group(&self.group_id, "towpath-server", config_topic)
    }

    pub(super) async fn connectors(&self, topic: &str) -> Result<BTreeMap<String, Connector>, ClientError> {
        let records = self.read(topic, &config_topic::is_needed).await?;
        Ok(config_topic::parse(&values(&records).collect()))
    }

    /// Returns `None` if the status topic is not set, does not exist or may not be read.
    pub(super) async fn statuses(&self) -> Result<Option<Statuses>, ClientError> {
        let Some(topic) = &self.status_topic else {
            return Ok(None);
        };
        let records = self.read_if_allowed(topic).await?;
        Ok((!records.is_empty()).then(|| Statuses::parse(values(&records))))
    }

    /// Returns the Debezium release of the topics' newest records, or `None` if no readable record shows it.
    pub(super) async fn debezium_version(&self, topics: &[String]) -> Option<String> {
        let topics = Subscription::Topics(topics.iter().take(MAX_TOPICS).cloned().collect());
        let found =
            version_in_topics(Arc::clone(&self.clients) as _, owner(), ReadAs::Consumer, topics).await;
        found
            .inspect_err(|error| tracing::debug!(%error, "cannot read Debezium's records"))
            .ok()?
    }

    /// Returns the connectors that an offsets topic knows, including those whose offsets were reset.
    pub(super) async fn offset_owners(&self, topic: &str) -> Result<HashSet<String>, ClientError> {
        let records = self.read_if_allowed(topic).await?;
        let owner = |key: &[u8]| serde_json::from_slice::<(String, serde_json::Value)>(key).ok();
        Ok(records.keys().filter_map(|key| Some(owner(key)?.0)).collect())
    }

    /// Stops a connector in the config topic, and records the state of its import there.
    pub(super) async fn mark(&self, topic: &str, name: &str, marker: &Marker) -> Result<(), ClientError> {
        let records = config_topic::stop_records(name, marker).map(|(key, value)| OutgoingRecord {
            topic: topic.into(),
            // Kafka Connect requires a config topic with one partition.
            partition: Some(0),
            key: Some(key.into()),
            owns_value: false,
            value: Some(value.into()),
            timestamp: None,
            headers: Default::default(),
            token: 0,
        });
        let written = tokio::time::timeout(WRITE_TIMEOUT, self.write(&records)).await;
        written
            .map_err(|_| ClientError::Retriable(format!("topic \"{topic}\" could not be written in time")))?
    }

    /// Writes each record only after the previous one is acknowledged.
    async fn write(&self, records: &[OutgoingRecord]) -> Result<(), ClientError> {
        let limited = ClientOwner {
            overrides: PRODUCER_LIMITS.into_iter().collect(),
            ..owner()
        };
        let mut producer = self.clients.producer(&limited).await?;
        for record in records {
            while producer.send(std::slice::from_ref(record)).await? == 0 {}
            producer.flush();
            let mut reports = Vec::new();
            while reports.is_empty() {
                producer.delivered().await;
                producer.drain_deliveries(&mut reports);
            }
            reports
                .into_iter()
                .try_for_each(|report| report.result.map(drop))?;
        }
        Ok(())
    }

    /// Reads a compacted topic. A missing topic counts as empty, and is not created.
    async fn read(
        &self,
        topic: &str,
        keep: &(dyn for<'k> Fn(&'k [u8]) -> bool + Send + Sync),
    ) -> Result<CompactedTopic, ClientError> {
        if !self.clients.topic_exists(&owner(), topic).await? {
            return Ok(CompactedTopic::new());
        }
        self.clients.read_compacted(&owner(), topic, keep).await
    }

    async fn read_if_allowed(&self, topic: &str) -> Result<CompactedTopic, ClientError> {
        match self.read(topic, &|_| true).await {
            Err(ClientError::Fatal(error)) => {
                tracing::warn!(topic, error, "the import continues without this topic");
                Ok(CompactedTopic::new())
            }
            read => read,
        }
    }
}

/// The owner of a client that serves no connector.
pub(super) fn owner() -> ClientOwner {
    ClientOwner {
        connector: "".into(),
        task: 0,
        overrides: ConfigMap::new(),
    }
}

/// Returns the keys and values, without tombstones.
fn values(records: &CompactedTopic) -> impl Iterator<Item = (&str, &[u8])> {
    let records = records.iter();
    records.filter_map(|(key, record)| Some((std::str::from_utf8(key).ok()?, &record.as_ref()?.value[..])))
}
