//! Keeps a recreated topic's objects from replacing those of the deleted topic. The offsets start at 0 again, so the new
//! objects get a short form of the topic's ID in their names.

use std::collections::BTreeMap;

use towpath_connect::sink::TopicChange;
use towpath_connect::{SinkTaskContext, TopicPartition};
use tracing::info;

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

/// Replaces the topic ID in a note once the names without a suffix belong to a deleted topic.
const RECREATED: &str = "recreated";

pub(crate) struct Overwrites {
    /// A checksum of the destination's settings. It is a checksum because the settings may come from secrets.
    destination: String,
    suffixes: BTreeMap<TopicPartition, String>,
}

impl Overwrites {
    pub(crate) fn new(values: &Values<'_>) -> Self {
        let settings = DESTINATION_KEYS
            .map(|key| values.optional(key).unwrap_or_default())
            .join("\n");
        Self {
            destination: crc32fast::hash(settings.as_bytes()).to_string(),
            suffixes: BTreeMap::new(),
        }
    }

    pub(crate) fn open(&mut self, context: &SinkTaskContext, partition: &TopicPartition) {
        if let Some(note) = context.target_note(partition)
            && let Some((destination, stored)) = note.split_once(' ')
            && destination == self.destination
            && let Some(current) = context.topic_id(&partition.topic)
            && (stored == RECREATED || TopicChange::between(stored, &current) == Some(TopicChange::Recreated))
        {
            let suffix = format!("-{}", TopicChange::short_id(&current));
            info!(topic = %partition.topic, partition = partition.partition, suffix, "the topic was recreated, so object names get a suffix");
            self.suffixes.insert(partition.clone(), suffix);
        }
    }

    /// The text that follows the offset in the names of the partition's objects, if its topic was recreated.
    pub(crate) fn suffix(&self, partition: &TopicPartition) -> Option<&str> {
        self.suffixes.get(partition).map(String::as_str)
    }

    /// Records which topic owns the names without a suffix.
    pub(crate) fn note_stored(&self, context: &SinkTaskContext, partition: &TopicPartition) {
        let owner = match self.suffix(partition) {
            Some(_) => Some(RECREATED.to_owned()),
            None => context.topic_id(&partition.topic),
        };
        if let Some(owner) = owner {
            context.set_target_note(partition, format!("{} {owner}", self.destination));
        }
    }
}
