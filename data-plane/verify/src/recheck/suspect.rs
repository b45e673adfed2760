//! A key whose digests did not match, and the rule that decides whether concurrent writes explain that. It does no I/O.

use towpath_connect::verify::RowKey;

use crate::digest::{ColumnId, KeyDigest, Row};
use crate::effect::{Key, View};
use crate::plan::Place;
use crate::scan::entries::{Position, RecordEntry, RowEntry};

/// In its rows, `None` is a row that does not exist.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) digest: KeyDigest,
    pub(crate) table: usize,
    /// `None` if the scan of the source did not find the key.
    pub(crate) source_key: Option<RowKey>,
    /// The key in the topic, once it is known.
    pub(crate) topic_key: Option<(KeyDigest, Key)>,
    /// In the view of the topics, only an extra key has one.
    pub(crate) target_key: RowKey,
    /// The key's last record before the verification.
    pub(crate) position: Option<Position>,
    /// The row after the events that were read so far, if it is known.
    last: Option<Option<Row>>,
    has_event: bool,
    /// Whether the scan of the source returned the row, so that its deletion must be among the events.
    is_scanned: bool,
    round: Round,
}

#[derive(Clone, Debug, Default)]
struct Round {
    expected: Option<Row>,
    stored: Option<Row>,
    /// Whether the source's row equals one of the key's states in the topic.
    is_expected_seen: bool,
    /// Whether the target's row equals the last state that the sink had to apply, or a later one.
    is_stored_seen: bool,
}

/// How a key differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    Missing,
    Extra,
    Changed(Vec<ColumnId>),
}

impl Suspect {
    pub(crate) fn in_topic(expected: RowEntry, found: Option<RecordEntry>) -> Self {
        Self {
            position: found.as_ref().map(|record| record.position),
            last: Some(found.and_then(|record| record.row)),
            ..Self::in_target(expected)
        }
    }

    pub(crate) fn only_in_topic(record: RecordEntry) -> Self {
        let absent = RowEntry {
            digest: record.digest,
            sum: 0,
            table: record.table,
            source_key: RowKey::new(),
            target_key: RowKey::new(),
        };
        Self::in_topic(absent, Some(record))
    }

    pub(crate) fn in_target(row: RowEntry) -> Self {
        Self {
            digest: row.digest,
            table: row.table,
            is_scanned: !row.source_key.is_empty(),
            source_key: Some(row.source_key).filter(|key| !key.is_empty()),
            topic_key: None,
            target_key: row.target_key,
            position: None,
            last: None,
            has_event: false,
            round: Round::default(),
        }
    }

    /// The approximate memory of a suspect during a round.
    pub(crate) fn bytes(place: &Place) -> usize {
        const KEYS: usize = 300;
        2 * size_of::<Self>() + KEYS + 3 * place.columns.len() * size_of::<(ColumnId, u64)>()
    }

    /// Returns a suspect that only events after a repair can clear.
    pub(crate) fn for_repair(&self, table: usize, source_key: RowKey) -> Self {
        Self {
            table,
            source_key: Some(source_key),
            last: None,
            is_scanned: false,
            round: Round::default(),
            ..self.clone()
        }
    }

    pub(super) fn begin_round(&mut self) {
        self.round = Round::default();
    }

    pub(super) fn set_expected(&mut self, row: Option<Row>) {
        self.round.expected = row;
    }

    pub(super) fn set_stored(&mut self, row: Option<Row>) {
        self.round.stored = row;
    }

    /// Compares the round's rows with the last state. `is_applied` says that the sink had committed its event before the
    /// target was read, so that no earlier state explains the target.
    pub(super) fn compare_with_last(&mut self, place: &Place, is_applied: bool) {
        let (Some(last), round) = (&self.last, &mut self.round) else {
            return;
        };
        round.is_expected_seen |= place.matches(round.expected.as_ref(), last.as_ref());
        // A value that no event has carried is still that of the source's row.
        let mut complete = last.clone();
        if let Some((row, expected)) = complete.as_mut().zip(round.expected.as_ref()) {
            row.fill_from(expected);
        }
        let is_stored = place.matches(complete.as_ref(), round.stored.as_ref());
        round.is_stored_seen = is_stored || (round.is_stored_seen && !is_applied);
    }

    pub(super) fn add_event(&mut self, mut row: Option<Row>) {
        if let (Some(row), Some(Some(earlier))) = (&mut row, &self.last) {
            row.fill_from(earlier);
        }
        (self.last, self.has_event) = (Some(row), true);
    }

    /// Whether the key has agreed at some point in this round.
    pub(super) fn is_explained(&self, view: View, place: &Place) -> bool {
        let round = &self.round;
        if round.expected.is_none() && !place.applies_deletes {
            return true;
        }
        // A key that cannot be looked up in the source existed there if the log had a change for it.
        let is_from_source = match self.source_key {
            Some(_) => round.is_expected_seen,
            None => self.has_event,
        };
        match view {
            View::Topic => is_from_source,
            View::Target => {
                let is_equal = place.matches(round.expected.as_ref(), round.stored.as_ref());
                is_equal || (is_from_source && round.is_stored_seen)
            }
        }
    }

    /// Whether the lookup by key has missed a row that no event deletes. The lookup itself may be at fault, so this
    /// neither clears a missing key nor makes a stored one extra.
    pub(super) fn has_vanished(&self, place: &Place) -> bool {
        self.is_scanned && self.round.expected.is_none() && !self.has_event && place.applies_deletes
    }

    /// Whether the topic lacks a value of the row, because only an event that omits it is left.
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(&self.last, Some(Some(row)) if row.has_unknown_cell())
    }

    /// Describes a key that was not explained.
    pub(crate) fn mismatch(&self, view: View, place: &Place) -> Mismatch {
        let last = self.last.as_ref().and_then(Option::as_ref);
        let (expected, actual) = match view {
            View::Topic => (self.round.expected.as_ref(), last),
            View::Target if self.source_key.is_none() => (last, self.round.stored.as_ref()),
            View::Target => (self.round.expected.as_ref(), self.round.stored.as_ref()),
        };
        match (expected, actual) {
            (Some(expected), Some(actual)) => {
                Mismatch::Changed(place.differences(expected, actual).collect())
            }
            (None, _) => Mismatch::Extra,
            (Some(_), None) => Mismatch::Missing,
        }
    }
}
