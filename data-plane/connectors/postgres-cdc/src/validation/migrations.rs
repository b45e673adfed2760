//! Names the tables whose updates and deletes a later migration can break, and offers the event trigger.
//!
//! If `publication.identity.trigger` requires a missing trigger, the key's recommended value is the script that installs it.

use futures::{TryFutureExt, try_join};
use towpath_connect::ConnectorError;
use towpath_postgres_wire::{Connection, Error};

use super::script::Script;
use super::tables::{Table, Tables};
use super::{Findings, names};
use crate::catalog::identity_trigger;
use crate::catalog::survey::Publication;
use crate::keys::TRIGGER_KEY;
use crate::server::database::parsed;
use crate::settings::Settings;

const KEYLESS: &str = "NOT c.relispartition AND NOT EXISTS ( \
    SELECT FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)";

/// The captured tables that a migration can break, each list as text. There are none if the check does not apply.
#[derive(Default)]
pub(super) struct Risks {
    /// The server's version, if the source lacks the trigger.
    lacks_trigger: Option<u32>,
    with_identity_index: Option<String>,
    keyless_partitioned: Option<String>,
    generated: GeneratedRisks,
}

/// The risks that generated columns have from PostgreSQL 18 on.
#[derive(Default)]
struct GeneratedRisks {
    /// The kind of columns that the publication omits.
    kind: &'static str,
    keyless: Option<String>,
    filtered: Option<String>,
    unprotected: Option<String>,
}

impl Risks {
    pub(super) async fn read(
        connection: &Connection,
        tables: &Tables,
        settings: &Settings,
    ) -> Result<Self, ConnectorError> {
        let version = connection.server_version();
        if version < 130_000
            || !(settings.publication.requires_trigger || settings.common.auto_backfill.is_some())
        {
            return Ok(Self::default());
        }

        let is_partitioned = format!("c.relkind = 'p' AND {KEYLESS}");
        let (trigger, with_identity_index, keyless_partitioned) = try_join!(
            identity_trigger::is_enabled(connection, settings),
            captured_table_names(connection, tables, "c.relreplident = 'i'"),
            captured_table_names(connection, tables, &is_partitioned),
        )?;

        let is_enabled = trigger == Some(true);
        Ok(Self {
            lacks_trigger: (!is_enabled).then_some(version),
            with_identity_index,
            keyless_partitioned,
            generated: Box::pin(GeneratedRisks::read(connection, tables, settings, is_enabled)).await?,
        })
    }

    /// Returns the trigger's SQL if the source should have it.
    pub(super) fn check(&self, settings: &Settings, findings: &mut Findings) -> Option<String> {
        if let Some(names) = &self.with_identity_index {
            let migration = format!("the identity index of {names} is dropped concurrently");
            warn(findings, &migration, "set another replica identity first");
        }
        self.generated.check(findings);

        let sql = identity_trigger::installation(settings, self.lacks_trigger?);
        if settings.publication.requires_trigger {
            let message = "the event trigger is missing or disabled; as a superuser, run the SQL script that `kcctl replicate` \
                           prints, which is also this key's recommended value";
            findings.error(TRIGGER_KEY, message.to_owned());
            let mut script = Script::default();
            script.add_trigger(sql.clone(), settings);
            findings.recommend(TRIGGER_KEY, vec![script.text()]);
            return Some(sql);
        }

        let names = self.keyless_partitioned.as_ref()?;
        let fix = format!(
            "set `REPLICA IDENTITY FULL` on each new partition in its transaction, or set `{TRIGGER_KEY}=true` to get an \
             event trigger that does so"
        );
        warn(
            findings,
            &format!("a partition without a primary key is added to {names}"),
            &fix,
        );
        Some(sql)
    }
}

impl GeneratedRisks {
    async fn read(
        connection: &Connection,
        tables: &Tables,
        settings: &Settings,
        has_trigger: bool,
    ) -> Result<Self, ConnectorError> {
        if connection.server_version() < 180_000 {
            return Ok(Self::default());
        }

        let (publication, keyless, filtered) = try_join!(
            Publication::read(connection, settings),
            captured_table_names(connection, tables, KEYLESS).err_into(),
            filtered_table_names(connection, tables, settings).err_into(),
        )?;
        let has_stored = publication.discards_generated;

        // Name these tables only if the trigger is enabled, because without it every table has this risk.
        let mut unprotected = None;
        if has_trigger {
            let unpublished = format!(
                "NOT c.relispartition AND c.oid IN (SELECT attrelid FROM pg_catalog.pg_attribute \
                 WHERE (attgenerated = 'v' OR attgenerated = 's' AND NOT {has_stored}) AND NOT attisdropped)"
            );
            unprotected = captured_table_names(connection, tables, &unpublished).await?;
        }

        Ok(Self {
            kind: if has_stored { "virtual" } else { "generated" },
            keyless,
            filtered: filtered.filter(|_| !has_trigger && !settings.publication.requires_trigger),
            unprotected,
        })
    }

    fn check(&self, findings: &mut Findings) {
        let kind = self.kind;
        if let Some(names) = &self.keyless {
            let migration = format!("a {kind} column is added to {names}");
            warn(findings, &migration, "add a primary key first");
        }
        if let Some(names) = &self.filtered {
            let fix = format!(
                "a row condition does not need `REPLICA IDENTITY FULL`, so set `REPLICA IDENTITY DEFAULT`, also on \
                 partitions, or set `{TRIGGER_KEY}=true` to get an event trigger that keeps the table writable"
            );
            warn(findings, &format!("a virtual column is added to {names}"), &fix);
        }
        if let Some(names) = &self.unprotected {
            let fix = format!(
                "the trigger cannot protect tables with {kind} columns, so replace their keys in one statement"
            );
            warn(findings, &format!("the primary key of {names} is dropped"), &fix);
        }
    }
}

/// The names of the filtered tables that have `REPLICA IDENTITY FULL` despite a key. A full identity can never include a
/// virtual column.
async fn filtered_table_names(
    connection: &Connection,
    tables: &Tables,
    settings: &Settings,
) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT COALESCE(pg_catalog.pg_partition_root(oid)::oid, oid) AS root FROM pg_catalog.pg_class \
         WHERE relkind = 'r' AND relreplident = 'f' EXCEPT SELECT oid FROM pg_catalog.pg_class c WHERE {KEYLESS} ORDER BY 1"
    );
    let rows = connection.pipelined(&sql).await?;
    let is_filtered = |table: &&Table| {
        let filter = settings
            .conditions
            .filter(&table.id.namespace, &table.id.name, std::iter::empty());
        table.is_captured && filter.is_some()
    };
    let full = rows.iter().filter_map(|row| tables.get(parsed(row, 0)?));
    let filtered: Vec<_> = full.filter(is_filtered).collect();
    Ok((!filtered.is_empty()).then(|| names(&filtered)))
}

/// The names of the captured tables whose row `c` in `pg_class` meets the condition.
async fn captured_table_names(
    connection: &Connection,
    tables: &Tables,
    condition: &str,
) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT oid FROM pg_catalog.pg_class c WHERE relkind IN ('r', 'p') AND {condition} ORDER BY relname"
    );
    let rows = connection.pipelined(&sql).await?;
    let found = rows.iter().filter_map(|row| tables.get(parsed(row, 0)?));
    let found: Vec<_> = found.filter(|table| table.is_captured).collect();
    Ok((!found.is_empty()).then(|| names(&found)))
}

fn warn(findings: &mut Findings, migration: &str, fix: &str) {
    let message = format!("the application's updates and deletes can fail if {migration}; {fix}");
    findings.validation_only("publication.name", message);
}
