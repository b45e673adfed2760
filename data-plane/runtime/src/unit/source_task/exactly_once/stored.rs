//! The source offsets as of the task's start, and the records that update them.

use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{OffsetMap, OffsetReader, Result, Topic};
use towpath_kafka_api::{OutgoingRecord, RawHeader};
use towpath_types::Epoch;

use super::offsets::PartitionOffset;
use super::transaction::OFFSET_TOKEN;
use crate::offsets::KeptOffsets;
use crate::offsets::newest::newest;
use crate::offsets::partitions::first_occurrences;
use crate::offsets::topic_form::{self, TopicOffsets};

/// The offsets that the task read at its start. One read is enough, because only this connector's tasks write the
/// offsets, and earlier task sets have been fenced.
pub(super) struct StoredOffsets {
    connector: Arc<str>,
    /// The connector's own topic comes first, then the worker's.
    topics: Vec<(Topic, TopicOffsets)>,
    kept: KeptOffsets,
    /// The header that identifies the run that wrote an offset.
    epoch: RawHeader,
}

impl StoredOffsets {
    pub(super) fn new(
        connector: Arc<str>,
        topics: Vec<(Topic, TopicOffsets)>,
        kept: KeptOffsets,
        epoch: Epoch,
    ) -> Self {
        Self {
            connector,
            topics,
            kept,
            epoch: topic_form::header(epoch),
        }
    }

    pub(super) fn topic_names(&self) -> Vec<String> {
        self.topics.iter().map(|(topic, _)| topic.to_string()).collect()
    }

    /// Returns whether this is an offsets topic, to which source records must not be sent.
    pub(super) fn is_offsets_topic(&self, topic: &str) -> bool {
        self.topics.iter().any(|(name, _)| name.as_ref() == topic)
    }

    /// Builds one offset record for each offsets topic.
    pub(super) fn records(
        &self,
        (partition, offset): &PartitionOffset,
    ) -> impl Iterator<Item = OutgoingRecord> {
        self.topics.iter().map(move |(topic, offsets)| OutgoingRecord {
            topic: Arc::clone(topic),
            partition: None,
            key: Some(offsets.key(&self.connector, partition.as_deref())),
            owns_value: false,
            value: offset.as_ref().map(topic_form::value),
            timestamp: None,
            headers: vec![self.epoch.clone()].into(),
            token: OFFSET_TOKEN,
        })
    }

    /// Returns the offsets that are in Kafka but not in the control plane, because a task was killed before copying
    /// them or Kafka Connect wrote them.
    pub(super) fn missing_from_store(&self) -> Vec<PartitionOffset> {
        let mut missing: Vec<PartitionOffset> = Vec::new();
        let mut is_first = first_occurrences();
        for (partition, _) in self.topics.iter().flat_map(|(_, offsets)| offsets.iter()) {
            let Some(found) = newest(&self.topics, &self.kept, partition).filter(|found| found.is_in_kafka)
            else {
                continue;
            };
            if self.kept.get(partition) != Some(found.offset) && is_first(Some(partition)) {
                missing.push((Some(Arc::new(partition.clone())), Some(found.offset.clone())));
            }
        }
        missing
    }
}

#[async_trait]
impl OffsetReader for StoredOffsets {
    async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        let find = |partition| newest(&self.topics, &self.kept, partition).map(|found| found.offset.clone());
        Ok(partitions.iter().map(find).collect())
    }
}
