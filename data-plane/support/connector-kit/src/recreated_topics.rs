//! Keeps a recreated topic's records from replacing those of the deleted topic. Its offsets start at 0 again, so a sink
//! adds a short form of the new topic's ID to the names that it derives from offsets.

use std::collections::BTreeMap;

use towpath_connect::sink::TopicChange;
use towpath_connect::{SinkTaskContext, Topic, TopicPartition};

/// Replaces the topic ID in a note once the names without a suffix belong to a deleted topic.
const RECREATED: &str = "recreated";
const SUFFIX_LENGTH: usize = 8;

/// The suffixes of a task's partitions. The sink keeps each partition's [`note`](Self::note) in a lasting target note.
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

    /// Finds out from its stored `note` whether a newly assigned partition belongs to a recreated topic.
    pub fn open(&mut self, context: &SinkTaskContext, partition: &TopicPartition, note: &str) {
        if let Some((destination, stored)) = note.split_once(' ')
            && destination == self.destination
            && let Some(current) = context.topic_id(&partition.topic)
            && (stored == RECREATED || TopicChange::between(stored, &current) == Some(TopicChange::Recreated))
        {
            self.mark_recreated(partition, &current);
        }
    }

    /// Gives a partition the suffix of `topic_id`. Notes are deleted with their connector, so a sink also calls this if
    /// its target shows that the topic was recreated.
    pub fn mark_recreated(&mut self, partition: &TopicPartition, topic_id: &str) {
        self.suffixes
            .insert(partition.clone(), Self::suffix_for(topic_id));
    }

    /// The suffix that the topic with this ID gets if it has replaced another.
    pub fn suffix_for(topic_id: &str) -> String {
        let short_id = topic_id
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(SUFFIX_LENGTH);
        std::iter::once('-').chain(short_id).collect()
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

    /// Returns the note that says which topic owns the names without a suffix, or `None` if the topic has no ID.
    pub fn note(&self, context: &SinkTaskContext, partition: &TopicPartition) -> Option<String> {
        let owner = if self.suffixes.contains_key(partition) {
            RECREATED.to_owned()
        } else {
            context.topic_id(&partition.topic)?
        };
        Some(format!("{} {owner}", self.destination))
    }
}
