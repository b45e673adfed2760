//! Caches the descriptions of a task's target tables, and creates or evolves tables to fit the records.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use towpath_connect::error::Chain;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_client::mysql::codes;
use towpath_sql_client::table::TableId;

use super::binding::{bind, check_types};
use super::ddl::Ddl;
use super::evolution::{self, Alteration, KeyMatch};
use super::layout::{Field, Layout};
use super::naming::COLUMN_ADVICE;
use super::prefetch::Prefetched;
use super::settings::SinkSettings;
use super::store::{Fallback, Store, TableFacts, Target, UniqueKey};
use super::{key_mark, locks};

/// The maximum number of `ALTER TABLE` attempts, which can fail when tasks add the same column concurrently.
const ALTER_ATTEMPTS: usize = 3;

/// The cache of table descriptions.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    known: HashMap<TableId, TableFacts>,
    numbers: HashMap<TableId, usize>,
    pub(crate) prefetched: Prefetched,
    /// Whether a cached table was found to have changed.
    has_changed: bool,
}

/// A table and the columns that records need in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'w> {
    pub(crate) table: &'w TableId,
    pub(crate) layout: &'w Layout,
    /// Whether the records only delete rows.
    pub(crate) for_deletes: bool,
}

impl Tables {
    /// Clears the cache, because tables may have changed.
    pub(crate) fn forget(&mut self) {
        self.known.clear();
        self.prefetched = Prefetched::default();
    }

    /// Returns whether a table has changed since the previous call, which invalidates earlier targets.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Whether the catalog still matches the cached descriptions of the targets' tables. A new trigger or a changed
    /// column type causes no write error, so this check is the only way to detect it.
    pub(crate) async fn are_current(
        &self,
        store: &mut dyn Store,
        targets: &[&Target],
    ) -> Result<bool, DbError> {
        let tables: BTreeSet<&TableId> = targets.iter().map(|target| &target.table).collect();
        let fingerprint = |table: &TableId| self.known.get(table)?.fingerprint.as_ref();
        let (fingerprinted, tables): (Vec<_>, Vec<_>) =
            tables.into_iter().partition(|table| fingerprint(table).is_some());

        if !fingerprinted.is_empty() {
            let current = store.fingerprints(&fingerprinted).await?;
            let known = fingerprinted.into_iter().map(fingerprint);
            if !known.eq(current.iter().map(Option::as_ref)) {
                return Ok(false);
            }
        }
        if tables.is_empty() {
            return Ok(true);
        }

        let described = store.describe_many(&tables).await?;
        for table in tables {
            let known = self.known.get(table);
            let is_confirmed = known.is_some() && described.get(table) == known;
            if !is_confirmed && store.describe(table).await?.as_ref() != known {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn is_cached(&self, table: &TableId) -> bool {
        self.known.contains_key(table)
    }

    /// Whether the cached description of the table has this column.
    pub(crate) fn has_column(&self, table: &TableId, name: &str) -> bool {
        self.known
            .get(table)
            .is_some_and(|facts| facts.column(name).is_some())
    }

    /// Returns the target for a layout, creating or evolving the table if the configuration allows it. Returns `None`
    /// if the records only delete from a table that does not exist. Unless the table is cached, `described` must be
    /// its current description.
    pub(crate) async fn target(
        &mut self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        wanted: Wanted<'_>,
        described: Option<&TableFacts>,
    ) -> Result<Option<Arc<Target>>, DbError> {
        let Wanted { table, layout, .. } = wanted;
        let mut facts = self.known.get(table).or(described).cloned();
        if facts.is_none() {
            if wanted.for_deletes && settings.creates {
                return Ok(None);
            }
            facts = Some(create(store, settings, table, layout).await?);
        }
        let Some(mut facts) = facts else {
            return Ok(None);
        };

        check_kind(settings, table, &facts)?;
        if !missing(&facts, layout).is_empty() {
            facts = add_columns(store, settings, table, layout).await?;
        }
        if layout.is_event && !evolution::unwritable(settings, &facts, layout).is_empty() {
            facts = allow_writes(store, settings, wanted, &facts).await?;
            // Invalidate the plan, because it was made without comparing the types of the generated columns.
            self.has_changed = true;
        }
        let may_alter = layout.is_event && settings.events.evolves && !facts.is_view();
        if may_alter && !evolution::too_strict(&facts, layout, &[]).is_empty() {
            facts = allow_nulls(store, settings, wanted, facts).await?;
        }

        let next = self.numbers.len();
        let number = *self.numbers.entry(table.clone()).or_insert(next);
        let target = bind(settings, wanted, number, &facts);
        if !wanted.for_deletes {
            check_types(settings, layout, &target)?;
        }

        self.has_changed |= self.known.get(table).is_some_and(|known| *known != facts);
        self.known.insert(table.clone(), facts);
        Ok(Some(Arc::new(target)))
    }
}

pub(crate) async fn has_rows(
    store: &mut dyn Store,
    database: Database,
    table: &TableId,
) -> Result<bool, DbError> {
    let sql = format!("SELECT 1 FROM {} LIMIT 1", table.quoted(database));
    Ok(!store.read(&sql).await?.is_empty())
}

/// Returns the tables that do not exist. One query per schema rules out most of them, without waiting for their locks.
pub(crate) async fn find_absent(
    store: &mut dyn Store,
    database: Database,
    tables: BTreeSet<TableId>,
) -> Result<BTreeSet<TableId>, DbError> {
    let containers: BTreeSet<Option<&str>> = tables.iter().map(|table| table.container.as_deref()).collect();
    let mut unlisted = tables.clone();
    for container in containers {
        let schema = container.map(|name| database.literal(name));
        let own = tables
            .iter()
            .filter(|table| table.container.as_deref() == container);
        let names = own
            .map(|table| database.literal(&table.name))
            .collect::<Vec<_>>()
            .join(",");

        let sql = match database {
            Database::Postgres => format!(
                "SELECT name FROM unnest(ARRAY[{names}]) name WHERE to_regclass(concat_ws('.', quote_ident({}), quote_ident(name))) IS NOT NULL",
                schema.as_deref().unwrap_or("NULL")
            ),
            // The empty name keeps the list from becoming an equality, for which MariaDB may open the table.
            Database::MySql => format!(
                "SELECT table_name FROM information_schema.tables WHERE table_schema = {} AND table_name IN ('',{names})",
                schema.as_deref().unwrap_or("DATABASE()")
            ),
            Database::Sqlite => "SELECT name FROM sqlite_master".to_owned(),
        };
        for name in store.read(&sql).await?.concat() {
            let container = container.map(str::to_owned);
            unlisted.remove(&TableId { container, name });
        }
    }

    let mut absent = BTreeSet::new();
    for table in unlisted {
        // Describe each unlisted table to confirm that it is absent, because the database may ignore the case of names.
        if store.describe(&table).await?.is_none() {
            absent.insert(table);
        }
    }
    Ok(absent)
}

/// Compares the records' key with the keys of their table, which are read unless they are `known`. A table that is
/// missing or has no known keys matches.
pub(crate) async fn match_key(
    store: &mut dyn Store,
    table: &TableId,
    facts: Option<&TableFacts>,
    known: Option<&[UniqueKey]>,
    layout: &Layout,
) -> Result<KeyMatch, DbError> {
    if facts.is_none_or(TableFacts::is_view) {
        return Ok(KeyMatch::Same);
    }
    if let Some(keys) = known {
        return Ok(KeyMatch::new(layout, keys));
    }
    let keys = store.unique_keys(table).await?;
    Ok(keys.map_or(KeyMatch::Same, |keys| KeyMatch::new(layout, &keys)))
}

/// Adds the columns that [`replace_key`] needs. No transaction may be open.
pub(crate) async fn prepare_key(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    layout: &Layout,
) -> Result<(), DbError> {
    if let Some(facts) = store.describe(table).await? {
        check_kind(settings, table, &facts)?;

        // Fail if a table with rows has the key column only in another letter case. A new column would be null in all
        // rows, and would take the name that the fix needs.
        let mut absent = layout
            .key_names()
            .filter(|name| layout.column(&facts, name).is_none());
        let similar = absent.find_map(|name| Some((name, &facts.column(name)?.name)));
        if let Some((name, column)) = similar
            && has_rows(store, settings.database(), table).await?
            && !key_mark::is_replay(store, settings, table).await?
        {
            return Err(DbError::Missing(format!(
                "table \"{table}\" has the column \"{column}\", but the key of its change events has \"{name}\"; give \
                 the table's columns the exact names of the source's"
            )));
        }
    }

    add_columns(store, settings, table, layout).await.map(drop)
}

/// Makes the records' key the table's primary key. The table must be locked.
pub(crate) async fn replace_key(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    layout: &Layout,
) -> Result<(), DbError> {
    evolution::alter_locked(store, settings, table, Alteration::ReplaceKey(layout)).await?;
    let facts = store.describe(table).await?;
    if match_key(store, table, facts.as_ref(), None, layout).await? == KeyMatch::Same {
        return Ok(());
    }
    Err(DbError::Missing(format!(
        "table \"{table}\" still has a key that differs from that of its change events; check whether something \
         else alters it"
    )))
}

/// Makes the columns that are too strict for the records nullable, and returns the new description of the table.
async fn allow_nulls(
    store: &mut dyn Store,
    settings: &SinkSettings,
    Wanted { table, layout, .. }: Wanted<'_>,
    facts: TableFacts,
) -> Result<TableFacts, DbError> {
    // Do not lock the table for a primary key column, which stays NOT NULL.
    let keys = store.unique_keys(table).await?.unwrap_or_default();
    if evolution::too_strict(&facts, layout, &keys).is_empty() {
        return Ok(facts);
    }
    evolution::alter(store, settings, table, Alteration::AllowNulls(layout)).await?;
    Ok(store.describe(table).await?.unwrap_or(facts))
}

/// Makes the table's unwritable columns writable, and returns the new description of the table.
async fn allow_writes(
    store: &mut dyn Store,
    settings: &SinkSettings,
    Wanted { table, layout, .. }: Wanted<'_>,
    known: &TableFacts,
) -> Result<TableFacts, DbError> {
    if settings.events.evolves && !known.is_view() {
        evolution::alter(store, settings, table, Alteration::AllowWrites(layout)).await?;
    }
    let facts = store.describe(table).await?.unwrap_or_else(|| known.clone());
    let Some(column) = evolution::unwritable(settings, &facts, layout).pop() else {
        return Ok(facts);
    };

    let fix = match column.fallback {
        Fallback::Identity => {
            "alter it with `SET GENERATED BY DEFAULT`, or set `change.events.evolve` to `true`"
        }
        _ => "make it an ordinary column",
    };
    Err(DbError::Missing(format!(
        "column \"{}\" of table \"{table}\" is always generated, so it cannot take the values of its source; {fix}",
        column.name
    )))
}

pub(crate) fn check_kind(
    settings: &SinkSettings,
    table: &TableId,
    facts: &TableFacts,
) -> Result<(), DbError> {
    if settings.table_types.contains(&facts.kind) {
        return Ok(());
    }
    Err(DbError::Setting(format!(
        "\"{table}\" is a {}; add that to `table.types` to write to it",
        facts.kind
    )))
}

/// The message for a table that does not exist, and that the sink may not create.
pub(super) fn missing_table(settings: &SinkSettings, table: &TableId) -> String {
    let setting = if settings.is_debezium() {
        "`schema.evolution` to `basic`"
    } else {
        "`auto.create` to `true`"
    };
    format!("table \"{table}\" does not exist; create it, or set {setting}")
}

async fn create(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    layout: &Layout,
) -> Result<TableFacts, DbError> {
    if !settings.creates {
        return Err(DbError::Missing(missing_table(settings, table)));
    }

    if let Some(schema) = &table.container
        && settings.database() == Database::Postgres
        && settings.names.uses_source_schema()
    {
        create_schema(store, schema).await?;
    }

    let [key_options, mark] = key_mark::sql(settings, table, layout);
    let sql = |layout: &Layout| {
        Ddl::new(settings)
            .create(table, layout, &key_options)
            .map(|sql| sql + &mark)
    };
    let mut created = store.run(&sql(layout)?).await;
    if created.as_ref().is_err_and(codes::is_row_too_large) {
        created = store.run(&sql(&layout.with_short_rows())?).await;
    }

    // Another task may have created the table first.
    let facts = match &created {
        Err(error) if error.remedy() == Remedy::Reconnect => None,
        _ => store.describe(table).await?,
    };
    match (facts, created) {
        (Some(facts), created) => {
            if created.is_ok() {
                tracing::info!(%table, "table created");
            }
            Ok(facts)
        }
        (None, Err(error)) => Err(ddl_error(error, table, "be created")),
        (None, Ok(())) => Err(DbError::Setting(format!(
            "table \"{table}\" was created but cannot be seen; check the user's rights and its schema"
        ))),
    }
}

async fn create_schema(store: &mut dyn Store, schema: &str) -> Result<(), DbError> {
    // Check whether the schema exists, because `IF NOT EXISTS` would need the privilege to create schemas even for an
    // existing one.
    let name = Database::Postgres.literal(schema);
    let find = format!("SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = {name}");
    if !store.read(&find).await?.is_empty() {
        return Ok(());
    }

    match store
        .run(&format!("CREATE SCHEMA {}", Database::Postgres.quoted(schema)))
        .await
    {
        Ok(()) => tracing::info!(schema, "schema created"),
        Err(error) if error.remedy() != Remedy::Fail => return Err(error),
        // Another task may have created the schema first.
        Err(_) if !store.read(&find).await?.is_empty() => {}
        Err(error) => {
            return Err(DbError::Missing(format!(
                "schema \"{schema}\" could not be created; create it, or grant `CREATE` on the database: {}",
                Chain(&error)
            )));
        }
    }
    Ok(())
}

/// Names the table in the error of a `CREATE` or `ALTER`. A row error becomes a table error, because DDL writes no records.
fn ddl_error(error: DbError, table: &TableId, action: &str) -> DbError {
    let message = |cause: &dyn std::fmt::Display| {
        format!(
            "table \"{table}\" could not {action}; do that by hand. If the database rejects a column, {COLUMN_ADVICE}: \
             {cause}"
        )
    };
    match error {
        DbError::Row(error) => DbError::Missing(message(&error)),
        DbError::Statement(cause) => DbError::Statement(message(&Chain(&*cause)).into()),
        other => other,
    }
}

async fn add_columns(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    layout: &Layout,
) -> Result<TableFacts, DbError> {
    let ddl = Ddl::new(settings);
    let mut last_error = None;
    for _ in 0..ALTER_ATTEMPTS {
        // Describe the table again, because the cached description may be stale.
        let Some(facts) = store.describe(table).await? else {
            break;
        };
        let is_too_large = last_error.as_ref().is_some_and(codes::is_row_too_large);
        let shorter = is_too_large.then(|| layout.with_short_rows());
        let fields = missing(&facts, shorter.as_ref().unwrap_or(layout));
        if fields.is_empty() {
            return Ok(facts);
        }

        let follows_source = layout.is_event && settings.events.evolves;
        check_addition(settings, table, &facts, layout)?;
        let added = fields.iter().map(|field| Field {
            is_optional: field.is_optional || follows_source,
            ..(*field).clone()
        });
        let statements = ddl.add(table, &added.collect::<Vec<_>>())?;

        for sql in statements {
            let limit = settings
                .lock_timeouts
                .alteration_wait(table)
                .sql(&settings.connection);
            match run_addition(store, settings.database(), &(limit + &sql)).await {
                Ok(()) => {
                    let columns = names(&fields);
                    tracing::info!(%table, columns, "columns added");
                    if layout.is_event && !settings.events.reloads {
                        advise_backfill(table, &facts, layout);
                    }
                }
                Err(error) if error.remedy() == Remedy::Reconnect || locks::is_timeout(&error) => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::debug!(%table, error = %Chain(&error), "columns were not added; looking at the table again");
                    last_error = Some(error);
                }
            }
        }
    }

    match (store.describe(table).await?, last_error) {
        (Some(facts), _) if missing(&facts, layout).is_empty() => Ok(facts),
        (_, Some(error)) => Err(ddl_error(error, table, "get new columns")),
        (_, None) => Err(DbError::Busy(
            format!("table \"{table}\" keeps being altered").into(),
        )),
    }
}

async fn run_addition(store: &mut dyn Store, database: Database, sql: &str) -> Result<(), DbError> {
    let algorithm = match database {
        Database::MySql => Algorithm::InstantOrCopy,
        Database::Postgres | Database::Sqlite => Algorithm::Default,
    };
    match (
        store.run(&algorithm.statement(sql)).await,
        algorithm.fallback(sql),
    ) {
        (Err(error), Some(fallback)) if error.remedy() == Remedy::Fail => store.run(&fallback).await,
        (outcome, _) => outcome,
    }
}

fn check_addition(
    settings: &SinkSettings,
    table: &TableId,
    facts: &TableFacts,
    layout: &Layout,
) -> Result<(), DbError> {
    let fields = missing(facts, layout);
    let follows_source = layout.is_event && settings.events.evolves;
    let advice = if !settings.evolves && !follows_source {
        if settings.is_debezium() {
            "add them, set `schema.evolution` to `basic`, or exclude the fields with `field.exclude.list`"
        } else {
            "add them, set `auto.evolve` to `true`, or exclude the fields with `fields.whitelist`"
        }
    } else if facts.kind == "VIEW" {
        "a view is never changed, so add them to it"
    } else if follows_source || !fields.iter().any(|field| lacks_initial_value(field)) {
        return Ok(());
    } else if layout.is_event && settings.database() == Database::Sqlite {
        "the change events do not tell their values in existing rows; add the columns by hand, and then backfill the table"
    } else if layout.is_event {
        "the change events do not tell their values in existing rows; set `change.events.evolve` to `true` or add the \
         columns by hand, and then backfill the table"
    } else {
        "one of them is neither optional nor has a default, so existing rows would have no value; add the column by \
         hand, or make the field optional"
    };

    Err(DbError::Missing(format!(
        "table \"{table}\" has no columns for the fields {}; {advice}",
        names(&fields)
    )))
}

/// Whether the schema does not tell the value of a new column in existing rows.
pub(crate) fn lacks_initial_value(field: &Field) -> bool {
    field.has_unknown_default || (!field.is_optional && field.default.is_none())
}

/// Warns if existing rows may have other values in the new columns than they have in the source. `facts` describes the
/// table without those columns.
fn advise_backfill(table: &TableId, facts: &TableFacts, layout: &Layout) {
    let added = missing(facts, layout);
    let columns = names(&added);
    if added.iter().any(|field| lacks_initial_value(field)) {
        tracing::warn!(%table, columns, "existing rows have no values in the new columns; backfill the table");
    } else if facts.columns.len() + added.len() > layout.fields.len() {
        tracing::warn!(%table, columns, "if these columns were renamed in the source, backfill the table");
    }
}

pub(crate) fn names(fields: &[&Field]) -> String {
    let names: Vec<String> = fields.iter().map(|field| format!("\"{}\"", field.name)).collect();
    names.join(", ")
}

pub(crate) fn missing<'l>(facts: &TableFacts, layout: &'l Layout) -> Vec<&'l Field> {
    let fields = layout.fields.iter();
    fields
        .filter(|field| layout.column(facts, &field.name).is_none())
        .collect()
}
