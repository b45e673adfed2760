//! A table as a database describes it, before filters and masks are applied.

use std::fmt;

use towpath_connect::SchemaRef;

/// The qualified name of a table. `Display` gives the form that filters match, without quotes.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default, serde::Serialize, serde::Deserialize,
)]
pub struct TableId {
    /// The schema in PostgreSQL, and the database in MySQL.
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.namespace, self.name)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub id: TableId,
    pub columns: Vec<Column>,
    /// The indexes in `columns` of the primary key, or else of the unique index that identifies a row, in key order.
    pub key: Vec<usize>,
}

impl Table {
    /// For each column, its index among the names of a query's result.
    pub fn positions_in(&self, names: &[String]) -> Vec<Option<usize>> {
        let position = |column: &Column| names.iter().position(|name| *name == column.name);
        self.columns.iter().map(position).collect()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    pub name: String,
    /// The field's schema, with optionality, default and comment. `None` if the type has no mapping, in which case the
    /// column is omitted from records.
    pub schema: Option<SchemaRef>,
    /// The type's name, as `column.propagate.source.type` shows it (before conversion to upper case).
    pub type_name: String,
    /// The length or precision that Debezium assumes for the column.
    pub length: Option<i32>,
    pub scale: Option<i32>,
    /// The column's comment, if the connector reads comments.
    pub comment: Option<String>,
    /// Whether the JDBC type is a character type. Masks apply only to those.
    pub is_character: bool,
}
