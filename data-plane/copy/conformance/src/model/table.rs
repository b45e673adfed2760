//! One table of the model target.

use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{LoadRows, Table};
use towpath_copy::sink::{Alteration, Difference, Found, Lookup, RowSet, bucket};

use super::database::{Row, agree, cell, project};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetTable {
    /// The table's `Place::number`, or 0 if the sink did not create it. Models the identity that SQL views and grants use.
    pub identity: u64,
    /// The ID and name of each column. In `rows`, any column that is not listed here is null.
    pub columns: Vec<(u32, String)>,
    pub rows: Vec<Row>,
    pub(super) is_indexed: bool,
}

impl TargetTable {
    pub fn has_columns_of(&self, definition: &Table) -> bool {
        let mut pairs = self.columns.iter().zip(&definition.columns);
        self.columns.len() == definition.columns.len()
            && pairs.all(|((id, name), column)| *id == column.id && *name == column.name)
    }

    pub(super) fn load(&mut self, definition: &Table, chunk: &LoadRows, is_lenient: bool) {
        assert!(!self.is_indexed || is_lenient, "a load after the index");
        let ids = definition.layout().columns;
        let key = &definition.key;
        for row in cells::rows(&chunk.rows, chunk.count, ids.len()) {
            let new = decode(row, &ids, None);
            let is_same = |row: &Row| !key.is_empty() && agree(row, &new, key);
            self.rows.retain(|row| !is_lenient || !is_same(row));
            assert!(
                chunk.may_repeat_keys || !self.rows.iter().any(is_same),
                "a load repeated a key"
            );
            self.rows.push(new);
        }
    }

    /// Keeps one row of each key, and returns how many rows it has removed.
    pub(super) fn index(&mut self, key: &[u32]) -> usize {
        self.is_indexed = true;
        let count = self.rows.len();
        // Sort by value, so that the row that stays can be either the older or the newer one.
        self.rows.sort_by_key(|row| (project(row, key), *row));
        self.rows
            .dedup_by(|one, other| !key.is_empty() && agree(one, other, key));
        count - self.rows.len()
    }

    /// Finds rows by `Lookup::buckets`, like a target that lacks the source's collation.
    pub(super) fn find(&self, lookup: &Lookup, found: &mut Found) {
        assert!(self.is_indexed, "a lookup before the index");
        for row in &self.rows {
            let mut tuple = Vec::new();
            for (index, id) in lookup.reference.columns.iter().enumerate() {
                match cell(&row[*id as usize]) {
                    Cell::Value(value) if lookup.reference.is_folded(index) => {
                        Cell::Value(bucket(value).as_bytes()).write(&mut tuple);
                    }
                    other => other.write(&mut tuple),
                }
            }
            if lookup.buckets.contains(&tuple.into()) {
                found.push(&cells::encode(
                    lookup.columns.iter().map(|id| cell(&row[*id as usize])),
                ));
            }
        }
    }

    pub(super) fn write(&mut self, set: &RowSet, is_lenient: bool) -> Option<()> {
        assert!(self.is_indexed, "changes before the index");
        let rows = &mut self.rows;
        let ids = &set.place.definition.layout().columns;
        let is_keyless = set.place.definition.key.is_empty();
        let key = if is_keyless {
            ids
        } else {
            &set.place.definition.key
        };

        let remove = |rows: &mut Vec<Row>, wanted: Row| {
            let index = rows.iter().position(|row| agree(row, &wanted, key))?;
            Some(rows.swap_remove(index))
        };
        let insert = |rows: &mut Vec<Row>, new: Row| {
            (is_keyless || !rows.iter().any(|row| agree(row, &new, key))).then(|| rows.push(new))
        };

        if set.truncates {
            rows.clear();
        }
        let tolerated = (is_lenient && !is_keyless).then(Row::default);
        for transient in &set.transients {
            remove(rows, decode(transient, key, None));
        }
        for deletion in &set.deletes {
            for _ in 0..deletion.count {
                let old = remove(rows, decode(&deletion.key, key, None));
                if !set.is_tolerant {
                    old.or(tolerated)?;
                }
            }
        }

        for update in &set.updates {
            let old = remove(rows, decode(update, ids, Some([u8::MAX; 6])));
            if old.is_some() || !set.is_tolerant {
                insert(rows, decode(update, ids, Some(old.or(tolerated)?)))?;
            }
        }
        for row in set.inserts.iter().map(|row| decode(row, ids, None)) {
            if tolerated.is_some() {
                remove(rows, row);
            }
            insert(rows, row)?;
        }
        for update in &set.moves {
            let old = remove(rows, decode(&update.key, key, None))?;
            insert(rows, decode(&update.row, ids, Some(old)))?;
        }
        Some(())
    }

    pub(super) fn alter(&mut self, alteration: &Alteration) {
        let difference = Difference::between(&alteration.place.definition, &alteration.definition);
        for column in difference.dropped_columns {
            self.columns.retain(|(id, _)| *id != column.id);
            self.rows.iter_mut().for_each(|row| row[column.id as usize] = 0);
        }
        for (old, new) in difference.changed_columns {
            self.columns.iter_mut().find(|(id, _)| *id == old.id).unwrap().1 = new.name.clone();
        }
        for column in difference.added_columns {
            self.columns.push((column.id, column.name.clone()));
            let fill = column.fill.as_ref().map_or(0, |fill| fill[0]);
            self.rows
                .iter_mut()
                .for_each(|row| row[column.id as usize] = fill);
        }
    }
}

pub(super) fn decode(encoded: &[u8], ids: &[u32], old: Option<Row>) -> Row {
    let mut row = Row::default();
    let mut cells = Cells::new(encoded);
    for id in ids {
        row[*id as usize] = match cells.next().unwrap() {
            Cell::Null => 0,
            Cell::Unchanged => old.expect("a complete row")[*id as usize],
            Cell::Value(value) => value[0],
        };
    }
    assert!(cells.rest().is_empty(), "too many cells");
    row
}
