//! Decides whether the server accepts a table's updates and deletes once it is published. Validation, the task and both
//! record formats all ask [`rejection`].

use std::collections::BTreeSet;

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::Connection;

use super::generated::{CHECKS_GENERATED, publish_generated_sql};
use super::partitions::Partitions;
use super::survey::{Attribute, CatalogSnapshot, Relation, Surveyed, read_relations};
use crate::server::database::{Database, parsed};
use crate::settings::{ReplicaIdentity, Settings};

/// Why the server rejects the updates and deletes of a published table.
pub(crate) enum Rejection<'a> {
    NoIdentity,
    /// The replica identity contains this generated column, which the publication omits.
    Unpublished(&'a Attribute),
}

/// A table that cannot be published because of a generated column.
pub(crate) struct Unwritable {
    pub(crate) oid: u32,
    /// Whether only the configured `REPLICA IDENTITY FULL` would make the table unwritable. The task then does not
    /// apply that identity.
    pub(crate) is_configured: bool,
    /// The cause, followed by the fix.
    pub(crate) description: String,
}

pub(crate) fn rejection(relation: &Relation, checks_generated: bool) -> Option<Rejection<'_>> {
    if relation.is_partitioned {
        return None;
    }
    if !relation.has_full_identity && relation.identity.is_empty() {
        return Some(Rejection::NoIdentity);
    }

    // Report a virtual column in preference to a stored one, because publishing the stored ones would not be enough.
    let omitted = relation
        .identity_columns()
        .filter(|column| checks_generated && column.is_generated && !column.is_published);
    omitted
        .min_by_key(|column| !column.is_virtual)
        .map(Rejection::Unpublished)
}

impl CatalogSnapshot {
    /// Returns the table or partition whose updates and deletes the server rejects while it is published, because it
    /// has no replica identity.
    pub(crate) fn without_identity<'a>(&self, table: &'a Surveyed) -> Option<&'a Relation> {
        table.relations().find(|relation| self.rejects_writes(relation))
    }

    pub(crate) fn rejects_writes(&self, relation: &Relation) -> bool {
        rejection(relation, self.checks_generated_identity).is_some()
    }
}

/// Finds the unwritable tables in the whole database. `full` has the tables that are configured for a full identity.
pub(crate) async fn unwritable_tables(
    connection: &mut Connection,
    settings: &Settings,
    full: &BTreeSet<u32>,
) -> Result<Vec<Unwritable>> {
    const CANDIDATES: &str = "SELECT DISTINCT c.oid FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c \
        ON c.oid = a.attrelid WHERE a.attgenerated <> '' AND NOT a.attisdropped AND c.relkind = 'r' AND c.relpersistence = 'p'";
    if connection.server_version() < CHECKS_GENERATED {
        return Ok(Vec::new());
    }

    let rows = connection.query(CANDIDATES).await?;
    let oids: Vec<_> = rows.iter().filter_map(|row| parsed(row, 0)).collect();
    if oids.is_empty() {
        return Ok(Vec::new());
    }

    let mut found = Vec::new();
    for (oid, mut relation) in read_relations(connection, settings, &oids).await? {
        let is_configured = !relation.has_full_identity && full.contains(&oid);
        relation.has_full_identity |= is_configured;
        if let Some(Rejection::Unpublished(column)) = rejection(&relation, true) {
            found.push(Unwritable {
                oid,
                is_configured,
                description: describe(&relation, column, is_configured, settings),
            });
        }
    }
    found.sort_by_key(|table| table.oid);
    Ok(found)
}

/// Fails if publishing the `added` tables, or all tables for `None`, would make one of them unwritable. A table without any
/// replica identity is only a validation warning, because tables that get only inserts often have none.
pub(crate) async fn refuse_unwritable(database: &mut Database, added: Option<&[&ListedTable]>) -> Result<()> {
    if database.connection.server_version() < CHECKS_GENERATED {
        return Ok(());
    }

    let settings = database.settings.clone();
    let captured = database.captured_tables().await?;
    let full = captured
        .iter()
        .filter(|table| settings.replica_identity(&table.id) == Some(&ReplicaIdentity::Full))
        .map(|table| table.oid);
    let mut unwritable = unwritable_tables(&mut database.connection, &settings, &full.collect()).await?;
    if let Some(added) = added {
        let partitions = Partitions::read(&database.connection).await?;
        let published: BTreeSet<_> = added
            .iter()
            .flat_map(|table| partitions.tree(table.oid))
            .collect();
        unwritable.retain(|table| published.contains(&table.oid));
    }

    match unwritable.first() {
        Some(table) => Err(ConnectorError::config(table.refusal())),
        None => Ok(()),
    }
}

impl Unwritable {
    /// The error for a table that is not published yet.
    pub(crate) fn refusal(&self) -> String {
        format!(
            "publishing would make the server refuse UPDATE and DELETE on {}. To omit the table instead, exclude it and set \
             `publication.autocreate.mode=filtered`",
            self.description
        )
    }
}

fn describe(relation: &Relation, column: &Attribute, is_configured: bool, settings: &Settings) -> String {
    let table = &relation.quoted;
    let (kind, fix) = match (column.is_virtual, is_configured) {
        (true, true) => (
            "a virtual column cannot be",
            "remove the table from `replica.identity.autoset.values`".to_owned(),
        ),
        (true, false) => (
            "a virtual column cannot be",
            format!(
                "give the table a primary key if it has none, and run `ALTER TABLE {table} REPLICA IDENTITY DEFAULT;`"
            ),
        ),
        (false, _) => (
            "it is not",
            format!(
                "run `{};`, after which the publication's other readers receive such columns too",
                publish_generated_sql(settings)
            ),
        ),
    };

    format!(
        "{table}, because its replica identity has the generated column `{}`, and {kind} published; {fix}",
        column.name
    )
}
