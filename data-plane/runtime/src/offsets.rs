//! Source offset storage, in the control plane (through [`OffsetStore`]) and in Kafka topics.

mod current;
pub(crate) mod fences;
pub(crate) mod newest;
pub(crate) mod partitions;
pub(crate) mod reads;
mod retained;
pub mod saved;
pub(crate) mod shared;
pub mod topic_form;
pub(crate) mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{OffsetMap, Result};
use towpath_types::{Epoch, UnitId};

pub use current::current_offsets;
pub use partitions::PartitionMap;
pub use retained::RetainedOffsets;

/// A task's offset commit: the latest offset of each source partition that has advanced.
#[derive(Clone, Debug)]
pub struct OffsetCommit {
    /// The task.
    pub unit: UnitId,
    /// The epoch of the task's run. Commits from an earlier run are rejected.
    pub epoch: Epoch,
    /// Partitions and their offsets. `None` deletes an offset.
    pub offsets: Vec<(Arc<OffsetMap>, Option<OffsetMap>)>,
    /// The Kafka topics that also hold these offsets, with the connector's own topic first.
    pub in_kafka: Vec<String>,
    /// Whether the task writes without transactions. Such a task leaves no transactional producer to fence.
    pub without_transactions: bool,
}

/// A connector's offsets in the offset store.
#[derive(Clone, Debug, Default)]
pub struct KeptOffsets {
    pub offsets: PartitionMap<OffsetMap>,
    /// How these offsets relate to those in Kafka. `None` if the connector has never written offsets to Kafka.
    pub in_kafka: Option<KafkaOffsetMarks>,
    /// What the connector's tasks remember across restarts, by key.
    pub notes: BTreeMap<String, String>,
}

/// Tracks whether the store or Kafka has the latest offsets, for a connector that has written offsets to Kafka.
#[derive(Clone, Debug, Default)]
pub struct KafkaOffsetMarks {
    /// The topics used by the last run that wrote to Kafka, with the connector's own topic first.
    pub topics: Vec<String>,
    /// The number of tasks that have used transactions: tasks `0..tasks` have written to `topics` transactionally.
    pub tasks: u32,
    /// Partitions whose offset was set or deleted only in the store, with the epoch of that change. An offset written
    /// to Kafka in a later epoch takes precedence.
    pub newer_here: PartitionMap<Epoch>,
}

impl KeptOffsets {
    /// The offset of a partition.
    pub fn get(&self, partition: &OffsetMap) -> Option<&OffsetMap> {
        self.offsets.get(partition)
    }
}

/// Stores source offsets durably.
#[async_trait]
pub trait OffsetStore: Send + Sync {
    /// Returns once the offsets are durable.
    ///
    /// # Errors
    /// `Retriable` when the store does not respond. `External` when the commit is rejected because the task's run has
    /// ended.
    async fn commit(&self, commit: OffsetCommit) -> Result<()>;

    /// All offsets of a connector.
    ///
    /// # Errors
    /// `Retriable` when the store does not answer.
    async fn read(&self, connector: &str) -> Result<KeptOffsets>;
}
