//! Reads the replica identities, and warns about tables whose UPDATE and DELETE statements the server refuses once they
//! are published.

use std::collections::BTreeMap;

use towpath_cdc::validation::MAX_LISTED;
use towpath_connect::ConnectorError;
use towpath_postgres_wire::{Connection, Error, Tuple};

use super::advice::full_identity;
use super::publication::Publication;
use super::tables::{Table, Tables};
use super::{Findings, names};
use crate::catalog::writes::unwritable_tables;
use crate::server::database::{is_true, parsed};
use crate::settings::ReplicaIdentity;

const KEY: &str = "publication.name";

/// For each table: its `relreplident`, and whether it has a primary key and an index that can serve as its identity.
const IDENTITIES: &str = "SELECT c.oid, c.relreplident, bool_or(i.indisprimary), bool_or(i.indisreplident) \
    FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_index i ON i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
    WHERE c.relkind = 'r' GROUP BY 1, 2";

const DEFERRABLE_KEYS: &str =
    "SELECT indrelid FROM pg_catalog.pg_index WHERE indisprimary AND NOT indimmediate";

/// The columns of the indexes that can serve as an identity, with the index's name and whether it is the primary key or
/// the identity index.
const INDEX_COLUMNS: &str = "SELECT i.indrelid, a.attname, x.relname, i.indisprimary, i.indisreplident \
    FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid \
    JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]) \
    WHERE i.indisunique";

/// What identifies a table's old rows in the WAL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Identity {
    Missing,
    PrimaryKey,
    Index,
    Full,
}

/// The identities that the tables will have after `replica.identity.autoset.values` has been applied.
pub(super) struct Identities<'a> {
    publication: &'a Publication<'a>,
    /// The rows of [`IDENTITIES`] and [`INDEX_COLUMNS`], by table.
    tables: BTreeMap<u32, Tuple>,
    index_columns: BTreeMap<u32, Vec<Tuple>>,
}

impl<'a> Identities<'a> {
    pub(super) async fn read(
        connection: &mut Connection,
        publication: &'a Publication<'a>,
    ) -> Result<Self, Error> {
        let mut index_columns: BTreeMap<u32, Vec<Tuple>> = BTreeMap::new();
        for row in connection.query(INDEX_COLUMNS).await? {
            index_columns
                .entry(parsed(&row, 0).unwrap_or_default())
                .or_default()
                .push(row);
        }
        Ok(Self {
            publication,
            tables: by_oid(connection.query(IDENTITIES).await?),
            index_columns,
        })
    }

    fn configured(&self, table: &Table) -> Option<&'a ReplicaIdentity> {
        let publication = self.publication;
        let settings = self.publication.settings;
        let inherited = || {
            let lineage = publication.tables.with_ancestors(table);
            let mut identities = lineage.filter_map(|table| settings.replica_identity(&table.id));
            identities.find(|identity| publication.is_via_root() && **identity == ReplicaIdentity::Full)
        };
        settings
            .replica_identity(&table.id)
            .or_else(inherited)
            .filter(|_| table.is_owned)
    }

    fn identity(&self, table: &Table) -> Option<Identity> {
        let row = self.tables.get(&table.oid)?;
        Some(match (self.configured(table), row.text(1)) {
            (Some(ReplicaIdentity::Full), _) | (None, Some("f")) => Identity::Full,
            (Some(ReplicaIdentity::Default), _) | (None, Some("d")) if is_true(row, 2) => {
                Identity::PrimaryKey
            }
            (Some(ReplicaIdentity::Index(_)), _) => Identity::Index,
            (None, Some("i")) if is_true(row, 3) => Identity::Index,
            _ => Identity::Missing,
        })
    }

    /// Whether the server logs the table's old rows, but without this column.
    pub(super) fn omits(&self, table: &Table, column: &str) -> bool {
        let rows = self.index_columns.get(&table.oid).into_iter().flatten();
        let mut indexes = rows.filter(|row| row.text(1) == Some(column));
        match (self.identity(table), self.configured(table)) {
            (Some(Identity::PrimaryKey), _) => !indexes.any(|row| is_true(row, 3)),
            (Some(Identity::Index), Some(ReplicaIdentity::Index(name))) => {
                !indexes.any(|row| row.text(2) == Some(name.as_str()))
            }
            (Some(Identity::Index), _) => !indexes.any(|row| is_true(row, 4)),
            (Some(Identity::Full | Identity::Missing) | None, _) => false,
        }
    }

    pub(super) async fn check(
        &self,
        connection: &mut Connection,
        findings: &mut Findings,
    ) -> Result<(), ConnectorError> {
        let published = self.publication.tables_needing_identity();
        let mut keyless = published.clone();
        keyless.retain(|table| self.identity(table) == Some(Identity::Missing));
        check_keyless(connection, keyless, self.publication.tables, findings).await?;

        let is_full = |table: &&&Table| self.configured(table) == Some(&ReplicaIdentity::Full);
        let full = published.iter().filter(is_full).map(|table| table.oid).collect();
        let unwritable = unwritable_tables(connection, self.publication.settings, &full).await?;
        let affected = unwritable.iter().filter_map(|found| {
            let table = published.iter().find(|table| table.oid == found.oid)?;
            // Skip a table that is configured for an identity other than full, because that identity replaces the
            // current one before the table is published.
            (self.configured(table).is_none() || is_full(&table)).then_some((found, *table))
        });
        for (found, table) in affected.take(MAX_LISTED) {
            let is_published = self.publication.publishes(table);
            // With `auto.backfill`, the task withholds such a table from a `filtered` publication, and keeps running.
            if !is_published && !self.publication.withholds_unwritable() {
                findings.error(KEY, found.refusal());
            } else if found.is_configured {
                let message = format!(
                    "`FULL` is not applied, because the server would refuse UPDATE and DELETE on {}",
                    found.description
                );
                findings.warning("replica.identity.autoset.values", message);
            } else {
                let message = format!(
                    "the publication makes the server refuse UPDATE and DELETE on {}",
                    found.description
                );
                if is_published {
                    findings.data_loss(KEY, message);
                } else {
                    findings.warning(KEY, message);
                }
            }
        }
        Ok(())
    }
}

fn by_oid(rows: Vec<Tuple>) -> BTreeMap<u32, Tuple> {
    rows.into_iter()
        .filter_map(|row| Some((parsed(&row, 0)?, row)))
        .collect()
}

async fn check_keyless(
    connection: &mut Connection,
    keyless: Vec<&Table>,
    all: &Tables,
    findings: &mut Findings,
) -> Result<(), Error> {
    let keys = by_oid(connection.query(DEFERRABLE_KEYS).await?);
    let (deferrable, keyless): (Vec<_>, Vec<_>) = keyless
        .into_iter()
        .partition(|table| keys.contains_key(&table.oid));
    if !deferrable.is_empty() {
        let message = format!(
            "the publication makes the server refuse UPDATE and DELETE on these tables, because a deferrable primary \
             key cannot be a replica identity: {}; recreate the key as NOT DEFERRABLE, or {}, after which a \
             transaction that shifts or swaps keys fails the task",
            names(&deferrable),
            full_identity(&deferrable, all)
        );
        findings.warning(KEY, message);
    }

    let (captured, uncaptured): (Vec<_>, Vec<_>) = keyless.into_iter().partition(|table| table.is_captured);
    let narrow =
        ", or use a publication with only the captured tables (`publication.autocreate.mode=filtered`)";
    for (tables, kind, alternative) in [
        (captured, "tables", ""),
        (uncaptured, "uncaptured tables", narrow),
    ] {
        if !tables.is_empty() {
            let message = format!(
                "the publication makes the server refuse UPDATE and DELETE on these {kind}, which have no primary key \
                 or replica identity: {}; add a primary key, or {}{alternative}",
                names(&tables),
                full_identity(&tables, all)
            );
            findings.warning(KEY, message);
        }
    }
    Ok(())
}
