//! Warns about tables whose UPDATE and DELETE statements the server refuses once they are published, or logs without the key.

use std::collections::BTreeMap;

use towpath_postgres_wire::{Connection, Error, Tuple, quote_literal};

use super::publication::Publication;
use super::tables::Table;
use super::{Findings, alter_each, names};
use crate::database::{is_true, parsed};
use crate::settings::{ReplicaIdentity, Settings};

const KEY: &str = "publication.name";

/// For each table: its `relreplident`, and whether it has a primary key and an index that can serve as its identity.
const IDENTITIES: &str = "SELECT c.oid, c.relreplident, bool_or(i.indisprimary), bool_or(i.indisreplident) \
    FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_index i ON i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
    WHERE c.relkind = 'r' GROUP BY 1, 2";

const DEFERRABLE_KEYS: &str =
    "SELECT indrelid FROM pg_catalog.pg_index WHERE indisprimary AND NOT indimmediate";

/// The tables whose identity index lacks a column of the primary key.
const PARTIAL_KEYS: &str = "SELECT p.indrelid FROM pg_catalog.pg_index p JOIN pg_catalog.pg_index r ON r.indrelid = p.indrelid \
    WHERE p.indisprimary AND r.indisreplident \
    AND NOT (r.indkey::int2[])[0:r.indnkeyatts - 1] @> (p.indkey::int2[])[0:p.indnkeyatts - 1]";

/// What identifies a table's old rows in the WAL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Identity {
    Missing,
    PrimaryKey,
    Index,
    Full,
}

/// The identity that the table will have after `replica.identity.autoset.values` has been applied.
fn identity(table: &Table, row: &Tuple, settings: &Settings) -> Identity {
    let mut entries = settings.publication.replica_identities.iter();
    let configured = entries
        .find(|(patterns, _)| table.is_captured && table.is_owned && patterns.matches(&table.id.to_string()));
    match (configured.map(|(_, identity)| identity), row.text(1)) {
        (Some(ReplicaIdentity::Full), _) | (None, Some("f")) => Identity::Full,
        (Some(ReplicaIdentity::Default), _) | (None, Some("d")) if is_true(row, 2) => Identity::PrimaryKey,
        (Some(ReplicaIdentity::Index(_)), _) => Identity::Index,
        (None, Some("i")) if is_true(row, 3) => Identity::Index,
        _ => Identity::Missing,
    }
}

fn by_oid(rows: Vec<Tuple>) -> BTreeMap<u32, Tuple> {
    rows.into_iter()
        .filter_map(|row| Some((parsed(&row, 0)?, row)))
        .collect()
}

pub(super) async fn check(
    connection: &mut Connection,
    publication: &Publication<'_>,
    findings: &mut Findings,
) -> Result<(), Error> {
    let rows = by_oid(connection.query(IDENTITIES).await?);
    let identity = |table: &Table| Some(identity(table, rows.get(&table.oid)?, publication.settings));
    let published = publication.tables_needing_identity();
    let mut keyless = published.clone();
    keyless.retain(|table| identity(table) == Some(Identity::Missing));
    check_keyless(connection, keyless, findings).await?;
    let partial = by_oid(connection.query(PARTIAL_KEYS).await?);
    let lacks_key = |table: &&Table| {
        table.is_captured && partial.contains_key(&table.oid) && identity(table) == Some(Identity::Index)
    };
    let affected: Vec<_> = published.iter().copied().filter(lacks_key).collect();
    if !affected.is_empty() {
        let message = format!(
            "the replica identity of these tables lacks a column of the primary key, so their delete records get a wrong \
             key unless `message.key.columns` names the identity's columns: {}; run `{}`",
            names(&affected),
            alter_each(&affected, "REPLICA IDENTITY FULL")
        );
        findings.warning(KEY, message);
    }
    if connection.server_version() < 180_000 {
        return Ok(());
    }
    let generated = by_oid(
        connection
            .query(&unpublished_generated_columns(publication.settings))
            .await?,
    );
    let is_affected = |table: &&Table| match (generated.get(&table.oid), identity(table)) {
        (Some(_), Some(Identity::Full)) => true,
        (Some(row), Some(Identity::PrimaryKey)) => is_true(row, 1),
        (Some(row), Some(Identity::Index)) => is_true(row, 2),
        _ => false,
    };
    let affected: Vec<_> = published.iter().copied().filter(is_affected).collect();
    if !affected.is_empty() {
        let message = format!(
            "the publication makes the server refuse UPDATE and DELETE on these tables, whose replica identity has a \
             generated column that is not published: {}; once the publication exists, run `ALTER PUBLICATION {} SET \
             (publish_generated_columns = stored);`. A virtual column cannot be published, so its table needs an \
             identity without it",
            names(&affected),
            publication.quoted
        );
        findings.warning(KEY, message);
    }
    Ok(())
}

async fn check_keyless(
    connection: &mut Connection,
    keyless: Vec<&Table>,
    findings: &mut Findings,
) -> Result<(), Error> {
    let keys = by_oid(connection.query(DEFERRABLE_KEYS).await?);
    let (deferrable, keyless): (Vec<_>, Vec<_>) = keyless
        .into_iter()
        .partition(|table| keys.contains_key(&table.oid));
    if !deferrable.is_empty() {
        let message = format!(
            "the publication makes the server refuse UPDATE and DELETE on these tables, because a deferrable primary \
             key cannot be a replica identity: {}; run `{}`, or recreate the key as NOT DEFERRABLE",
            names(&deferrable),
            alter_each(&deferrable, "REPLICA IDENTITY FULL")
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
                 or replica identity: {}; add a primary key, or run `{}`{alternative}",
                names(&tables),
                alter_each(&tables, "REPLICA IDENTITY FULL")
            );
            findings.warning(KEY, message);
        }
    }
    Ok(())
}

/// A query for the tables with such columns, and whether one is in the primary key or in the identity index.
fn unpublished_generated_columns(settings: &Settings) -> String {
    let name = quote_literal(&settings.publication.name);
    format!(
        "SELECT a.attrelid, bool_or(i.indisprimary), bool_or(i.indisreplident) FROM pg_catalog.pg_attribute a \
         LEFT JOIN pg_catalog.pg_index i ON i.indrelid = a.attrelid AND a.attnum = ANY (i.indkey) \
         WHERE NOT a.attisdropped AND (a.attgenerated = 'v' OR a.attgenerated = 's' AND NOT EXISTS ( \
           SELECT FROM pg_catalog.pg_publication p \
           LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = a.attrelid \
           WHERE p.pubname = {name} AND COALESCE(a.attnum = ANY (r.prattrs), p.pubgencols = 's'))) GROUP BY 1"
    )
}
