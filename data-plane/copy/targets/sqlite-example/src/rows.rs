//! Writes and reads rows, with one statement for each row.

use rusqlite::types::Value;
use rusqlite::{Connection, Result, Row, params_from_iter};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Column, LoadRows, Table};
use towpath_copy::sink::{Deletion, Found, Place, RowSet};

use crate::database::expect_changes;
use crate::dialect::{column_list, quoted_table, to_text, to_value};

/// A column and its value in one row.
type Field<'a> = (&'a Column, Value);

pub(crate) fn load(db: &Connection, place: &Place, chunks: &[LoadRows]) -> Result<()> {
    for chunk in chunks {
        let verb = if chunk.may_repeat_keys {
            "REPLACE"
        } else {
            "INSERT"
        };
        for row in cells::rows(&chunk.rows, chunk.count, place.definition.columns.len()) {
            insert(db, verb, place, row)?;
        }
    }
    Ok(())
}

pub(crate) fn write(db: &Connection, set: &RowSet) -> Result<()> {
    let place = &set.place;
    let table = &place.definition;
    let check = |count| {
        if set.is_tolerant {
            Ok(())
        } else {
            expect_changes(db, count)
        }
    };

    if set.truncates {
        db.execute_batch(&format!("DELETE FROM {}", quoted_table(place)))?;
    }
    for deletion in &set.deletes {
        delete(db, place, deletion)?;
        check(deletion.count)?;
    }

    for row in &set.updates {
        let mut key = decode(&table.columns, row);
        key.retain(|(column, _)| table.key.contains(&column.id));
        update(db, place, &key, row)?;
        check(1)?;
    }

    for row in &set.inserts {
        insert(db, "INSERT", place, row)?;
    }

    for moved in &set.moves {
        update(db, place, &decode(key_columns(table), &moved.key), &moved.row)?;
        check(1)?;
    }
    Ok(())
}

fn insert(db: &Connection, verb: &str, place: &Place, row: &[u8]) -> Result<()> {
    let row = decode(&place.definition.columns, row);
    let sql = format!("{verb} INTO {} {}", quoted_table(place), clause(&row, "VALUES"));
    execute(db, &sql, &row)
}

fn update(db: &Connection, place: &Place, key: &[Field<'_>], row: &[u8]) -> Result<()> {
    let table = quoted_table(place);
    let row = decode(&place.definition.columns, row);
    let sql = format!(
        "UPDATE {table} SET {} WHERE {}",
        clause(&row, "="),
        clause(key, "IS")
    );
    execute(db, &sql, &[&row, key].concat())
}

fn delete(db: &Connection, place: &Place, Deletion { key, count }: &Deletion) -> Result<()> {
    let table = quoted_table(place);
    let key = decode(key_columns(&place.definition), key);
    // Limit the number of rows, because a keyless table can have more identical rows than the source has deleted.
    let rows = format!(
        "SELECT _rowid_ FROM {table} WHERE {} LIMIT {count}",
        clause(&key, "IS")
    );
    execute(
        db,
        &format!("DELETE FROM {table} WHERE _rowid_ IN ({rows})"),
        &key,
    )
}

/// The columns that identify a row. In a keyless table, these are all columns.
pub(crate) fn key_columns(table: &Table) -> Vec<&Column> {
    if table.key.is_empty() {
        return table.columns.iter().collect();
    }
    table.key.iter().filter_map(|id| table.column(*id)).collect()
}

/// Pairs columns with their values, and omits those that an update leaves unchanged.
fn decode<'a>(columns: impl IntoIterator<Item = &'a Column>, cells: &[u8]) -> Vec<Field<'a>> {
    std::iter::zip(columns, Cells::new(cells))
        .filter(|(_, cell)| *cell != Cell::Unchanged)
        .map(|(column, cell)| (column, to_value(column, cell.value())))
        .collect()
}

/// Returns SQL such as `(a, b) = (?, ?)`.
fn clause(fields: &[Field<'_>], operator: &str) -> String {
    let columns = column_list(fields.iter().map(|(column, _)| *column));
    format!("({columns}) {operator} ({})", vec!["?"; fields.len()].join(", "))
}

fn execute(db: &Connection, sql: &str, fields: &[Field<'_>]) -> Result<()> {
    let values = params_from_iter(fields.iter().map(|(_, value)| value));
    db.prepare_cached(sql)?.execute(values).map(drop)
}

/// Fails if the table or one of its columns is missing.
pub(crate) fn probe(db: &Connection, place: &Place) -> Result<()> {
    let columns = column_list(&place.definition.columns);
    db.execute_batch(&format!("SELECT {columns} FROM {} LIMIT 0", quoted_table(place)))
}

pub(crate) fn find_all(db: &Connection, place: &Place, column_ids: &[u32]) -> Result<Found> {
    let columns = column_list(column_ids.iter().filter_map(|id| place.definition.column(*id)));
    let mut select = db.prepare(&format!("SELECT {columns} FROM {}", quoted_table(place)))?;
    let mut found = Found::default();
    for row in select.query_map([], |row| texts(row, column_ids.len()))? {
        found.push(&cells::encode(row?.iter().map(|text| text.as_deref().into())));
    }
    Ok(found)
}

/// Returns the first `count` values of a row as the stream's texts.
pub(crate) fn texts(row: &Row<'_>, count: usize) -> Result<Vec<Option<Vec<u8>>>> {
    (0..count).map(|index| row.get(index).map(to_text)).collect()
}
