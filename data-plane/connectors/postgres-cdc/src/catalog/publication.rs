//! The publication: creates or updates it, sets the replica identities that the configuration asks for, and reads which
//! rows and columns it omits.

use std::collections::{BTreeSet, HashMap};

use futures::future::OptionFuture;
use futures::join;
use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_types::{ListedTable, list_tables};
use towpath_postgres_wire::{Connection, quote_identifier, quote_literal};
use tracing::{info, warn};

use super::partitions::Partitions;
use super::publishing;
use super::survey::CatalogSnapshot;
use super::writes::{CHECKS_GENERATED, refuse_unwritable};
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

/// The comment on a publication that has stored generated columns only because PostgreSQL 18 would otherwise reject writes
/// with `REPLICA IDENTITY FULL`. The source discards their values. Without this comment, the user has chosen to publish
/// them, and they are captured as plain columns. Databases store the text, so it must not change.
pub(crate) const DISCARD_GENERATED: &str = "Towpath discards generated values";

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

/// Whether a new publication gets [`publish_generated_sql`]. Every one does, because tables and columns can be added later.
pub(crate) fn creates_with_generated(version: u32) -> bool {
    version >= CHECKS_GENERATED
}

/// Builds the SQL that publishes generated columns. It sets the comment first, so that the source never takes the
/// columns for plain ones.
pub(crate) fn publish_generated_sql(settings: &Settings) -> String {
    let name = quote_identifier(&settings.publication.name);
    format!(
        "COMMENT ON PUBLICATION {name} IS '{DISCARD_GENERATED}'; \
         ALTER PUBLICATION {name} SET (publish_generated_columns = stored)"
    )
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

/// The tables of which some publication may omit a column. The server requires a published replica identity.
pub(crate) async fn partly_published_tables(
    connection: &Connection,
    settings: &Settings,
) -> Result<BTreeSet<u32>> {
    const LISTED: &str = "SELECT prrelid FROM pg_catalog.pg_publication_rel WHERE prattrs IS NOT NULL";
    const IN_PUBLICATION: &str = "p.puballtables \
        OR (p.oid, c.oid) IN (SELECT prpubid, prrelid FROM pg_publication_rel) \
        OR (p.oid, c.relnamespace) IN (SELECT pnpubid, pnnspid FROM pg_publication_namespace)";
    let sql = match connection.server_version() {
        ..150_000 => return Ok(BTreeSet::new()),
        150_000..180_000 => LISTED.to_owned(),
        180_000.. => format!(
            "{LISTED} UNION SELECT attrelid FROM pg_attribute JOIN pg_class c \
               ON c.oid = ANY (attrelid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(attrelid))) \
             WHERE attgenerated <> '' AND NOT attisdropped AND (attgenerated = 'v' OR EXISTS ( \
               SELECT FROM pg_publication p WHERE pubgencols = 'n' AND (pubname = {} OR {IN_PUBLICATION})))",
            quote_literal(&settings.publication.name)
        ),
    };
    let rows = connection.pipelined(&sql).await?;
    Ok(rows.iter().filter_map(|row| parsed(row, 0)).collect())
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

/// The conditions that select the published rows, by table OID. Without them, a snapshot would publish rows that the
/// stream never updates. A filter also applies when the rows are read through a partition or a parent of its table.
pub(crate) async fn row_filters(database: &mut Database) -> Result<HashMap<u32, String>> {
    if database.connection.server_version() < 150_000 {
        return Ok(HashMap::new());
    }

    // Check first whether there is any row filter, because the view below can wait for a lock on any published table.
    let sql = format!(
        "SELECT FROM pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid \
         WHERE p.pubname = {} AND r.prqual IS NOT NULL LIMIT 1",
        quote_literal(&database.settings.publication.name)
    );
    if database.connection.query(&sql).await?.is_empty() {
        return Ok(HashMap::new());
    }

    let sql = format!(
        "SELECT c.oid, t.rowfilter FROM pg_catalog.pg_publication_tables t \
         JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
         JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename \
         WHERE t.pubname = {} AND t.rowfilter IS NOT NULL",
        quote_literal(&database.settings.publication.name)
    );
    let rows = database.connection.query(&sql).await?;
    if rows.is_empty() {
        return Ok(HashMap::new());
    }

    let partitions = Partitions::read(&database.connection).await?;
    let mut conditions: HashMap<u32, Vec<String>> = HashMap::new();
    for (table, filter) in rows.iter().filter_map(|row| parsed(row, 0).zip(row.text(1))) {
        for member in partitions.tree(table) {
            conditions.entry(member).or_default().push(format!("({filter})"));
        }
        for ancestor in partitions.ancestors(table) {
            let members = joined(partitions.tree(table).map(|oid| oid.to_string()));
            let condition = format!("(tableoid <> ALL ('{{{members}}}') OR ({filter}))");
            conditions.entry(ancestor).or_default().push(condition);
        }
    }

    let conditions = conditions.into_iter();
    Ok(conditions
        .map(|(table, all)| (table, all.join(" AND ")))
        .collect())
}

/// A column that a snapshot can read, but that the server omits from changes.
pub(crate) struct Unpublished {
    pub(crate) table: u32,
    pub(crate) column: String,
    pub(crate) type_oid: u32,
    pub(crate) type_modifier: i32,
    /// Whether the column is generated. Otherwise, the publication's column list omits it.
    pub(crate) is_generated: bool,
}

pub(crate) async fn unpublished_columns(
    connection: &Connection,
    settings: &Settings,
    tables: &[u32],
) -> Result<Vec<Unpublished>> {
    let is_published = match connection.server_version() {
        ..120_000 => return Ok(Vec::new()),
        120_000..150_000 => "a.attgenerated = ''",
        150_000..180_000 => "COALESCE(a.attnum = ANY (r.prattrs), a.attgenerated = '')",
        180_000.. => {
            "COALESCE(a.attnum = ANY (r.prattrs), a.attgenerated = '' OR a.attgenerated = 's' AND (p.oid IS NULL OR p.pubgencols = 's'))"
        }
    };

    let sql = format!(
        "SELECT a.attrelid, a.attname, a.attgenerated <> '', a.atttypid, a.atttypmod FROM pg_catalog.pg_attribute a \
         LEFT JOIN pg_catalog.pg_publication p ON p.pubname = {} \
         LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = a.attrelid \
         WHERE a.attrelid = ANY ('{{{}}}') AND a.attnum > 0 AND NOT a.attisdropped AND ({is_published}) IS NOT TRUE \
         ORDER BY 1, a.attnum",
        quote_literal(&settings.publication.name),
        joined(tables.iter().map(u32::to_string))
    );
    let rows = connection.pipelined(&sql).await?;

    let columns = rows.iter().filter_map(|row| {
        Some(Unpublished {
            table: parsed(row, 0)?,
            column: parsed(row, 1)?,
            is_generated: is_true(row, 2),
            type_oid: parsed(row, 3)?,
            type_modifier: parsed(row, 4)?,
        })
    });
    Ok(columns.collect())
}

/// The generated columns that the server sends only to keep the table writable. Debezium's publication would omit them,
/// and so do the records. With `auto.backfill`, records have generated columns anyway.
///
/// For the changes of transaction `xid`, this omits a column that may since have replaced a plain one of the same name.
pub(crate) async fn discarded_columns(
    connection: &mut Connection,
    settings: &Settings,
    table: u32,
    xid: Option<i64>,
) -> Result<Vec<String>> {
    if connection.server_version() < CHECKS_GENERATED || settings.common.auto_backfill.is_some() {
        return Ok(Vec::new());
    }

    let is_replacement = xid.map_or_else(
        || "false".to_owned(),
        |xid| {
            let is_later = format!("BETWEEN 0 AND pg_catalog.age('{xid}'::pg_catalog.xid) - 1");
            format!(
                "pg_catalog.age(a.xmin) {is_later} AND EXISTS (SELECT FROM pg_catalog.pg_attribute d \
                 WHERE d.attrelid = {table} AND d.attisdropped AND pg_catalog.age(d.xmin) {is_later})"
            )
        },
    );
    let sql = format!(
        "SELECT a.attname FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_publication p ON p.pubname = {} \
         WHERE a.attrelid = {table} AND a.attgenerated = 's' AND NOT a.attisdropped AND NOT ({is_replacement}) \
         AND (p.oid IS NULL OR pg_catalog.obj_description(p.oid, 'pg_publication') = '{DISCARD_GENERATED}') AND NOT EXISTS ( \
           SELECT FROM pg_catalog.pg_publication_rel WHERE prpubid = p.oid AND prrelid = {table} AND prattrs IS NOT NULL)",
        quote_literal(&settings.publication.name)
    );
    let rows = connection.query(&sql).await?;
    Ok(rows.iter().filter_map(|row| parsed(row, 0)).collect())
}
