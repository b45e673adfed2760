//! The copy of a sink's offsets that the control plane saves between runs. It supplies the offsets that Kafka has
//! deleted because the consumer group was empty for longer than `offsets.retention.minutes`.

use std::collections::BTreeMap;

use towpath_connect::{Topic, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients};

/// The saved offsets of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedTopic {
    pub topic: Topic,
    /// The topic's ID when the offsets were saved.
    pub id: String,
    /// Pairs of partition and offset.
    pub offsets: Vec<(i32, i64)>,
}

impl SavedTopic {
    fn entries(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.offsets.iter().map(|&(partition, offset)| {
            let topic = Topic::clone(&self.topic);
            (TopicPartition { topic, partition }, offset)
        })
    }
}

/// Returns the saved offsets of the selected partitions. Omits topics that were recreated after the offsets were saved,
/// because the old offsets would skip records there. Contacts Kafka only if a selected partition has a saved offset.
///
/// # Errors
/// When the IDs of the topics cannot be read.
pub async fn restore(
    clients: &dyn KafkaClients,
    owner: &ClientOwner,
    saved: &[SavedTopic],
    is_selected: impl Fn(&TopicPartition) -> bool,
) -> Result<TopicPartitionOffsets, ClientError> {
    let mut wanted: Vec<&SavedTopic> = saved.iter().collect();
    wanted.retain(|topic| topic.entries().any(|(partition, _)| is_selected(&partition)));
    if wanted.is_empty() {
        return Ok(TopicPartitionOffsets::new());
    }
    let names: Vec<String> = wanted.iter().map(|topic| topic.topic.to_string()).collect();
    let ids = clients.topic_ids(owner, &names).await?;
    wanted.retain(|topic| ids.get(&*topic.topic) == Some(&topic.id));
    let entries = wanted.into_iter().flat_map(SavedTopic::entries);
    Ok(entries.filter(|(partition, _)| is_selected(partition)).collect())
}

/// Builds the copy of these offsets for the control plane to save. Omits topics without an ID, because it would be
/// impossible to detect that they were recreated.
///
/// # Errors
/// When the IDs of the topics cannot be read.
pub async fn copy(
    clients: &dyn KafkaClients,
    owner: &ClientOwner,
    offsets: &TopicPartitionOffsets,
) -> Result<Vec<SavedTopic>, ClientError> {
    let mut topics = BTreeMap::<&Topic, Vec<(i32, i64)>>::new();
    for (partition, offset) in offsets {
        topics
            .entry(&partition.topic)
            .or_default()
            .push((partition.partition, *offset));
    }

    if topics.is_empty() {
        return Ok(Vec::new());
    }

    let names: Vec<String> = topics.keys().map(ToString::to_string).collect();
    let mut ids = clients.topic_ids(owner, &names).await?;
    let saved = topics.into_iter().filter_map(|(topic, offsets)| {
        Some(SavedTopic {
            topic: Topic::clone(topic),
            id: ids.remove(&**topic)?,
            offsets,
        })
    });
    Ok(saved.collect())
}
