//! Reads the catalog for all of a batch's unplanned tables at once, so that planning an existing table needs no round
//! trip of its own.

use std::collections::{BTreeSet, HashMap};

use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use super::store::{Store, TableFacts, UniqueKey};

/// What the catalog had about a table.
#[derive(Debug)]
pub(crate) struct CatalogEntry {
    /// `None` if the table did not exist.
    pub(crate) facts: Option<TableFacts>,
    /// `None` if the store does not read keys.
    pub(crate) keys: Option<Vec<UniqueKey>>,
}

/// Each entry is used for one plan at most, because making that plan may alter its table.
#[derive(Debug, Default)]
pub(crate) struct Prefetched(HashMap<TableId, CatalogEntry>);

impl Prefetched {
    /// No transaction may be open.
    pub(crate) async fn read(
        store: &mut dyn Store,
        database: Database,
        tables: &BTreeSet<TableId>,
    ) -> Result<Self, DbError> {
        if tables.len() < 2 {
            return Ok(Self::default());
        }
        match Self::try_read(store, database, tables).await {
            // Ignore the error, because the queries for each table will find the one that caused it.
            Err(error) if error.remedy() != Remedy::Reconnect => Ok(Self::default()),
            read => read,
        }
    }

    async fn try_read(
        store: &mut dyn Store,
        database: Database,
        tables: &BTreeSet<TableId>,
    ) -> Result<Self, DbError> {
        let tables: Vec<_> = tables.iter().collect();
        let mut described = store.describe_many(&tables).await?;
        let mut keys = store.unique_keys_many(&tables).await?.into_iter().flatten();

        let entries = tables.into_iter().filter_map(|table| {
            let facts = described.remove(table);
            let keys = keys.next();
            let is_known = facts.is_some() || database == Database::Postgres;
            is_known.then(|| (table.clone(), CatalogEntry { facts, keys }))
        });
        Ok(Self(entries.collect()))
    }

    pub(crate) fn take(&mut self, table: &TableId) -> Option<CatalogEntry> {
        self.0.remove(table)
    }
}
