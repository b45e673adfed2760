//! Finds the column IDs for a `Relation` message, which has only the names and types that the columns had when it was
//! logged.
//!
//! Names alone cannot identify columns, because columns can swap names. The mapping relies on three facts instead:
//! columns keep their order, new columns come last, and a column whose catalog row is the same in the checks before and
//! after the change was also the same in between.

use std::collections::{BTreeSet, HashSet};

use towpath_copy::conditions::{Filter, Question};
use towpath_copy::messages::Layout;
use towpath_postgres_wire::{Cell, Message, Relation, RelationColumn, Tuple, quote_literal};

use super::definitions::{Definition, Definitions};
use super::rows::RowEncoder;
use crate::catalog::fingerprint::{Column, EXCLUDED};

/// How the changes of one `Relation` are written.
pub(super) struct Mapping {
    pub(super) layout: Layout,
    pub(super) encoder: RowEncoder,
    /// The names of the key's columns in the message.
    key: Vec<String>,
    /// The position and the labels of each enum column.
    enums: Vec<(usize, HashSet<Vec<u8>>)>,
    /// The ID of each column in the message, or 0 if it is skipped.
    pub(super) ids: Vec<u32>,
    filter: Option<Filter>,
    /// The position of the column of each of the filter's tests.
    tested: Vec<usize>,
    /// Whether the table has a row condition, but its updates and deletes may have only the key of the old row.
    pub(super) needs_upserts: bool,
}

impl Mapping {
    /// Returns `None` unless exactly one mapping fits. `settled` has the columns' versions before the change.
    pub(super) fn new(
        relation: &Relation,
        definitions: &Definitions,
        settled: &[u64],
        generation: u64,
    ) -> Option<Self> {
        let definition = definitions.tables.get(&relation.oid)?;
        let mut ids = column_ids(
            &slots(definition, settled),
            settled.len(),
            &relation.columns,
            |oid| definitions.types.length(oid),
        )?;

        // Discarded generated columns are skipped like dropped ones.
        for id in ids.iter_mut().filter(|id| !definition.is_streamed(**id)) {
            *id = 0;
        }
        let name = |id: &u32| {
            Some(
                relation.columns[ids.iter().position(|found| found == id)?]
                    .name
                    .clone(),
            )
        };

        let mut tested = Vec::new();
        for test in definition.filter.iter().flat_map(Filter::tests) {
            tested.push(ids.iter().position(|id| *id == test.column)?);
        }

        let mut enums = Vec::new();
        for (index, column) in relation.columns.iter().enumerate() {
            let is_tested = tested.contains(&index);
            if let Some(labels) = definitions
                .types
                .labels(column.type_oid)
                .filter(|_| is_tested || definition.is_verbatim(ids[index]))
            {
                enums.push((
                    index,
                    labels
                        .iter()
                        .map(|label| label.text.clone().into_bytes())
                        .collect(),
                ));
            }
        }

        let mapping = Self {
            key: definition.table.key.iter().map(name).collect::<Option<_>>()?,
            encoder: definition.encoder_for(&ids),
            layout: Layout {
                table: relation.oid.into(),
                generation,
                columns: ids
                    .iter()
                    .copied()
                    .filter(|id| definition.table.column(*id).is_some())
                    .collect(),
            },
            enums,
            ids,
            filter: definition.filter.clone(),
            tested,
            needs_upserts: false,
        };
        // Skip the identity check for a partitioned table, because the server logs each change with the identity of its
        // partition.
        (definition.surveyed.own.is_partitioned || mapping.is_identified_by(relation)).then_some(mapping)
    }

    /// Whether the logged old rows of the table or partition have the columns that identify a row of the copy.
    pub(super) fn is_identified_by(&self, relation: &Relation) -> bool {
        let is_logged = |name: &String| {
            relation
                .columns
                .iter()
                .any(|one| one.is_identity && one.name == *name)
        };
        relation.replica_identity == b'f' || (!self.key.is_empty() && self.key.iter().all(is_logged))
    }

    /// Returns what the server must answer before the row condition can test the rows of a change.
    #[inline]
    pub(super) fn questions(&self, message: &Message) -> Vec<Question> {
        let Some(mut questions) = self.filter.as_ref().and_then(Filter::questions) else {
            return Vec::new();
        };
        let rows = match message {
            Message::Insert { new: row, .. } | Message::Delete { old: row, .. } => [Some(row), None],
            Message::Update { old, new, .. } => [old.as_ref(), Some(new)],
            _ => [None, None],
        };

        for row in rows.into_iter().flatten() {
            for (index, position) in self.tested.iter().enumerate() {
                if let Some(Cell::Text(text)) = row.cells().nth(*position) {
                    questions.add(index, text);
                }
            }
        }
        questions.finish(quote_literal)
    }

    /// Whether a row meets the row condition. `old` supplies its unchanged values. Returns `None` if a value is missing.
    #[inline]
    pub(super) fn admits(&self, row: Option<&Tuple>, old: Option<&Tuple>) -> Option<bool> {
        self.admits_cells(|position| match row?.cells().nth(position)? {
            Cell::Unchanged => old?.cells().nth(position),
            cell => Some(cell),
        })
    }

    /// Like [`Self::admits`], for the cells that `cell` returns by position. It returns `None` for an unknown cell.
    #[inline]
    pub(super) fn admits_cells<'a>(&self, cell: impl Fn(usize) -> Option<Cell<'a>>) -> Option<bool> {
        let Some(filter) = &self.filter else {
            return Some(true);
        };
        filter.matches(|index, test| match cell(self.tested[index])? {
            Cell::Text(text) => test.accepts(Some(text)),
            Cell::Null => test.accepts(None),
            // The server never omits a null.
            Cell::Unchanged => test.is_null_test().then(|| test.accepts(Some(b"")))?,
        })
    }

    /// Whether the row may have an enum label that the definition lacks. The server does not announce new labels.
    #[inline]
    pub(super) fn may_have_new_label(&self, row: &Tuple) -> bool {
        self.enums.iter().any(|(index, labels)| matches!(row.cells().nth(*index), Some(Cell::Text(text)) if !is_known(text, labels)))
    }
}

/// Whether a value, or every element of an array, is a known label. An array with a label that contains array
/// punctuation counts as unknown, which only costs an extra check.
fn is_known(text: &[u8], labels: &HashSet<Vec<u8>>) -> bool {
    let mut elements = text.split(|byte| b"{,}\"".contains(byte));
    labels.contains(text)
        || (text.starts_with(b"{")
            && elements.all(|one| matches!(one, b"" | b"NULL") || labels.contains(one)))
}

/// What a message can have for one attribute number.
#[derive(Clone, Copy)]
enum Slot<'a> {
    /// The column was dropped before the change, or is not published.
    Absent,
    /// The column was dropped, either before or after the change. Holds the size of its type, which cannot have changed
    /// without a table rewrite.
    Dropped(i16),
    /// The column exists now. The name is set if the column cannot have had another name at the time of the change.
    Live(Option<&'a str>, Column),
}

fn slots<'a>(definition: &'a Definition, settled: &[u64]) -> Vec<Slot<'a>> {
    let attributes = definition
        .surveyed
        .own
        .attributes
        .iter()
        .zip(&definition.attributes)
        .enumerate();
    let slots = attributes.map(|(index, (attribute, (_, length)))| {
        let is_unchanged = settled.get(index) == Some(&attribute.version);
        match attribute.column {
            column if column.is_dropped() && !is_unchanged => Slot::Dropped(*length),
            column if column.is_dropped() || !attribute.is_published => Slot::Absent,
            column => Slot::Live(is_unchanged.then_some(&attribute.name), column),
        }
    });
    slots.collect()
}

/// Returns each column's ID, or 0 if it has been dropped. The first `existing` slots are older than the change.
fn column_ids(
    slots: &[Slot<'_>],
    existing: usize,
    columns: &[RelationColumn],
    length_of: impl Fn(u32) -> Option<i16>,
) -> Option<Vec<u32>> {
    let may_skip = |slot: usize| !matches!(slots[slot], Slot::Live(..));
    let may_take = |slot: usize, index: usize| {
        columns.get(index).is_some_and(|sent| match slots[slot] {
            Slot::Absent => false,
            Slot::Dropped(length) => length_of(sent.type_oid).is_none_or(|own| own == length),
            Slot::Live(name, current) => {
                let earlier = || Column {
                    name: current.name,
                    ..Column::new("", sent.type_oid, sent.type_modifier)
                };
                name.is_none_or(|name| name == sent.name)
                    && (current.treatment == EXCLUDED || earlier().is_continued_by(&current))
            }
        })
    };

    // `fits[i][j]` is whether the slots from index `i` on can explain the columns from index `j` on.
    let mut fits = vec![vec![false; columns.len() + 2]; slots.len() + 1];
    fits[slots.len()][columns.len()] = true;
    for slot in (0..slots.len()).rev() {
        for index in 0..=columns.len() {
            fits[slot][index] = (index == columns.len() && slot >= existing)
                || (fits[slot + 1][index] && may_skip(slot))
                || (fits[slot + 1][index + 1] && may_take(slot, index));
        }
    }

    let mut ids = vec![None; columns.len()];
    let mut reached = BTreeSet::from([0]);
    for (slot, number) in (0..slots.len()).zip(1..) {
        let id = if may_skip(slot) { 0 } else { number };
        for index in std::mem::take(&mut reached) {
            reached.extend(may_skip(slot).then_some(index));
            if fits[slot + 1][index + 1] && may_take(slot, index) {
                if *ids[index].get_or_insert(id) != id {
                    return None;
                }
                reached.insert(index + 1);
            }
        }
    }
    fits[0][0].then(|| ids.into_iter().collect())?
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A column's name, type and last step, and whether it has been dropped.
    type State = Vec<(&'static str, u32, usize, bool)>;

    fn length(type_oid: u32) -> i16 {
        type_oid.try_into().unwrap()
    }

    /// Maps the message of the state `at`, and also returns the right answer.
    fn map(history: &[State], at: usize) -> (Option<Vec<u32>>, Vec<u32>) {
        let last = history.last().unwrap();
        let slots = last.iter().map(|&(name, kind, step, is_dropped)| {
            if is_dropped {
                Slot::Dropped(length(kind))
            } else {
                Slot::Live((step == 0).then_some(name), Column::new("", kind, -1))
            }
        });

        let sent = (1..).zip(&history[at]).filter(|(_, column)| !column.3);
        let (ids, columns): (Vec<u32>, Vec<_>) = sent
            .map(|(id, &(name, type_oid, ..))| {
                let column = RelationColumn {
                    name: name.into(),
                    type_oid,
                    type_modifier: -1,
                    is_identity: false,
                };
                (if last[id as usize - 1].3 { 0 } else { id }, column)
            })
            .unzip();
        (
            column_ids(&slots.collect::<Vec<_>>(), history[0].len(), &columns, |oid| {
                Some(length(oid))
            }),
            ids,
        )
    }

    fn successors(state: &State, step: usize) -> Vec<State> {
        let free = || {
            ["a", "b", "c"]
                .into_iter()
                .filter(|name| state.iter().all(|one| one.3 || one.0 != *name))
        };
        let added =
            free().flat_map(|name| [4, 8].map(|kind| [&state[..], &[(name, kind, step, false)]].concat()));
        let mut all: Vec<State> = added.collect();
        for (index, column) in state.iter().enumerate().filter(|(_, column)| !column.3) {
            for name in free().chain([""]) {
                let mut next = state.clone();
                next[index] = (name, column.1, step, name.is_empty());
                all.push(next);
            }
        }
        all
    }

    #[test]
    fn mapping_is_never_wrong_and_fails_only_if_columns_were_both_dropped_and_added() {
        let mut histories = vec![vec![vec![("a", 4, 0, false), ("b", 4, 0, false)]]];
        for step in 1..=4 {
            let extend = |history: &Vec<State>| {
                let next = successors(history.last().unwrap(), step).into_iter();
                next.map(|state| [&history[..], &[state]].concat())
                    .collect::<Vec<_>>()
            };
            histories = histories.iter().flat_map(extend).collect();
            for (history, at) in histories
                .iter()
                .flat_map(|history| (0..=step).map(move |at| (history, at)))
            {
                let (found, right) = map(history, at);
                let may_fail = history[step].len() > 2 && history[step].iter().any(|column| column.3);
                assert!(
                    found.map_or(may_fail, |found| found == right),
                    "{history:?} at {at}"
                );
            }
        }
    }

    #[test]
    fn replaced_column_is_told_apart_by_its_size_or_by_a_later_column() {
        let a = ("a", 4, 0, false);
        let b = ("b", 4, 0, false);
        let dropped = ("", 4, 1, true);
        let after = |state: State| map(&[vec![a, b], state], 1).0;
        assert_eq!(after(vec![dropped, b, ("a", 4, 1, false)]), Some(vec![2, 3]));
        assert_eq!(after(vec![a, dropped, ("b", 8, 1, false)]), Some(vec![1, 3]));
        assert_eq!(after(vec![a, dropped, ("b", 4, 1, false)]), None);
    }
}
