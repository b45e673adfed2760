//! Tracks a sink's progress in one partition, which determines what the sink loses if Kafka deletes records. It does no
//! I/O.

use std::ops::Range;

use towpath_kafka_api::{LossCause, SinkPosition};

use super::identities::TopicState;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// A range without records that ends at the group's committed offset. The range is usually empty.
    pub(super) committed: Option<Range<i64>>,
    /// The value of `committed` before an offset reset. It is kept until it is known that the log was not replaced.
    before_reset: Option<Range<i64>>,
    /// The offsets whose expiry was last reported.
    pub(super) expired: Option<Range<i64>>,
    /// Where an earlier task ended, if the group has no offset.
    pub(super) restored: Option<i64>,
    /// The highest offset that the group had committed before a seek, or 0.
    pub(super) replay_end: i64,
    /// Whether the group's offset came from a sink that commits past transaction markers.
    pub(super) is_past_markers: bool,
    /// The offset at which the assignment began.
    start: Option<i64>,
    /// The sink needs no record before this offset.
    confirmed: Option<i64>,
    /// The log end offset when the topic was last seen to exist. An end offset seen later may belong to a recreated
    /// topic.
    known_end: i64,
    /// The highest log end offset that a fetch has returned. It is used only if the topic was not recreated.
    fetched_end: i64,
    /// Whether fetching has stopped since the topic was last seen to exist, so records may have been added without the
    /// consumer seeing them.
    pub(super) was_interrupted: bool,
}

impl Progress {
    /// Notes that an assignment begins at `offset`, and returns the offset to fetch from, past any transaction markers.
    pub(super) fn start_at(&mut self, offset: i64) -> i64 {
        let offset = self.seek(offset);
        self.start = Some(offset);
        offset
    }

    /// Notes a seek to `offset`, and returns the offset to fetch from. Transaction markers are skipped, because they
    /// may have expired.
    pub(super) fn seek(&mut self, offset: i64) -> i64 {
        let offset = self.markers_at(offset, None).end;
        self.replay_end = self
            .replay_end
            .max(self.committed.as_ref().map_or(0, |committed| committed.end));
        self.confirmed = Some(self.confirmed.map_or(offset, |confirmed| confirmed.min(offset)));
        offset
    }

    /// Returns the range around `offset` that contains no records. `passed` is the range without records that follows
    /// the last record read.
    pub(super) fn markers_at(&self, offset: i64, passed: Option<&Range<i64>>) -> Range<i64> {
        let mut markers = offset..offset;
        for known in self.committed.iter().chain(&self.expired).chain(passed) {
            if (known.start..=known.end).contains(&markers.end) {
                markers = markers.start.min(known.start)..known.end;
            }
        }
        markers
    }

    /// Whether another commit would move the group's offset past markers or expired records.
    pub(super) fn is_commit_outdated(&self, passed: Option<&Range<i64>>) -> bool {
        let committed = self.committed.as_ref();
        committed.is_some_and(|committed| self.markers_at(committed.end, passed).end > committed.end)
    }

    pub(super) fn confirm(&mut self, offset: i64) {
        self.confirmed = self.confirmed.max(Some(offset));
    }

    /// Notes an offset reset: confirms the records before `position`, and forgets the known ranges without records. If
    /// the log was replaced, no commit would confirm those records, and an offset that held a transaction marker may
    /// now hold a record.
    pub(super) fn note_reset(&mut self, position: i64) {
        self.confirm(position);
        self.before_reset = self.committed.take().or(self.before_reset.take());
        self.expired = None;
    }

    /// Notes that these offsets have expired and the log starts after them, so that commits move past them.
    pub(super) fn note_expired(&mut self, offsets: Range<i64>) {
        self.confirm(offsets.end);
        if let Some(before) = self.before_reset.take()
            && self
                .committed
                .as_ref()
                .is_none_or(|since| before.contains(&since.end))
        {
            self.committed = Some(before);
        }
        self.expired = Some(offsets);
    }

    /// Returns the first offset that the sink still needs from the log. If `position` is within a range that was
    /// already reported as expired, returns the start of that range, so that the offset reset after a pause finds the
    /// same loss and not a new one.
    pub(super) fn needed_from(&self, position: i64) -> Option<i64> {
        match &self.expired {
            Some(expired) if expired.contains(&position) => Some(expired.start),
            _ => Some(self.confirmed?.max(position)),
        }
    }

    /// Whether the sink has sought back, and has not yet confirmed all records up to the group's earlier committed
    /// offset.
    pub(super) fn is_replaying(&self) -> bool {
        // Cap the replay at the end of the log, because an altered offset can lie beyond it.
        let end = if self.known_end > 0 {
            self.replay_end.min(self.known_end)
        } else {
            self.replay_end
        };
        self.confirmed.is_some_and(|confirmed| confirmed < end)
    }

    pub(super) fn note_fetched_end(&mut self, end: i64) {
        self.fetched_end = self.fetched_end.max(end);
    }

    /// Returns the sink's position in the partition, if it is known. `unread` ends at 0 until a fetch has found a
    /// record.
    pub(super) fn position(&self, unread: &Range<i64>) -> Option<SinkPosition> {
        let committed = self.committed.as_ref().map(|committed| committed.end);
        let confirmed = self
            .confirmed
            .or(committed)
            .or((unread.end > 0).then_some(unread.start))?;
        let markers = self.markers_at(confirmed, None);
        Some(SinkPosition {
            next: markers.end,
            records_end: markers.start,
            log_end: self.known_end.max(unread.end),
        })
    }

    /// Whether [`Self::observe`] uses the start of the unread offsets.
    pub(super) fn needs_start(&self) -> bool {
        self.confirmed.is_none()
    }

    /// Notes that the topic still exists, and has these `unread` offsets.
    pub(super) fn observe(&mut self, unread: Range<i64>) {
        if unread.end > 0 {
            // If nothing is confirmed yet, start at the first unread offset. Without a start offset,
            // `auto.offset.reset` has decided which records the sink needs.
            self.confirmed.get_or_insert(unread.start);
            self.known_end = unread.end;
        }
    }

    /// Returns the offsets that were lost when the topic was deleted, and the cause. `state` is the topic's current
    /// state.
    pub(super) fn lost_with_topic(&self, state: TopicState) -> (Range<i64>, LossCause) {
        let first = self.confirmed.unwrap_or(0);
        let (end, otherwise) = if state == TopicState::Deleted && self.confirmed.is_some() {
            (self.known_end.max(self.fetched_end), LossCause::ReadTopicDeleted)
        } else {
            (self.known_end, LossCause::UnknownTopicEnd)
        };
        let is_lost = first < end || self.was_interrupted;
        (
            first..end.max(first),
            if is_lost {
                LossCause::TopicDeleted
            } else {
                otherwise
            },
        )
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
    use super::LossCause::{ReadTopicDeleted, TopicDeleted, UnknownTopicEnd};
    use super::TopicState::{Deleted, Recreated};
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
        assert_eq!(
            progress.lost_with_topic(Deleted),
            (50..50, ReadTopicDeleted),
            "it started at the end"
        );
        progress.observe(60..70);
        assert_eq!(progress.lost_with_topic(Recreated), (50..70, TopicDeleted));
        progress.confirm(70);
        // This offset belongs to the recreated topic.
        progress.confirm(3);
        progress.note_fetched_end(80);
        assert_eq!(progress.lost_with_topic(Recreated), (70..70, UnknownTopicEnd));
        assert_eq!(progress.lost_with_topic(Deleted), (70..80, TopicDeleted));
        progress.was_interrupted = true;
        assert_eq!(progress.lost_with_topic(Recreated), (70..70, TopicDeleted));
        progress.seek(20);
        assert_eq!(progress.lost_with_topic(Recreated), (20..70, TopicDeleted));
    }

    #[test]
    fn commit_passes_a_reset_only_once_the_expiry_is_known() {
        let mut progress = Progress {
            committed: Some(5..6),
            ..Progress::default()
        };
        progress.note_reset(6);
        assert_eq!(progress.markers_at(5, None), 5..5);
        progress.committed = Some(5..5);
        progress.note_expired(6..9);
        assert_eq!(progress.markers_at(5, None), 5..9);
        assert_eq!(progress.markers_at(4, None), 4..4);
    }

    #[test]
    fn expiry_that_is_found_during_an_assignment_outdates_the_commit() {
        let mut progress = Progress {
            committed: Some(15..15),
            ..Progress::default()
        };
        assert!(!progress.is_commit_outdated(None));
        progress.note_expired(15..24);
        assert_eq!(progress.start_at(15), 24, "so the consumer passes no offset");
        assert!(progress.is_commit_outdated(None));
        progress.committed = Some(progress.markers_at(15, None));
        assert!(!progress.is_commit_outdated(None));
    }

    #[test]
    fn replay_lasts_until_the_sink_has_confirmed_the_groups_former_offset() {
        let mut progress = Progress {
            committed: Some(8..9),
            ..Progress::default()
        };
        progress.start_at(8);
        assert!(!progress.is_replaying(), "only a marker follows");
        progress.seek(2);
        progress.committed = Some(5..5);
        progress.confirm(5);
        assert!(progress.is_replaying());
        progress.confirm(9);
        assert!(!progress.is_replaying());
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
