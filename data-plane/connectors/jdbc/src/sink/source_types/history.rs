//! Remembers the source types of each table's latest event, so that a column that holds its values as text is examined
//! once per change. A missing or stale entry costs at most an attempt at a lossless conversion.

use std::collections::{HashMap, HashSet};

use towpath_sql_client::table::TableId;

use super::Arrival;
use crate::sink::cell::Kind;
use crate::sink::layout::Layout;

/// What an event tells about the type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sight {
    /// The column had another type when it last appeared.
    Changed,
    /// The type may or may not have changed, as in a task's first event.
    Unknown,
    /// The type is that of the previous event, or a value has ruled out the source's type.
    Old,
    /// Events with different types may alternate indefinitely.
    Mixed,
}

/// The source types of an event's columns.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    types: HashMap<String, (Option<String>, Kind)>,
}

impl Version {
    pub(super) fn new(layout: &Layout) -> Self {
        let types = layout.fields.iter().map(|field| {
            (
                field.name.clone(),
                (field.source_type.clone(), field.field_type.kind.clone()),
            )
        });
        Self {
            types: types.collect(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    versions: HashMap<TableId, Version>,
    /// The columns that the task has altered.
    altered: HashSet<(TableId, String)>,
    /// The columns that were changed to text or bytes because of a value, each with the type that could not store the
    /// value. The value may not be committed yet, so converting the column back could succeed, and the two changes
    /// could then repeat forever.
    limited: HashMap<(TableId, String), String>,
}

impl History {
    pub(super) fn sight(&self, arrival: Arrival<'_>, version: &Version, column: &str) -> Sight {
        if !arrival.is_ordered {
            let is_altered = self.altered.contains(&(arrival.table.clone(), column.to_owned()));
            return if is_altered { Sight::Mixed } else { Sight::Old };
        }
        if self
            .limited
            .contains_key(&(arrival.table.clone(), column.to_owned()))
        {
            return Sight::Old;
        }
        let known = self.versions.get(arrival.table);
        match known.and_then(|known| known.types.get(column)) {
            None => Sight::Unknown,
            old if old == version.types.get(column) => Sight::Old,
            Some(_) => Sight::Changed,
        }
    }

    pub(super) fn mark_altered(&mut self, table: &TableId, column: &str) {
        self.altered.insert((table.clone(), column.to_owned()));
    }

    pub(super) fn mark_limited(&mut self, table: &TableId, column: &str, declared: &str) {
        self.limited
            .insert((table.clone(), column.to_owned()), declared.to_owned());
    }

    /// Whether a value has ruled out this type for the column.
    pub(super) fn is_limited(&self, table: &TableId, column: &str, declared: &str) -> bool {
        let limited = self.limited.get(&(table.clone(), column.to_owned()));
        limited.is_some_and(|limited| limited == declared)
    }

    /// Records the event's column types, and returns whether any is new. Dropped columns are remembered, because a
    /// replay brings them back.
    pub(crate) fn record(&mut self, table: &TableId, version: &Version) -> bool {
        let known = self
            .versions
            .entry(table.clone())
            .or_insert_with(|| version.clone());
        let has_changed = version
            .types
            .iter()
            .any(|(name, new)| known.types.get(name) != Some(new));
        if has_changed {
            known.types.extend(version.types.clone());
        }
        has_changed
    }
}
