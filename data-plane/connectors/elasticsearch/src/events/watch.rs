//! Notices that an index was deleted or restored after this task wrote to it. An index has no offsets to continue from, so
//! the loss is reported. This module sends no requests.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::{Finding, TopicPartition};
use towpath_connector_kit::change_events::TopicGaps;
use tracing::warn;

use super::index::Index;

#[derive(Debug, Default)]
pub(super) struct Watch {
    indexes: HashMap<Arc<str>, Watched>,
    gaps: TopicGaps,
}

#[derive(Debug)]
struct Watched {
    identity: String,
    /// The index's `Meta::assigned_at_ms`.
    assigned_at_ms: i64,
    partition: TopicPartition,
    /// A rebalance usually returns the partition, so the index is remembered meanwhile.
    is_assigned: bool,
}

impl Watch {
    pub(super) fn add(&mut self, index: &Index, partition: TopicPartition) {
        let watched = Watched {
            identity: index.identity.clone(),
            assigned_at_ms: index.meta.assigned_at_ms,
            partition,
            is_assigned: true,
        };
        self.indexes.insert(Arc::clone(&index.name), watched);
    }

    /// Stops watching an index that the sink itself empties or deletes.
    pub(super) fn remove(&mut self, name: &str) {
        self.indexes.remove(name);
    }

    pub(super) fn open(&mut self, partitions: &[TopicPartition]) {
        for watched in self.indexes.values_mut() {
            watched.is_assigned |= partitions.contains(&watched.partition);
        }
    }

    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        for watched in self.indexes.values_mut() {
            watched.is_assigned &= !partitions.contains(&watched.partition);
        }
    }

    /// The name and [`Index::identity`] of each index to check.
    pub(super) fn expected(&self) -> Vec<(Arc<str>, String)> {
        let assigned = self.indexes.iter().filter(|(_, watched)| watched.is_assigned);
        assigned
            .map(|(name, watched)| (Arc::clone(name), watched.identity.clone()))
            .collect()
    }

    /// Compares what the search engine has under a name with the index that the task wrote to.
    pub(super) fn observe(&mut self, name: &str, found: Option<&Index>) {
        let Some(watched) = self.indexes.get_mut(name) else {
            return;
        };
        match found {
            // A later task may have recreated the index for a truncation.
            Some(index)
                if index.identity == watched.identity
                    || index.meta.assigned_at_ms > watched.assigned_at_ms =>
            {
                watched.identity.clone_from(&index.identity);
                watched.assigned_at_ms = index.meta.assigned_at_ms;
            }
            Some(_) | None => {
                warn!(
                    index = name,
                    "index was deleted, restored or replaced; it may lack documents"
                );
                let description =
                    format!("index \"{name}\" was deleted, restored or replaced, so it may lack documents");
                self.gaps
                    .add(&watched.partition.topic, description, &watched.identity);
                self.remove(name);
            }
        }
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.gaps.finding("replaced-index", "")
    }
}
