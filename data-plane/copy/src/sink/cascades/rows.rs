//! What one node of a cascade does to rows: which rows it matches, how it changes them, and which triggers it passes to
//! the next level.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::plan::Node;
use crate::cells::{self, Cell, Cells};
use crate::messages::{Change, Operation, Reference, Type};
use crate::references::{Effect, Folder};
use crate::sink::lookup::{Lookup, bucket};
use crate::sink::merge::fill_unchanged;
use crate::sink::target::Place;
use crate::translation::canonical;

/// Limits the columns compared by collation, because each doubles the size of [`Lookup::buckets`].
const MAX_FOLDED_COLUMNS: usize = 6;

/// A change of a parent row, with one cell for each of a reference's columns.
#[derive(Clone, Debug)]
pub(super) struct Trigger {
    pub(super) old: Bytes,
    /// The new values, or empty for a delete.
    /// Unassigned columns are [`Cell::Unchanged`], so child rows keep their values there.
    pub(super) new: Bytes,
    /// A logical clock: the number of logged cascades before this one in the target transaction.
    pub(super) time: u64,
}

impl Trigger {
    pub(super) fn from_log(old: Bytes, new: &[u8]) -> Self {
        let pairs = Cells::new(new).zip(Cells::new(&old));
        let new = cells::encode(pairs.map(|(new, old)| if new == old { Cell::Unchanged } else { new }));
        Self { old, new, time: 0 }
    }

    /// Whether the change can affect child rows: the old values have no null, and were deleted or changed.
    pub(super) fn fires(&self) -> bool {
        Cells::new(&self.old).all(|cell| cell.value().is_some())
            && fill_unchanged(self.new.clone(), &self.old, |_| true) != self.old
    }
}

impl Node {
    /// Whether the sink has all that it needs to match rows against these triggers.
    pub(super) fn can_match(&self, triggers: &[Trigger]) -> bool {
        let ids = &self.reference.columns;
        ids.iter().all(|id| self.columns.contains(id))
            && (0..ids.len()).all(|index| self.reference.is_folded(index) == self.folders[index].is_some())
            && self.folders.iter().flatten().count() <= MAX_FOLDED_COLUMNS
            && triggers
                .iter()
                .all(|trigger| Cells::new(&trigger.old).count() == ids.len())
    }

    /// Normalizes foreign key values, so that values that the source treats as equal have the same bytes.
    pub(super) fn identity(&self, values: &[u8]) -> Bytes {
        self.normalize(values, &self.reference.columns, &self.folders)
    }

    /// Normalizes a primary key, so that the stream's and the target's formatting of it have the same bytes.
    pub(super) fn canonical_key(&self, key: &[u8]) -> Bytes {
        self.normalize(key, &self.definition.key, &[])
    }

    /// Extracts the primary key from a row that has all of the table's columns.
    pub(super) fn key(&self, row: &[u8]) -> Bytes {
        select(row, &self.layout.columns, &self.definition.key)
    }

    fn normalize(&self, values: &[u8], ids: &[u32], folders: &[Option<Arc<Folder>>]) -> Bytes {
        let mut identity = Vec::new();
        for (index, (cell, id)) in Cells::new(values).zip(ids).enumerate() {
            let kind = self
                .definition
                .column(*id)
                .and_then(|column| column.r#type.as_ref())
                .map(Type::kind);
            let text = cell
                .value()
                .map(|text| match folders.get(index).and_then(Option::as_ref) {
                    Some(folder) => folder.fold(text).into(),
                    None => canonical(kind.unwrap_or_default(), text),
                });
            Cell::from(text.as_deref()).write(&mut identity);
        }
        identity.into()
    }

    pub(super) fn lookup<'a>(&self, place: &Place, triggers: impl Iterator<Item = &'a Trigger>) -> Lookup {
        let values: Vec<_> = triggers.map(|trigger| trigger.old.clone()).collect();
        let buckets: BTreeSet<_> = values.iter().flat_map(|values| self.buckets(values)).collect();
        Lookup {
            place: place.clone(),
            reference: self.reference.clone(),
            buckets: buckets.into_iter().map(Bytes::from).collect(),
            values,
            columns: self.columns.clone(),
        }
    }

    /// Extracts the columns `ids` from a row that a lookup returned.
    pub(super) fn select(&self, row: &[u8], ids: &[u32]) -> Bytes {
        select(row, &self.columns, ids)
    }

    /// The cells that `trigger` assigns to the columns `ids` of a matching row. Empty for a delete.
    pub(super) fn assignment(&self, trigger: &Trigger, ids: &[u32]) -> Bytes {
        match self.effect {
            Effect::Delete => Bytes::new(),
            Effect::SetNull => self.nulls(ids),
            Effect::Update => select(&trigger.new, &self.reference.columns, ids),
        }
    }

    /// Returns a cell for each of `ids`: null for the foreign key's columns, and [`Cell::Unchanged`] for the rest.
    pub(super) fn nulls(&self, ids: &[u32]) -> Bytes {
        let own = &self.reference.columns;
        select(&cells::encode(own.iter().map(|_| Cell::Null)), own, ids)
    }

    pub(super) fn is_contested(&self, trigger: &Trigger) -> bool {
        !self.contested.is_empty()
            && (self.effect == Effect::Delete
                || Cells::new(&self.assignment(trigger, &self.contested)).any(|cell| cell != Cell::Unchanged))
    }

    /// Builds the delete or update that `trigger` causes in `row`, with the columns `ids`.
    pub(super) fn change(&self, row: &[u8], trigger: &Trigger, ids: &[u32]) -> Change {
        let operation = if self.effect == Effect::Delete {
            Operation::Delete
        } else {
            Operation::Update
        };
        Change {
            operation: operation.into(),
            old: Some(self.select(row, ids)),
            new: self.assignment(trigger, ids),
            ..Change::default()
        }
    }

    /// Returns the trigger that the change of `row` fires in turn for the child table's foreign key `lower`.
    pub(super) fn relay(&self, row: &[u8], trigger: &Trigger, lower: &Reference) -> Trigger {
        Trigger {
            old: self.select(row, &lower.parent_columns),
            new: self.assignment(trigger, &lower.parent_columns),
            time: trigger.time,
        }
    }

    /// Returns every combination of [`bucket`]s that can contain a match. Each folded column has two candidates: its
    /// value's bucket, and the empty bucket.
    fn buckets(&self, values: &[u8]) -> Vec<Vec<u8>> {
        let mut tuples = vec![Vec::new()];
        for (cell, folder) in Cells::new(values).zip(&self.folders) {
            let Some((text, folder)) = cell.value().zip(folder.as_ref()) else {
                tuples.iter_mut().for_each(|tuple| cell.write(tuple));
                continue;
            };
            let own = bucket(&folder.fold(text));
            let mut common = tuples.clone();
            tuples
                .iter_mut()
                .for_each(|tuple| Cell::Value(own.as_bytes()).write(tuple));
            common.iter_mut().for_each(|tuple| Cell::Value(b"").write(tuple));
            tuples.extend(common);
        }
        tuples
    }
}

/// Rearranges a row from the columns `from` to the columns `to`. Missing columns become [`Cell::Unchanged`].
pub(super) fn select(row: &[u8], from: &[u32], to: &[u32]) -> Bytes {
    let row: Vec<_> = Cells::new(row).collect();
    let cell = |id| row.get(from.iter().position(|other| other == id)?).copied();
    cells::encode(to.iter().map(|id| cell(id).unwrap_or(Cell::Unchanged)))
}
