//! Records which dead letters have been replayed, because Kafka cannot mark a record. No revision or outcome depends on
//! the marks. Like source offsets, they outlive their connector.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::ConnectorName;

use crate::{ClusterState, persisted};

/// The number of consecutive offsets whose marks are stored in one `u64`.
const BLOCK_OFFSETS: i64 = 64;
/// The maximum number of blocks per connector. Beyond it, those with the lowest offsets are dropped.
const MAX_BLOCKS: usize = 100_000;
/// The maximum number of deleted connectors whose marks are kept.
const MAX_DELETED: usize = 100;

/// Identifies a dead letter queue. The offsets of a recreated topic restart, so earlier marks do not apply to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterQueue {
    pub topic: String,
    /// Empty if the brokers report no ID.
    pub topic_id: String,
}

/// A request to mark dead letters as replayed. It is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkReplayed {
    pub connector: ConnectorName,
    pub queue: DeadLetterQueue,
    /// Pairs of partition and offset.
    pub letters: Vec<(i32, i64)>,
    /// The first offset that each partition still has. The marks below it are no longer needed.
    #[serde(with = "persisted::pairs")]
    pub first_offsets: BTreeMap<i32, i64>,
}

/// The replayed dead letters of one connector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayMarks {
    queue: DeadLetterQueue,
    /// One bit for each offset, by the block's first offset and its partition.
    #[serde(with = "persisted::pairs")]
    blocks: BTreeMap<(i64, i32), u64>,
}

impl DeadLetterQueue {
    fn is_same(&self, other: &Self) -> bool {
        let lacks_id = self.topic_id.is_empty() || other.topic_id.is_empty();
        self.topic == other.topic && (lacks_id || self.topic_id == other.topic_id)
    }
}

impl ReplayMarks {
    pub fn contains(&self, letter: (i32, i64)) -> bool {
        let (block, bit) = locate(letter);
        self.blocks.get(&block).is_some_and(|bits| bits & bit != 0)
    }

    fn add(&mut self, mark: &MarkReplayed) {
        if !self.queue.is_same(&mark.queue) {
            self.blocks.clear();
            self.queue.clone_from(&mark.queue);
        } else if self.queue.topic_id.is_empty() {
            self.queue.topic_id.clone_from(&mark.queue.topic_id);
        }

        self.blocks.retain(|(start, partition), _| {
            let first = mark.first_offsets.get(partition);
            first.is_none_or(|first| start.saturating_add(BLOCK_OFFSETS) > *first)
        });
        for &letter in &mark.letters {
            let (block, bit) = locate(letter);
            *self.blocks.entry(block).or_default() |= bit;
        }
        while self.blocks.len() > MAX_BLOCKS {
            self.blocks.pop_first();
        }
    }
}

impl ClusterState {
    /// Returns the marks of the connector's dead letters in `queue`.
    pub fn replay_marks(&self, connector: &str, queue: &DeadLetterQueue) -> Arc<ReplayMarks> {
        let marks = self.tables.replays.get(connector);
        let marks = marks.filter(|marks| marks.queue.is_same(queue));
        marks.cloned().unwrap_or_default()
    }

    pub(crate) fn mark_replayed(&mut self, mark: &MarkReplayed) {
        let connectors = &self.tables.connectors;
        let replays = &mut self.tables.replays;
        Arc::make_mut(replays.entry(mark.connector.clone()).or_default()).add(mark);

        let mut deleted = 0;
        replays.retain(|name, _| {
            let exists = connectors.contains_key(name);
            deleted += usize::from(!exists);
            exists || deleted <= MAX_DELETED
        });
    }
}

/// Returns the key of a dead letter's block, and its bit.
fn locate((partition, offset): (i32, i64)) -> ((i64, i32), u64) {
    let index = offset.rem_euclid(BLOCK_OFFSETS);
    ((offset - index, partition), 1 << index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Change;

    fn queue(topic: &str, topic_id: &str) -> DeadLetterQueue {
        DeadLetterQueue {
            topic: topic.to_owned(),
            topic_id: topic_id.to_owned(),
        }
    }

    fn mark(state: &mut ClusterState, topic_id: &str, letters: &[(i32, i64)], first_offset: i64) {
        let change = Change::MarkReplayed(MarkReplayed {
            connector: ConnectorName::new("orders").unwrap(),
            queue: queue("dlq", topic_id),
            letters: letters.to_vec(),
            first_offsets: [(0, first_offset)].into(),
        });
        state.apply(&change).unwrap();
    }

    fn marked(state: &ClusterState, queue: &DeadLetterQueue) -> Vec<(i32, i64)> {
        let marks = state.replay_marks("orders", queue);
        let letters = (0..2).flat_map(|partition| (0..200).map(move |offset| (partition, offset)));
        letters.filter(|&letter| marks.contains(letter)).collect()
    }

    #[test]
    fn replay_marks_survive_a_snapshot_until_their_dead_letters_expire() {
        let mut state = ClusterState::new();
        mark(&mut state, "a", &[(0, 0), (0, 63), (0, 64), (1, 1)], 0);
        let mut state = ClusterState::decode(&state.encode()).unwrap();
        assert_eq!(
            marked(&state, &queue("dlq", "a")),
            [(0, 0), (0, 63), (0, 64), (1, 1)]
        );

        mark(&mut state, "a", &[(0, 130)], 64);
        assert_eq!(marked(&state, &queue("dlq", "a")), [(0, 64), (0, 130), (1, 1)]);
    }

    #[test]
    fn replay_marks_do_not_apply_to_another_or_a_recreated_topic() {
        let mut state = ClusterState::new();
        mark(&mut state, "a", &[(0, 1)], 0);
        assert_eq!(marked(&state, &queue("other", "a")), []);
        assert_eq!(marked(&state, &queue("dlq", "b")), []);
        assert_eq!(marked(&state, &queue("dlq", "")), [(0, 1)]);

        mark(&mut state, "b", &[(0, 2)], 0);
        assert_eq!(marked(&state, &queue("dlq", "b")), [(0, 2)]);
    }

    #[test]
    fn replay_marks_beyond_the_limit_evict_the_lowest_offsets() {
        let letters: Vec<_> = (0..)
            .step_by(64)
            .map(|offset| (0, offset))
            .take(MAX_BLOCKS + 1)
            .collect();
        let mut state = ClusterState::new();
        mark(&mut state, "a", &letters, 0);
        assert_eq!(marked(&state, &queue("dlq", "a")), [(0, 64), (0, 128), (0, 192)]);
    }
}
