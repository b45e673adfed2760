//! Reads the IDs of topics with a short-lived consumer, which joins no group.

use std::collections::HashMap;
use std::time::Duration;

use towpath_kafka_api::ClientError;
use towpath_librdkafka::BatchConsumer;

use crate::config::Translated;

/// The request timeout. It is short because a sink task may be waiting in the middle of a rebalance.
const TIMEOUT: Duration = Duration::from_secs(10);
const WHAT: &str = "the IDs of the connector's topics could not be read";

pub(crate) fn unanswered() -> ClientError {
    ClientError::Retriable(format!("{WHAT}: no broker responded"))
}

/// Returns `TOPIC_ID/CLUSTER_ID`, the form that [`towpath_connect::sink::TopicChange`] compares.
pub(crate) fn qualified(topic_id: &str, cluster_id: &str) -> String {
    format!("{topic_id}/{cluster_id}")
}

pub(crate) async fn read(
    translated: Translated,
    topics: &[String],
) -> Result<HashMap<String, String>, ClientError> {
    let mut config = translated.librdkafka.to_client_config();
    config.remove("group.instance.id");
    let consumer =
        BatchConsumer::new(&config).map_err(|error| ClientError::Config(format!("{WHAT}: {error}")))?;
    let found = consumer.describe_topics(topics, TIMEOUT).await;
    let found = found.ok_or_else(unanswered)?;
    let known = found
        .into_iter()
        .filter_map(|(topic, found)| Some((topic, found.id.to_hex()?)));
    Ok(known.collect())
}
