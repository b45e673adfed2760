//! Tracks how far each assigned partition has been read. It does no I/O.
//!
//! librdkafka has a position only after the first record, and a batch read moves the position only forward. After an
//! automatic offset reset the position therefore stays too high, and a pause would skip the records below it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rdkafka::Offset;

use super::{Message, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct Positions {
    partitions: BTreeMap<TopicPartition, Position>,
    /// The run of consecutive records that is being read. Tracking it saves a lookup per record.
    run: Option<Run>,
    /// The partitions that have returned a record from before their position.
    rewound: Vec<TopicPartition>,
}

#[derive(Debug)]
struct Position {
    /// The next offset to read. It is `Beginning` or `End` until a partition that starts there has been read.
    next: Offset,
    native: NativePosition,
    /// The offset after the last record read, or the start offset of the assignment or seek. Unlike `next`, it survives
    /// a reset.
    read_end: Option<i64>,
    expired: Option<Range<i64>>,
}

/// What librdkafka's own position in a partition means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NativePosition {
    /// No record lies between the next offset to read and librdkafka's position.
    Reliable,
    /// Like `Reliable`, and the partition has been paused since its last record.
    Paused,
    /// Fetching was reset at this offset, and no record from after the reset has been read.
    Reset(i64),
    /// The position is meaningless until the next record is read.
    Unreliable,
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
        for (partition, next) in starts {
            let position = Position {
                next,
                native: NativePosition::Reliable,
                read_end: next.to_raw().filter(|next| *next >= 0),
                expired: None,
            };
            self.partitions.insert(partition, position);
        }
    }

    /// Notes a seek to the beginning or the end, which has dropped the prefetched records.
    pub(super) fn repeat_reset(&mut self, partition: &TopicPartition, target: Offset) {
        if let Some(position) = self.partitions.get_mut(partition) {
            position.next = target;
            position.native = NativePosition::Unreliable;
            position.expired = None;
        }
    }

    pub(super) fn note_expired(&mut self, partition: &TopicPartition, mut offsets: Range<i64>) {
        if let Some(position) = self.partitions.get_mut(partition) {
            if let Some(earlier) = position
                .expired
                .take()
                .filter(|earlier| earlier.end == offsets.start)
            {
                offsets.start = earlier.start;
            }
            position.expired = Some(offsets);
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    pub(super) fn native(&self, partition: &TopicPartition) -> Option<NativePosition> {
        Some(self.partitions.get(partition)?.native)
    }

    pub(super) fn set_native(&mut self, partition: &TopicPartition, native: NativePosition) {
        if let Some(position) = self.partitions.get_mut(partition) {
            position.native = native;
        }
    }

    /// Notes that librdkafka has moved past records that could not be read.
    pub(super) fn mark_all_unreliable(&mut self) {
        for position in self.partitions.values_mut() {
            position.native = NativePosition::Unreliable;
            position.read_end = None;
        }
    }

    /// Returns the offsets after the last record read that hold no record to read. `native` is librdkafka's position.
    pub(super) fn passed(&self, partition: &TopicPartition, native: Option<i64>) -> Option<Range<i64>> {
        let position = self.partitions.get(partition)?;
        let start = position.read_end?;
        let reached = native.unwrap_or(start).max(start);
        // Count the expired offsets only once they are reached, because prefetched records can lie before them. After a
        // repeated reset, count them at once, because that has dropped the prefetched records.
        let was_repeated = !matches!(position.next, Offset::Offset(_));
        let end = match &position.expired {
            Some(expired) if start < expired.end && (reached >= expired.start || was_repeated) => {
                reached.max(expired.end)
            }
            _ if matches!(position.native, NativePosition::Reliable | NativePosition::Paused) => reached,
            _ => start,
        };
        (start < end).then_some(start..end)
    }

    pub(super) fn remove(&mut self, is_revoked: impl Fn(&TopicPartition) -> bool) {
        self.partitions.retain(|partition, _| !is_revoked(partition));
    }

    /// Whether librdkafka may still be looking up the offset at which this partition starts.
    pub(super) fn starts_with_lookup(&self, partition: &TopicPartition) -> bool {
        let next = self.partitions.get(partition).map(|position| position.next);
        matches!(next, Some(Offset::Beginning | Offset::End))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&TopicPartition, &mut Offset)> {
        self.partitions
            .iter_mut()
            .map(|(partition, position)| (partition, &mut position.next))
    }

    /// Returns the known positions. A partition at the beginning has position 0, even if its log starts later.
    pub(super) fn known(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.partitions
            .iter()
            .filter_map(|(partition, position)| match &position.next {
                Offset::Offset(offset) => Some((partition.clone(), *offset)),
                Offset::Beginning => Some((partition.clone(), 0)),
                _ => None,
            })
    }

    /// Notes a record of the current read. The caller must finish the read with [`Self::end_read`].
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
                let position = self.partitions.get_mut(&partition)?;
                position.native = NativePosition::Unreliable;
                Some((partition, position.next.to_raw()?))
            })
            .collect()
    }

    fn end_run(&mut self) {
        let Some(run) = self.run.take() else { return };
        let Some(Position {
            next,
            native,
            read_end,
            expired,
        }) = self.partitions.get_mut(&run.partition)
        else {
            return;
        };
        // Keep the `Reset` state until a record beyond the reset's offset is read, because records up to that offset
        // may have been prefetched before the reset.
        if !matches!(*native, NativePosition::Reset(at) if run.next <= at) {
            *native = NativePosition::Reliable;
        }
        *read_end = Some(run.next);
        expired.take_if(|expired| run.next > expired.start);
        let before = std::mem::replace(next, Offset::Offset(run.next));
        if matches!(before, Offset::Offset(expected) if run.first < expected) {
            *expired = None;
            self.rewound.push(run.partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_offsets_are_passed_only_after_the_prefetched_records() {
        let partition = TopicPartition {
            topic: "t".into(),
            partition: 0,
        };
        let mut positions = Positions::default();
        positions.set([(partition.clone(), Offset::Offset(3))]);
        positions.set_native(&partition, NativePosition::Reset(5));
        assert_eq!(
            positions.passed(&partition, Some(5)),
            None,
            "the log may have been replaced"
        );

        positions.note_expired(&partition, 5..8);
        positions.note_expired(&partition, 8..9);
        for (native, expected) in [
            (None, None),
            (Some(4), None),
            (Some(5), Some(3..9)),
            (Some(10), Some(3..10)),
        ] {
            assert_eq!(positions.passed(&partition, native), expected, "{native:?}");
        }

        positions.repeat_reset(&partition, Offset::Beginning);
        assert_eq!(
            positions.passed(&partition, None),
            None,
            "the dropped records are not reported yet"
        );
        positions.note_expired(&partition, 4..9);
        assert_eq!(positions.passed(&partition, None), Some(3..9));

        positions.mark_all_unreliable();
        assert_eq!(positions.passed(&partition, Some(12)), None);
    }
}
