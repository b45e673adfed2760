//! Marks a primary key with a comment if all rows under it come from change events, under `change.events.reload`.
//!
//! The source truncates a table before its key changes. Events that conflict with the rows under a marked key are
//! therefore a replay, after which the truncation and the backfill are repeated too. The mark is in the database,
//! because the task may restart at any point of the replay.

use towpath_connect::error::Chain;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::stored::KEY_COMMENT;
use towpath_sql_client::table::TableId;

use super::layout::Layout;
use super::settings::SinkSettings;
use super::store::{Store, UniqueKey};
use super::{evolution, tables};

/// Whether the table's key follows the source's key. It does not with `pk.fields`: the key then changes with the sink's
/// configuration, which causes no backfill.
fn follows_source(settings: &SinkSettings) -> bool {
    settings.events.reloads && settings.fields.keys.is_empty()
}

/// Returns the text to add after `PRIMARY KEY (...)`, and the text to add after the statement. Both may be empty.
pub(crate) fn sql(settings: &SinkSettings, table: &TableId, layout: &Layout) -> [String; 2] {
    match settings.database() {
        _ if !follows_source(settings) || !layout.is_event || layout.keys.is_empty() => Default::default(),
        Database::Sqlite => Default::default(),
        Database::MySql => [format!(" COMMENT {KEY_COMMENT}"), String::new()],
        Database::Postgres => [String::new(), format!("; {}", postgres_mark(table))],
    }
}

/// Whether [`adopt`] may have work to do for a table with these keys.
pub(crate) fn may_need_mark(keys: &[UniqueKey]) -> bool {
    keys.iter().any(|key| key.is_primary && !key.has_comment)
}

/// Marks the key of a table that the user created, if the table is empty or the next event empties it (`is_emptied`). A
/// key that already has a user's comment keeps that comment. No transaction may be open.
pub(crate) async fn adopt(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    is_emptied: bool,
) -> Result<(), DbError> {
    let database = settings.database();
    if !follows_source(settings)
        || !settings.events.evolves
        || database == Database::Sqlite
        || !has_comment(store, database, table, "''").await?
        || (!is_emptied && tables::has_rows(store, database, table).await?)
    {
        return Ok(());
    }
    let lock = evolution::lock(store, settings, table).await?;
    let marked = mark_existing(store, database, table).await;
    lock.release(store, marked).await
}

async fn mark_existing(store: &mut dyn Store, database: Database, table: &TableId) -> Result<(), DbError> {
    let sql = if database == Database::Postgres {
        postgres_mark(table)
    } else {
        let name = table.quoted(database);
        let created = store
            .read(&format!("SHOW CREATE TABLE {name}"))
            .await?
            .concat()
            .concat();
        let mut lines = created.lines().map(|line| line.trim().trim_end_matches(','));
        let Some(key) = lines.find(|line| line.starts_with("PRIMARY KEY (")) else {
            return Ok(());
        };
        format!("ALTER TABLE {name} DROP PRIMARY KEY, ADD {key} COMMENT {KEY_COMMENT}")
    };
    match evolution::attempt(store, database, &sql).await? {
        Ok(()) => tracing::info!(%table, sql, "table altered"),
        // Only warn, because the mark is needed only if the key changes later. Without the mark, that change fails the
        // task.
        Err(error) => tracing::warn!(%table, error = %Chain(&error), "the primary key was not marked"),
    }
    Ok(())
}

/// Builds the statement that marks the key. It looks up the constraint's name, which the server chooses.
fn postgres_mark(table: &TableId) -> String {
    let block = format!(
        "BEGIN EXECUTE (SELECT format('COMMENT ON CONSTRAINT %I ON %s IS %L', conname, conrelid::regclass, \
         {KEY_COMMENT}) {}); END",
        postgres_key(table)
    );
    format!("DO {}", Database::Postgres.literal(&block))
}

/// Whether an event whose key conflicts with the table's rows is known to be part of a replay by the source. The caller
/// has checked in `offsets.table` that the event is not written yet.
pub(crate) async fn is_replay(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
) -> Result<bool, DbError> {
    if !follows_source(settings) || settings.offsets_table.is_none() {
        return Ok(false);
    }
    is_marked(store, settings.database(), table).await
}

pub(crate) async fn is_marked(
    store: &mut dyn Store,
    database: Database,
    table: &TableId,
) -> Result<bool, DbError> {
    Ok(database != Database::Sqlite && has_comment(store, database, table, KEY_COMMENT).await?)
}

/// Whether the table has a primary key whose comment is this literal.
async fn has_comment(
    store: &mut dyn Store,
    database: Database,
    table: &TableId,
    comment: &str,
) -> Result<bool, DbError> {
    let sql = if database == Database::MySql {
        let schema = table.container.as_deref();
        format!(
            "SELECT 1 FROM information_schema.statistics WHERE table_schema = {} AND table_name = {} \
             AND index_name = 'PRIMARY' AND index_comment = {comment}",
            schema.map_or("DATABASE()".to_owned(), |name| database.literal(name)),
            database.literal(&table.name)
        )
    } else {
        format!(
            "SELECT 1 {} AND COALESCE(obj_description(oid, 'pg_constraint'), '') = {comment}",
            postgres_key(table)
        )
    };
    Ok(!store.read(&sql).await?.is_empty())
}

fn postgres_key(table: &TableId) -> String {
    let name = Database::Postgres.literal(&table.quoted(Database::Postgres));
    format!("FROM pg_catalog.pg_constraint WHERE conrelid = to_regclass({name}) AND contype = 'p'")
}
