//! Describes the *history table* of a storage, which has its deleted rows.
//!
//! The history table is named after the storage, and has no stored description. It has a nullable column for each name
//! and type that a field has ever had, so no schema change conflicts with it.

use std::collections::BTreeSet;

use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_copy::sink::{Place, Role};

use super::{DURABILITY, Field, Storage};
use crate::client::Client;
use crate::sql::list;

pub(crate) const DELETED_AT: &str = "_towpath_deleted_at";
/// The column that says whether the view shows a row. See [`crate::history::hiding`] and
/// [`crate::history::undo_kept_appends`].
pub(crate) const STATUS: &str = "_status";
pub(crate) const TABLE_PREFIX: &str = "_history_";

/// Whether the rows that this table loses must be kept. A staging table has the same changes as its visible table.
pub(crate) fn is_kept(place: &Place) -> bool {
    place.role == Role::Visible && place.definition.keeps_history()
}

pub(crate) fn table_name(storage: &Storage) -> String {
    format!("{TABLE_PREFIX}{}", storage.final_name())
}

/// Returns each column of the history table with its value. `values` are those of the fields, in the table `alias`.
pub(crate) fn outputs(storage: &Storage, values: Vec<String>, alias: &str) -> Vec<(String, String)> {
    let identity = identity(storage, &values, alias);
    let names = storage
        .fields
        .iter()
        .map(|field| quote_identifier(&column_name(field)));
    let mut outputs: Vec<_> = names.zip(values).collect();
    outputs.push(("_id".to_owned(), identity));
    outputs.push((DELETED_AT.to_owned(), "now64(6, 'UTC')".to_owned()));
    outputs
}

pub(crate) fn identity(storage: &Storage, values: &[String], alias: &str) -> String {
    let number = storage.key.is_empty().then(|| format!("{alias}._row"));
    digest(values.iter().cloned().chain(number))
}

/// Returns the values of the fields in the table `_towpath`, with NULL for the `omitted` ones.
pub(crate) fn stored_values(storage: &Storage, omitted: &BTreeSet<String>) -> Vec<String> {
    let value = |field: &Field| {
        if omitted.contains(&field.name) {
            "NULL".to_owned()
        } else {
            format!("_towpath.{}", field.quoted())
        }
    };
    storage.fields.iter().map(value).collect()
}

pub(crate) fn column_name(field: &Field) -> String {
    let data_type = field.data_type.scalar.to_string();
    format!("{}_{:08x}", field.name, crc32fast::hash(data_type.as_bytes()))
}

/// The inverse of [`column_name`]. Returns `None` for the sink's own columns.
pub(crate) fn field_name(column: &str) -> Option<&str> {
    let (name, _) = column.rsplit_once('_')?;
    (!column.starts_with('_')).then_some(name)
}

/// Returns an expression that hashes the text of `values`.
pub(crate) fn digest(values: impl Iterator<Item = String>) -> String {
    let texts = values.map(|value| format!("toString({value})"));
    format!("sipHash128(toString(tuple({})))", list(texts))
}

/// Returns the statements that give the history table a column for each field. They can be repeated.
pub(crate) fn prepare_sql(client: &Client, storage: &Storage) -> [String; 2] {
    let table = client.table(&table_name(storage));
    let add = |field: &Field| {
        format!(
            "ADD COLUMN IF NOT EXISTS {} {}",
            quote_identifier(&column_name(field)),
            field.data_type.scalar.nullable()
        )
    };
    [
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (_id FixedString(16), {DELETED_AT} DateTime64(6, 'UTC')) \
             ENGINE ReplacingMergeTree ORDER BY _id SETTINGS {DURABILITY}"
        ),
        format!(
            "ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {STATUS} Enum8('shown' = 0, 'withheld' = 1, 'undone' = 2), {}",
            list(storage.fields.iter().map(add))
        ),
    ]
}
