//! Verifies that a table receives the change events of only one source table, in their original order. A truncation or
//! a new key affects all rows, so it is correct only then.

use std::collections::{BTreeMap, HashMap, HashSet};

use towpath_connect::{SinkRecord, Topic, TopicPartition};

use super::change;
use super::settings::SinkSettings;
use crate::table::TableId;

/// The key field that Debezium's `ByLogicalTableRouter` adds to the tables that it merges.
pub(crate) const MERGED_TABLE_COLUMN: &str = "__dbz__physicalTableIdentifier";

/// What the task has learned about the origin of its records.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// The highest partition that was ever assigned, for each topic.
    last_partitions: BTreeMap<Topic, i32>,
    /// The name of the first envelope schema seen for each table.
    envelopes: HashMap<TableId, String>,
    merged: HashSet<TableId>,
}

impl Sources {
    pub(crate) fn add_partitions(&mut self, partitions: &[TopicPartition]) {
        for TopicPartition { topic, partition } in partitions {
            let last = self.last_partitions.entry(topic.clone()).or_default();
            *last = (*partition).max(*last);
        }
    }

    /// Notes that the table receives events with this envelope name, which Debezium derives from the source table.
    pub(crate) fn add_envelope(&mut self, table: &TableId, name: &str) {
        let first = self.envelopes.entry(table.clone());
        if first.or_insert_with(|| name.to_owned()).as_str() != name {
            self.mark_merged(table);
        }
    }

    pub(crate) fn mark_merged(&mut self, table: &TableId) {
        self.merged.insert(table.clone());
    }

    /// # Errors
    /// Explains why the event may be out of order or may affect the rows of another source table.
    pub(crate) fn verify(
        &self,
        record: &SinkRecord,
        table: &TableId,
        settings: &SinkSettings,
    ) -> Result<(), String> {
        let topic = record.original_topic();
        let last_partition = self.last_partitions.get(topic).copied().unwrap_or_default();
        if last_partition.max(record.original_partition()) > 0 {
            return Err(format!(
                "topic \"{topic}\" has several partitions, so the event is not ordered with the other rows"
            ));
        }
        if self.merged.contains(table) {
            return Err("the table also has the rows of another source table".to_owned());
        }
        let doubt = if settings.events.has_single_source {
            return Ok(());
        } else if settings.has_several_tasks {
            "other tasks may read other partitions for this table"
        } else if !self.has_own_table(record, settings) {
            "the topic and table names do not rule out that several source tables are merged"
        } else {
            return Ok(());
        };
        Err(format!(
            "{doubt}; if each table copies one source table through a topic with one partition, set \
             `change.events.single.source` to `true`"
        ))
    }

    /// Whether the topic is named after the event's source table, and no other topic leads to the same table.
    fn has_own_table(&self, record: &SinkRecord, settings: &SinkSettings) -> bool {
        let (topic, routed) = (record.original_topic(), &record.record.topic);
        if !change::source_table(&record.record).is_some_and(|name| ends_with_name(topic, name)) {
            return false;
        }
        let is_named_after_topic = settings.names.has_table_per_topic() && ends_with_name(topic, routed);
        let mut others = self.last_partitions.keys().filter(|other| *other != topic);
        others.all(|other| is_named_after_topic && !ends_with_name(other, routed))
    }
}

/// Whether `name` is the topic's name, or the part after one of its dots.
fn ends_with_name(topic: &str, name: &str) -> bool {
    let prefix = topic.strip_suffix(name);
    prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}
