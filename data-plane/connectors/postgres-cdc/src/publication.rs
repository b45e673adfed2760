//! Creates or updates the publication, and sets the replica identities that the configuration asks for.

use std::collections::BTreeSet;

use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::{quote_identifier, quote_literal};
use tracing::{info, warn};

use crate::database::{Database, is_true, joined, parsed, quoted};
use crate::settings::{Creation, ReplicaIdentity};
use crate::slot;

/// Must run before the slot is created: the server cannot decode changes that are older than the publication.
pub(crate) async fn prepare(database: &mut Database, has_position: bool) -> Result<()> {
    let settings = database.settings.clone();
    let (publication, name) = (&settings.publication, &settings.publication.name);
    let tables = database.captured_tables().await?;
    settings.common.check_table_count(tables.len())?;
    set_replica_identities(database, &tables).await?;
    let sql = format!(
        "SELECT puballtables, oid FROM pg_catalog.pg_publication WHERE pubname = {}",
        quote_literal(name)
    );
    let rows = database.connection.query(&sql).await?;
    let create = |what: &str| {
        let options = if publication.is_via_root {
            " WITH (publish_via_partition_root = true)"
        } else {
            ""
        };
        format!("CREATE PUBLICATION {}{what}{options}", quote_identifier(name))
    };
    let statement = match (rows.first(), publication.creation) {
        (None, Creation::Disabled) => {
            return Err(ConnectorError::config(format!(
                "the publication `{name}` does not exist, and `publication.autocreate.mode` is `disabled`; run \
                 `CREATE PUBLICATION {} FOR TABLE ...`",
                quote_identifier(name)
            )));
        }
        (None, Creation::AllTables) => create(" FOR ALL TABLES"),
        (None, Creation::NoTables) => create(""),
        (Some(row), Creation::Filtered) if is_true(row, 0) => {
            return Err(ConnectorError::config(format!(
                "the publication `{name}` is for all tables, so `publication.autocreate.mode=filtered` cannot change it; \
                 set another `publication.name`, or set the mode to `all_tables`"
            )));
        }
        (existing, Creation::Filtered) => {
            let tables = loggable(database, tables).await?;
            let list = joined(tables.iter().map(|table| format!("ONLY {}", quoted(&table.id))));
            match existing.and_then(|row| parsed(row, 1)) {
                None if tables.is_empty() => {
                    return Err(ConnectorError::config(format!(
                        "the publication `{name}` cannot be created because the filters match no table; check \
                         `table.include.list` and `schema.include.list`"
                    )));
                }
                None => create(&format!(" FOR TABLE {list}")),
                Some(oid) => return update(database, oid, &tables).await,
            }
        }
        (Some(_), _) => return Ok(()),
    };
    // The check comes first, so that a restart of the failed task finds the same state.
    if !has_position {
        slot::refuse_existing(database).await?;
    }
    run(database, &statement).await
}

/// Removes unlogged tables, which a publication cannot contain.
async fn loggable(database: &mut Database, mut tables: Vec<ListedTable>) -> Result<Vec<ListedTable>> {
    let rows = database
        .connection
        .query("SELECT oid FROM pg_catalog.pg_class WHERE relpersistence = 'u'")
        .await?;
    let unlogged: BTreeSet<u32> = rows.iter().filter_map(|row| parsed(row, 0)).collect();
    tables.retain(|table| !unlogged.contains(&table.oid));
    Ok(tables)
}

/// Adds and drops single tables, so that the others keep their row filters and column lists.
async fn update(database: &mut Database, publication: u32, wanted: &[ListedTable]) -> Result<()> {
    // Filters that match nothing are more likely a mistake than a wish to empty the publication.
    if wanted.is_empty() {
        return Ok(());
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
    let surplus = rows
        .iter()
        .filter(|row| parsed(row, 0).is_some_and(|oid| !wanted_oids.contains(&oid)));
    let name = quote_identifier(&database.settings.publication.name);
    let added = joined(missing.map(|table| format!("ONLY {}", quoted(&table.id))));
    let dropped = joined(surplus.filter_map(|row| Some(format!("ONLY {}", row.text(1)?))));
    if !added.is_empty() {
        run(database, &format!("ALTER PUBLICATION {name} ADD TABLE {added}")).await?;
        info!(
            publication = name,
            "added tables to the publication; unless a snapshot follows, read their existing rows with \
             `kcctl backfill CONNECTOR TABLE`"
        );
    }
    if !dropped.is_empty() {
        warn!(
            publication = name,
            tables = dropped,
            "dropping tables that the filters do not match from the publication; any other connector with the same \
             `publication.name` loses their changes"
        );
        run(
            database,
            &format!("ALTER PUBLICATION {name} DROP TABLE {dropped}"),
        )
        .await?;
    }
    Ok(())
}

async fn run(database: &mut Database, statement: &str) -> Result<()> {
    info!(statement, "preparing the publication");
    match database.connection.query(statement).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_transient() => Err(error.into()),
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
    for table in tables {
        let name = table.id.to_string();
        let mut entries = settings.publication.replica_identities.iter();
        let Some((_, wanted)) = entries.find(|(patterns, _)| patterns.matches(&name)) else {
            continue;
        };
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
        if database
            .value::<String>(&sql)
            .await?
            .is_none_or(|current| current == code)
        {
            continue;
        }
        let statement = format!("ALTER TABLE {} REPLICA IDENTITY {clause}", quoted(&table.id));
        match database.connection.query(&statement).await {
            Ok(_) => info!(statement, "set the replica identity"),
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => {
                warn!(statement, %error, "failed to apply `replica.identity.autoset.values`; run the statement as the table's owner");
            }
        }
    }
    Ok(())
}
