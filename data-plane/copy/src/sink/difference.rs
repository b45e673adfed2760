//! The difference between two definitions of a table.

use crate::messages::{Column, Table};

/// What a target must change to get from one definition to another. Columns correspond by ID.
#[derive(Debug, Default, PartialEq)]
pub struct Difference<'a> {
    pub dropped_columns: Vec<&'a Column>,
    /// The old and new version of each column whose name, type, collation, nullability or expression changed.
    /// Columns can swap names.
    pub changed_columns: Vec<(&'a Column, &'a Column)>,
    pub added_columns: Vec<&'a Column>,
    /// Whether the indexes or the foreign keys differ. A target indexes foreign keys too.
    pub changes_indexes: bool,
    /// Whether the user-defined types differ.
    pub changes_types: bool,
    /// Whether the embedded fields, the join columns or `is_hidden` differ.
    pub changes_joins: bool,
}

impl<'a> Difference<'a> {
    pub fn between(old: &'a Table, new: &'a Table) -> Self {
        let is_dropped = |column: &&Column| new.column(column.id).is_none();
        let mut difference = Self {
            dropped_columns: old.columns.iter().filter(is_dropped).collect(),
            changes_indexes: old.indexes != new.indexes || old.references != new.references,
            changes_types: old.types != new.types,
            changes_joins: old.embeddings != new.embeddings
                || old.join_columns != new.join_columns
                || old.composite_joins != new.composite_joins
                || old.is_hidden != new.is_hidden,
            ..Self::default()
        };
        // Ignore `fill`, the value that existing rows get: it matters only when a column is added.
        let unfilled = |column: &Column| Column {
            fill: None,
            ..column.clone()
        };
        for column in &new.columns {
            match old.column(column.id) {
                None => difference.added_columns.push(column),
                Some(before) if unfilled(before) == unfilled(column) => {}
                Some(before) => difference.changed_columns.push((before, column)),
            }
        }
        difference
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
