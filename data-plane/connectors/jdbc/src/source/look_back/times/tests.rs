//! Tests which rows the look-back sends again in the timestamp modes.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const OPTIONS: Options = Options {
    window_ms: 60_000,
    start: None,
    has_stable_values: true,
    is_exactly_once: false,
};

fn row(millis: i64, id: i64) -> Position {
    Position {
        timestamp: Some(Moment::from_millis(millis)),
        incrementing: Some(id),
    }
}

/// A source in `timestamp+incrementing` mode, and its table.
struct Source {
    table: BTreeSet<Position>,
    rows: RecentRows,
    position: Position,
    committed: (Position, Arc<str>),
}

impl Source {
    fn new(options: Options) -> Self {
        Self {
            table: BTreeSet::new(),
            rows: RecentRows::new(options, Position::default(), ""),
            position: Position::default(),
            committed: Default::default(),
        }
    }

    /// Returns the IDs that a poll at this time sends.
    fn poll(&mut self, now: i64) -> Vec<i64> {
        let before = Moment::from_millis(now);
        let table = &self.table;
        let between = |times: Option<(Moment, Moment)>| {
            let is_within = move |row: &Position| {
                times.is_some_and(|(a, b)| (Some(a)..=Some(b)).contains(&row.timestamp))
            };
            table.iter().copied().filter(is_within)
        };

        between(self.rows.begin_survey(self.position, before)).for_each(|row| self.rows.survey(row, &[]));
        let late = between(self.rows.end_survey());
        let late: Vec<Position> = late.filter(|row| self.rows.is_late(*row, &[])).collect();
        let new = table
            .iter()
            .filter(|row| **row > self.position && row.timestamp < Some(before));
        let new: Vec<Position> = new.copied().collect();

        late.iter().for_each(|row| self.send(*row));
        self.rows.advance(before);
        new.iter().for_each(|row| self.send(*row));
        late.iter()
            .chain(&new)
            .filter_map(|row| row.incrementing)
            .collect()
    }

    fn send(&mut self, row: Position) {
        self.rows.add(row, &[]);
        self.position = self.position.max(row);
        self.committed = (self.position, self.rows.text().unwrap_or_default());
    }

    fn restart(&mut self) {
        self.position = self.committed.0;
        self.rows = RecentRows::new(self.rows.options, self.position, &self.committed.1);
    }
}

#[test]
fn restart_repeats_only_the_slice_that_has_a_late_row() {
    let mut source = Source::new(OPTIONS);
    source.table.extend([
        row(100, 1),
        row(200, 2),
        row(1_000, 3),
        row(2_000, 4),
        row(2_100, 5),
    ]);
    assert_eq!(source.poll(3_000), [1, 2, 3, 4, 5]);

    source.restart();
    source.table.extend([row(150, 6), row(1_100, 7)]);
    assert_eq!(source.poll(3_600_000), [1, 6, 2, 7]);
    assert!(source.poll(3_601_000).is_empty());
}

#[test]
fn offset_in_the_middle_of_a_batch_repeats_nothing() {
    let mut source = Source::new(OPTIONS);
    source.table.extend([row(100, 1), row(100, 2), row(100, 3)]);
    source.poll(1_000);

    source.committed.0 = row(100, 2);
    source.restart();
    assert_eq!(source.poll(2_000), [3]);
}

#[test]
fn delete_during_a_restart_repeats_nothing_with_exactly_once() {
    let mut source = Source::new(Options {
        is_exactly_once: true,
        ..OPTIONS
    });
    source.table.extend([row(100, 1), row(200, 2)]);
    source.poll(1_000);

    source.restart();
    source.table.remove(&row(100, 1));
    assert!(source.poll(2_000).is_empty());
}

#[test]
fn offset_without_summaries_repeats_nothing_and_finds_later_rows() {
    let mut source = Source::new(OPTIONS);
    source.table.extend([row(100, 1), row(2_000, 2)]);
    source.committed.0 = row(2_000, 2);
    source.restart();
    assert!(source.poll(3_000).is_empty());

    source.table.insert(row(1_000, 3));
    assert_eq!(source.poll(4_000), [3]);
}

#[test]
fn window_shrinks_to_the_row_limit_and_needs_no_survey_once_it_is_past() {
    let mut rows = RecentRows::new(OPTIONS, Position::default(), "");
    let at = Moment::from_millis;
    rows.begin_survey(Position::default(), at(30_000));
    rows.end_survey();
    (0..300_000).for_each(|id| rows.add(row(id / 10, id), &[]));

    let last = row(29_999, 299_999);
    assert_eq!(
        rows.begin_survey(last, at(31_000)),
        Some((at(10_000), at(29_999)))
    );
    rows.advance(at(90_000));
    assert_eq!(rows.begin_survey(last, at(91_000)), None);
}

proptest! {
    /// Each step inserts a row with a slow clock, and may then restart and poll.
    #[test]
    fn every_row_within_the_window_is_sent(
        steps in prop::collection::vec((0..5_000_i64, 0..59_000_i64, any::<bool>(), 0..8_u8), 1..120),
        has_restarts: bool,
    ) {
        let mut source = Source::new(OPTIONS);
        let mut now = 0;
        let mut sent = Vec::new();
        for (id, (pause, slowness, polls, restart)) in (0..).zip(&steps) {
            now += pause;
            source.table.insert(row(now - slowness, id));
            if has_restarts && *restart == 0 {
                source.restart();
            }
            if *polls {
                sent.extend(source.poll(now));
            }
        }
        sent.extend(source.poll(now + 1));

        sent.sort_unstable();
        if has_restarts {
            sent.dedup();
        }
        prop_assert_eq!(sent, (0..).take(steps.len()).collect::<Vec<i64>>());
    }

    #[test]
    fn edited_offset_is_ignored_or_read_back(text in "500 -?[0-9]{1,19} -?[0-9]{1,30}/[0-9x]{0,3}( [0-9]{1,19}:[0-9]{1,11}:[0-9a-g]{1,9}){0,3}") {
        if let Some(stored) = Stored::parse(&text) {
            prop_assert_eq!(Stored::parse(&stored.to_string()), Some(stored));
        }

        let mut source = Source::new(OPTIONS);
        source.committed = (row(0, 0), text.into());
        source.restart();
        source.table.insert(row(500, 1));
        prop_assert_eq!(source.poll(1_000), [1]);
    }
}
