//! Keeps a recreated topic's records from replacing those of the deleted topic. Its offsets start at 0 again, so a sink
//! adds a short form of the new topic's ID to the names that it derives from offsets.

use std::collections::BTreeMap;

use towpath_connect::sink::TopicChange;
use towpath_connect::{SinkTaskContext, Topic, TopicPartition, TopicPartitionOffsets};

/// Replaces the topic ID in a note once the names without a suffix belong to a deleted topic.
const RECREATED: &str = "recreated";
const SUFFIX_LENGTH: usize = 8;

/// The suffixes of a task's partitions. The state is in the partitions' target notes.
#[derive(Debug)]
pub struct RecreatedTopics {
    destination: String,
    suffixes: BTreeMap<TopicPartition, String>,
}

impl RecreatedTopics {
    /// `destination` is one word that identifies where the sink writes. Notes about another destination are ignored.
    pub fn new(destination: String) -> Self {
        Self {
            destination,
            suffixes: BTreeMap::new(),
        }
    }

    /// Finds out which of the newly assigned partitions belong to a recreated topic.
    pub fn open(&mut self, context: &SinkTaskContext, partitions: &[TopicPartition]) {
        for partition in partitions {
            if let Some(note) = context.target_note(partition)
                && let Some((destination, stored)) = note.split_once(' ')
                && destination == self.destination
                && let Some(current) = context.topic_id(&partition.topic)
                && (stored == RECREATED
                    || TopicChange::between(stored, &current) == Some(TopicChange::Recreated))
            {
                let short_id = current
                    .chars()
                    .filter(char::is_ascii_alphanumeric)
                    .take(SUFFIX_LENGTH);
                self.suffixes
                    .insert(partition.clone(), std::iter::once('-').chain(short_id).collect());
            }
        }
    }

    /// The text that follows an offset in a name, if the partition's topic was recreated.
    pub fn suffix(&self, topic: &Topic, partition: i32) -> Option<&str> {
        if self.suffixes.is_empty() {
            return None;
        }
        let topic = topic.clone();
        self.suffixes
            .get(&TopicPartition { topic, partition })
            .map(String::as_str)
    }

    /// Records which topic owns the names without a suffix. Call this with the offsets of each commit.
    pub fn note_stored(&self, context: &SinkTaskContext, offsets: &TopicPartitionOffsets) {
        for (partition, _) in offsets.iter().filter(|(_, offset)| **offset > 0) {
            let owner = if self.suffixes.contains_key(partition) {
                Some(RECREATED.to_owned())
            } else {
                context.topic_id(&partition.topic)
            };
            if let Some(owner) = owner {
                context.set_target_note(partition, format!("{} {owner}", self.destination));
            }
        }
    }
}
