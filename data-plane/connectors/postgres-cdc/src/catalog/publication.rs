//! The publication: creates or updates it, and sets the replica identities that the configuration asks for.

use std::collections::BTreeSet;

use futures::future::OptionFuture;
use futures::join;
use towpath_cdc::TableId;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::{ListedTable, list_tables};
use towpath_postgres_wire::quote_literal;
use tracing::{info, warn};

use super::generated::{creates_with_generated, publish_generated_sql};
use super::partitions::Partitions;
use super::publishing;
use super::survey::CatalogSnapshot;
use super::unpublished::partly_published_tables;
use super::writes::refuse_unwritable;
use crate::server::database::{Database, UNDEFINED_TABLE, is_true, joined, parsed, quoted};
use crate::server::slot;
use crate::settings::{Creation, ReplicaIdentity, Settings};

/// The errors of a statement whose catalog rows were changed by another session after they were read: a missing table,
/// schema or entry, and a duplicate publication or entry.
const CONCURRENT_CHANGES: [&str; 5] = [UNDEFINED_TABLE, "3F000", "42704", "42710", "23505"];

/// An SQL condition for a row `c` of `pg_class`: the server would refuse its updates and deletes if it were published.
pub(crate) const LACKS_IDENTITY: &str = "c.relkind = 'r' AND c.relreplident <> 'f' AND NOT EXISTS ( \
    SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
    AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))";

pub(crate) enum Prepared {
    Created,
    /// The publication existed. Holds the tables that it did not publish before.
    Existing(Vec<TableId>),
}

/// Creates or updates the publication. Must run before the slot is created, because the server cannot decode changes
/// that are older than the publication.
pub(crate) async fn prepare(database: &mut Database, has_position: bool) -> Result<Prepared> {
    let settings = database.settings.clone();
    let publication = &settings.publication;
    let name = &settings.publication.name;
    let sql = format!(
        "SELECT puballtables, oid, (pg_catalog.to_jsonb(p) ->> 'pubviaroot')::bool FROM pg_catalog.pg_publication p \
         WHERE pubname = {}",
        quote_literal(name)
    );
    let slot_check = OptionFuture::from((!has_position).then(|| slot::refuse_existing(database)));
    let (tables, rows, slot_check) = join!(
        database.captured_tables(),
        database.connection.pipelined(&sql),
        slot_check
    );

    let tables = tables?;
    settings.common.check_table_count(tables.len())?;
    let rows = rows?;
    let is_via_root = rows
        .first()
        .map_or(publication.is_via_root, |row| is_true(row, 2));

    set_replica_identities(database, &tables).await?;
    let is_ordered = settings.ordered.is_some();
    if is_via_root && !is_ordered && tables.iter().any(|table| table.is_partitioned) {
        prepare_partitions(database, &tables).await?;
    }

    let version = database.connection.server_version();
    let create = |tables: &str| create_statement(&settings, version, tables);
    let statement = match (rows.first(), publication.creation) {
        (None, Creation::Disabled) => {
            return Err(ConnectorError::config(format!(
                "the publication `{name}` does not exist, and `publication.autocreate.mode` is `disabled`; run \
                 `CREATE PUBLICATION {} FOR TABLE ...`",
                quote_identifier(name)
            )));
        }
        (None, Creation::AllTables) => {
            refuse_unwritable(database, None).await?;
            create(" FOR ALL TABLES")
        }
        (None, Creation::NoTables) => create(""),
        (Some(row), Creation::Filtered) if is_true(row, 0) && !is_ordered => {
            return Err(ConnectorError::config(format!(
                "the publication `{name}` is for all tables, so `publication.autocreate.mode=filtered` cannot change it; \
                 set another `publication.name`, or set the mode to `all_tables`"
            )));
        }
        (existing, Creation::Filtered) => {
            let existing = existing.and_then(|row| parsed(row, 1));
            // Return early if an ordered source's publication is already complete. The source surveys the tables next,
            // and unpublishes those that have lost their identity.
            if let Some(oid) = existing.filter(|_| is_ordered)
                && lists_exactly(database, oid, &tables).await?
            {
                return Ok(Prepared::Existing(Vec::new()));
            }
            let tables = publishable(database, tables).await?;
            match existing {
                Some(oid) => return update(database, oid, &tables).await.map(Prepared::Existing),
                None => create(&initial_tables(database, &tables).await?),
            }
        }
        (Some(_), _) => return Ok(Prepared::Existing(Vec::new())),
    };

    // Check for an existing slot before creating the publication, so that a restart of the failed task finds the same
    // state.
    slot_check.transpose()?;
    match run(database, &statement).await {
        // Fall back to an empty publication. The tables are then added one by one, so that a table that is locked or
        // has another owner does not stop the others.
        Err(_) if is_ordered => run(database, &create("")).await?,
        outcome => outcome?,
    }
    Ok(Prepared::Created)
}

/// Returns the `FOR TABLE` clause of a new `filtered` publication.
async fn initial_tables(database: &mut Database, tables: &[ListedTable]) -> Result<String> {
    // With `auto.backfill`, unwritable tables have been removed from the list, and are added once they are fixed.
    if database.settings.common.auto_backfill.is_none() {
        if tables.is_empty() {
            return Err(ConnectorError::config(format!(
                "the publication `{}` cannot be created because the filters match no table; check \
                 `table.include.list` and `schema.include.list`",
                database.settings.publication.name
            )));
        }
        refuse_unwritable(database, Some(&Vec::from_iter(tables))).await?;
    }

    let list = joined(tables.iter().map(|table| format!("ONLY {}", quoted(&table.id))));
    Ok(if list.is_empty() {
        list
    } else {
        format!(" FOR TABLE {list}")
    })
}

/// Whether the publication names all of these tables except the partitions, and no other.
async fn lists_exactly(database: &mut Database, publication: u32, tables: &[ListedTable]) -> Result<bool> {
    let sql = format!("SELECT prrelid FROM pg_catalog.pg_publication_rel WHERE prpubid = {publication}");
    let rows = database.connection.query(&sql).await?;
    let listed: BTreeSet<u32> = rows.iter().filter_map(|row| parsed(row, 0)).collect();
    let roots = tables.iter().filter(|table| !table.is_partition);
    Ok(listed == roots.map(|table| table.oid).collect::<BTreeSet<_>>())
}

pub(crate) fn create_statement(settings: &Settings, version: u32, tables: &str) -> String {
    // Omit the option for an ordered copy on PostgreSQL 12, which lacks it, because the copy only implies the option.
    let options = if settings.publication.is_via_root && (version >= 130_000 || settings.ordered.is_none()) {
        " WITH (publish_via_partition_root = true)"
    } else {
        ""
    };
    let name = quote_identifier(&settings.publication.name);
    let create = format!("CREATE PUBLICATION {name}{tables}{options}");
    if creates_with_generated(version) {
        format!("{create}; {}", publish_generated_sql(settings))
    } else {
        create
    }
}

/// Removes unlogged tables, which a publication cannot contain.
async fn publishable(database: &mut Database, mut tables: Vec<ListedTable>) -> Result<Vec<ListedTable>> {
    if database.settings.common.auto_backfill.is_some() {
        return publishing::publishable(database, tables).await;
    }
    let rows = database
        .connection
        .query("SELECT oid FROM pg_catalog.pg_class WHERE relpersistence = 'u'")
        .await?;
    let unlogged: BTreeSet<u32> = rows.iter().filter_map(|row| parsed(row, 0)).collect();
    tables.retain(|table| !unlogged.contains(&table.oid));
    Ok(tables)
}

/// Adds and drops single tables, so that the others keep their row filters and column lists.
async fn update(database: &mut Database, publication: u32, wanted: &[ListedTable]) -> Result<Vec<TableId>> {
    let settings = database.settings.clone();
    let is_automatic = settings.common.auto_backfill.is_some();
    if is_automatic {
        let survey = CatalogSnapshot::read(&database.connection, &settings).await?;
        publishing::update_publication(database, &survey).await?;
    }

    // Change nothing if the filters match no table, because that is more likely a mistake than a wish to empty the
    // publication.
    if wanted.is_empty() {
        return Ok(Vec::new());
    }

    let sql = format!(
        "SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) FROM pg_catalog.pg_publication_rel r \
         JOIN pg_catalog.pg_class c ON c.oid = r.prrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE r.prpubid = {publication}"
    );
    let rows = database.connection.query(&sql).await?;
    let present: BTreeSet<u32> = rows.iter().filter_map(|row| parsed(row, 0)).collect();
    let wanted_oids: BTreeSet<u32> = wanted.iter().map(|table| table.oid).collect();
    let missing = wanted.iter().filter(|table| !present.contains(&table.oid));
    // With `auto.backfill`, a table that could not be added above is withheld instead of failing the task.
    let missing = missing.filter(|table| !is_automatic || settings.common.signals.is_table(&table.id));
    let at_risk = if settings.common.watch_interval.is_some() && missing.clone().next().is_some() {
        publishing::unnamed_without_identity(database).await?
    } else {
        BTreeSet::new()
    };
    let missing =
        missing.filter(|table| !at_risk.contains(&table.oid) || settings.common.signals.is_table(&table.id));
    let surplus = rows
        .iter()
        .filter(|row| parsed(row, 0).is_some_and(|oid| !wanted_oids.contains(&oid)));

    let name = quote_identifier(&database.settings.publication.name);
    let added = joined(missing.clone().map(|table| format!("ONLY {}", quoted(&table.id))));
    let dropped = joined(surplus.filter_map(|row| Some(format!("ONLY {}", row.text(1)?))));
    let mut unpublished = Vec::new();
    if !added.is_empty() {
        // Do not count a partition of a published table as new, because it has been published through its parent since
        // its creation.
        let partitions = Partitions::read(&database.connection).await?;
        let new = missing.filter(|table| !partitions.ancestors(table.oid).any(|oid| present.contains(&oid)));
        let new: Vec<_> = new.collect();
        refuse_unwritable(database, Some(&new)).await?;
        unpublished.extend(new.iter().map(|table| table.id.clone()));
        run(database, &format!("ALTER PUBLICATION {name} ADD TABLE {added}")).await?;
        info!(
            publication = name,
            tables = added,
            "added tables to the publication"
        );
    }

    if !dropped.is_empty() {
        warn!(
            publication = name,
            tables = dropped,
            "dropping tables that the filters do not match from the publication; any other connector with the same \
             `publication.name` loses their changes"
        );
        match run(
            database,
            &format!("ALTER PUBLICATION {name} DROP TABLE {dropped}"),
        )
        .await
        {
            // Only warn for an ordered source, because the publication may belong to an administrator.
            Err(error) if settings.ordered.is_some() => warn!(%error, "the publication keeps these tables"),
            outcome => outcome?,
        }
    }
    Ok(unpublished)
}

async fn run(database: &mut Database, statement: &str) -> Result<()> {
    info!(statement, "preparing the publication");
    match database.connection.query(statement).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_transient() => Err(error.into()),
        Err(error)
            if error
                .code()
                .is_some_and(|code| CONCURRENT_CHANGES.contains(&code)) =>
        {
            Err(ConnectorError::retriable(format!(
                "another session changed the tables or the publication while it was being prepared: {error}"
            )))
        }
        Err(error) => {
            let advice = "run it as a superuser or as the owner of the tables, or change `publication.autocreate.mode`";
            Err(
                ConnectorError::external(format!("`{statement}` failed; {advice}"))
                    .with_source(ConnectorError::from(error)),
            )
        }
    }
}

async fn set_replica_identities(database: &mut Database, tables: &[ListedTable]) -> Result<()> {
    let settings = database.settings.clone();
    let configured = tables
        .iter()
        .filter_map(|table| Some((table, settings.replica_identity(&table.id)?)));
    let configured: Vec<_> = configured.collect();
    if configured.is_empty() {
        return Ok(());
    }

    let restricted = partly_published_tables(&database.connection, &settings).await?;
    for (table, wanted) in configured {
        if *wanted == ReplicaIdentity::Full && restricted.contains(&table.oid) {
            warn_of_restriction(table);
        } else {
            set_replica_identity(database, table, wanted).await?;
        }
    }
    Ok(())
}

/// Passes `FULL` on to the partitions of tables that are published through their root. The server logs a change with
/// the partition's identity, and `ALTER TABLE` on the parent does not change that.
async fn prepare_partitions(database: &mut Database, captured: &[ListedTable]) -> Result<()> {
    info!(
        "attaching, detaching, dropping or truncating a partition gives no records; after attaching one with rows, run \
         `kcctl backfill CONNECTOR TABLE`"
    );

    let settings = database.settings.clone();
    let is_full = |table: &&ListedTable| {
        table.is_partitioned && settings.replica_identity(&table.id) == Some(&ReplicaIdentity::Full)
    };
    let parents: BTreeSet<u32> = captured.iter().filter(is_full).map(|table| table.oid).collect();
    if parents.is_empty() {
        return Ok(());
    }

    let partitions = Partitions::read(&database.connection).await?;
    let restricted = partly_published_tables(&database.connection, &settings).await?;
    for table in list_tables(&database.connection).await? {
        let is_inside = partitions.ancestors(table.oid).any(|oid| parents.contains(&oid));
        if !is_inside || settings.replica_identity(&table.id).is_some() {
            continue;
        }
        let mut family = partitions.ancestors(table.oid).chain([table.oid]);
        if family.any(|oid| restricted.contains(&oid)) {
            warn_of_restriction(&table);
        } else {
            set_replica_identity(database, &table, &ReplicaIdentity::Full).await?;
        }
    }
    Ok(())
}

fn warn_of_restriction(table: &ListedTable) {
    warn!(
        table = %table.id,
        "`replica.identity.autoset.values` is not applied to this table, because a column list or a generated column \
         could make the server reject its updates and deletes"
    );
}

async fn set_replica_identity(
    database: &mut Database,
    table: &ListedTable,
    wanted: &ReplicaIdentity,
) -> Result<()> {
    let (code, clause) = match wanted {
        ReplicaIdentity::Default => ("d".to_owned(), "DEFAULT".to_owned()),
        ReplicaIdentity::Full => ("f".to_owned(), "FULL".to_owned()),
        ReplicaIdentity::Nothing => ("n".to_owned(), "NOTHING".to_owned()),
        ReplicaIdentity::Index(index) => (
            format!("i{index}"),
            format!("USING INDEX {}", quote_identifier(index)),
        ),
    };

    let sql = format!(
        "SELECT relreplident::text || COALESCE((SELECT x.relname FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x \
         ON x.oid = i.indexrelid WHERE i.indrelid = c.oid AND i.indisreplident), '') FROM pg_catalog.pg_class c \
         WHERE c.oid = {}",
        table.oid
    );
    let current: Option<String> = database.value(&sql).await?;
    if current.is_none_or(|current| current == code) {
        return Ok(());
    }

    let statement = format!("ALTER TABLE {} REPLICA IDENTITY {clause}", quoted(&table.id));
    // Limit the lock wait, because all users of the table queue behind this statement while it waits.
    let sql = format!("SET LOCAL lock_timeout = '2s'; {statement}");
    match database.connection.query(&sql).await {
        Ok(_) => info!(statement, "set the replica identity"),
        Err(error) if error.is_transient() => {
            return Err(error
                .with_context(format!("could not run `{statement}` yet"))
                .into());
        }
        Err(error) => {
            warn!(statement, %error, "failed to apply `replica.identity.autoset.values`; run the statement as the table's owner");
        }
    }
    Ok(())
}
