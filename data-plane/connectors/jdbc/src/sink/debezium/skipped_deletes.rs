//! Reports the deletes that Debezium's class skips because `delete.enabled` is unset.

use std::collections::BTreeMap;

use towpath_connect::{Finding, SinkRecord, Topic};
use towpath_connector_kit::change_events::TopicGaps;

use crate::sink::keys::DELETE_ENABLED;

const FIX: &str = "To apply deletes, set `delete.enabled=true` and `primary.key.mode=record_key`. To keep deleted rows, \
                   set `delete.enabled=false`";

/// The offset of each topic's first skipped delete. Later ones would change the finding all the time.
#[derive(Debug, Default)]
pub(crate) struct SkippedDeletes(BTreeMap<Topic, i64>);

impl SkippedDeletes {
    pub(crate) fn add(&mut self, record: &SinkRecord) {
        self.0
            .entry(record.original_topic().clone())
            .or_insert(record.original_offset());
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let mut gaps = TopicGaps::default();
        for (topic, offset) in &self.0 {
            let description =
                "a table keeps rows that its source has deleted, because `delete.enabled` is not set";
            gaps.add(topic, description.to_owned(), offset);
        }
        Some(gaps.finding("skipped-deletes", FIX)?.with_key(DELETE_ENABLED))
    }
}
