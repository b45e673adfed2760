//! One table of the model target.

use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::Table;
use towpath_copy::sink::{Alteration, Difference, Found, Lookup, RowSet, bucket};

use super::database::{Row, agree, cell};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TargetTable {
    /// Stands for the views and grants that depend on the table. 0 if the table is someone else's.
    pub(crate) identity: u64,
    /// The IDs and names. Rows have null in all other columns.
    pub(crate) columns: Vec<(u32, String)>,
    pub(crate) rows: Vec<Row>,
    pub(super) is_indexed: bool,
}

impl TargetTable {
    pub(crate) fn has_columns_of(&self, definition: &Table) -> bool {
        let mut pairs = self.columns.iter().zip(&definition.columns);
        self.columns.len() == definition.columns.len()
            && pairs.all(|((id, name), column)| *id == column.id && *name == column.name)
    }

    /// Goes by buckets, like a target that lacks the source's collation.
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
        let (rows, ids) = (&mut self.rows, &set.place.definition.layout().columns);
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
                remove(rows, decode(&deletion.key, key, None)).or(tolerated)?;
            }
        }
        for update in &set.updates {
            let old = remove(rows, decode(update, ids, Some([u8::MAX; 6]))).or(tolerated)?;
            insert(rows, decode(update, ids, Some(old)))?;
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
    let (mut row, mut cells) = (Row::default(), Cells::new(encoded));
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
