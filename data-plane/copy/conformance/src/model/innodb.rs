//! Applies cascades as InnoDB does: one row at a time, depth first, and without logging the changes of child rows.
//! Foreign keys fire in random order, because a sink cannot know InnoDB's order.

use std::collections::BTreeMap;

use towpath_copy::cells;
use towpath_copy::messages::{Folding, Reaction, Reference};
use towpath_copy::source::RowChange;

use super::Dice;
use super::database::{Database, FILLS, Row, agree, cell, encode, without_nulls};

/// The ID of a table that is not copied. A foreign key whose `parent` is `None` points to this table.
pub const UNCOPIED: u64 = 1;
/// The values for random cells. 0 is null. The collation in [`folding`] treats `a`, `A` and `\x01` as equal.
pub const VALUES: &[u8] = b"\0aaA\x01bbcd";

/// Each table's rows while a statement runs. A deleted row becomes `None`, so that row indexes stay valid.
type Slots = BTreeMap<u64, Vec<Option<Row>>>;
/// The columns and values that an update assigns, or `None` for a delete.
type Assignment = Option<Vec<(u32, u8)>>;

pub fn folding() -> Folding {
    Folding {
        name: "ci".into(),
        characters: "\x01A".into(),
        replacements: vec!["a".into(); 2],
        ..Folding::default()
    }
}

impl Database {
    /// Adds a foreign key that cascades deletes and updates.
    pub fn refer(
        &mut self,
        child: u64,
        columns: &[u32],
        parent: u64,
        parent_columns: &[u32],
    ) -> &mut Reference {
        self.last_reference += 1;
        let reference = Reference {
            id: self.last_reference,
            name: "fk".into(),
            columns: columns.to_vec(),
            parent: self.tables[&parent].is_copied.then_some(parent),
            parent_columns: parent_columns.to_vec(),
            on_delete: Reaction::Cascade.into(),
            on_update: Reaction::Cascade.into(),
            foldings: columns
                .iter()
                .filter(|_| self.folds)
                .map(|_| folding().name)
                .collect(),
        };
        let references = &mut self.alter(child).references;
        references.push(reference);
        references.last_mut().unwrap()
    }

    /// Inserts a row, unless its key already exists. Foreign keys are not checked, so the row may have no parent.
    pub fn insert_row(&mut self, id: u64, values: [u8; 3]) {
        let mut row = FILLS;
        row[..3].copy_from_slice(&values);
        let row = without_nulls(row, &self.required_columns(id));
        let table = self.table(id);
        let key = &table.definition.key;
        if key.is_empty() || !table.rows.iter().any(|other| agree(other, &row, key)) {
            table.rows.push(row);
            self.log_change(id, RowChange::Insert(encode(&row, &self.tables[&id].definition)));
        }
    }

    /// Replaces a row with `new`, or deletes the row if `new` is `None`. Does nothing if InnoDB would reject the change.
    /// `order` picks the order in which foreign keys fire. Pass `None` to simulate `foreign_key_checks = 0`.
    pub fn modify(&mut self, id: u64, index: usize, new: Option<Row>, mut order: Option<&mut Dice>) {
        let old = self.tables[&id].rows[index];
        let changed = |new: Row| {
            (0..)
                .zip(new)
                .filter(|(id, value)| old[*id as usize] != *value)
                .collect()
        };

        let slots = self
            .tables
            .iter()
            .map(|(id, table)| (*id, table.rows.iter().copied().map(Some).collect()));
        let mut slots: Slots = slots.collect();
        if self
            .apply(&mut slots, (id, index), &new.map(changed), &[], &mut order)
            .is_none()
        {
            return;
        }

        for (id, rows) in slots {
            self.table(id).rows = rows.into_iter().flatten().collect();
        }

        let whole = |row| encode(&row, &self.tables[&id].definition);
        let update = |new| RowChange::Update {
            old: Some(whole(old)),
            new: whole(new),
        };
        self.log_change(id, new.map_or(RowChange::Delete(whole(old)), update));

        for (child, reference) in self
            .triggered(id, &old, new)
            .into_iter()
            .filter(|_| order.is_some())
        {
            let values =
                |row: Row| cells::encode(reference.parent_columns.iter().map(|id| cell(&row[*id as usize])));
            self.log_change(
                child,
                RowChange::Cascade {
                    reference: reference.id,
                    old: values(old),
                    new: new.map(values),
                },
            );
        }
    }

    fn apply(
        &self,
        slots: &mut Slots,
        (id, index): (u64, usize),
        assignment: &Assignment,
        updated: &[u64],
        order: &mut Option<&mut Dice>,
    ) -> Option<()> {
        let rows = slots.get_mut(&id).unwrap();
        let key = &self.tables[&id].definition.key;
        let old = rows[index].take().unwrap();
        let mut updated = updated.to_vec();

        if let Some(cells) = assignment {
            let mut new = old;
            cells
                .iter()
                .for_each(|(column, value)| new[*column as usize] = *value);
            if updated.contains(&id)
                || new != without_nulls(new, &self.required_columns(id))
                || (!key.is_empty() && rows.iter().flatten().any(|row| agree(row, &new, key)))
            {
                return None;
            }
            updated.push(id);
            rows[index] = Some(new);
        }

        let mut references = self.triggered(id, &old, rows[index]);
        while let Some(dice) = order.as_mut().filter(|_| !references.is_empty()) {
            let (child, reference) = references.swap_remove(dice.below(references.len()));
            let pairs = || reference.columns.iter().zip(&reference.parent_columns);
            let inherited = if reaction(&reference, assignment.is_some()) == Reaction::SetNull {
                Some(pairs().map(|(own, _)| (*own, 0)).collect())
            } else {
                assignment.as_ref().map(|cells| {
                    pairs()
                        .filter_map(|(own, other)| Some((*own, cells.iter().find(|(id, _)| id == other)?.1)))
                        .collect()
                })
            };

            let fold = |value| {
                if self.folds && b"\x01A".contains(&value) {
                    b'a'
                } else {
                    value
                }
            };
            let refers =
                |row: Row| pairs().all(|(own, other)| fold(row[*own as usize]) == fold(old[*other as usize]));
            for index in 0..slots[&child].len() {
                if slots[&child][index].is_some_and(refers) {
                    self.apply(slots, (child, index), &inherited, &updated, order)?;
                }
            }
        }
        Some(())
    }

    fn triggered(&self, parent: u64, old: &Row, new: Option<Row>) -> Vec<(u64, Reference)> {
        let all = self.tables.iter().flat_map(|(id, table)| {
            table
                .definition
                .references
                .iter()
                .map(move |reference| (*id, reference))
        });
        let triggered = all.filter(|(_, reference)| {
            reference.parent.unwrap_or(UNCOPIED) == parent
                && reaction(reference, new.is_some()) != Reaction::Unspecified
                && reference.parent_columns.iter().all(|id| old[*id as usize] != 0)
                && new.is_none_or(|new| !agree(old, &new, &reference.parent_columns))
        });
        triggered.map(|(id, reference)| (id, reference.clone())).collect()
    }
}

fn reaction(reference: &Reference, is_update: bool) -> Reaction {
    if is_update {
        reference.on_update()
    } else {
        reference.on_delete()
    }
}
