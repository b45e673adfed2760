//! An in-memory offset store for tests.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use towpath_connect::{OffsetMap, Result};
use towpath_types::Epoch;

use towpath_runtime::offsets::{KafkaOffsetMarks, KeptOffsets, OffsetCommit, OffsetStore};

/// Stores source offsets with the same semantics as the control plane.
#[derive(Debug, Default)]
pub struct MemoryOffsetStore {
    /// A std mutex: never held across an await.
    offsets: Mutex<HashMap<String, KeptOffsets>>,
}

impl MemoryOffsetStore {
    /// Sets one offset, or deletes it if `offset` is `None`.
    pub fn put(&self, connector: &str, partition: &OffsetMap, offset: Option<OffsetMap>) {
        put(
            self.lock().entry(connector.to_owned()).or_default(),
            partition,
            offset,
        );
    }

    /// All offsets of a connector.
    pub fn of(&self, connector: &str) -> Vec<(OffsetMap, OffsetMap)> {
        self.kept(connector).offsets.into_vec()
    }

    /// Everything that is stored for a connector.
    pub fn kept(&self, connector: &str) -> KeptOffsets {
        self.lock().get(connector).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, KeptOffsets>> {
        self.offsets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn put(kept: &mut KeptOffsets, partition: &OffsetMap, offset: Option<OffsetMap>) {
    match offset {
        Some(offset) => kept.offsets.insert(partition.clone(), offset),
        None => kept.offsets.remove(partition),
    }
}

fn note(kept: &mut KeptOffsets, commit: &OffsetCommit) {
    let is_copy = !commit.in_kafka.is_empty();
    if is_copy {
        let offsets = &kept.offsets;
        let marks = kept.in_kafka.get_or_insert_with(|| KafkaOffsetMarks {
            newer_here: offsets
                .iter()
                .map(|(partition, _)| (partition.clone(), Epoch(0)))
                .collect(),
            ..KafkaOffsetMarks::default()
        });
        marks.topics.clone_from(&commit.in_kafka);
        let number = commit
            .unit
            .task_number()
            .map_or(0, towpath_types::TaskNumber::get);
        if !commit.without_transactions {
            marks.tasks = marks.tasks.max(number + 1);
        }
    }

    let Some(marks) = &mut kept.in_kafka else { return };
    for (partition, _) in &commit.offsets {
        if is_copy {
            marks.newer_here.remove(partition);
        } else {
            marks.newer_here.insert(partition.as_ref().clone(), commit.epoch);
        }
    }
}

#[async_trait]
impl OffsetStore for MemoryOffsetStore {
    async fn commit(&self, commit: OffsetCommit) -> Result<()> {
        let name = commit.unit.connector_name().as_str().to_owned();
        let mut all = self.lock();
        let kept = all.entry(name).or_default();
        note(kept, &commit);
        for (partition, offset) in commit.offsets {
            put(kept, &partition, offset);
        }
        Ok(())
    }

    async fn read(&self, connector: &str) -> Result<KeptOffsets> {
        Ok(self.kept(connector))
    }
}
