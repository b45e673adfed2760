//! A CDC source's part in `kcctl verify`: the reader of its tables, and the queue of the rows that its task sends again.
//! A connector supplies the queries, as a [`Session`], and the conversion of single cells, as a [`KeyedTable`].

mod examples;
mod key_text;
mod placeholders;
mod reader;
mod repairs;

use towpath_connect::verify::RowKey;
use towpath_connect::{ConnectorError, Result, Value};

pub use self::examples::{Stamp, Variation, Variations};
pub use self::key_text::Literal;
pub use self::reader::{Session, check_streams, row_reader};
pub use self::repairs::{Repaired, Repairs};
use crate::requests::ChunkReader;
use crate::{Column, Layout, Row, Table, TableId};

/// The most rows that one query of a scan asks for. Unless the rows are very narrow, their total size limits the query
/// first.
pub const MAX_SCAN_ROWS: usize = 10_000;
/// The rows that a scan's first query asks for, before their size is known.
pub const FIRST_SCAN_ROWS: usize = 1024;
/// The most keys in one query. With many more, planning is slow, and MySQL stops using the index.
const MAX_QUERY_KEYS: usize = 500;

/// Which rows a query returns.
#[derive(Clone, Copy, Debug)]
pub enum Wanted<'a> {
    AnyRow,
    Keys(&'a [RowKey]),
}

/// A table whose record key identifies a row. `R` is a row as the database sends it, and `column` is an index in
/// [`Table::columns`].
pub trait KeyedTable<R>: ChunkReader<R> {
    fn table(&self) -> &Table;

    /// The text of a cell, or `None` if it is null.
    fn cell(&self, row: &R, column: usize) -> Option<String>;

    /// Converts the text of a cell. Null becomes the default or the zero value if the column is required. Returns `None`
    /// if the text is not a value of the column.
    fn value(&self, column: usize, text: Option<&str>) -> Option<Value>;

    /// The zero value of the column's type.
    fn zero(&self, column: usize) -> Value;

    /// The text of a cell that has this content.
    fn spell(&self, column: usize, literal: Literal) -> String;
}

/// Returns the columns of the first unique index that consists of columns of the record key. `indexes` has the column
/// names of each unique index.
///
/// # Errors
/// If there is no such index, or a key column allows null.
pub fn unique_index(
    table: &Table,
    layout: &Layout,
    indexes: &[Vec<String>],
    is_nullable: &dyn Fn(&Column) -> bool,
) -> Result<Vec<usize>> {
    const FIX: &str = "add a primary key, or name unique `NOT NULL` columns in `message.key.columns`";
    let key = || layout.key_columns().iter().map(|&index| &table.columns[index]);
    if let Some(column) = key().find(|column| is_nullable(column)) {
        let reason = format!("its key column `{}` allows null; {FIX}", column.name);
        return Err(incomparable(&table.id, &reason));
    }

    let key_column = |name: &String| {
        let mut columns = layout.key_columns().iter().copied();
        columns.find(|&index| table.columns[index].name == *name)
    };
    let columns = |names: &Vec<String>| names.iter().map(key_column).collect::<Option<Vec<_>>>();
    indexes.iter().find_map(columns).ok_or_else(|| {
        let names = key()
            .map(|column| column.name.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        incomparable(
            &table.id,
            &format!("no index makes its key ({names}) unique; {FIX}"),
        )
    })
}

/// The error for a table that is not verified. `reason` ends with the fix.
pub fn incomparable(table: &TableId, reason: &str) -> ConnectorError {
    ConnectorError::config(format!("the table {table} cannot be compared, because {reason}"))
}

/// The error for a key that is not a value of its columns. It omits the server's message, which may quote the key.
pub fn rejected_key(table: &TableId, code: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "the server rejected a key or a row of the table {table} with the error {code}; its log has the details"
    ))
}

/// # Errors
/// If a key has another number of columns than the table's.
pub fn check_keys(layout: &Layout, keys: &[RowKey]) -> Result<()> {
    if keys.iter().all(|key| key.len() == layout.key_columns().len()) {
        return Ok(());
    }
    Err(altered(&layout.name))
}

fn altered(table: &str) -> ConnectorError {
    ConnectorError::external(format!(
        "the table {table} was altered or dropped during the verification; run it again"
    ))
}

/// The old row of a delete, which has only the key. `None` if that is not a key of the table.
fn deleted_row<R>(table: &impl KeyedTable<R>, key: &[String]) -> Option<Row> {
    let blank = |column| table.value(column, None).unwrap_or_default();
    let mut values: Vec<Value> = (0..table.table().columns.len()).map(blank).collect();
    for (&column, text) in table.layout().key_columns().iter().zip(key) {
        values[column] = table.value(column, Some(text.as_str()))?;
    }
    table.layout().row(values).ok()
}
