//! Remembers the bounds of partitions, so that a dropped partition's rows can be deleted without a reload. The bounds
//! are kept only in memory, because they are column values, which an offset must not contain.

use std::collections::{BTreeSet, HashMap};

use towpath_connect::Result;

use super::checks::Checks;
use super::definitions::{Definition, Definitions, field, oid_of};
use crate::catalog::probes::probe;
use crate::catalog::survey::oid_array;
use crate::server::database::Database;

/// The maximum number of bounds per query. Reading a bound locks its partition, and the server's lock table is small.
const MAX_BOUNDS_PER_QUERY: usize = 200;

/// The partition bounds, by table OID.
#[derive(Default)]
pub(super) struct Bounds(HashMap<u32, TableBounds>);

#[derive(Default)]
struct TableBounds {
    /// See [`verbatim_columns`].
    columns: Vec<(u32, String)>,
    /// The condition for each partition's rows. Empty if a target could evaluate the condition differently.
    predicates: HashMap<u64, String>,
}

impl Bounds {
    /// Reads the bounds that are missing. The bounds of a locked table are read by a later call.
    pub(super) async fn update(&mut self, database: &mut Database, definitions: &Definitions) -> Result<()> {
        self.0.retain(|oid, _| definitions.tables.contains_key(oid));
        for (oid, definition) in definitions
            .tables
            .iter()
            .filter(|(_, one)| one.surveyed.own.is_partitioned)
        {
            let bounds = self.0.entry(*oid).or_default();
            let columns = verbatim_columns(definition);
            if bounds.columns != columns {
                *bounds = TableBounds {
                    columns,
                    predicates: HashMap::new(),
                };
            }

            let partitions = &definition.surveyed.partitions;
            let current: BTreeSet<_> = partitions.iter().map(|one| one.storage.oid).collect();
            bounds.predicates.retain(|oid, _| current.contains(oid));
            let missing = partitions
                .iter()
                .filter(|one| !bounds.predicates.contains_key(&one.storage.oid));
            let missing: Vec<_> = missing.map(oid_of).take(MAX_BOUNDS_PER_QUERY).collect();
            if missing.is_empty() {
                continue;
            }

            match database
                .connection
                .query(&bounds_query(definition, &bounds.columns, missing))
                .await
            {
                Ok(rows) => bounds
                    .predicates
                    .extend(rows.iter().map(|row| (field(row, 0), field(row, 1)))),
                Err(error) if error.code().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Forgets the bounds of a table's partitions that are not the same in both catalogs, unless a prune needs them.
    pub(super) fn forget_changed(&mut self, old: &Definition, new: &Definition, lost: &BTreeSet<u64>) {
        let Some(bounds) = self.0.get_mut(&new.surveyed.listed.oid) else {
            return;
        };
        let links: BTreeSet<_> = new
            .surveyed
            .partitions
            .iter()
            .map(|one| (one.storage.oid, one.storage.link_version))
            .collect();
        for storage in old.surveyed.partitions.iter().map(|one| one.storage) {
            if !links.contains(&(storage.oid, storage.link_version)) && !lost.contains(&storage.oid) {
                bounds.predicates.remove(&storage.oid);
            }
        }
    }

    /// Returns the conditions for the rows of the lost partitions, if the table provably has no such row now. Call it
    /// between transactions, after the partitions' last change.
    pub(super) async fn take_predicates(
        &mut self,
        checks: &mut Checks,
        definition: &Definition,
        lost: &BTreeSet<u64>,
    ) -> Result<Option<Vec<String>>> {
        let Some(bounds) = self.0.get_mut(&definition.surveyed.listed.oid) else {
            return Ok(None);
        };

        let known = lost.iter().filter_map(|oid| bounds.predicates.remove(oid));
        let predicates: Vec<_> = known.filter(|predicate| !predicate.is_empty()).collect();
        if predicates.len() < lost.len()
            || !verbatim_columns(definition).starts_with(&bounds.columns)
            || !checks.check_all_visible().await?
        {
            return Ok(None);
        }

        // Limit the query's time, because the stream is stopped meanwhile and a default partition can be large. Take a
        // transaction ID to advance even an idle server's log, so that a sink that misses the prune also misses a
        // position.
        let sql = format!(
            "SET LOCAL lock_timeout = 0; SET LOCAL statement_timeout = '2s'; SET LOCAL synchronous_commit = local; \
             SELECT txid_current() WHERE NOT EXISTS (SELECT FROM {} WHERE {} AND (({})))",
            definition.surveyed.own.quoted,
            definition.name_check(),
            predicates.join(") OR (")
        );
        Ok(probe(&mut checks.database, &sql).await?.map(|_| predicates))
    }
}

/// The IDs and names of the columns that a condition may use.
fn verbatim_columns(definition: &Definition) -> Vec<(u32, String)> {
    let columns = definition
        .table
        .columns
        .iter()
        .filter(|column| definition.is_verbatim(column.id));
    columns.map(|column| (column.id, column.name.clone())).collect()
}

/// Returns the query for the partitions' conditions. It omits the conditions that a target cannot use: a hash refers to
/// the table's OID, a range of texts depends on the collation, and a default partition's condition changes with its
/// siblings.
fn bounds_query(definition: &Definition, columns: &[(u32, String)], partitions: Vec<u32>) -> String {
    let names = columns
        .iter()
        .map(|(_, name)| towpath_postgres_wire::quote_literal(name));
    format!(
        "SET LOCAL lock_timeout = 10; SELECT leaf, CASE WHEN NOT EXISTS (SELECT FROM pg_partition_ancestors(leaf) x \
           JOIN pg_inherits h ON h.inhrelid = x.relid JOIN pg_partitioned_table p ON p.partrelid = h.inhparent \
           WHERE p.partrelid <> ALL ({}) OR p.partdefid = x.relid OR p.partstrat = 'h' OR p.partexprs IS NOT NULL \
           OR p.partstrat = 'r' AND 0 <> ANY (p.partcollation) OR EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = p.partrelid \
             AND a.attnum = ANY (p.partattrs) AND a.attname <> ALL (ARRAY[{}]::name[]))) \
         THEN pg_get_partition_constraintdef(leaf) END FROM unnest({}) leaf",
        oid_array(
            definition
                .surveyed
                .relations()
                .filter(|one| one.is_partitioned)
                .map(oid_of)
        ),
        crate::server::database::joined(names),
        oid_array(partitions.into_iter())
    )
}
