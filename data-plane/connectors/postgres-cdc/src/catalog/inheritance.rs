//! Reads which tables inherit from which. Queries of a parent show the rows of its children, but its copy lacks them.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_cdc::auto_backfill::incomplete_copy;
use towpath_cdc::validation::listed;
use towpath_connect::{Finding, Result};
use towpath_postgres_wire::{Connection, Tuple};

use super::survey::CatalogSnapshot;
use crate::server::database::parsed;
use crate::settings::Settings;

const CHILDREN: &str = "SELECT h.inhparent, n.nspname, c.relname FROM pg_catalog.pg_inherits h \
    JOIN pg_catalog.pg_class c ON c.oid = h.inhrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE NOT c.relispartition AND c.relkind = 'r' AND c.relpersistence <> 't'";

/// The database's inheriting tables.
pub(crate) struct Children(Vec<Tuple>);

impl Children {
    pub(crate) async fn read(connection: &Connection) -> Result<Self> {
        Ok(Self(connection.pipelined(CHILDREN).await?))
    }

    /// Reports the uncaptured tables that inherit from a copied one.
    pub(crate) fn finding(&self, survey: &CatalogSnapshot, settings: &Settings) -> Option<Finding> {
        let copied = survey.tables.iter().map(|table| (table.listed.oid, &table.name));
        let copied: BTreeMap<u32, &String> = copied.collect();
        let mut parents = BTreeSet::new();
        let mut children = BTreeSet::new();

        for row in &self.0 {
            let child = TableId {
                namespace: parsed(row, 1).unwrap_or_default(),
                name: parsed(row, 2).unwrap_or_default(),
            };
            if let Some(&parent) = parsed(row, 0).and_then(|oid| copied.get(&oid))
                && !settings.captures(&child)
                && !settings.excludes(&child)
            {
                parents.insert(parent.clone());
                children.insert(child.to_string());
            }
        }

        (!children.is_empty()).then(|| {
        let message = format!(
            "the rows that {} shows from these inheriting tables are not copied, because the filters do not match them: {}",
            listed(&parents.into_iter().collect::<Vec<_>>()),
            listed(&children.into_iter().collect::<Vec<_>>())
        );
        let fix = "add them to the filters, which gives each its own copy, or to `table.exclude.list`. For `kcctl \
                       replicate`, add them to `--tables` or `--exclude-tables`, and pass the output of `--dry-run` to \
                       `kcctl apply`";
        incomplete_copy(message, fix)
    })
    }
}
