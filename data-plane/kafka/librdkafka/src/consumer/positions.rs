//! Tracks how far each assigned partition has been read. It does no I/O.
//!
//! librdkafka has a position only after the first record, and a batch read moves it only forward. After an automatic
//! offset reset it therefore stays too high, and a pause would skip the records below it.

use std::collections::BTreeMap;
use std::sync::Arc;

use rdkafka::Offset;

use super::{Message, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct Positions {
    /// The next offset to read. It is `Beginning` or `End` until a partition that starts there has been read.
    next: BTreeMap<TopicPartition, Offset>,
    /// The consecutive records that are being read, which saves a lookup per record.
    run: Option<Run>,
    /// The partitions that have returned an earlier record than their position.
    rewound: Vec<TopicPartition>,
}

#[derive(Debug)]
struct Run {
    partition: TopicPartition,
    first: i64,
    next: i64,
}

impl Positions {
    /// Notes an assignment or a seek.
    pub(super) fn set(&mut self, starts: impl IntoIterator<Item = (TopicPartition, Offset)>) {
        self.next.extend(starts);
    }

    pub(super) fn remove(&mut self, is_revoked: impl Fn(&TopicPartition) -> bool) {
        self.next.retain(|partition, _| !is_revoked(partition));
    }

    /// Whether librdkafka may still be looking up the offset at which this partition starts.
    pub(super) fn starts_with_lookup(&self, partition: &TopicPartition) -> bool {
        matches!(self.next.get(partition), Some(Offset::Beginning | Offset::End))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&TopicPartition, &mut Offset)> {
        self.next.iter_mut()
    }

    /// Returns the known positions. The beginning is 0, even if the log starts later.
    pub(super) fn known(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.next.iter().filter_map(|(partition, next)| match next {
            Offset::Offset(offset) => Some((partition.clone(), *offset)),
            Offset::Beginning => Some((partition.clone(), 0)),
            _ => None,
        })
    }

    /// Notes a record of the current read, which [`Self::end_read`] must end.
    #[inline]
    pub(super) fn note(&mut self, message: &Message) {
        if let Some(run) = &mut self.run
            && run.partition.partition == message.partition
            && run.next <= message.offset
            && Arc::ptr_eq(&run.partition.topic, &message.topic)
        {
            run.next = message.offset + 1;
            return;
        }
        self.end_run();
        self.run = Some(Run {
            partition: TopicPartition {
                topic: Arc::clone(&message.topic),
                partition: message.partition,
            },
            first: message.offset,
            next: message.offset + 1,
        });
    }

    /// Returns the positions of the partitions that were reset to an earlier offset during this read.
    pub(super) fn end_read(&mut self) -> Vec<(TopicPartition, i64)> {
        self.end_run();
        let rewound = self.rewound.drain(..);
        rewound
            .filter_map(|partition| {
                let next = self.next.get(&partition)?.to_raw()?;
                Some((partition, next))
            })
            .collect()
    }

    fn end_run(&mut self) {
        let Some(run) = self.run.take() else { return };
        let Some(next) = self.next.get_mut(&run.partition) else {
            return;
        };
        let before = std::mem::replace(next, Offset::Offset(run.next));
        if matches!(before, Offset::Offset(expected) if run.first < expected) {
            self.rewound.push(run.partition);
        }
    }
}
