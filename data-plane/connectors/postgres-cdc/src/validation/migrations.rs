//! Names the tables whose updates and deletes a later migration can break, and offers the event trigger.
//!
//! If `publication.identity.trigger` requires a missing trigger, the key's recommended value is the script that installs it.

use towpath_connect::ConnectorError;
use towpath_postgres_wire::{Connection, Error};

use super::script::Script;
use super::tables::{Table, Tables};
use super::{Findings, names};
use crate::auto_backfill::survey::Publication;
use crate::database::parsed;
use crate::identity_trigger::{self, KEY};
use crate::settings::Settings;

const KEYLESS: &str = "NOT c.relispartition AND NOT EXISTS ( \
    SELECT FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)";

/// Returns the trigger's SQL if the source should have it.
pub(super) async fn check(
    connection: &mut Connection,
    tables: &Tables,
    settings: &Settings,
    findings: &mut Findings,
) -> Result<Option<String>, ConnectorError> {
    let version = connection.server_version();
    let is_required = settings.publication.requires_trigger;
    if version < 130_000 || !(is_required || settings.common.auto_backfill.is_some()) {
        return Ok(None);
    }

    let is_enabled = identity_trigger::is_enabled(connection, settings).await? == Some(true);
    if let Some(names) = captured_table_names(connection, tables, "c.relreplident = 'i'").await? {
        let fix = "set another replica identity first";
        warn(
            findings,
            &format!("the identity index of {names} is dropped concurrently"),
            fix,
        );
    }

    if version >= 180_000 {
        let has_stored = Publication::read(connection, settings).await?.discards_generated;
        let kind = if has_stored { "virtual" } else { "generated" };
        let unpublished = format!(
            "NOT c.relispartition AND c.oid IN (SELECT attrelid FROM pg_catalog.pg_attribute \
             WHERE (attgenerated = 'v' OR attgenerated = 's' AND NOT {has_stored}) AND NOT attisdropped)"
        );
        if let Some(names) = captured_table_names(connection, tables, KEYLESS).await? {
            warn(
                findings,
                &format!("a {kind} column is added to {names}"),
                "add a primary key first",
            );
        }
        if !is_enabled && !is_required {
            check_conditions(connection, tables, settings, findings).await?;
        }
        // Name these tables only if the trigger is enabled, because without it every table has this risk.
        if is_enabled && let Some(names) = captured_table_names(connection, tables, &unpublished).await? {
            let fix = format!(
                "the trigger cannot protect tables with {kind} columns, so replace their keys in one statement"
            );
            warn(findings, &format!("the primary key of {names} is dropped"), &fix);
        }
    }

    if is_enabled {
        return Ok(None);
    }

    let sql = identity_trigger::installation(settings, version);
    if is_required {
        let message = "the event trigger is missing or disabled; as a superuser, run the SQL script that `kcctl replicate` \
                       prints, which is also this key's recommended value";
        findings.error(KEY, message.to_owned());
        let mut script = Script::default();
        script.add_trigger(sql.clone(), settings);
        findings.recommend(KEY, vec![script.text()]);
        return Ok(Some(sql));
    }

    let Some(names) =
        captured_table_names(connection, tables, &format!("c.relkind = 'p' AND {KEYLESS}")).await?
    else {
        return Ok(None);
    };
    let fix = format!(
        "set `REPLICA IDENTITY FULL` on each new partition in its transaction, or set `{KEY}=true` to get an event trigger \
         that does so"
    );
    warn(
        findings,
        &format!("a partition without a primary key is added to {names}"),
        &fix,
    );
    Ok(Some(sql))
}

/// Warns about filtered tables that have `REPLICA IDENTITY FULL` despite a key. A full identity can never include a
/// virtual column.
async fn check_conditions(
    connection: &mut Connection,
    tables: &Tables,
    settings: &Settings,
    findings: &mut Findings,
) -> Result<(), Error> {
    let sql = format!(
        "SELECT COALESCE(pg_catalog.pg_partition_root(oid)::oid, oid) AS root FROM pg_catalog.pg_class \
         WHERE relkind = 'r' AND relreplident = 'f' EXCEPT SELECT oid FROM pg_catalog.pg_class c WHERE {KEYLESS} ORDER BY 1"
    );
    let rows = connection.query(&sql).await?;
    let is_filtered = |table: &&Table| {
        let filter = settings
            .conditions
            .filter(&table.id.namespace, &table.id.name, std::iter::empty());
        table.is_captured && filter.is_some()
    };
    let full = rows.iter().filter_map(|row| tables.get(parsed(row, 0)?));
    let filtered: Vec<_> = full.filter(is_filtered).collect();
    if filtered.is_empty() {
        return Ok(());
    }

    let migration = format!("a virtual column is added to {}", names(&filtered));
    let fix = format!(
        "a row condition does not need `REPLICA IDENTITY FULL`, so set `REPLICA IDENTITY DEFAULT`, also on partitions, \
         or set `{KEY}=true` to get an event trigger that keeps the table writable"
    );
    warn(findings, &migration, &fix);
    Ok(())
}

/// The names of the captured tables whose row `c` in `pg_class` meets the condition.
async fn captured_table_names(
    connection: &mut Connection,
    tables: &Tables,
    condition: &str,
) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT oid FROM pg_catalog.pg_class c WHERE relkind IN ('r', 'p') AND {condition} ORDER BY relname"
    );
    let rows = connection.query(&sql).await?;
    let found = rows.iter().filter_map(|row| tables.get(parsed(row, 0)?));
    let found: Vec<_> = found.filter(|table| table.is_captured).collect();
    Ok((!found.is_empty()).then(|| names(&found)))
}

fn warn(findings: &mut Findings, migration: &str, fix: &str) {
    let message = format!("the application's updates and deletes can fail if {migration}; {fix}");
    findings.validation_only("publication.name", message);
}
