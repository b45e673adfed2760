//! The copy of a sink's offsets that is saved after each run, because Kafka deletes the offsets of a consumer group that
//! stays empty. No revision or outcome depends on it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::ConnectorName;

use crate::{ClusterState, Origin};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedOffsets {
    /// The time of the latest offset alteration or run start that the copy reflects. A copy never replaces a newer
    /// copy.
    pub as_of_ms: u64,
    /// The value of `consumer.override.group.id` that the offsets belong to.
    pub group: Option<String>,
    pub topics: Vec<SavedTopic>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTopic {
    pub topic: String,
    pub id: String,
    /// Pairs of partition and offset.
    pub offsets: Vec<(i32, i64)>,
}

/// A request to replace the saved offsets of a connector that has had a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveOffsets {
    pub connector: ConnectorName,
    pub offsets: Arc<SavedOffsets>,
}

impl ClusterState {
    /// Clears the saved offsets of a connector whose offsets have been altered.
    pub(crate) fn clear_saved_offsets(&mut self, connector: &ConnectorName, origin: &Origin) {
        if let Some(saved) = self.saved_offsets_mut(connector) {
            *saved = Some(Arc::new(SavedOffsets {
                as_of_ms: origin.at_ms,
                ..SavedOffsets::default()
            }));
        }
    }

    pub(crate) fn save_offsets(&mut self, save: &SaveOffsets) {
        if let Some(saved) = self.saved_offsets_mut(&save.connector)
            && saved.as_deref().map_or(0, |saved| saved.as_of_ms) <= save.offsets.as_of_ms
        {
            *saved = Some(Arc::clone(&save.offsets));
        }
    }

    fn saved_offsets_mut(&mut self, name: &ConnectorName) -> Option<&mut Option<Arc<SavedOffsets>>> {
        let runs = self.tables.connectors.get_mut(name)?.runs.as_mut()?;
        Some(&mut Arc::make_mut(runs).saved_offsets)
    }
}
