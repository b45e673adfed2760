//! Notifies a task's `RecordFollower` of each record's outcome. Not used for tasks without a follower.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::source::{Position, RecordEnd, RecordFollower};
use towpath_connect::{SourceTask, Topic};

pub(super) struct Following {
    follower: Arc<dyn RecordFollower>,
    /// The number of records polled so far, including the current one.
    polled: u64,
    /// The numbers and topics of in-flight records, by producer token.
    sent: HashMap<u64, (u64, Topic)>,
    /// The number and topic of each uncommitted record. Skipped records have no topic.
    uncommitted: Vec<(u64, Option<Topic>)>,
    /// How many entries of `uncommitted` have been sent. A commit in the middle of a batch covers only these.
    in_transaction: usize,
}

impl Following {
    /// Creates the state for a task that has started, or returns `None` if the task has no `RecordFollower`.
    pub(super) fn for_task(task: &dyn SourceTask) -> Option<Box<Self>> {
        let follower = task.follower()?;
        Some(Box::new(Self {
            follower,
            polled: 0,
            sent: HashMap::new(),
            uncommitted: Vec::new(),
            in_transaction: 0,
        }))
    }

    /// Advances to the next record.
    pub(super) fn take_next(&mut self) {
        self.polled += 1;
    }

    fn number(&self) -> u64 {
        self.polled.saturating_sub(1)
    }

    /// Records that the current record is being sent to the producer.
    pub(super) fn mark_sent(&mut self, token: u64, topic: &Topic) {
        self.sent.insert(token, (self.number(), Topic::clone(topic)));
    }

    /// Reports that the current record was filtered or skipped.
    pub(super) fn mark_skipped(&self) {
        self.follower.ended(self.number(), RecordEnd::LeftOut);
    }

    pub(super) fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Reports a record's outcome. `position` is `None` if the record was skipped.
    pub(super) fn ended(&mut self, token: u64, position: Option<Position>) {
        let Some((record, topic)) = self.sent.remove(&token) else {
            return;
        };
        match position {
            Some(position) => self.follower.written(record, &topic, position),
            None => self.follower.ended(record, RecordEnd::LeftOut),
        }
    }

    /// Defers reporting the current record until the commit, and returns its number. `topic` is `None` if the record is
    /// skipped.
    pub(super) fn ends_with_transaction(&mut self, topic: Option<&Topic>) -> u64 {
        self.uncommitted.push((self.number(), topic.cloned()));
        self.number()
    }

    /// Marks all records so far as part of the open transaction.
    pub(super) fn mark_batch_sent(&mut self) {
        self.in_transaction = self.uncommitted.len();
    }

    /// Reports the outcomes of a committed transaction. `positions` is keyed by record number, and may lack records
    /// that the task aborted.
    pub(super) fn committed(&mut self, positions: &HashMap<u64, Position>) {
        for (record, topic) in self.uncommitted.drain(..std::mem::take(&mut self.in_transaction)) {
            match (topic, positions.get(&record)) {
                (Some(topic), Some(position)) => self.follower.written(record, &topic, *position),
                (Some(_), None) => self.follower.ended(record, RecordEnd::Written),
                (None, _) => self.follower.ended(record, RecordEnd::LeftOut),
            }
        }
    }
}
