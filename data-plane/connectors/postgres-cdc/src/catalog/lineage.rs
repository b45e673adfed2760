//! The ancestors of partitions and of inheriting tables, whose rules apply to their descendants.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_cdc::filter::Filters;
use towpath_connect::Result;
use towpath_postgres_wire::Connection;

use crate::server::database::{is_true, parsed};
use crate::settings::Settings;

const LINKS: &str = "SELECT c.oid, n.nspname, c.relname, p.oid, m.nspname, p.relname, c.relispartition \
    FROM pg_catalog.pg_inherits h \
    JOIN pg_catalog.pg_class c ON c.oid = h.inhrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    JOIN pg_catalog.pg_class p ON p.oid = h.inhparent JOIN pg_catalog.pg_namespace m ON m.oid = p.relnamespace \
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'";

/// The partitions, the inheriting tables and their parents, by OID.
#[derive(Default)]
pub(crate) struct Lineage {
    names: BTreeMap<u32, TableId>,
    parents: BTreeMap<u32, Vec<u32>>,
    partitions: BTreeSet<u32>,
}

impl Lineage {
    /// Reads nothing unless the source is ordered, because only there do rules extend to a table's descendants.
    pub(crate) async fn read(connection: &Connection, settings: &Settings) -> Result<Self> {
        let mut lineage = Self::default();
        if settings.ordered.is_none() {
            return Ok(lineage);
        }

        for row in connection.pipelined(LINKS).await? {
            let [child, parent] = [0, 3].map(|index| {
                let oid = parsed(&row, index).unwrap_or_default();
                lineage.names.entry(oid).or_insert_with(|| TableId {
                    namespace: parsed(&row, index + 1).unwrap_or_default(),
                    name: parsed(&row, index + 2).unwrap_or_default(),
                });
                oid
            });
            lineage.parents.entry(child).or_default().push(parent);
            lineage.partitions.extend(is_true(&row, 6).then_some(child));
        }
        Ok(lineage)
    }

    /// Returns `None` if the table has neither a parent nor a child.
    pub(crate) fn name(&self, table: u32) -> Option<&TableId> {
        self.names.get(&table)
    }

    /// The tables whose queries show this table's rows, starting with its parents.
    pub(crate) fn ancestors(&self, table: u32) -> Vec<u32> {
        let mut found = self.parents.get(&table).cloned().unwrap_or_default();
        let mut next = 0;
        while let Some(ancestor) = found.get(next) {
            for parent in self.parents.get(ancestor).into_iter().flatten() {
                if !found.contains(parent) {
                    found.push(*parent);
                }
            }
            next += 1;
        }
        found
    }

    /// The names of the table and of its ancestors.
    pub(crate) fn family_names(&self, table: u32) -> impl Iterator<Item = &TableId> {
        let family = std::iter::once(table).chain(self.ancestors(table));
        family.filter_map(|oid| self.name(oid))
    }

    /// The partitions that a rule excludes, directly or through an ancestor, each with the excluded name.
    pub(crate) fn excluded_partitions(&self, filters: &Filters) -> BTreeMap<u32, TableId> {
        let exclusion = |oid: &u32| {
            let name = self
                .family_names(*oid)
                .find(|name| filters.excludes_table(name))?;
            Some((*oid, name.clone()))
        };
        self.partitions.iter().filter_map(exclusion).collect()
    }
}
