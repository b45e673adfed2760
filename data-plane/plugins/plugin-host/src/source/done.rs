//! Written or skipped records that have not been reported to the plugin yet. They are stored as ranges, so a run of
//! consecutive records to one partition usually takes a single entry.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use towpath_connect::Topic;
use towpath_connect::source::{Position, RecordEnd, RecordFollower};

use crate::link::Link;
use crate::messages::{PartitionOffset, ToHost};

#[derive(Debug, Default)]
pub(super) struct DoneRecords {
    pub(super) news: Notify,
    /// The unreported records. A std mutex: never held across an await.
    ranges: Mutex<Ranges>,
}

/// The fields of [`ToHost::RecordsDone`].
#[derive(Debug, Default)]
struct Ranges {
    written: Vec<(u64, u64)>,
    positions: Vec<Option<PartitionOffset>>,
    left_out: Vec<(u64, u64)>,
}

impl DoneRecords {
    pub(super) fn send_to(&self, link: &mut Link) {
        let Ranges {
            written,
            positions,
            left_out,
        } = std::mem::take(&mut *self.ranges());
        if !written.is_empty() || !left_out.is_empty() {
            link.send(&ToHost::RecordsDone {
                written,
                positions,
                left_out,
            });
        }
    }

    fn ranges(&self) -> MutexGuard<'_, Ranges> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecordFollower for DoneRecords {
    fn ended(&self, record: u64, end: RecordEnd) {
        let ranges = &mut *self.ranges();
        match (end, ranges.left_out.last_mut()) {
            (RecordEnd::LeftOut, Some((_, last))) if *last + 1 == record => *last = record,
            (RecordEnd::LeftOut, _) => ranges.left_out.push((record, record)),
            (RecordEnd::Written, _) => {
                ranges.written.push((record, record));
                ranges.positions.push(None);
            }
        }
        self.news.notify_one();
    }

    fn written(&self, record: u64, topic: &Topic, position: Position) {
        let ranges = &mut *self.ranges();
        if let Some((first, last)) = ranges.written.last_mut()
            && let Some(Some((known_topic, partition, offset))) = ranges.positions.last()
            && *last + 1 == record
            && *partition == position.partition
            && offset.checked_add_unsigned(record - *first) == Some(position.offset)
            && **known_topic == **topic
        {
            *last = record;
            return;
        }
        ranges.written.push((record, record));
        ranges
            .positions
            .push(Some((topic.to_string(), position.partition, position.offset)));
        self.news.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_ranges_split_at_a_gap_or_a_topic_partition_change() {
        let done = DoneRecords::default();
        let records = [
            (0, "a", 0, 7),
            (1, "a", 0, 8),
            (2, "b", 0, 9),
            (3, "b", 1, 10),
            (4, "b", 1, 12),
            (6, "b", 1, 14),
        ];
        for (record, topic, partition, offset) in records {
            done.written(record, &topic.into(), Position { partition, offset });
        }
        assert_eq!(done.ranges().written, [(0, 1), (2, 2), (3, 3), (4, 4), (6, 6)]);
    }
}
