//! Remembers the tables that a transaction changes, because the server can log rows that it then rolls back.

use std::collections::{BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;

use towpath_mysql_wire::TableMap;

use crate::debezium::offset::prepared::Prepared;
use crate::server::binlog::{savepoint_name, table_id, xa_id};
use crate::settings::Settings;

/// The tables that the current transaction has changed.
#[derive(Default)]
pub(super) struct Changed {
    /// The table maps, each with the number of savepoints before the table's last change. Most transactions change few
    /// tables, so a search is cheaper than a hash.
    maps: Vec<(Arc<TableMap>, usize)>,
    /// The number of each savepoint, starting at 1. A name that is set again keeps its first number, because a trigger can
    /// set the same name without replacing the transaction's savepoint.
    savepoints: HashMap<String, usize>,
    /// The id in the last `XA END`.
    xa_id: String,
}

impl Changed {
    #[inline]
    pub(super) fn insert(&mut self, map: &Arc<TableMap>) {
        let savepoints = self.savepoints.len();
        match self.maps.iter_mut().rfind(|(known, _)| known.id == map.id) {
            Some((_, known)) => *known = savepoints,
            None => self.maps.push((Arc::clone(map), savepoints)),
        }
    }

    pub(super) fn set_savepoint(&mut self, sql: &str) {
        if let Some(name) = savepoint_name(sql) {
            let number = self.savepoints.len() + 1;
            self.savepoints.entry(name).or_insert(number);
        }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.maps.clear();
        self.savepoints.clear();
    }

    /// Returns the tables whose changes a rollback undoes. Without a known savepoint, returns all tables that the
    /// transaction changed.
    pub(super) fn undone_by(&self, sql: &str, settings: &Settings) -> BTreeSet<String> {
        let savepoint = savepoint_name(sql).and_then(|name| self.savepoints.get(&name).copied());
        self.names_since(savepoint.unwrap_or_default(), settings)
    }

    /// The names of the captured tables that were changed after a savepoint.
    fn names_since(&self, savepoint: usize, settings: &Settings) -> BTreeSet<String> {
        let changed = self
            .maps
            .iter()
            .filter(|(_, savepoints)| *savepoints >= savepoint);
        let tables = changed.map(|(map, _)| table_id(map));
        let captured = tables.filter(|id| settings.captures_data(id));
        captured.map(|id| settings.state_name(&id)).collect()
    }

    pub(super) fn end_xa(&mut self, sql: &str) {
        xa_id(sql).clone_into(&mut self.xa_id);
    }

    pub(super) fn prepare_xa(&mut self, prepared: &mut Prepared, settings: &Settings) {
        prepared.insert(mem::take(&mut self.xa_id), self.names_since(0, settings));
    }
}
