//! Reads and writes Kafka's topics.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout};
use towpath_connect::ConfigMap;
use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientOwner, GroupConsumer, KafkaClients, OutgoingRecord, RawHeader, Subscription};
use towpath_testkit::topics::{self, OwnedMessage};

use crate::Outcome;

/// The timeout for any Kafka operation.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Clients of one broker.
pub(crate) struct Topics {
    clients: RdKafkaClients,
    reader: topics::Topics,
}

impl Topics {
    pub(crate) fn new(kafka: &str) -> Self {
        let config = [("bootstrap.servers", kafka)].into_iter().collect();
        Self {
            clients: RdKafkaClients::new(Arc::new(config)),
            reader: topics::Topics::new(kafka),
        }
    }

    /// Writes records and waits for their acknowledgement. The broker creates missing topics automatically.
    pub(crate) async fn write(&self, records: &[OutgoingRecord]) -> Outcome<()> {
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

    /// Reads all records from the topics that `wanted` selects, ordered by topic and offset.
    pub(crate) async fn read(&self, wanted: impl Fn(&str) -> bool) -> Outcome<Vec<OwnedMessage>> {
        let all = self.clients.admin(&ConfigMap::new())?.topics().await?;
        let names = all.into_keys().filter(|topic| wanted(topic));
        Ok(self.reader.read(names.collect()).await?)
    }

    /// Creates a topic by writing a record without headers, and returns a consumer of it.
    pub(crate) async fn follow(&self, topic: &str) -> Outcome<Box<dyn GroupConsumer>> {
        self.write(&[outgoing(topic, None, None, None, Vec::new())])
            .await?;
        let subscription = Subscription::Topics(vec![topic.to_owned()]);
        Ok(self.clients.consumer(&owner(topic), &subscription).await?)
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
pub(crate) fn outgoing(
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
        owns_value: false,
        value,
        timestamp,
        headers: headers.into(),
        token: 0,
    }
}

/// Converts bytes to the case notation: a string if they are valid UTF-8, otherwise Base64.
pub(super) fn to_json(bytes: Option<&[u8]>) -> Json {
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
