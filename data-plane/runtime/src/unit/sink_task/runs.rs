//! The differences in how a sink task consumes during a run, in which a connector catches up and then stops.

use std::sync::Arc;

use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients};

use crate::offsets::saved::{self, SavedTopic};
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

const AUTO_CREATE: &str = "allow.auto.create.topics";

/// Returns the consumer's owner. In a run the consumer does not auto-create topics, because a misspelled topic would
/// then look like an empty one.
pub(super) fn consumer_owner(context: &UnitContext, start: &TaskStart) -> ClientOwner {
    let mut owner = start.owner("consumer.override.");
    if context.spec.run.is_some() && !owner.overrides.contains_key(AUTO_CREATE) {
        owner.overrides.insert(AUTO_CREATE, "false");
    }
    owner
}

/// The offsets after the previous run.
pub(super) struct SavedOffsets {
    clients: Arc<dyn KafkaClients>,
    owner: ClientOwner,
    topics: Vec<SavedTopic>,
}

impl SavedOffsets {
    pub(super) fn new(context: &UnitContext, owner: ClientOwner) -> Self {
        let run = context.spec.run.as_ref();
        Self {
            clients: Arc::clone(&context.environment.clients),
            owner,
            topics: run.map(|run| run.saved_offsets.clone()).unwrap_or_default(),
        }
    }

    /// Returns the saved offsets of those partitions that have no committed offset.
    pub(super) async fn restore(
        &self,
        partitions: &[TopicPartition],
        committed: &TopicPartitionOffsets,
    ) -> Result<TopicPartitionOffsets, ClientError> {
        let is_missing =
            |partition: &TopicPartition| !committed.contains_key(partition) && partitions.contains(partition);
        saved::restore(&*self.clients, &self.owner, &self.topics, is_missing).await
    }
}
