//! Keeps a `filtered` publication equal to the tables that can be published without harm to the application.

use std::collections::BTreeSet;

use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_postgres_types::ListedTable;
use tracing::{debug, info};

use super::survey::{CatalogSnapshot, Relation, Surveyed};
use super::writes::rejection;
use crate::server::database::{Database, quoted, rows_of};
use crate::settings::Creation;

impl CatalogSnapshot {
    /// Whether the table can be added to the publication. A partitioned table whose partitions were not surveyed
    /// cannot, because one of them might lack a replica identity.
    fn may_publish(&self, table: &Surveyed) -> bool {
        table.own.is_logged
            && (self.publication.is_via_root || !table.own.is_partitioned)
            && self.without_identity(table).is_none()
    }

    /// The `ALTER PUBLICATION` action that the table needs, if any.
    pub(crate) fn publication_action(&self, table: &Surveyed) -> Option<&'static str> {
        match table.publication {
            None => self.may_publish(table).then_some("ADD"),
            Some(_) => self.without_identity(table).map(|_| "DROP"),
        }
    }
}

/// Removes the tables that a new publication must not have. Signal tables stay.
pub(crate) async fn publishable(
    database: &mut Database,
    mut tables: Vec<ListedTable>,
) -> Result<Vec<ListedTable>> {
    let survey = CatalogSnapshot::read(&database.connection, &database.settings).await?;
    let allowed = survey.tables.iter().filter(|table| survey.may_publish(table));
    let allowed: BTreeSet<u32> = allowed.map(|table| table.listed.oid).collect();
    tables
        .retain(|table| allowed.contains(&table.oid) || database.settings.common.signals.is_table(&table.id));
    Ok(tables)
}

/// Returns the OIDs of the tables whose updates would fail if they were published, unless the filters name them. The
/// user may know that a named table gets only inserts.
pub(crate) async fn unnamed_without_identity(database: &Database) -> Result<BTreeSet<u32>> {
    let survey = CatalogSnapshot::read(&database.connection, &database.settings).await?;
    let filters = &database.settings.common.filters;
    // An identity with an unpublished generated column has an error of its own.
    let has_none = |relation: &Relation| rejection(relation, false).is_some();
    let is_at_risk =
        |table: &&Surveyed| table.relations().any(has_none) && !filters.names_table(&table.listed.id);
    Ok(survey
        .tables
        .iter()
        .filter(is_at_risk)
        .map(|table| table.listed.oid)
        .collect())
}

/// Adds the missing tables, and drops those that have lost their replica identity. Returns whether anything changed.
/// A table that is locked or has another owner is left for the next check, and the status reports it meanwhile.
pub(crate) async fn update_publication(database: &mut Database, survey: &CatalogSnapshot) -> Result<bool> {
    Ok(!change_publication(database, survey, &|_| true).await?.is_empty())
}

/// Like [`update_publication`], but drops only the tables that `may_drop` accepts. Returns the changed tables.
pub(crate) async fn change_publication<'s>(
    database: &mut Database,
    survey: &'s CatalogSnapshot,
    may_drop: &(dyn Fn(&Surveyed) -> bool + Sync),
) -> Result<Vec<&'s Surveyed>> {
    if database.settings.publication.creation != Creation::Filtered {
        return Ok(Vec::new());
    }

    let publication = quote_identifier(&database.settings.publication.name);
    let mut changed = Vec::new();
    for table in &survey.tables {
        let Some(action) = survey.publication_action(table) else {
            continue;
        };
        if action == "DROP" && !may_drop(table) {
            continue;
        }

        let statement = format!(
            "ALTER PUBLICATION {publication} {action} TABLE ONLY {}",
            quoted(&table.listed.id)
        );
        let mut lock = String::new();
        if action == "ADD" && misses_open_writers(database.connection.server_version()) {
            let rows = rows_of(&table.listed, &database.settings);
            lock = format!("SET LOCAL lock_timeout = 100; LOCK TABLE {rows} IN SHARE MODE; ");
        }

        // The stream is stopped while this statement runs, so the statement must not wait for a lock or for a standby.
        let sql =
            format!("{lock}SET LOCAL lock_timeout = 1; SET LOCAL synchronous_commit = local; {statement}");
        match database.connection.query(&sql).await {
            Ok(_) => {
                info!(statement, "changed the publication");
                changed.push(table);
            }
            Err(error) if error.code().is_some() => {
                debug!(statement, %error, "cannot change the publication");
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(changed)
}

/// Whether this server version keeps omitting a table's changes if the table is published while a transaction writes to
/// it. The minor releases of May 2025 fixed that.
fn misses_open_writers(version: u32) -> bool {
    matches!(version, ..130_021 | 140_000..140_018 | 150_000..150_013 | 160_000..160_009 | 170_000..170_005)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_are_locked_out_only_before_the_fixed_releases() {
        for fixed in [130_021, 140_018, 150_013, 160_009, 170_005] {
            assert!(
                misses_open_writers(fixed - 1) && !misses_open_writers(fixed),
                "{fixed}"
            );
        }
        assert!(misses_open_writers(120_022) && !misses_open_writers(180_000));
    }
}
