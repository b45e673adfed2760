//! Decides whether concurrent writes explain why a key's digests did not match. This module does no I/O.

use towpath_connect::verify::RowKey;

use crate::digest::{ColumnId, KeyDigest, Row};
use crate::effect::{Key, View};
use crate::plan::Destination;
use crate::scan::entries::{Position, RecordEntry, RowEntry};

/// A key whose digests did not match. In each `Option<Row>`, `None` means that the row does not exist.
#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) digest: KeyDigest,
    pub(crate) table: usize,
    /// The key in the source. `None` if the source's scan did not find the key.
    pub(crate) source_key: Option<RowKey>,
    /// The key in the topic, once it is known.
    pub(crate) topic_key: Option<(KeyDigest, Key)>,
    /// The key in the target. For a mismatch in a topic, this is empty unless the key is extra.
    pub(crate) target_key: RowKey,
    /// The key's last record before the verification.
    pub(crate) position: Option<Position>,
    /// The row after the events that were read so far, if it is known.
    last: Option<Option<Row>>,
    has_event: bool,
    /// Whether the source's scan returned the row. If such a row disappears, there must be a delete event.
    is_scanned: bool,
    round: Round,
}

#[derive(Clone, Debug, Default)]
struct Round {
    expected: Option<Row>,
    stored: Option<Row>,
    /// Whether the source's row equals one of the key's states in the topic.
    is_expected_seen: bool,
    /// Whether the target's row matches the key's last event that the sink committed, or a later event.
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
    pub(crate) fn bytes(destination: &Destination) -> usize {
        const KEYS: usize = 300;
        2 * size_of::<Self>() + KEYS + 3 * destination.columns.len() * size_of::<(ColumnId, u64)>()
    }

    /// Returns a copy for confirming a repair. The copy forgets the row that earlier events produced.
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

    /// Compares the source and target rows with the key's latest event. `is_applied` means that the sink committed this
    /// event before the target was read, so a match with an older event no longer counts.
    pub(super) fn compare_with_last(&mut self, destination: &Destination, is_applied: bool) {
        let Some(last) = &self.last else { return };
        let round = &mut self.round;
        round.is_expected_seen |= destination.matches(round.expected.as_ref(), last.as_ref());
        // The events omit unchanged values, so take those from the source's row.
        let mut complete = last.clone();
        if let Some((row, expected)) = complete.as_mut().zip(round.expected.as_ref()) {
            row.fill_from(expected);
        }
        let is_stored = destination.matches(complete.as_ref(), round.stored.as_ref());
        round.is_stored_seen = is_stored || (round.is_stored_seen && !is_applied);
    }

    pub(super) fn add_event(&mut self, mut row: Option<Row>) {
        if let (Some(row), Some(Some(earlier))) = (&mut row, &self.last) {
            row.fill_from(earlier);
        }
        self.last = Some(row);
        self.has_event = true;
    }

    /// Whether the copy matched the source at some point in this round.
    pub(super) fn is_explained(&self, view: View, destination: &Destination) -> bool {
        let round = &self.round;
        if round.expected.is_none() && !destination.applies_deletes {
            return true;
        }
        // Without a source key, the row cannot be looked up. A new event proves that the source had the row.
        let is_from_source = match self.source_key {
            Some(_) => round.is_expected_seen,
            None => self.has_event,
        };
        match view {
            View::Topic => is_from_source,
            View::Target => {
                let is_equal = destination.matches(round.expected.as_ref(), round.stored.as_ref());
                is_equal || (is_from_source && round.is_stored_seen)
            }
        }
    }

    /// Whether a scanned row can no longer be found by key, although no event deleted it. The lookup may be at fault,
    /// so the key counts as neither equal nor different.
    pub(super) fn has_vanished(&self, destination: &Destination) -> bool {
        self.is_scanned && self.round.expected.is_none() && !self.has_event && destination.applies_deletes
    }

    /// Whether a value of the row is unknown, because all events that the topic retains omit it.
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(&self.last, Some(Some(row)) if row.has_unknown_cell())
    }

    /// Classifies a confirmed difference.
    pub(crate) fn mismatch(&self, view: View, destination: &Destination) -> Mismatch {
        let last = self.last.as_ref().and_then(Option::as_ref);
        let (expected, actual) = match view {
            View::Topic => (self.round.expected.as_ref(), last),
            View::Target if self.source_key.is_none() => (last, self.round.stored.as_ref()),
            View::Target => (self.round.expected.as_ref(), self.round.stored.as_ref()),
        };
        match (expected, actual) {
            (Some(expected), Some(actual)) => {
                Mismatch::Changed(destination.differences(expected, actual).collect())
            }
            (None, _) => Mismatch::Extra,
            (Some(_), None) => Mismatch::Missing,
        }
    }
}
