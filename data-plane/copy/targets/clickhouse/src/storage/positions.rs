//! Derives a storage's sorting key, partitioning and TTL from the [`Layout`] that the user has chosen.
//!
//! A row's *position* is its values in the storage's sorting key: the layout's columns and the row's key. ClickHouse
//! replaces only rows with the same position, so a change must also write a tombstone at the row's old position. The
//! partition and TTL columns are part of the position, so all versions at a position merge and expire together.

use serde::{Deserialize, Serialize};
use towpath_copy::messages::Table;

use super::{Field, Storage};
use crate::sql::list;

/// The start of the TTL rule for a layout, by which it differs from a user's.
pub(crate) const TTL_START: &str = "toDateTime(least(greatest(ifNull(";

/// The stored form of a table's `TargetLayout`. Columns are IDs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Layout {
    order: Vec<u32>,
    /// The column, and a function or the empty string.
    pub(crate) partitioning: Option<(u32, String)>,
    /// The column, and the TTL in seconds.
    pub(crate) expiry: Option<(u32, u32)>,
    /// Whether the table has kept history. Only older releases depend on it: they must refuse the state.
    pub(crate) has_history: bool,
}

impl Layout {
    pub(crate) fn from_definition(definition: &Table) -> Self {
        let layout = definition.target_layout.clone().unwrap_or_default();
        Self {
            order: layout.order,
            partitioning: layout.partitioning.map(|own| (own.column, own.function)),
            expiry: layout.expiry.map(|own| (own.column, own.seconds)),
            has_history: layout.keeps_history,
        }
    }
}

impl Storage {
    /// The IDs of the sorting key's columns. In a keyless table, `_row` follows them.
    pub(crate) fn position(&self) -> Vec<u32> {
        let layout = &self.layout;
        let mut ids = Vec::new();
        let last = [
            layout.partitioning.as_ref().map(|own| own.0),
            layout.expiry.map(|own| own.0),
        ];
        for id in layout.order.iter().chain(&self.key).chain(last.iter().flatten()) {
            if !ids.contains(id) {
                ids.push(*id);
            }
        }
        ids
    }

    pub(crate) fn sorting_key(&self) -> String {
        let names = self.fields_of(&self.position()).into_iter().map(Field::quoted);
        list(names.chain(self.key.is_empty().then(|| "_row".to_owned())))
    }

    /// Whether a row's position depends on more than its key.
    pub(crate) fn is_movable(&self) -> bool {
        self.position().len() > self.key.len()
    }

    /// Whether the key is not the start of the sorting key, so that finding a row needs an index.
    pub(crate) fn needs_key_index(&self) -> bool {
        !self.position().starts_with(&self.key)
    }

    /// Returns the `PARTITION BY`, `ORDER BY` and `TTL` clauses.
    pub(crate) fn layout_sql(&self) -> String {
        let mut clauses = Vec::new();
        if let Some((id, function)) = &self.layout.partitioning
            && let Some(field) = self.field(*id)
        {
            clauses.push(format!("PARTITION BY {function}({})", field.quoted()));
        }
        clauses.push(format!("ORDER BY ({})", self.sorting_key()));

        if let Some((id, seconds)) = self.layout.expiry
            && let Some(field) = self.field(id)
        {
            // Clamp the time, because the server keeps it in 32 bits, and a distant one would wrap around.
            let last = u32::MAX;
            let time = format!(
                "toUnixTimestamp64Second(toDateTime64({}, 0, 'UTC'))",
                field.quoted()
            );
            clauses.push(format!(
                "TTL {TTL_START}{time}, {last}) + {seconds}, 1), {last}), 'UTC')"
            ));
        }
        clauses.join(" ")
    }

    /// Returns the condition that the row of the table `alias` has not expired.
    pub(crate) fn unexpired(&self, alias: &str) -> Option<String> {
        let (id, seconds) = self.layout.expiry?;
        let column = format!("{alias}.{}", self.field(id)?.quoted());
        Some(format!(
            "({column} IS NULL OR {column} > now64(0, 'UTC') - toIntervalSecond({seconds}))"
        ))
    }

    /// The position's fields, starting with the key's.
    pub(crate) fn position_fields(&self) -> Vec<&Field> {
        let mut others = self.position();
        others.retain(|id| !self.key.contains(id));
        self.fields_of(&[self.key.as_slice(), &others].concat())
    }
}
