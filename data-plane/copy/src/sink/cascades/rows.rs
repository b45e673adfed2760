//! What one node of a cascade does to rows: which ones it matches, how it changes them, and what it passes on.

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

/// Each folded column doubles the buckets of a lookup.
const MAX_FOLDED_COLUMNS: usize = 6;

/// A change of a parent row, with one cell for each of a reference's columns.
#[derive(Clone, Debug)]
pub(super) struct Trigger {
    pub(super) old: Bytes,
    /// Empty for a delete. The columns that the change did not assign are unchanged, so children keep their own spelling.
    pub(super) new: Bytes,
    /// How many of the log's cascades precede its own in the target transaction.
    pub(super) time: u64,
}

impl Trigger {
    pub(super) fn from_log(old: Bytes, new: &[u8]) -> Self {
        let pairs = Cells::new(new).zip(Cells::new(&old));
        let new = cells::encode(pairs.map(|(new, old)| if new == old { Cell::Unchanged } else { new }));
        Self { old, new, time: 0 }
    }

    /// No row refers to a null, and an update that keeps the referenced bytes triggers nothing.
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

    /// Returns the same bytes for all values of the reference that the source treats as equal.
    pub(super) fn identity(&self, values: &[u8]) -> Bytes {
        self.normalize(values, &self.reference.columns, &self.folders)
    }

    /// Returns the same bytes for a key as the stream spells it and as the target does.
    pub(super) fn canonical_key(&self, key: &[u8]) -> Bytes {
        self.normalize(key, &self.definition.key, &[])
    }

    /// The key of a whole row.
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
        let values = Vec::from_iter(triggers.map(|trigger| trigger.old.clone()));
        let buckets = BTreeSet::from_iter(values.iter().flat_map(|values| self.buckets(values)));
        Lookup {
            place: place.clone(),
            reference: self.reference.clone(),
            buckets: buckets.into_iter().map(Bytes::from).collect(),
            values,
            columns: self.columns.clone(),
        }
    }

    /// Selects cells of a row that has this node's columns.
    pub(super) fn select(&self, row: &[u8], ids: &[u32]) -> Bytes {
        select(row, &self.columns, ids)
    }

    /// The cells that a trigger assigns to these columns of a matching row. Empty if it deletes the row.
    pub(super) fn assignment(&self, trigger: &Trigger, ids: &[u32]) -> Bytes {
        match self.effect {
            Effect::Delete => Bytes::new(),
            Effect::SetNull => self.nulls(ids),
            Effect::Update => select(&trigger.new, &self.reference.columns, ids),
        }
    }

    /// Null for those of these columns that the reference has. The others are unchanged.
    pub(super) fn nulls(&self, ids: &[u32]) -> Bytes {
        let own = &self.reference.columns;
        select(&cells::encode(own.iter().map(|_| Cell::Null)), own, ids)
    }

    pub(super) fn is_contested(&self, trigger: &Trigger) -> bool {
        !self.contested.is_empty()
            && (self.effect == Effect::Delete
                || Cells::new(&self.assignment(trigger, &self.contested)).any(|cell| cell != Cell::Unchanged))
    }

    /// The change of a matching row, in the layout `ids`.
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

    /// What a child's reference sees of the change of a matching row.
    pub(super) fn relay(&self, row: &[u8], trigger: &Trigger, lower: &Reference) -> Trigger {
        Trigger {
            old: self.select(row, &lower.parent_columns),
            new: self.assignment(trigger, &lower.parent_columns),
            time: trigger.time,
        }
    }

    /// An equal text is either in the bucket of the folded value, or in the common one.
    fn buckets(&self, values: &[u8]) -> Vec<Vec<u8>> {
        let mut tuples = vec![Vec::new()];
        for (cell, folder) in Cells::new(values).zip(&self.folders) {
            let Some((text, folder)) = cell.value().zip(folder.as_ref()) else {
                tuples.iter_mut().for_each(|tuple| cell.write(tuple));
                continue;
            };
            let (own, mut common) = (bucket(&folder.fold(text)), tuples.clone());
            tuples
                .iter_mut()
                .for_each(|tuple| Cell::Value(own.as_bytes()).write(tuple));
            common.iter_mut().for_each(|tuple| Cell::Value(b"").write(tuple));
            tuples.extend(common);
        }
        tuples
    }
}

/// Rearranges a row from the columns `from` to the columns `to`. Those that it lacks are unchanged.
pub(super) fn select(row: &[u8], from: &[u32], to: &[u32]) -> Bytes {
    let row = Vec::from_iter(Cells::new(row));
    let cell = |id| row.get(from.iter().position(|other| other == id)?).copied();
    cells::encode(to.iter().map(|id| cell(id).unwrap_or(Cell::Unchanged)))
}
