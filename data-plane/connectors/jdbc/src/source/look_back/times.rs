//! The rows that a timestamp mode has sent within `look.back.ms`.
//!
//! A *survey* reads that window again, and finds the rows that were not sent. Memory holds a hash of each row. The
//! offset holds only a count and a checksum for each *slice* of the window, so the first survey after a restart repeats
//! the rows of a slice that has changed.

mod stored;

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use towpath_connect::Value;
use towpath_java_time::moment::Moment;
use twox_hash::XxHash64;

use crate::source::offset::Position;
use crate::source::settings::{InitialTimestamp, Settings};
use stored::Stored;

const SLICES_PER_WINDOW: i64 = 120;
/// With more rows than this, the window shrinks. That limits the memory and the cost of a survey.
const MAX_ROWS: u64 = 200_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    window_ms: i64,
    /// Rows up to this time are never sent.
    start: Option<Moment>,
    /// Whether a row without an ID is identified by its values. Queries and views can return other values each time.
    has_stable_values: bool,
    is_exactly_once: bool,
}

impl Options {
    pub(super) fn new(settings: &Settings, is_exactly_once: bool) -> Self {
        Self {
            window_ms: i64::try_from(settings.progress.look_back.as_millis()).unwrap_or(i64::MAX),
            start: match settings.progress.initial_timestamp {
                InitialTimestamp::At(start) => Some(start),
                InitialTimestamp::Beginning | InitialTimestamp::Now => None,
            },
            has_stable_values: settings.reads_only_tables(),
            is_exactly_once,
        }
    }

    fn slice_ms(&self) -> i64 {
        (self.window_ms / SLICES_PER_WINDOW).max(1)
    }

    fn slice_of(&self, time: Moment) -> i64 {
        time.millis().div_euclid(self.slice_ms())
    }

    fn hash(&self, row: Position, values: &[Value]) -> u64 {
        let mut hasher = XxHash64::with_seed(0);
        (row.timestamp.map(Moment::total_nanos), row.incrementing).hash(&mut hasher);
        if row.incrementing.is_none() && self.has_stable_values {
            values.iter().for_each(|value| value.hash_into(&mut hasher));
        }
        hasher.finish()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Summary {
    count: u32,
    checksum: u32,
}

impl Summary {
    fn add(&mut self, hash: u64, count: u32) {
        self.count = self.count.wrapping_add(count);
        self.checksum = self
            .checksum
            .wrapping_add(((hash >> 32) as u32).wrapping_mul(count));
    }
}

#[derive(Debug, Default)]
struct Slice {
    /// How many rows have each hash.
    rows: HashMap<u64, u32>,
    summary: Summary,
}

impl Slice {
    fn add(&mut self, hash: u64, count: u32) {
        *self.rows.entry(hash).or_default() += count;
        self.summary.add(hash, count);
    }
}

/// What is known about the rows that were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    /// The offset has no summaries, so the rows that the first survey finds count as sent.
    Nothing,
    Summaries,
    Rows,
}

#[derive(Debug)]
pub(crate) struct RecentRows {
    options: Options,
    knowledge: Knowledge,
    /// The first slice of the window.
    floor: Option<i64>,
    sent: BTreeMap<i64, Slice>,
    sent_count: u64,
    /// The last row that the summaries include. It is beyond the position if a batch was committed in part.
    newest: Position,
    /// The position at which the survey began.
    surveyed: Position,
    found: BTreeMap<i64, Slice>,
    /// The hashes of the rows that the last survey found to be late.
    late: HashSet<u64>,
}

impl RecentRows {
    pub(super) fn new(options: Options, position: Position, stored: &str) -> Self {
        let mut rows = Self {
            options,
            knowledge: Knowledge::Nothing,
            floor: None,
            sent: BTreeMap::new(),
            sent_count: 0,
            newest: position,
            surveyed: position,
            found: BTreeMap::new(),
            late: HashSet::default(),
        };

        if let Some(stored) = Stored::parse(stored).filter(|stored| stored.slice_ms == options.slice_ms()) {
            let slice = |(index, summary)| {
                (
                    index,
                    Slice {
                        summary,
                        ..Slice::default()
                    },
                )
            };
            rows.knowledge = Knowledge::Summaries;
            rows.floor = Some(stored.floor);
            rows.newest = position.max(stored.newest);
            rows.sent = stored.summaries.into_iter().map(slice).collect();
        }
        rows
    }

    /// Begins a survey, and returns the first and last time of the rows that it needs. `before` is the upper bound of
    /// this poll.
    pub(crate) fn begin_survey(&mut self, position: Position, before: Moment) -> Option<(Moment, Moment)> {
        let floor = *self.floor.get_or_insert(self.floor_at(before));
        self.surveyed = position;
        self.newest = self.newest.max(position);
        self.found.clear();

        let first = Moment::from_millis(floor.saturating_mul(self.options.slice_ms()));
        (Some(first) <= position.timestamp).then_some((first, self.newest.timestamp?))
    }

    pub(crate) fn survey(&mut self, row: Position, values: &[Value]) {
        let Some(index) = self.slice_in_window(row).filter(|_| row <= self.newest) else {
            return;
        };

        let hash = self.options.hash(row, values);
        let slice = self.found.entry(index).or_default();
        if row <= self.surveyed {
            slice.add(hash, 1);
        } else {
            slice.summary.add(hash, 1);
        }
    }

    /// Ends a survey, and returns the first and last time at which it has found late rows.
    pub(crate) fn end_survey(&mut self) -> Option<(Moment, Moment)> {
        let mut known = std::mem::take(&mut self.sent);
        let mut late_slices = Vec::new();
        self.late.clear();
        self.sent_count = 0;

        for (index, found) in std::mem::take(&mut self.found) {
            let known = known.remove(&index).unwrap_or_default();
            let mut sent = Slice::default();
            for (&hash, &count) in &found.rows {
                if self.was_sent(hash, count, found.summary, &known) {
                    sent.add(hash, count);
                } else {
                    self.late.insert(hash);
                }
            }
            if sent.rows.len() < found.rows.len() {
                late_slices.push(index);
            }
            self.sent_count += u64::from(sent.summary.count);
            self.sent.insert(index, sent);
        }

        self.knowledge = Knowledge::Rows;
        self.newest = self.surveyed;
        let start_of = |index: i64| Moment::from_millis(index.saturating_mul(self.options.slice_ms()));
        Some((start_of(*late_slices.first()?), start_of(late_slices.last()? + 1)))
    }

    fn was_sent(&self, hash: u64, count: u32, found: Summary, known: &Slice) -> bool {
        match self.knowledge {
            Knowledge::Nothing => true,
            Knowledge::Rows => known.rows.get(&hash).is_some_and(|sent| *sent >= count),
            Knowledge::Summaries => {
                let mut alone = Summary::default();
                alone.add(hash, count);
                // Updates and deletes shrink a slice. That does not justify duplicates in a topic that promises none.
                let has_only_shrunk = self.options.is_exactly_once && found.count < known.summary.count;
                known.summary == found || known.summary == alone || has_only_shrunk
            }
        }
    }

    /// Moves the window, once the late rows of the survey that began at `before` have been sent.
    pub(crate) fn advance(&mut self, before: Moment) {
        self.late.clear();
        self.floor = self.floor.max(Some(self.floor_at(before)));
        self.trim();
    }

    /// Whether the last survey found that this row still has to be sent.
    pub(crate) fn is_late(&self, row: Position, values: &[Value]) -> bool {
        row <= self.surveyed && self.late.contains(&self.options.hash(row, values))
    }

    #[inline]
    pub(super) fn add(&mut self, row: Position, values: &[Value]) {
        let Some(index) = self.slice_in_window(row) else {
            return;
        };

        self.sent
            .entry(index)
            .or_default()
            .add(self.options.hash(row, values), 1);
        self.sent_count += 1;
        self.newest = self.newest.max(row);
        if self.sent_count > MAX_ROWS && self.late.is_empty() {
            self.trim();
        }
    }

    pub(super) fn text(&self) -> Option<Arc<str>> {
        self.sent.first_key_value()?;
        let summaries = self.sent.iter().map(|(index, slice)| (*index, slice.summary));
        let stored = Stored {
            slice_ms: self.options.slice_ms(),
            floor: self.floor?,
            newest: self.newest,
            summaries: summaries.collect(),
        };
        Some(stored.to_string().into())
    }

    fn floor_at(&self, before: Moment) -> i64 {
        before
            .millis()
            .saturating_sub(self.options.window_ms)
            .div_euclid(self.options.slice_ms())
    }

    #[inline]
    fn slice_in_window(&self, row: Position) -> Option<i64> {
        let index = self.options.slice_of(row.timestamp?);
        (self.floor? <= index && self.options.start < row.timestamp).then_some(index)
    }

    fn trim(&mut self) {
        while let Some(oldest) = self.sent.first_entry()
            && (Some(*oldest.key()) < self.floor || self.sent_count > MAX_ROWS)
        {
            self.floor = self.floor.max(Some(oldest.key() + 1));
            self.sent_count -= u64::from(oldest.remove().summary.count);
        }
    }
}

#[cfg(test)]
mod tests;
