//! Assertions about the target, checked after each commit and at the end of a history.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use bytes::Bytes;
use prost::Message;
use towpath_copy::messages::{Hold, StreamState, TableProgress};
use towpath_copy::sink::{Atomicity, Status, StoredTable};
use towpath_copy::source::RowChange;

use super::contents::Contents;
use super::database::{Database, Event, Row, SourceTable, State};
use super::table::TargetTable;

/// A `TableState` with its definitions left encoded. Decoding them would dominate the test's run time.
#[derive(Message)]
struct Summary {
    #[prost(bytes = "bytes", optional, tag = 1)]
    wanted: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = 2)]
    visible: Option<Bytes>,
    #[prost(message, required, tag = 4)]
    progress: TableProgress,
    #[prost(message, optional, tag = 7)]
    hold: Option<Hold>,
}

impl Summary {
    /// The source position whose rows the visible table must have. `None` if the table is missing or awaits a reload.
    fn position(&self, contents: &Contents) -> Option<u64> {
        self.visible.as_ref()?;
        if !self.progress.is_frozen {
            return Some(contents.position);
        }
        let journal = self.hold.as_ref()?.visible;
        let stream = StreamState::decode(contents.stream.clone()).unwrap();
        Some(stream.journals.get(&journal)?.position)
    }
}

pub(super) fn has_resumable_load(table: &StoredTable) -> bool {
    summary(table).hold.is_some_and(|hold| hold.load.is_some())
}

fn summary(table: &StoredTable) -> Summary {
    Summary::decode(table.state.clone()).unwrap()
}

fn visible(contents: &Contents, number: u64) -> Option<&TargetTable> {
    contents.visible.values().find(|table| table.identity == number)
}

fn has_rows_of(copy: &TargetTable, source: &SourceTable) -> bool {
    let mut rest = copy.rows.clone();
    for row in &source.rows {
        let mut expected = Row::default();
        for (id, _) in &copy.columns {
            expected[*id as usize] = row[*id as usize];
        }
        let Some(index) = rest.iter().position(|row| *row == expected) else {
            return false;
        };
        rest.swap_remove(index);
    }
    rest.is_empty()
}

pub fn check_commit(database: &Database, before: &Contents, after: &Contents, atomicity: Atomicity) {
    for (&number, stored) in after
        .states
        .iter()
        .filter(|(number, _)| !after.tampered.contains(number))
    {
        let copy = visible(after, number);
        let earlier = visible(before, number);
        if copy.is_none() && earlier.is_none() && stored.status != Status::Live {
            continue;
        }

        let table = summary(stored);
        // Skip a frozen table that may contain writes that the target could not roll back.
        if table.progress.is_frozen && (atomicity == Atomicity::None || after.interrupted.contains(&number)) {
            continue;
        }

        assert_eq!(
            table.visible.is_some(),
            copy.is_some(),
            "the state does not describe table {number}"
        );
        assert!(
            stored.status != Status::Live || (copy.is_some() && !table.progress.is_frozen),
            "table {number} is live, but takes no changes"
        );

        if let Some(position) = table.position(after) {
            let previous = before
                .states
                .get(&number)
                .and_then(|table| summary(table).position(before));
            assert!(
                previous <= Some(position),
                "table {number} went back from position {previous:?} to {position}"
            );
            let copy = copy.unwrap();
            let source = &database.at(position).1[&table.progress.id.unwrap()];
            assert!(
                has_rows_of(copy, source),
                "the rows of table {number} differ at position {position}: the target has {:?}, the source {:?}",
                copy.rows,
                source.rows
            );
        } else if table.wanted.is_some()
            && (copy.is_some() || after.set_aside.len() == before.set_aside.len())
        {
            let rows = |table: Option<&TargetTable>| table.map(|table| table.rows.len());
            let is_altered = copy.map(|table| &table.columns) != earlier.map(|table| &table.columns);
            assert!(
                copy == earlier || (is_altered && rows(copy) == rows(earlier)),
                "a stale table changed from {earlier:?} to {copy:?}"
            );
        }
    }
}

/// The position of each copied table that readers see, by `Place::number`. `None` for a frozen table.
fn positions(contents: &Contents) -> BTreeMap<u64, Option<u64>> {
    let tables = contents
        .states
        .iter()
        .map(|(number, table)| (*number, summary(table)));
    let visible = tables.filter(|(_, table)| table.wanted.is_some() && table.visible.is_some());
    visible
        .map(|(number, table)| (number, table.position(contents)))
        .collect()
}

/// Remembers which transactions readers have seen of each table. A frozen table's stored state does not say that.
#[derive(Default)]
pub(crate) struct Shown {
    /// The token of the last checked commit.
    token: i64,
    /// By `Place::number`.
    tables: BTreeMap<u64, ShownTable>,
    /// The tables that show their rows from before a loss of changes, or from an earlier source.
    outdated: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
struct ShownTable {
    id: u64,
    /// The sink has received every transaction of the table after this position.
    streamed_from: u64,
    /// The last transaction that readers see. `None` if the table is not visible.
    position: Option<u64>,
}

impl Shown {
    /// Checks that readers see each transaction in all of its tables, or in none.
    pub(super) fn check_whole(&mut self, database: &Database, before: &Contents, after: &Contents) {
        self.check_lost_transactions(before, after);
        self.follow(before, after);

        let visible = || {
            self.tables
                .values()
                .filter_map(|table| Some((table, table.position?)))
        };
        for (ahead, end) in visible() {
            for (behind, start) in visible() {
                let start = start.max(ahead.streamed_from).max(behind.streamed_from);
                for position in start + 1..=end {
                    assert!(
                        !changes(database, position, ahead.id) || !changes(database, position, behind.id),
                        "readers see transaction {position} in {ahead:?}, but not in {behind:?}"
                    );
                }
            }
        }
    }

    /// Checks that one commit reloads all tables after a lost slot or an adoption, because any of them may have shared the
    /// transactions that the sink never received.
    fn check_lost_transactions(&mut self, before: &Contents, after: &Contents) {
        let [earlier, stream] =
            [before, after].map(|contents| StreamState::decode(contents.stream.clone()).unwrap());
        if self.token != before.token {
            self.outdated.clear();
        }
        if earlier.origin != stream.origin {
            let visible = before
                .states
                .values()
                .filter(|table| summary(table).visible.is_some());
            self.outdated = visible.map(|table| table.number).collect();
        } else if earlier.log != stream.log {
            self.outdated.extend(positions(before).into_keys());
        }
        if !stream.has_catalog {
            return;
        }

        let positions = positions(after);
        self.outdated.retain(|number| positions.contains_key(number));
        let count = self.outdated.len();
        self.outdated.retain(|number| positions[number].is_none());
        assert!(
            self.outdated.is_empty() || self.outdated.len() == count,
            "readers see lost transactions in some tables, but not in {:?}",
            self.outdated
        );
    }

    fn follow(&mut self, before: &Contents, after: &Contents) {
        let positions = positions(after);
        let run = |contents: &Contents| StreamState::decode(contents.stream.clone()).unwrap().run;
        let is_restored = replace(&mut self.token, after.token) != before.token;
        let may_have_lost_changes = run(before) != run(after) && positions.values().all(Option::is_none);
        if is_restored || may_have_lost_changes {
            self.tables.clear();
        }

        let copied = after.states.iter().filter_map(|(number, stored)| {
            let table = summary(stored);
            let id = table.wanted.and(table.progress.id)?;
            let known = self.tables.get(number).filter(|known| known.id == id);
            let streamed_from = known.map_or(after.position, |known| known.streamed_from);
            // A table can be frozen as soon as it is visible, if its first publication is interrupted.
            let last = known.and_then(|known| known.position).unwrap_or(after.position);
            let position = positions.get(number).map(|position| position.unwrap_or(last));
            Some((
                *number,
                ShownTable {
                    id,
                    streamed_from,
                    position,
                },
            ))
        });
        self.tables = copied.collect();
    }
}

/// Whether the transaction at `position` changes rows of a table, directly or through a cascade.
fn changes(database: &Database, position: u64, id: u64) -> bool {
    let (events, state) = database.at(position);
    let rows = |state: &State| {
        state
            .get(&id)
            .map(|table| BTreeSet::from_iter(table.rows.clone()))
    };
    let has_only_changes = events.iter().all(|event| matches!(event, Event::Change(..)));

    events.iter().any(|event| match event {
        Event::Change(_, RowChange::Cascade { .. }) => {
            has_only_changes && rows(state) != rows(&database.at(position - 1).1)
        }
        Event::Change(layout, _) => layout.table == id,
        Event::SchemaChange | Event::Prune(..) => false,
    })
}

/// Checks that no resync or index build stops a table's changes. Call it only if the target has refused nothing.
pub fn check_no_new_hold(before: &Contents, after: &Contents) {
    // A frozen table holds those that share transactions or cascades with it, until they have all caught up.
    let is_held = |table: &StoredTable| summary(table).hold.is_some_and(|hold| hold.visible != 0);
    if has_frozen_table(before) || has_frozen_table(after) || before.states.values().any(is_held) {
        return;
    }

    for (number, table) in after.states.iter() {
        assert!(
            !is_held(table),
            "table {number} was held although it could take changes"
        );
    }
}

/// Checks that with `copy.lockstep`, readers see all tables at one position.
pub fn check_lockstep(before: &Contents, after: &Contents) {
    let earlier = positions(before);
    let positions = positions(after);
    let distinct: BTreeSet<_> = positions.values().flatten().collect();
    assert!(
        distinct.len() <= 1,
        "the tables are at different positions: {positions:?}"
    );

    // A frozen table's position is unknown, so check that the others have not moved since it was frozen.
    let stays_frozen =
        |(number, position): (&u64, &Option<u64>)| position.is_none() && earlier.get(number) == Some(&None);
    if positions.iter().any(stays_frozen) {
        for (number, position) in positions.iter().filter(|(_, position)| position.is_some()) {
            assert_eq!(
                earlier.get(number),
                Some(position),
                "table {number} advanced while another was frozen"
            );
        }
    }
}

pub fn has_frozen_table(contents: &Contents) -> bool {
    contents
        .states
        .values()
        .map(summary)
        .any(|table| table.progress.is_frozen && table.position(contents).is_none())
}

/// Whether the target has applied the source's whole log, and no table still needs a load.
pub fn is_settled(database: &Database, contents: &Contents) -> bool {
    contents.position == database.end()
        && contents.staging.is_empty()
        && contents.states.values().all(|table| match table.status {
            Status::Live => !contents.tampered.contains(&table.number),
            Status::Released => true,
            Status::Loading | Status::Parked => false,
        })
}

pub fn check_equal(database: &Database, contents: &Contents) {
    assert!(
        contents.pages.is_empty(),
        "journal pages remain: {:?}",
        contents.pages.keys()
    );

    let copied: Vec<_> = database.tables.values().filter(|table| table.is_copied).collect();
    for source in &copied {
        let copy = &contents.visible[source.definition.name.as_ref().unwrap()];
        assert!(
            copy.has_columns_of(&source.definition) && has_rows_of(copy, source),
            "the settled copy differs from the source: {copy:?} is not {source:?}"
        );
        assert_eq!(contents.states[&copy.identity].status, Status::Live);
    }

    let unreleased = contents
        .visible
        .values()
        .filter(|table| contents.states[&table.identity].status != Status::Released);
    assert_eq!(unreleased.count(), copied.len(), "a dropped table remains");
}
