//! Compares a partition's row in the offsets table with what the task has seen there. Performs no I/O.

use std::collections::BTreeSet;

use towpath_connect::sink::TopicChange;
use towpath_sql_client::table::TableId;

use super::table::{Row, UNWRITTEN};

/// Which of a partition's records the target holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stored {
    #[default]
    Nothing,
    /// The records before this offset, of an earlier topic with the same name.
    DeletedTopic(i64),
    /// The records before this offset.
    UpTo(i64),
}

#[derive(Debug, Default)]
pub(super) struct Position {
    pub(super) topic_id: Option<String>,
    /// Whether an offset from another Kafka cluster is used, as in a mirror with the same offsets.
    pub(super) follows_mirror: bool,
    /// What the target has to hold before the task's next record.
    pub(super) expected: Stored,
    /// The offset of the first record that the target received, or 0 if this task did not write that record.
    pub(super) first: i64,
    /// The offset of the last `pre_commit`, or 0 after a seek.
    pub(super) processed: i64,
    /// Whether the task has moved back and has written nothing since.
    pub(super) is_rewound: bool,
    /// The tables of [`Row::tables`] that existed at the last check.
    pub(super) tables: BTreeSet<TableId>,
}

impl Position {
    pub(super) fn topic_change(&self, row: &Row) -> Option<TopicChange> {
        TopicChange::between(row.topic_id.as_deref()?, self.topic_id.as_deref()?)
    }

    pub(super) fn stored(&self, row: Option<&Row>) -> Stored {
        let Some(row) = row else {
            return Stored::Nothing;
        };
        match self.topic_change(row) {
            Some(change) if change == TopicChange::Recreated || !self.follows_mirror => {
                Stored::DeletedTopic(row.next.max(0))
            }
            _ if row.next == UNWRITTEN => Stored::Nothing,
            _ => Stored::UpTo(row.next),
        }
    }

    /// Whether the target has never had a record of the partition, as far as the task knows.
    pub(super) fn is_unwritten(&self) -> bool {
        self.expected == Stored::Nothing && !self.is_rewound
    }

    /// Returns the offset in the current topic at which to continue, given what is `stored`.
    pub(super) fn resume_at(&self, stored: Stored) -> i64 {
        match stored {
            Stored::Nothing => self.first,
            Stored::DeletedTopic(_) => 0,
            Stored::UpTo(next) => next,
        }
    }

    /// Whether the consumer has to move. If the target is ahead, the task only skips records.
    pub(super) fn needs_seek(&self, stored: Stored) -> bool {
        match (stored, self.expected) {
            _ if stored == self.expected => false,
            // Seek again if the stored offset has changed since a rewind, even if it is ahead. The rewind may have seen
            // an unfinished restore, and Kafka may no longer have the offset that it moved to.
            _ if self.is_rewound => true,
            (Stored::UpTo(stored), Stored::UpTo(expected)) => stored < expected,
            (Stored::UpTo(_), _) => false,
            (Stored::Nothing | Stored::DeletedTopic(_), _) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Stored::{DeletedTopic, Nothing, UpTo};
    use super::*;

    #[test]
    fn position_moves_only_if_the_target_lacks_something() {
        for (expected, row, is_rewound, seek) in [
            (UpTo(9), Some((9, Some("new"))), false, None),
            (UpTo(9), Some((9, None)), false, None),
            (UpTo(9), Some((12, None)), false, None),
            (UpTo(9), Some((4, None)), false, Some(UpTo(4))),
            (UpTo(9), Some((UNWRITTEN, Some("new"))), false, Some(Nothing)),
            (UpTo(9), None, false, Some(Nothing)),
            (UpTo(9), Some((50, Some("old"))), false, Some(DeletedTopic(50))),
            (
                UpTo(9),
                Some((UNWRITTEN, Some("old"))),
                false,
                Some(DeletedTopic(0)),
            ),
            (DeletedTopic(50), Some((50, Some("old"))), false, None),
            (
                DeletedTopic(50),
                Some((40, Some("old"))),
                false,
                Some(DeletedTopic(40)),
            ),
            (DeletedTopic(50), Some((2, Some("new"))), false, None),
            (Nothing, None, true, None),
            (Nothing, Some((4, Some("new"))), true, Some(UpTo(4))),
        ] {
            let position = Position {
                topic_id: Some("new".to_owned()),
                expected,
                is_rewound,
                ..Position::default()
            };
            let row = row.map(|(next, id)| Row {
                next,
                topic_id: id.map(str::to_owned),
                tables: BTreeSet::new(),
            });
            let stored = position.stored(row.as_ref());
            assert_eq!(
                position.needs_seek(stored).then_some(stored),
                seek,
                "{expected:?} {row:?}"
            );
        }
    }
}
