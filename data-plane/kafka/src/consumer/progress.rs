//! How far the sink has come in one partition, and so what it loses if Kafka deletes records. It does no I/O.

use std::ops::Range;

use towpath_kafka_api::LossCause;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The group's offset is the end of this range, which holds no record. Usually it is empty.
    pub(super) committed: Option<Range<i64>>,
    /// Whether the group's offset came from a sink that commits past transaction markers.
    pub(super) is_past_markers: bool,
    /// The offset at which the assignment began.
    start: Option<i64>,
    /// The sink needs no record before this offset.
    confirmed: Option<i64>,
    /// The end of the log when the topic was last seen to exist. A later one may be that of its successor.
    known_end: i64,
    /// Whether fetching has stopped since then, so that records may have arrived unseen.
    pub(super) was_interrupted: bool,
}

impl Progress {
    /// Returns where to begin an assignment at `offset`.
    pub(super) fn start_at(&mut self, offset: i64) -> i64 {
        let offset = self.seek(offset);
        self.start = Some(offset);
        offset
    }

    /// Returns where to continue for a seek to `offset`. Markers are skipped, because they may have expired.
    pub(super) fn seek(&mut self, offset: i64) -> i64 {
        let offset = self.markers_at(offset, None).end;
        self.confirmed = Some(self.confirmed.map_or(offset, |confirmed| confirmed.min(offset)));
        offset
    }

    /// Returns the range without records around `offset`. `passed` is such a range after the last record read.
    pub(super) fn markers_at(&self, offset: i64, passed: Option<&Range<i64>>) -> Range<i64> {
        let mut markers = offset..offset;
        for known in self.committed.iter().chain(passed) {
            if (known.start..=known.end).contains(&markers.end) {
                markers = markers.start.min(known.start)..known.end;
            }
        }
        markers
    }

    pub(super) fn confirm(&mut self, offset: i64) {
        self.confirmed = self.confirmed.max(Some(offset));
    }

    /// Notes that the topic still exists, and has these `unread` offsets.
    pub(super) fn observe(&mut self, unread: Range<i64>) {
        if unread.end > 0 {
            // Without a start offset, `auto.offset.reset` has decided which records the sink needs.
            self.confirmed.get_or_insert(unread.start);
            self.known_end = unread.end;
        }
    }

    /// Returns the offsets that are lost if the topic was deleted. They are empty if that cannot be known.
    pub(super) fn lost_with_topic(&self) -> Option<Range<i64>> {
        let first = self.confirmed.unwrap_or(0);
        (first < self.known_end || self.was_interrupted).then(|| first..self.known_end.max(first))
    }

    pub(super) fn cause_of_expiry(&self, offsets: &Range<i64>) -> LossCause {
        if !self.is_past_markers && self.start == Some(offsets.start) && offsets.end - offsets.start == 1 {
            LossCause::RecordOrMarker
        } else {
            LossCause::Retention
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_moves_only_past_markers_that_directly_follow_it() {
        let progress = Progress {
            committed: Some(5..6),
            ..Progress::default()
        };
        for (offset, passed, expected) in [
            (5, 6..8, 5..8),
            (5, 9..10, 5..6),
            (8, 9..10, 8..8),
            (9, 9..10, 9..10),
            (4, 6..8, 4..4),
        ] {
            assert_eq!(progress.markers_at(offset, Some(&passed)), expected);
        }
    }

    #[test]
    fn deleted_topic_is_a_loss_unless_the_sink_had_confirmed_its_end() {
        let mut progress = Progress::default();
        progress.observe(50..50);
        assert_eq!(progress.lost_with_topic(), None, "it started at the end");
        progress.observe(60..70);
        assert_eq!(progress.lost_with_topic(), Some(50..70));
        progress.confirm(70);
        // An offset of the topic's successor.
        progress.confirm(3);
        assert_eq!(progress.lost_with_topic(), None);
        progress.was_interrupted = true;
        assert_eq!(progress.lost_with_topic(), Some(70..70));
        progress.seek(20);
        assert_eq!(progress.lost_with_topic(), Some(20..70));
    }

    #[test]
    fn single_expired_offset_may_be_a_marker_only_at_an_offset_of_unknown_origin() {
        let mut progress = Progress::default();
        progress.start_at(5);
        assert_eq!(progress.cause_of_expiry(&(5..6)), LossCause::RecordOrMarker);
        assert_eq!(progress.cause_of_expiry(&(5..7)), LossCause::Retention);
        assert_eq!(progress.cause_of_expiry(&(8..9)), LossCause::Retention);
        progress.is_past_markers = true;
        assert_eq!(progress.cause_of_expiry(&(5..6)), LossCause::Retention);
    }
}
