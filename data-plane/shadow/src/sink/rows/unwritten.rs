//! Finds the columns of production's tables that Towpath never writes. A comparison of rows cannot, because a SQL
//! sink's reader selects only the columns that the sink writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashSet;

use crate::differences::Mismatch;

/// The entry of a definition that is not a column.
const KEY: &str = "PRIMARY KEY";
/// The ends of the descriptions of columns that the database can fill.
const FILLED: [&str; 2] = [" with a default", " GENERATED"];

#[derive(Default)]
pub(super) struct Unwritten(BTreeMap<Arc<str>, Table>);

#[derive(Default)]
struct Table {
    /// The latest name and description of each column.
    definition: Vec<(String, String)>,
    written: HashSet<String>,
}

impl Unwritten {
    /// Notes a table's current definition, and the columns of some rows that Towpath would write.
    pub(super) fn update<'a>(
        &mut self,
        table: &Arc<str>,
        definition: Vec<(String, String)>,
        written: impl Iterator<Item = &'a str>,
    ) {
        let table = self.0.entry(Arc::clone(table)).or_default();
        let written: HashSet<&str> = written.collect();
        let names = definition.iter().map(|(name, _)| name);
        table
            .written
            .extend(names.filter(|name| written.contains(name.as_str())).cloned());
        table.definition = definition;
    }

    /// Returns the columns that would be null in each new row after the move.
    pub(super) fn mismatches(&self) -> impl Iterator<Item = (&Arc<str>, Mismatch)> {
        self.columns(false).map(|(table, (name, description))| {
            let connect = Some(description.as_str().into());
            (table, Mismatch::new(format!("table.{name}"), connect, None))
        })
    }

    /// Lists the columns that the database fills. Kafka Connect probably does not write them either.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.columns(true)
            .map(|(table, (name, _))| format!("`{table}.{name}` was not compared: Towpath does not write it"))
    }

    fn columns(&self, is_filled: bool) -> impl Iterator<Item = (&Arc<str>, &(String, String))> {
        self.0.iter().flat_map(move |(name, table)| {
            let columns = table.definition.iter().filter(move |(column, description)| {
                column != KEY
                    && !table.written.contains(column)
                    && FILLED.iter().any(|end| description.ends_with(end)) == is_filled
            });
            columns.map(move |column| (name, column))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_that_no_row_has_differs_unless_the_database_fills_it() {
        let definition = [
            ("id", "integer NOT NULL"),
            ("note", "text"),
            ("price", "numeric"),
            ("loaded_at", "timestamp with a default"),
            ("PRIMARY KEY", "id"),
        ];
        let definition = definition.map(|(name, description)| (name.to_owned(), description.to_owned()));
        let mut unwritten = Unwritten::default();

        for written in [&["id", "note"][..], &["id"]] {
            unwritten.update(&"orders".into(), definition.to_vec(), written.iter().copied());
        }

        let fields = Vec::from_iter(unwritten.mismatches().map(|(_, mismatch)| mismatch.field));
        assert_eq!(fields, ["table.price"]);
        assert_eq!(
            Vec::from_iter(unwritten.notes()),
            ["`orders.loaded_at` was not compared: Towpath does not write it"]
        );
    }
}
