//! Alters existing columns and keys to follow a source table, for `change.events.evolve`. No alteration narrows or
//! drops a column.

use std::collections::BTreeSet;

use towpath_connect::error::Chain;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_client::table::TableId;

use super::capacity::Check;
use super::cell::Kind;
use super::ddl::Ddl;
use super::key_mark;
use super::layout::{Field, Layout};
use super::locks;
use super::settings::{InsertMode, SinkSettings};
use super::store::{Fallback, Store, TableColumn, TableFacts, UniqueKey};
use super::writer::{self, Pass};

/// The name of the MySQL user lock that tasks hold while they alter a table.
const MYSQL_LOCK: &str = "'towpath.jdbc.sink.alter'";

/// A change to a table. It is translated to SQL only once the table is locked, because another task may have made the
/// same change or a wider one in the meantime.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Alteration<'a> {
    /// Allows nulls in the columns whose fields are optional or missing.
    AllowNulls(&'a Layout),
    /// Makes the [`unwritable`] columns accept the values of their fields.
    AllowWrites(&'a Layout),
    /// Widens a column for a field of this kind. For a key column, `keys` is the number of columns in the key.
    Widen {
        column: &'a str,
        kind: &'a Kind,
        keys: Option<usize>,
    },
    /// Makes the records' key the primary key.
    ReplaceKey(&'a Layout),
}

/// How the records' key relates to the keys of their table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyMatch {
    /// The table has a primary key or unique index on exactly these columns.
    Same,
    /// The columns are only a part of the primary key, so they can match several rows.
    Partial,
    Different,
}

impl KeyMatch {
    pub(crate) fn new(layout: &Layout, keys: &[UniqueKey]) -> Self {
        let fold = |name: &str| {
            if layout.has_exact_names {
                name.to_owned()
            } else {
                name.to_lowercase()
            }
        };
        let wanted: BTreeSet<String> = layout.key_names().map(fold).collect();
        let columns =
            |key: &UniqueKey| -> BTreeSet<String> { key.columns.iter().map(|name| fold(name)).collect() };
        if keys.iter().any(|key| columns(key) == wanted) {
            return Self::Same;
        }
        let is_unique = keys.iter().any(|key| columns(key).is_subset(&wanted));
        let is_part = |key: &UniqueKey| key.is_primary && wanted.is_subset(&columns(key));
        if !is_unique && keys.iter().any(is_part) {
            Self::Partial
        } else {
            Self::Different
        }
    }
}

/// Returns the NOT NULL columns for which the records can have no value, except those of the primary key.
pub(crate) fn too_strict<'f>(
    facts: &'f TableFacts,
    layout: &Layout,
    keys: &[UniqueKey],
) -> Vec<&'f TableColumn> {
    let needs_nulls = |column: &&TableColumn| {
        let mut fields = layout.fields.iter();
        let field = fields.find(|field| {
            layout
                .column(facts, &field.name)
                .is_some_and(|found| found == *column)
        });
        match column.fallback {
            Fallback::Null => field.is_none_or(|field| field.is_optional),
            Fallback::Constant | Fallback::Sequence | Fallback::Identity => {
                field.is_some_and(|field| field.is_optional)
            }
            Fallback::Generated => false,
        }
    };

    let is_key = |column: &TableColumn| {
        keys.iter()
            .any(|key| key.is_primary && key.columns.contains(&column.name))
    };
    let columns = facts.columns.iter();
    let required = columns.filter(|column| !column.is_nullable && !is_key(column));
    required.filter(needs_nulls).collect()
}

/// Returns the columns that would keep the database's values instead of those of the change events. Only an exact copy
/// needs its generated columns written, because the source may change or drop their expressions.
pub(crate) fn unwritable<'f>(
    settings: &SinkSettings,
    facts: &'f TableFacts,
    layout: &Layout,
) -> Vec<&'f TableColumn> {
    let fields = layout.fields.iter().enumerate();
    let columns = fields.filter_map(|(index, field)| {
        layout
            .column(facts, &field.name)
            .filter(|column| match column.fallback {
                Fallback::Generated => settings.events.reloads,
                Fallback::Identity => settings.mode != InsertMode::Insert && !layout.is_key(index),
                Fallback::Null | Fallback::Constant | Fallback::Sequence => false,
            })
    });
    columns.collect()
}

/// Applies an alteration, unless the table no longer needs it. No transaction may be open.
pub(crate) async fn alter(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    alteration: Alteration<'_>,
) -> Result<(), DbError> {
    let lock = lock(store, settings, table).await?;
    let altered = alter_locked(store, settings, table, alteration).await;
    lock.release(store, altered).await
}

/// Applies an alteration under a [`Lock`].
pub(crate) async fn alter_locked(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    alteration: Alteration<'_>,
) -> Result<(), DbError> {
    let clauses = clauses(store, settings, table, alteration).await?;
    if clauses.is_empty() {
        return Ok(());
    }

    let database = settings.database();
    let name = table.quoted(database);
    let sql = format!("ALTER TABLE {name} {}", clauses.join(", "));
    let algorithm = if database == Database::MySql && !matches!(alteration, Alteration::Widen { .. }) {
        Algorithm::Copy
    } else {
        Algorithm::Default
    };

    let Alteration::ReplaceKey(layout) = alteration else {
        let ran = attempt(store, database, &algorithm.statement(&sql)).await?;
        ran.map_err(|error| explain(&error, table, alteration, &sql))?;
        tracing::info!(%table, sql, "table altered");
        return Ok(());
    };

    let marked = algorithm.statement(&(sql.clone() + &key_mark::sql(settings, table, layout).concat()));
    let mut ran = attempt_key(store, database, "", &marked).await?;
    if matches!(ran, Err(DbError::Row(_))) && key_mark::is_replay(store, settings, table).await? {
        tracing::warn!(%table, "emptying the table for events with an earlier key; it is incomplete until the backfill ends");
        ran = attempt_key(store, database, &format!("DELETE FROM {name}; "), &marked).await?;
    }
    ran.map_err(|error| explain(&error, table, alteration, &sql))?;
    tracing::info!(%table, sql, "table altered");
    Ok(())
}

/// Like [`attempt`], for a new primary key. On MySQL 8.0.27 and later, `sql` runs with foreign key checks off, because
/// [`Algorithm::Copy`] cannot otherwise make a column of a foreign key `NOT NULL`. The statements in `before` still run
/// with the checks and their cascades.
async fn attempt_key(
    store: &mut dyn Store,
    database: Database,
    before: &str,
    sql: &str,
) -> Result<Result<(), DbError>, DbError> {
    if database != Database::MySql {
        return attempt(store, database, &format!("{before}{sql}")).await;
    }

    let checks = store
        .read("SELECT @@foreign_key_checks + 0")
        .await?
        .concat()
        .concat();
    let restore = format!("SET foreign_key_checks = {checks}");
    let unchecked = format!("{before}{restore} /*!80027 AND FALSE */; {sql}");

    let ran = attempt(store, database, &unchecked).await;
    if !ran
        .as_ref()
        .is_err_and(|error| error.remedy() == Remedy::Reconnect)
    {
        store.run(&restore).await?;
    }
    ran
}

/// Runs statements under a [`Lock`]. The inner error means that the database rejected them, and other statements may
/// still be tried.
pub(crate) async fn attempt(
    store: &mut dyn Store,
    database: Database,
    sql: &str,
) -> Result<Result<(), DbError>, DbError> {
    savepoint(store, database).await?;
    match store.run(sql).await {
        Ok(()) => Ok(Ok(())),
        Err(error) if error.remedy() == Remedy::Fail => undo(store, database).await.map(|()| Err(error)),
        Err(error) => Err(error),
    }
}

/// Prepares for a statement that may fail, which would abort the transaction of PostgreSQL's [`Lock`].
pub(crate) async fn savepoint(store: &mut dyn Store, database: Database) -> Result<(), DbError> {
    if database == Database::Postgres {
        store.run("SAVEPOINT attempt").await?;
    }
    Ok(())
}

pub(crate) async fn undo(store: &mut dyn Store, database: Database) -> Result<(), DbError> {
    if database == Database::Postgres {
        store.run("ROLLBACK TO SAVEPOINT attempt").await?;
    }
    Ok(())
}

/// A lock that keeps other tasks from altering the table.
#[must_use]
pub(crate) struct Lock {
    unlock: String,
}

impl Lock {
    /// Releases the lock, and returns the result of the alteration.
    pub(crate) async fn release<T>(
        self,
        store: &mut dyn Store,
        altered: Result<T, DbError>,
    ) -> Result<T, DbError> {
        if !altered
            .as_ref()
            .is_err_and(|error| error.remedy() == Remedy::Reconnect)
        {
            locks::release(store, &self.unlock).await?;
        }
        altered
    }
}

/// Locks the table for an alteration, whose statements then wait a limited time for other sessions.
pub(crate) async fn lock(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
) -> Result<Lock, DbError> {
    let database = settings.database();
    let limit = locks::limits(
        store,
        settings.lock_timeouts.alteration_wait(table),
        &settings.connection,
    );

    if database == Database::Postgres {
        // The conversion of existing values uses the transaction's time zone.
        writer::begin_with(store, database, settings.clocks.zone, Pass::Optimistic, &limit).await?;
        // `COMMIT` also releases the lock after a failed statement, because it then rolls back.
        let lock = Lock {
            unlock: "COMMIT".to_owned(),
        };
        return match store.run(&format!("LOCK TABLE {}", table.quoted(database))).await {
            Ok(()) => Ok(lock),
            Err(error) => lock.release(store, Err(error)).await,
        };
    }

    if !limit.is_empty() {
        store.run(&limit).await?;
    }
    let answer = store.read(&format!("SELECT GET_LOCK({MYSQL_LOCK}, 10)")).await?;
    if answer.concat() != ["1"] {
        return Err(DbError::Busy("another task is altering a table".into()));
    }
    Ok(Lock {
        unlock: format!("DO RELEASE_LOCK({MYSQL_LOCK})"),
    })
}

fn explain(error: &DbError, table: &TableId, alteration: Alteration<'_>, sql: &str) -> DbError {
    let cause = match (error, alteration) {
        (DbError::Row(_), Alteration::ReplaceKey(_)) => {
            "existing rows have nulls or duplicates in the new key; empty the table and backfill it"
                .to_owned()
        }
        (_, Alteration::AllowWrites(_)) => format!(
            "its generated columns can differ from the source's; drop them, so that the sink adds ordinary ones, \
             restart the task and backfill the table: {}",
            Chain(error)
        ),
        (DbError::Row(_), _) => "existing values cannot be converted; alter the table by hand".to_owned(),
        _ => format!("alter it by hand: {}", Chain(error)),
    };
    DbError::Missing(format!(
        "table \"{table}\" could not follow its source with `{sql}`; {cause}"
    ))
}

async fn clauses(
    store: &mut dyn Store,
    settings: &SinkSettings,
    table: &TableId,
    alteration: Alteration<'_>,
) -> Result<Vec<String>, DbError> {
    let Some(facts) = store.describe(table).await? else {
        return Ok(Vec::new());
    };
    let keys = store.unique_keys(table).await?.unwrap_or_default();
    let database = settings.database();

    let mut create_table = String::new();
    if database == Database::MySql {
        let rows = store
            .read(&format!("SHOW CREATE TABLE {}", table.quoted(database)))
            .await?;
        create_table = rows.concat().pop().unwrap_or_default();
    }
    let clauses = Clauses {
        database,
        ddl: Ddl::new(settings),
        create_table,
    };

    match alteration {
        Alteration::AllowNulls(layout) => {
            let columns = too_strict(&facts, layout, &keys).into_iter();
            columns.map(|column| clauses.allow_nulls(column)).collect()
        }
        Alteration::AllowWrites(layout) => {
            let columns = unwritable(settings, &facts, layout).into_iter();
            columns.map(|column| clauses.allow_writes(column)).collect()
        }
        Alteration::Widen { column, kind, keys } => {
            let column = facts.column(column);
            let wider = column.and_then(|column| Check::new(database, &column.declared, kind)?.wider);
            let change = column.zip(wider).into_iter();
            change
                .map(|(column, wider)| clauses.change_type(column, &wider, keys))
                .collect()
        }
        Alteration::ReplaceKey(layout) if KeyMatch::new(layout, &keys) == KeyMatch::Same => Ok(Vec::new()),
        Alteration::ReplaceKey(layout) => clauses.replace_key(&facts, layout, &keys),
    }
}

/// Builds the clauses of `ALTER TABLE`.
struct Clauses<'s> {
    database: Database,
    ddl: Ddl<'s>,
    /// The result of MySQL's `SHOW CREATE TABLE`. It is needed because `MODIFY` resets every column attribute that the
    /// clause does not repeat.
    create_table: String,
}

impl Clauses<'_> {
    /// Returns what follows the type in the definition of a MySQL column.
    fn attributes(&self, column: &TableColumn) -> Result<&str, DbError> {
        let quoted = |quote: &str| format!("{quote}{}{quote} ", column.name.replace(quote, &quote.repeat(2)));
        // Try both quote characters, because `ANSI_QUOTES` changes which one the server uses.
        let names = [quoted("`"), quoted("\"")];
        let mut lines = self
            .create_table
            .lines()
            .map(|line| line.trim_start().trim_end_matches(','));
        let found = lines.find_map(|line| {
            let definition = names.iter().find_map(|name| line.strip_prefix(name.as_str()))?;
            definition.strip_prefix(column.declared.as_str())
        });
        found.ok_or_else(|| {
            DbError::Missing(format!(
                "the definition of column \"{}\" cannot be read; alter the column by hand",
                column.name
            ))
        })
    }

    fn allow_nulls(&self, column: &TableColumn) -> Result<String, DbError> {
        let name = self.database.quoted(&column.name);
        if self.database == Database::Postgres {
            // Drop the identity first, because an identity column cannot be nullable.
            return Ok(match column.fallback {
                Fallback::Sequence | Fallback::Identity => {
                    format!("ALTER {name} DROP IDENTITY IF EXISTS, ALTER {name} DROP NOT NULL")
                }
                _ => format!("ALTER {name} DROP NOT NULL"),
            });
        }
        let attributes = self.attributes(column)?.replacen(" NOT NULL", " NULL", 1);
        Ok(format!("MODIFY {name} {}{attributes}", column.declared))
    }

    /// Builds the clause that makes a generated column writable. A stored column keeps its values. The databases reject
    /// the clause for a virtual one.
    fn allow_writes(&self, column: &TableColumn) -> Result<String, DbError> {
        let name = self.database.quoted(&column.name);
        if column.fallback == Fallback::Identity {
            return Ok(format!("ALTER {name} SET GENERATED BY DEFAULT"));
        }
        if self.database == Database::Postgres {
            return Ok(format!("ALTER {name} DROP EXPRESSION"));
        }
        let collation = self.attributes(column)?.split(" GENERATED ALWAYS").next();
        let nullability = if column.is_nullable { "NULL" } else { "NOT NULL" };
        Ok(format!(
            "MODIFY {name} {}{} {nullability}",
            column.declared,
            collation.unwrap_or_default()
        ))
    }

    fn change_type(&self, column: &TableColumn, kind: &Kind, keys: Option<usize>) -> Result<String, DbError> {
        let name = self.database.quoted(&column.name);
        let sql_type = self.ddl.sql_type(&column.name, kind, keys)?;
        if self.database == Database::Postgres {
            let (before, via) = match (column.sql_type.trim_end_matches("[]"), kind) {
                (_, Kind::Text) => (String::new(), ""),
                // Cast via `int`, the only numeric type that a boolean can be cast to. Drop the default first, because
                // PostgreSQL does not apply the cast to it.
                ("boolean", _) => (format!("ALTER {name} DROP DEFAULT, "), "::int"),
                // Cast via text, because the direct cast from a float to `numeric` keeps only 6 or 15 digits.
                ("real" | "double precision", Kind::Decimal(_)) => (String::new(), "::text"),
                _ => (String::new(), ""),
            };
            return Ok(format!(
                "{before}ALTER {name} TYPE {sql_type} USING {name}{via}::{sql_type}"
            ));
        }

        // Keep a `TIMESTAMP` column a `TIMESTAMP`, because `DATETIME` would change the meaning of the existing values.
        let is_instant = *kind == Kind::Instant && column.sql_type == "timestamp";
        let sql_type = if is_instant { "TIMESTAMP(6)" } else { &sql_type };

        // The default is not repeated, because it may be invalid for the new type.
        let words: Vec<&str> = self.attributes(column)?.split_whitespace().collect();
        let collation: &[&str] = match words[..] {
            _ if keys.is_some() => &[],
            ["CHARACTER", "SET", _, "COLLATE", _, ..] => &words[..5],
            ["CHARACTER", "SET", _, ..] => &words[..3],
            ["COLLATE", _, ..] => &words[..2],
            _ => &[],
        };

        let nullability = if column.is_nullable { "NULL" } else { "NOT NULL" };
        let counts = column.fallback == Fallback::Sequence && sql_type.ends_with("INT");
        let counter = if counts { " AUTO_INCREMENT" } else { "" };
        Ok(format!(
            "MODIFY {name} {sql_type} {} {nullability}{counter}",
            collation.join(" ")
        ))
    }

    fn replace_key(
        &self,
        facts: &TableFacts,
        layout: &Layout,
        keys: &[UniqueKey],
    ) -> Result<Vec<String>, DbError> {
        let mut clauses = Vec::new();
        if let Some(primary) = keys.iter().find(|key| key.is_primary) {
            clauses.push(match self.database {
                Database::Postgres => format!("DROP CONSTRAINT {}", self.database.quoted(&primary.name)),
                Database::MySql | Database::Sqlite => "DROP PRIMARY KEY".to_owned(),
            });
        }

        let mut names = Vec::new();
        for field in layout.keys.iter().map(|key| &layout.fields[*key]) {
            let Some(column) = layout.column(facts, &field.name) else {
                continue;
            };
            let name = self.database.quoted(&column.name);
            // Strict mode rejects the statement if an existing value is too long for a key.
            if let Some(sql_type) = self.key_type(field, column, layout.keys.len())? {
                clauses.push(format!("MODIFY {name} {sql_type} NOT NULL"));
            }
            names.push(name);
        }

        clauses.push(format!("ADD PRIMARY KEY ({})", names.join(",")));
        Ok(clauses)
    }

    /// Returns the type that a column needs in a key of `keys` columns, or `None` if it can keep its type.
    fn key_type(&self, field: &Field, column: &TableColumn, keys: usize) -> Result<Option<String>, DbError> {
        let kind = match (&field.copied, &column.sql_type) {
            _ if self.database != Database::MySql => return Ok(None),
            (Some(copied), _) => return Ok(copied.key_definition(column)),
            (None, sql_type) if sql_type.ends_with("text") => Kind::Text,
            (None, sql_type) if sql_type.ends_with("blob") => Kind::Bytes,
            (None, _) => return Ok(None),
        };
        self.ddl.sql_type(&column.name, &kind, Some(keys)).map(Some)
    }
}
