//! Remembers how many partitions each topic has, and whether its documents have [time versions](crate::clock). The state
//! is in the partitions' lasting notes. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use towpath_connect::{SinkTaskContext, Topic, TopicPartition};
use towpath_connector_kit::RecreatedTopics;

/// Separates a [`Partitioning`] from the note of [`RecreatedTopics`].
const SEPARATOR: char = ';';

/// What is known about a topic's partitions. Of two, the greater is the more recent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partitioning {
    /// `None` while offsets are the versions. Otherwise the number of partitions before the topic last grew, or 0 if that
    /// is unknown.
    pub(crate) old_count: Option<i32>,
    /// 0 if Kafka has not been asked yet.
    count: i32,
}

impl Partitioning {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ').map(str::parse);
        let count = numbers.next()?.ok()?;
        let old_count = numbers.next().transpose().ok()?;
        Some(Self { old_count, count })
    }

    pub(crate) fn with_count(self, count: i32) -> Self {
        let has_grown = (1..count).contains(&self.count);
        let old_count = has_grown.then_some(self.count).or(self.old_count);
        Self { old_count, count }
    }

    pub(crate) fn with_time_versions(self) -> Self {
        let old_count = self.old_count.or(Some(0));
        Self { old_count, ..self }
    }
}

impl fmt::Display for Partitioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count)?;
        self.old_count
            .map_or(Ok(()), |old_count| write!(f, " {old_count}"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    topics: BTreeMap<Topic, Partitioning>,
    assigned: BTreeSet<TopicPartition>,
}

impl History {
    /// Reads the notes of a newly assigned partition. An added partition has none, so that of partition 0 counts too.
    pub(crate) fn open(
        &mut self,
        context: &SinkTaskContext,
        partition: &TopicPartition,
        recreated: &mut RecreatedTopics,
    ) {
        let first = TopicPartition {
            topic: partition.topic.clone(),
            partition: 0,
        };
        let notes = [partition, &first].map(|one| context.target_note(one).unwrap_or_default());
        let notes: Vec<_> = notes
            .iter()
            .filter_map(|note| note.split_once(SEPARATOR))
            .collect();

        if let Some((_, owner)) = notes.first() {
            recreated.open(context, partition, owner);
        }
        let known = self.topics.entry(partition.topic.clone()).or_default();
        let stored = notes.iter().filter_map(|(text, _)| Partitioning::parse(text));
        *known = stored.fold(*known, Ord::max);
        self.assigned.insert(partition.clone());
    }

    pub(crate) fn close(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.assigned.remove(partition);
        }
    }

    pub(crate) fn get(&self, topic: &str) -> Partitioning {
        self.topics.get(topic).copied().unwrap_or_default()
    }

    pub(crate) fn set(&mut self, topic: &Topic, partitioning: Partitioning) {
        self.topics.insert(topic.clone(), partitioning);
    }

    pub(crate) fn assigned(&self, topic: &Topic) -> impl Iterator<Item = &TopicPartition> {
        let [first, last] = [0, i32::MAX].map(|partition| TopicPartition {
            topic: topic.clone(),
            partition,
        });
        self.assigned.range(first..=last)
    }

    pub(crate) fn store_notes(&self, context: &SinkTaskContext, recreated: &RecreatedTopics) {
        for partition in &self.assigned {
            let partitioning = self.get(&partition.topic);
            let owner = recreated.note(context, partition).unwrap_or_default();
            context.set_target_note(partition, format!("{partitioning}{SEPARATOR}{owner}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_starts_time_versions_and_nothing_ends_them() {
        for (stored, count, expected) in [
            ("0", 3, "3"),
            ("3", 3, "3"),
            ("3", 2, "2"),
            ("3", 5, "5 3"),
            ("5 3", 5, "5 3"),
            ("5 3", 8, "8 5"),
            ("5 0", 1, "1 0"),
        ] {
            let partitioning = Partitioning::parse(stored).unwrap().with_count(count);
            assert_eq!(partitioning.to_string(), expected, "{stored} with {count}");
        }
    }
}
