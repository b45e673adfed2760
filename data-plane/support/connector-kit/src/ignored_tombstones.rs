//! Reports tombstones that are ignored only because `behavior.on.null.values` is unset, as a known loss.

use std::collections::HashSet;

use towpath_connect::{ConfigMap, Finding, SinkRecord, Topic};

use crate::change_events::TopicGaps;

const KEY: &str = "behavior.on.null.values";

/// The topics whose deletes a sink that keeps rows by key has not applied.
#[derive(Debug, Default)]
pub struct IgnoredTombstones {
    topics: HashSet<Topic>,
    gaps: TopicGaps,
}

impl IgnoredTombstones {
    /// Returns `None` if the user has chosen what happens to tombstones.
    pub fn from_config(config: &ConfigMap) -> Option<Self> {
        config.get(KEY).is_none().then(Self::default)
    }

    /// Records an ignored tombstone. Only a topic's first one with a key counts, so that the finding stays stable.
    pub fn add(&mut self, record: &SinkRecord) {
        let topic = record.original_topic();
        if !record.record.key.is_null() && self.topics.insert(topic.clone()) {
            let description = format!(
                "deleted rows stay in the target, because tombstones are ignored while `{KEY}` is unset"
            );
            let occurrence = format!("{}/{}", record.original_partition(), record.original_offset());
            self.gaps.add(topic, description, occurrence);
        }
    }

    /// Returns the known loss, if a tombstone was ignored.
    pub fn finding(&self) -> Option<Finding> {
        let fix =
            format!("before a repair, set `{KEY}` to `delete`; to keep deleted rows, set it to `ignore`");
        Some(self.gaps.finding("ignored-tombstones", &fix)?.with_key(KEY))
    }
}
