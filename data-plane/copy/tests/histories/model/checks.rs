//! What must be true of the target after each of its commits, and in the end.

use bytes::Bytes;
use prost::Message;
use towpath_copy::messages::TableProgress;
use towpath_copy::sink::{Status, StoredTable};

use super::database::{Database, Row, SourceTable};
use super::table::TargetTable;
use super::target::Contents;

/// A `TableState` whose definitions are not decoded, which would take most of a history's time.
#[derive(Message)]
struct Summary {
    #[prost(bytes = "bytes", optional, tag = 1)]
    wanted: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = 2)]
    visible: Option<Bytes>,
    #[prost(message, required, tag = 4)]
    progress: TableProgress,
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

pub(crate) fn check_commit(database: &Database, before: &Contents, after: &Contents) {
    let state = &database.at(after.position).1;
    for (&number, stored) in after
        .states
        .iter()
        .filter(|(number, _)| !after.tampered.contains(number))
    {
        let (copy, earlier) = (visible(after, number), visible(before, number));
        if copy.is_none() && earlier.is_none() && stored.status != Status::Live {
            continue;
        }
        let table = summary(stored);
        if table.progress.is_frozen && after.interrupted.contains(&number) {
            continue;
        }
        assert_eq!(
            table.visible.is_some(),
            copy.is_some(),
            "the state does not describe table {number}"
        );
        if stored.status == Status::Live || !table.progress.is_frozen {
            let (copy, source) = (copy.unwrap(), &state[&table.progress.id.unwrap()]);
            assert!(
                has_rows_of(copy, source),
                "at position {}, {copy:?} is not {source:?}",
                after.position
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

pub(crate) fn has_frozen_table(contents: &Contents) -> bool {
    contents
        .states
        .values()
        .any(|table| summary(table).progress.is_frozen)
}

/// Whether the target has reached the source's present, and has nothing left to do.
pub(crate) fn is_settled(database: &Database, contents: &Contents) -> bool {
    contents.position == database.end()
        && contents.staging.is_empty()
        && contents.states.values().all(|table| match table.status {
            Status::Live => !contents.tampered.contains(&table.number),
            Status::Released => true,
            Status::Loading | Status::Parked => false,
        })
}

pub(crate) fn check_equal(database: &Database, contents: &Contents) {
    let copied = Vec::from_iter(database.tables.values().filter(|table| table.is_copied));
    for source in &copied {
        let copy = &contents.visible[source.definition.name.as_ref().unwrap()];
        assert!(
            copy.has_columns_of(&source.definition) && has_rows_of(copy, source),
            "{copy:?} is not {source:?}"
        );
        assert_eq!(contents.states[&copy.identity].status, Status::Live);
    }
    let unreleased = contents
        .visible
        .values()
        .filter(|table| contents.states[&table.identity].status != Status::Released);
    assert_eq!(unreleased.count(), copied.len(), "a dropped table remains");
}
