//! Reads and writes Kafka's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout};
use towpath_connect::{ConfigMap, TopicPartitionOffsets};
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{
    ClientOwner, ConsumedRecord, ConsumerEvent, GroupConsumer, KafkaClients, OutgoingRecord, RawHeader,
    Subscription,
};

use crate::Outcome;

/// The timeout for any Kafka operation.
const TIMEOUT: Duration = Duration::from_secs(60);
const READ_WAIT: Duration = Duration::from_millis(500);
/// The key of the marker record that ends a topic.
const END: &[u8] = b"the end of the oracle's batch";

/// Clients of one broker.
pub(crate) struct Topics {
    clients: RdKafkaClients,
}

impl Topics {
    pub(crate) fn new(kafka: &str) -> Self {
        let config = [("bootstrap.servers", kafka)].into_iter().collect();
        Self {
            clients: RdKafkaClients::new(Arc::new(config)),
        }
    }

    /// Writes records and waits for their acknowledgement. The broker creates missing topics automatically.
    pub(super) async fn write(&self, records: &[OutgoingRecord]) -> Outcome<()> {
        let mut producer = self.clients.producer(&owner("writer")).await?;
        let mut sent = 0;
        while sent < records.len() {
            sent += producer.send(&records[sent..]).await?;
        }
        producer.flush();
        let mut deliveries = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        while deliveries.len() < records.len() {
            timeout(deadline - Instant::now(), producer.delivered()).await?;
            producer.drain_deliveries(&mut deliveries);
        }
        for delivery in deliveries {
            delivery.result?;
        }
        Ok(())
    }

    /// Reads all records from the topics that `wanted` selects, ordered by topic and offset. `reader` must be a name
    /// that has not been used before.
    pub(crate) async fn read(
        &self,
        reader: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> Outcome<Vec<ConsumedRecord>> {
        let topics = self.clients.admin(&ConfigMap::new())?.topics().await?;
        let topics: BTreeMap<String, i32> = topics.into_iter().filter(|(topic, _)| wanted(topic)).collect();
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let ends = topics.iter().flat_map(|(topic, partitions)| {
            (0..*partitions).map(|partition| OutgoingRecord {
                partition: Some(partition),
                ..outgoing(topic, (Some(END.into()), None), (None, Vec::new()))
            })
        });
        let ends: Vec<OutgoingRecord> = ends.collect();
        self.write(&ends).await?;
        let subscription = Subscription::Topics(topics.into_keys().collect());
        let records = self.read_to(ends.len(), &subscription, reader);
        timeout(TIMEOUT, records).await?
    }

    /// Creates a topic by writing a record without headers, and returns a consumer of it.
    pub(crate) async fn follow(&self, topic: &str) -> Outcome<Box<dyn GroupConsumer>> {
        self.write(&[outgoing(topic, None, None, None, Vec::new())])
            .await?;
        let subscription = Subscription::Topics(vec![topic.to_owned()]);
        Ok(self.clients.consumer(&owner(topic), &subscription).await?)
    }

    /// Reads until this many partitions have reached their end marker. The reader commits no offsets, so it receives
    /// records and markers again after a rebalance; each counts once.
    async fn read_to(
        &self,
        partitions: usize,
        topics: &Subscription,
        reader: &str,
    ) -> Outcome<Vec<ConsumedRecord>> {
        let mut consumer = self.clients.consumer(&owner(reader), topics).await?;
        let (mut records, mut ended, mut batch) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        while ended.len() < partitions {
            match consumer.next(READ_WAIT, &mut batch).await? {
                ConsumerEvent::Assigned(_) => {
                    consumer
                        .complete_assignment(&TopicPartitionOffsets::new())
                        .await?;
                }
                ConsumerEvent::Revoked(_) | ConsumerEvent::Lost(_) => consumer.complete_revocation().await?,
                ConsumerEvent::Records | ConsumerEvent::Idle => {}
            }
            for record in batch.drain(..) {
                if record.key.as_deref() == Some(END) {
                    ended.insert((record.topic.clone(), record.partition));
                } else {
                    records.insert((record.topic.clone(), record.partition, record.offset), record);
                }
            }
        }
        consumer.close().await;
        Ok(records.into_values().collect())
    }
}

fn owner(name: &str) -> ClientOwner {
    ClientOwner {
        connector: name.into(),
        task: 0,
        overrides: ConfigMap::new(),
    }
}

/// A record for a topic: key and value, timestamp and headers.
pub(super) fn outgoing(
    topic: &str,
    key: Option<Bytes>,
    value: Option<Bytes>,
    timestamp: Option<i64>,
    headers: Vec<RawHeader>,
) -> OutgoingRecord {
    OutgoingRecord {
        topic: topic.into(),
        partition: None,
        key,
        value,
        timestamp,
        headers,
        token: 0,
    }
}

/// Converts bytes to the case notation: a string if they are valid UTF-8, otherwise Base64.
pub(super) fn to_json(bytes: Option<&Bytes>) -> Json {
    match bytes {
        None => Json::Null,
        Some(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(_) => json!({ "$bytes": BASE64.encode(bytes) }),
        },
    }
}

/// The reverse of [`to_json`].
pub(super) fn from_json(json: &Json) -> Outcome<Option<Bytes>> {
    Ok(match json {
        Json::Null => None,
        Json::String(text) => Some(text.clone().into()),
        other => {
            let text = other["$bytes"]
                .as_str()
                .ok_or_else(|| format!("no bytes: {other}"))?;
            Some(BASE64.decode(text)?.into())
        }
    })
}
