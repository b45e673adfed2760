//! Which tables are partitions of which.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::{once, successors};

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_postgres_wire::Connection;

use crate::server::database::{Database, parsed};

/// The parent of each partition, by OID. Unlike `pg_partition_tree`, reading it locks no table.
pub(crate) struct Partitions(BTreeMap<u32, u32>);

impl Partitions {
    pub(crate) async fn read(connection: &Connection) -> Result<Self> {
        let sql = "SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_class c ON c.oid = inhrelid \
                   WHERE c.relispartition AND c.relkind IN ('r', 'p')";
        let rows = connection.pipelined(sql).await?;
        let pairs = rows.iter().filter_map(|row| parsed(row, 0).zip(parsed(row, 1)));
        Ok(Self(pairs.collect()))
    }

    /// The partitioned tables that contain the table, starting with its parent.
    pub(crate) fn ancestors(&self, table: u32) -> impl Iterator<Item = u32> {
        successors(Some(table), |table| self.0.get(table).copied()).skip(1)
    }

    /// The table and its partitions at all levels.
    pub(crate) fn tree(&self, table: u32) -> impl Iterator<Item = u32> {
        let is_inside = move |partition: &u32| self.ancestors(*partition).any(|ancestor| ancestor == table);
        once(table).chain(self.0.keys().copied().filter(is_inside))
    }
}

/// A captured table that contains a partition which the filters do not match.
pub(crate) struct Parent {
    pub(crate) oid: u32,
    pub(crate) id: TableId,
    /// How many partitions hold its rows.
    pub(crate) leaves: usize,
}

/// Returns the nearest captured table that contains the partition, unless one in between is excluded.
pub(crate) async fn captured_parent(database: &mut Database, partition: u32) -> Result<Option<Parent>> {
    let sql = format!(
        "WITH RECURSIVE up AS (SELECT {partition}::oid AS oid, 0 AS depth UNION ALL \
           SELECT i.inhparent, up.depth + 1 FROM up JOIN pg_catalog.pg_inherits i ON i.inhrelid = up.oid) \
         SELECT c.oid, n.nspname, c.relname FROM up JOIN pg_catalog.pg_class c ON c.oid = up.oid \
         JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'p' ORDER BY up.depth"
    );
    let rows = database.connection.query(&sql).await?;
    let parents = rows.iter().filter_map(|row| {
        let id = TableId {
            namespace: parsed(row, 1)?,
            name: parsed(row, 2)?,
        };
        Some((parsed::<u32>(row, 0)?, id))
    });

    let settings = &database.settings;
    let mut parents = parents.take_while(|(_, id)| !settings.excludes(id));
    let Some((oid, id)) = parents.find(|(_, id)| settings.captures(id)) else {
        return Ok(None);
    };

    let partitions = Partitions::read(&database.connection).await?;
    let inner: BTreeSet<u32> = partitions.0.values().copied().collect();
    let leaves = partitions
        .tree(oid)
        .filter(|table| !inner.contains(table))
        .count();
    Ok(Some(Parent { oid, id, leaves }))
}
