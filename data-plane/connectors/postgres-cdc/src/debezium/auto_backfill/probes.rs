//! Asks the server what a survey does not show: whether a table is empty, whether a table with a new file still has its
//! old rows, and whether a table's key has changed since the last check.

use std::collections::BTreeSet;

use towpath_cdc::Table;
use towpath_cdc::requests::Requests;
use towpath_connect::Result;
use towpath_postgres_wire::Tuple;

use super::baseline::{Baseline, TableKey};
use crate::catalog::fingerprint::{Column, Fingerprint, Reaction, Storage};
use crate::catalog::probes::{is_file_empty, probe};
use crate::catalog::survey::{CatalogSnapshot, Relation, Surveyed};
use crate::server::database::{Database, is_true, parsed};

/// Returns the tables and partitions that have a new file but still have their rows. `VACUUM FULL` and `CLUSTER` give a
/// table a new file, but so do `TRUNCATE` and a rewrite by `ALTER TABLE`. A row that is older than the previous check
/// rules out the last two.
pub(super) async fn intact_relations(
    database: &mut Database,
    baseline: &Baseline,
    survey: &CatalogSnapshot,
) -> Result<BTreeSet<u64>> {
    let mut intact = BTreeSet::new();
    let Some(oldest_xid) = baseline.oldest_xid else {
        return Ok(intact);
    };

    for table in &survey.tables {
        let Some(old) = baseline.tables.get(&TableKey::new(&table.name)) else {
            continue;
        };
        for relation in table.relations() {
            let Storage { oid, file, .. } = relation.storage;
            if !old.storage.iter().any(|old| old.oid == oid && old.file != file) {
                continue;
            }

            let sql = format!(
                "SET LOCAL lock_timeout = 200; SELECT FROM (SELECT xmin FROM ONLY {} WHERE tableoid = {oid} LIMIT 1000) s (xid) \
                 WHERE pg_catalog.age(xid) > pg_catalog.age('{oldest_xid}'::xid) LIMIT 1",
                relation.quoted
            );
            intact.extend(probe(database, &sql).await?.map(|_| oid));
        }
    }
    Ok(intact)
}

/// Whether a partition that `old` lacks has rows from before it was attached. Assumes so if it cannot be examined.
pub(super) async fn has_attached_rows(
    database: &mut Database,
    old: &Fingerprint,
    table: &Surveyed,
) -> Result<bool> {
    let is_new = |new: &&Relation| !old.storage.iter().any(|old| old.is_same_partition(&new.storage));
    for partition in table
        .partitions
        .iter()
        .filter(is_new)
        .filter(|new| new.may_be_attached)
    {
        let sql = format!(
            "SET LOCAL lock_timeout = 200; SELECT EXISTS (SELECT FROM (SELECT xmin FROM {} LIMIT 1000) s (xid) \
             WHERE pg_catalog.age(xid) >= pg_catalog.age('{}'::xid))",
            partition.quoted, partition.storage.link_version
        );
        if probe(database, &sql).await?.is_none_or(|row| is_true(&row, 0)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The partitions whose file is empty. They are measured at a task's first check, and when the partitions have changed.
pub(super) async fn empty_partitions(
    database: &mut Database,
    baseline: &Baseline,
    survey: &CatalogSnapshot,
    requests: &Requests,
) -> Result<BTreeSet<u64>> {
    let mut empty = BTreeSet::new();
    for table in survey.tables.iter().filter(|table| !table.partitions.is_empty()) {
        // Ignore the old fingerprint of a table that needs a reload, because the stream may have missed its inserts.
        let old = baseline.tables.get(&TableKey::new(&table.name)).filter(|old| {
            Some(old.publication) == table.publication
                && old.evidence.reaction != Reaction::Reload
                && !requests.is_withheld(&table.name)
        });
        let known = old.map_or(&[][..], |old| &old.storage);
        let is_unchanged = baseline.oldest_xid.is_some()
            && known.len() == table.relations().count()
            && known
                .iter()
                .zip(table.relations())
                .all(|(old, new)| old.is_unchanged(&new.storage));

        for partition in table.partitions.iter().filter(|one| !one.is_partitioned) {
            let measured = if is_unchanged {
                None
            } else {
                is_file_empty(database, partition.storage).await?
            };
            let was_empty = || {
                known
                    .iter()
                    .any(|old| old.is_empty && old.is_unchanged(&partition.storage))
            };
            if measured.unwrap_or_else(was_empty) {
                empty.insert(partition.storage.oid);
            }
        }
    }
    Ok(empty)
}

/// Whether the table, which has just been described, was replaced or got another record key after the last check.
pub(crate) async fn has_unchecked_key(
    database: &mut Database,
    baseline: &Baseline,
    oid: u32,
    table: &Table,
) -> Result<bool> {
    let Some(print) = baseline.tables.get(&TableKey::new(&table.id.to_string())) else {
        return Ok(false);
    };
    let sql = format!(
        "SELECT attname, atttypid, atttypmod FROM pg_catalog.pg_attribute WHERE attrelid = {oid} AND attnum > 0"
    );
    let rows = database.connection.query(&sql).await?;
    let column = |row: &Tuple| Some(Column::new(row.text(0)?, parsed(row, 1)?, parsed(row, 2)?));
    let columns: Vec<_> = rows.iter().filter_map(column).collect();
    let key = database.settings.common.filters.key_of(table).into_iter();
    let key: Vec<_> = key.map(|index| table.columns[index].name.as_str()).collect();
    Ok(!print.has_key(oid, &columns, &key))
}
