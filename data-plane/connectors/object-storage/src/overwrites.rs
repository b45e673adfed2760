//! Reports when a recreated topic's objects get the same names as those of the deleted topic, because the offsets start
//! at 0 again.

use std::collections::BTreeSet;

use towpath_connect::sink::TopicChange;
use towpath_connect::{Finding, FindingKind, Severity, SinkTaskContext, TopicPartition};

use crate::naming::Naming;
use crate::settings::Values;

/// The keys that choose where objects go, in all connector classes.
const DESTINATION_KEYS: [&str; 7] = [
    "s3.bucket.name",
    "gcs.bucket.name",
    "azblob.container.name",
    "aws.s3.bucket.name",
    "topics.dir",
    "aws.s3.prefix",
    "file.name.template",
];

pub(crate) struct Overwrites {
    /// A checksum of the destination's settings. It is a checksum because the settings may come from secrets. `None` if
    /// object names contain a time, and so rarely repeat.
    destination: Option<String>,
    /// The configuration key that changes the destination.
    key: &'static str,
    affected: BTreeSet<TopicPartition>,
}

impl Overwrites {
    pub(crate) fn new(values: &Values<'_>, naming: &Naming) -> Self {
        let settings = DESTINATION_KEYS
            .map(|key| values.optional(key).unwrap_or_default())
            .join("\n");
        let template = values
            .optional("aws.s3.prefix")
            .map_or("file.name.template", |_| "aws.s3.prefix");
        Self {
            destination: (!naming.has_time()).then(|| crc32fast::hash(settings.as_bytes()).to_string()),
            key: values.flavour.pick("topics.dir", template),
            affected: BTreeSet::new(),
        }
    }

    pub(crate) fn open(&mut self, context: &SinkTaskContext, partition: &TopicPartition) {
        if let Some(note) = context.target_note(partition)
            && let Some((destination, stored)) = note.split_once(' ')
            && self.destination.as_deref() == Some(destination)
            && let Some(current) = context.topic_id(&partition.topic)
            && TopicChange::between(stored, &current) == Some(TopicChange::Recreated)
        {
            self.affected.insert(partition.clone());
        }
    }

    /// Records which topic's objects are in the destination. An affected partition keeps its note, so later tasks
    /// report it too.
    pub(crate) fn note_stored(&self, context: &SinkTaskContext, partition: &TopicPartition) {
        if let Some(destination) = &self.destination
            && let Some(topic_id) = context.topic_id(&partition.topic)
            && !self.affected.contains(partition)
        {
            context.set_target_note(partition, format!("{destination} {topic_id}"));
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let topic = &self.affected.first()?.topic;
        let key = self.key;
        let message = format!(
            "topic \"{topic}\" was recreated, so its objects replace the deleted topic's objects of the same offsets"
        );
        let fix = format!(
            "change `{key}` to keep the remaining ones, or reset the connector's offsets to accept this"
        );
        Some(Finding::new(FindingKind::Setting, Severity::Degraded, message, fix).with_key(key))
    }
}
