//! Verifies that a target, such as a table or an index, receives the change events of only one source table, in their
//! original order. A truncation or a new key affects all rows, so applying one is correct only under that condition.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;

use towpath_connect::{ConfigMap, ConnectorError, SinkRecord, SinkTaskContext, Topic, TopicPartition};

use super::{ENVELOPE, SourceTable};

/// The key field that Debezium's `ByLogicalTableRouter` adds to the tables that it merges.
pub const MERGED_TABLE_FIELD: &str = "__dbz__physicalTableIdentifier";

/// What a sink's configuration says about how topics are routed to targets.
#[derive(Clone, Copy, Debug)]
pub struct Routing {
    /// What messages call a target, such as `table` or `index`.
    pub noun: &'static str,
    /// `change.events.single.source`.
    pub has_single_source: bool,
    pub has_several_tasks: bool,
    /// Whether topics with different names always have different targets.
    pub has_target_per_topic: bool,
}

impl Routing {
    /// Whether a transform in another task may route a different topic to this task's target, which this task could not
    /// detect.
    pub fn may_merge_in_other_tasks(config: &ConfigMap) -> bool {
        config.get("tasks.max").is_some_and(|count| count.trim() != "1")
            && config
                .get("transforms")
                .is_some_and(|names| !names.trim().is_empty())
    }
}

/// What a task has learned about the origin of its records. `T` identifies a target.
#[derive(Debug)]
pub struct Sources<T> {
    /// The highest known partition number of each topic.
    last_partitions: BTreeMap<Topic, i32>,
    /// The topics for which Kafka has reported what the other tasks can read.
    confirmed: HashSet<Topic>,
    /// The name of the first envelope schema seen for each target.
    envelopes: HashMap<T, String>,
    merged: HashSet<T>,
}

impl<T> Default for Sources<T> {
    fn default() -> Self {
        Self {
            last_partitions: BTreeMap::new(),
            confirmed: HashSet::new(),
            envelopes: HashMap::new(),
            merged: HashSet::new(),
        }
    }
}

impl<T: Clone + Eq + Hash> Sources<T> {
    pub fn add_partitions(&mut self, partitions: &[TopicPartition]) {
        for TopicPartition { topic, partition } in partitions {
            let last = self.last_partitions.entry(topic.clone()).or_default();
            *last = (*partition).max(*last);
        }
    }

    /// Asks Kafka for the connector's topics and for the partitions of the record's topic, which the only task of a
    /// connector would know from its assignment. Call this before [`Self::verify`] decides about a truncation or a new
    /// key.
    ///
    /// # Errors
    /// `Retriable` if Kafka does not respond.
    pub async fn ask_kafka(
        &mut self,
        context: &SinkTaskContext,
        record: &SinkRecord,
        routing: Routing,
    ) -> Result<(), ConnectorError> {
        if !routing.has_several_tasks || routing.has_single_source {
            return Ok(());
        }

        let topic = record.original_topic();
        let (Some(count), Some(topics)) = (
            context.partition_count(topic).await?,
            context.subscribed_topics().await?,
        ) else {
            return Ok(());
        };

        for other in topics {
            self.last_partitions.entry(other).or_default();
        }
        self.last_partitions
            .insert(topic.clone(), i32::try_from(count).unwrap_or(i32::MAX) - 1);
        self.confirmed.insert(topic.clone());
        Ok(())
    }

    /// Notes that the target receives events with this envelope name, which Debezium derives from the source table.
    pub fn add_envelope(&mut self, target: &T, name: &str) {
        let first = self.envelopes.entry(target.clone());
        if first.or_insert_with(|| name.to_owned()).as_str() != name {
            self.mark_merged(target);
        }
    }

    pub fn mark_merged(&mut self, target: &T) {
        self.merged.insert(target.clone());
    }

    pub fn is_merged(&self, target: &T) -> bool {
        self.merged.contains(target)
    }

    /// # Errors
    /// Explains why the event may be out of order or may affect the rows of another source table.
    pub fn verify(&self, record: &SinkRecord, target: &T, routing: Routing) -> Result<(), String> {
        let topic = record.original_topic();
        let noun = routing.noun;
        let last_partition = self.last_partitions.get(topic).copied().unwrap_or_default();
        if last_partition.max(record.original_partition()) > 0 {
            return Err(format!(
                "topic \"{topic}\" has several partitions, so the event is not ordered with the other rows"
            ));
        }
        if self.is_merged(target) {
            return Err(format!("the {noun} also has the rows of another source table"));
        }

        let doubt = if routing.has_single_source {
            return Ok(());
        } else if routing.has_several_tasks && !self.confirmed.contains(topic) {
            format!("other tasks may read other partitions for this {noun}")
        } else if !self.has_own_target(record, routing) {
            format!("the topic and {noun} names do not rule out that several source tables are merged")
        } else {
            return Ok(());
        };
        Err(format!(
            "{doubt}; if each {noun} copies one source table through a topic with one partition, set \
             `change.events.single.source` to `true`"
        ))
    }

    /// Whether the topic is named after the event's source table, and no other topic leads to the same target.
    fn has_own_target(&self, record: &SinkRecord, routing: Routing) -> bool {
        let topic = record.original_topic();
        let routed = &record.record.topic;
        let Some(source) = SourceTable::from_record(&record.record) else {
            return false;
        };
        if !source.table.is_some_and(|name| ends_with_name(topic, name)) || omits_namespace(record, source) {
            return false;
        }
        let is_named_after_topic = routing.has_target_per_topic && ends_with_name(topic, routed);
        let mut others = self.last_partitions.keys().filter(|other| *other != topic);
        others.all(|other| is_named_after_topic && !ends_with_name(other, routed))
    }
}

/// Whether the topic and the envelope are named without the table's schema or database, as with some values of
/// `topic.naming.strategy`. Tables with the same name then share both, so [`Sources::add_envelope`] cannot tell them apart.
fn omits_namespace(record: &SinkRecord, source: SourceTable<'_>) -> bool {
    let name = record
        .record
        .value_schema
        .as_ref()
        .and_then(|schema| schema.name());
    let envelope = name.and_then(|name| name.strip_suffix(ENVELOPE)?.strip_suffix('.'));
    let (Some(envelope), Some(namespace), Some(table)) =
        (envelope, source.schema.or(source.db), source.table)
    else {
        return false;
    };

    let sanitized = |name: &str| {
        name.replace(
            |letter: char| !letter.is_ascii_alphanumeric() && letter != '.',
            "_",
        )
    };
    let ends_with = |name: &str, end: &str| ends_with_name(&sanitized(name), &sanitized(end));
    let qualified = format!("{namespace}.{table}");
    ends_with(envelope, table)
        && !ends_with(envelope, &qualified)
        && !ends_with(record.original_topic(), &qualified)
}

/// Whether `name` is the topic's name, or the part after one of its dots.
fn ends_with_name(topic: &str, name: &str) -> bool {
    let prefix = topic.strip_suffix(name);
    prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use towpath_connect::{ConnectRecord, Schema, SchemaBuilder, Struct, TimestampType, Type, Value};

    use super::*;

    /// An event of the table `orders`. `namespace` is a field of `source`, and its value.
    fn event(topic: &str, envelope: &str, namespace: (&str, &str)) -> SinkRecord {
        let text = || Schema::required(Type::String);
        let block = SchemaBuilder::new_struct()
            .field(namespace.0, text())
            .field("table", text());
        let block = block.build().unwrap();
        let source = Struct::of(block.clone(), vec![namespace.1.into(), "orders".into()]).unwrap();
        let schema = SchemaBuilder::new_struct().name(format!("{envelope}.Envelope"));
        let schema = schema.field("source", block).build().unwrap();
        let value = Struct::of(schema.clone(), vec![Value::Struct(source)]).unwrap();
        let record = ConnectRecord::of_value(topic.into(), Some(schema), Value::Struct(value));
        SinkRecord::new(record, 0, 0, TimestampType::CreateTime)
    }

    #[test]
    fn topic_that_tables_of_several_schemas_can_share_needs_a_declared_single_source() {
        for (topic, envelope, namespace, is_verified) in [
            ("p.eu.orders", "p.eu.orders", ("schema", "eu"), true),
            ("p.eu_1.orders", "p.eu_1.orders", ("db", "eu 1"), true),
            // RegexRouter keeps the envelope's name.
            ("orders", "p.eu_1.orders", ("schema", "eu-1"), true),
            ("p.orders", "p.orders", ("schema", "eu"), false),
            ("p.orders", "p.orders", ("db", "eu"), false),
            ("p.all.orders", "p.all.orders", ("db", "shard1"), false),
        ] {
            for has_single_source in [false, true] {
                let routing = Routing {
                    noun: "table",
                    has_single_source,
                    has_several_tasks: false,
                    has_target_per_topic: true,
                };
                let outcome = Sources::default().verify(&event(topic, envelope, namespace), &"t", routing);
                assert_eq!(
                    outcome.is_ok(),
                    is_verified || has_single_source,
                    "{topic}: {outcome:?}"
                );
            }
        }
    }
}
