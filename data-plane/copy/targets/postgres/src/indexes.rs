//! Keeps the target's indexes in line with the source's. Only the key's index stays unique, because merging and
//! reordering changes can temporarily violate other unique indexes.
//!
//! An index is built under a temporary name, its *alias*. It gets the source's name once the table is visible and the
//! name is free. Indexes with any other name belong to users.

use futures::future::{join, join_all};
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use towpath_copy::messages::{Index, IndexPart, Name, Problem, Table};
use towpath_copy::sink::{Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Result, Step, TableError};
use towpath_sql_target::names::{PREFIX, joined, present, suffixed};

use crate::builds::{Builds, Subject};
use crate::cache::ColumnCache;
use crate::columns::{self, Rows, find};
use crate::database::Database;
use crate::dialect::is_digest;
use crate::errors::{describe, is_permanent, sqlstate};
use crate::integrity;
use crate::pipeline::Pipeline;
use crate::publish::row_text;
use crate::schema::{OwnSchema, registration};
use crate::sql::{self, literal, qualified, quoted};
use crate::tables::{self, FULL_IDENTITY};

/// Types whose equal values are identical. They sort much faster than their texts.
const EXACT_TYPES: [&str; 4] = ["smallint", "integer", "bigint", "uuid"];

/// A selection of a table's indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    None,
    Key,
    All,
}

impl Scope {
    /// The indexes needed to apply changes to a staging table. Foreign key cascades need more than the key's index.
    pub(super) fn for_changes(table: &Table) -> Self {
        if table.references.is_empty() {
            Self::Key
        } else {
            Self::All
        }
    }

    /// The indexes to build after a load. A reload needs fewer, because its staging table is merged and then dropped.
    pub(super) fn after_load(table: &Table, is_reload: bool) -> Self {
        if is_reload && !table.key.is_empty() {
            Self::for_changes(table)
        } else {
            Self::All
        }
    }

    fn includes(self, index: &Index) -> bool {
        self == Self::All || self == Self::Key && index.is_unique
    }
}

/// An index in the target.
#[derive(Debug)]
struct ActualIndex {
    name: String,
    /// The definition without the names of the index and its table. An invalid index has no wanted index's shape.
    shape: String,
    /// The statement that drops the index, or its constraint.
    drop: String,
}

/// How a table's indexes differ from the wanted ones.
#[derive(Debug)]
struct IndexChanges {
    /// The statements that drop and rename indexes.
    sql: String,
    missing: Vec<Index>,
}

/// Returns the indexes that the target's table should have.
pub(super) fn wanted(table: &Table) -> Vec<Index> {
    let is_of_key = |index: &Index| {
        let has = |id: &u32| {
            index
                .parts
                .iter()
                .any(|part| (part.expression.is_empty() || is_digest(part)) && part.column == *id)
        };
        let is_plain = index.method == "btree" && index.predicate.is_empty();
        index.is_unique && is_plain && index.parts.len() == table.key.len() && table.key.iter().all(has)
    };

    let candidates = table.indexes.iter().filter(|index| is_of_key(index));
    let key = candidates.min_by_key(|index| !index.is_primary);

    let mut indexes: Vec<_> = table
        .indexes
        .iter()
        .map(|index| Index {
            is_unique: Some(index) == key,
            is_primary: Some(index) == key && index.is_primary,
            ..index.clone()
        })
        .collect();

    if key.is_none() && !table.key.is_empty() {
        indexes.push(Index {
            name: suffixed(&present(&table.name).name, &format!("_key_{}", table.id)),
            method: "btree".to_owned(),
            parts: table
                .key
                .iter()
                .map(|&column| IndexPart {
                    column,
                    ..IndexPart::default()
                })
                .collect(),
            is_unique: true,
            ..Index::default()
        });
    }
    indexes
}

fn indexes_query(table: &str) -> String {
    format!(
        "SELECT (SELECT relname FROM pg_class WHERE oid = indexrelid), concat(indisvalid, indisunique, indisprimary, \
         split_part(pg_get_indexdef(indexrelid), concat(' ON ', indrelid::regclass, ' USING '), 2)), \
         COALESCE((SELECT format('ALTER TABLE %s DROP CONSTRAINT %I;', indrelid::regclass, conname) FROM pg_constraint \
         WHERE conrelid = indrelid AND conindid = indexrelid AND contype <> 'f'), format('DROP INDEX %s;', indexrelid::regclass)) \
         FROM pg_index WHERE indrelid = {}::regclass",
        literal(table)
    )
}

fn is_named_for(own: &OwnSchema, place: &Place, actual: &ActualIndex, index: &Index) -> bool {
    actual.name == index.name || actual.name == own.alias(place, &index.name)
}

async fn actual_indexes(db: &Database, place: &Place) -> Result<Vec<ActualIndex>, DbError> {
    let rows = db.rows(&indexes_query(&db.table(place))).await?;
    Ok(rows
        .into_iter()
        .map(|[name, shape, drop]| ActualIndex { name, shape, drop })
        .collect())
}

/// Returns the wanted indexes that exist.
async fn built_indexes(db: &Database, place: &Place) -> Result<Vec<(Index, ActualIndex)>, DbError> {
    let actual = actual_indexes(db, place).await?;
    let wanted = wanted(&place.definition);
    let pairs = actual.into_iter().filter_map(|actual| {
        let index = wanted
            .iter()
            .find(|index| is_named_for(db.own(), place, &actual, index))?;
        Some((index.clone(), actual))
    });
    Ok(pairs.collect())
}

pub(super) async fn has_key_index(db: &Database, place: &Place) -> Result<bool, DbError> {
    Ok(built_indexes(db, place)
        .await?
        .iter()
        .any(|(index, _)| index.is_unique))
}

pub(super) async fn drop_indexes(db: &Database, place: &Place, kept: Scope) -> Result<(), DbError> {
    let built = built_indexes(db, place).await?.into_iter();
    let drops = joined(
        built
            .filter(|(index, _)| !kept.includes(index))
            .map(|(_, actual)| actual.drop),
        "",
    );
    db.run(&drops).await
}

pub(super) async fn release_index_names(db: &Database, place: &Place) -> Result<(), DbError> {
    for (index, actual) in built_indexes(db, place).await? {
        if actual.name == index.name {
            db.run(
                &db.own()
                    .rename_index_sql(place, &index.name, &db.own().alias(place, &index.name)),
            )
            .await?;
        }
    }
    Ok(())
}

/// Drops the sink's outdated indexes. An index that differs from a wanted one only by name is renamed instead.
pub(super) async fn drop_outdated_indexes(
    db: &Database,
    place: &Place,
    old: &Table,
    rows: Rows,
) -> Result<()> {
    let changes = compare_indexes(db, place, old, rows).await?;
    Ok(db.run(&changes.sql).await?)
}

/// Returns the missing secondary indexes, each with a free name to build it under.
pub(super) async fn unbuilt_indexes(
    db: &Database,
    place: &Place,
    old: &Table,
) -> Result<Vec<(String, Index)>> {
    let before = wanted(old);
    let missing = compare_indexes(db, place, old, Rows::Kept).await?.missing;
    let named = missing.into_iter().filter(|index| !index.is_unique).map(|index| {
        // Derive the alias from the whole definition if an outdated index may still have the usual alias, or if an
        // interrupted concurrent build could leave an invalid index. `Alter` recognizes the new index by its shape.
        let seed = if place.role == Role::Staging && before.contains(&index) {
            index.name.clone()
        } else {
            format!("{index:?}")
        };
        (db.own().alias(place, &seed), index)
    });
    Ok(named.collect())
}

async fn compare_indexes(db: &Database, place: &Place, old: &Table, rows: Rows) -> Result<IndexChanges> {
    let before = wanted(old);
    let mut missing = wanted(&place.definition);
    let mut spare = actual_indexes(db, place).await?;
    spare.retain(|actual| {
        actual.name.starts_with(PREFIX) || before.iter().any(|index| index.name == actual.name)
    });
    missing.retain(|index| {
        let is_unchanged = rows != Rows::Replaced && before.contains(index);
        let at = spare
            .iter()
            .position(|actual| is_unchanged && is_named_for(db.own(), place, actual, index));
        at.map(|at| spare.swap_remove(at)).is_none()
    });

    let mut first = String::new();
    let mut second = String::new();
    for index in std::mem::take(&mut missing) {
        let shape = if spare.is_empty() {
            None
        } else {
            wanted_index_shape(db, place, &index).await?
        };
        if let Some(at) = spare
            .iter()
            .position(|actual| Some(&actual.shape) == shape.as_ref())
        {
            let alias = db.own().alias(place, &index.name);
            first += &db
                .own()
                .rename_index_sql(place, &spare.swap_remove(at).name, &format!("{alias}_new"));
            second += &db.own().rename_index_sql(place, &format!("{alias}_new"), &alias);
        } else {
            missing.push(index);
        }
    }

    let drops = joined(spare.into_iter().map(|actual| actual.drop), "");
    Ok(IndexChanges {
        sql: drops + &first + &second,
        missing,
    })
}

/// Returns the index's definition as the server would print it, or `None` if the index cannot be created yet.
async fn wanted_index_shape(db: &Database, place: &Place, index: &Index) -> Result<Option<String>> {
    let probe = format!("{}.probe", db.own());
    let create = match create_index_sql(db, &probe, "probe_index", &place.definition, index).await {
        Err(TableError::Explained(..)) => return Ok(None),
        create => create?,
    };
    let sql = format!(
        "CREATE TABLE {probe} (LIKE {}); {create}; {}",
        db.table(place),
        indexes_query(&probe)
    );
    let rows = db.link().attempt(&sql::probe(&sql)).await?;
    Ok(rows.unwrap_or_default().concat().into_iter().nth(1))
}

/// Builds a staging table's key index, unless it exists. It searches for repeated keys only if the build fails.
pub(super) async fn index_key(db: &Database, place: &Place, may_repeat_keys: bool) -> Result<()> {
    let (intact, has_key) = join(integrity::require_intact(db, place), has_key_index(db, place)).await;
    intact?;
    let has_key = has_key?;
    let Some(index) = wanted(&place.definition)
        .into_iter()
        .find(|index| index.is_unique)
    else {
        return Ok(());
    };
    if has_key {
        return Ok(());
    }

    let table = db.table(place);
    let alias = db.own().alias(place, &index.name);
    let create = create_index_sql(db, &table, &alias, &place.definition, &index).await?;
    match db.link().attempt_long(&create).await? {
        Err(error) if may_repeat_keys && sqlstate(&error) == Some(SqlState::UNIQUE_VIOLATION) => {}
        outcome => return Ok(outcome.map(drop)?),
    }

    let delete = delete_repeats_sql(db, place).await?;
    let mut sql = format!("ALTER TABLE {table} {FULL_IDENTITY}; {delete}; {create}");
    if index.is_primary {
        sql += &format!("; ALTER TABLE {table} REPLICA IDENTITY DEFAULT");
    }
    Ok(db.run(&sql).await?)
}

/// Returns a statement that keeps one of the rows with an identical key.
async fn delete_repeats_sql(db: &Database, place: &Place) -> Result<String> {
    let actual = columns::actual_columns(db, place).await?;
    let definition = &place.definition;
    let key = definition.key.iter().filter_map(|id| definition.column(*id));
    let key = key.map(|column| match find(&actual, &column.name) {
        Some(found) if EXACT_TYPES.contains(&found.cast.as_str()) => quoted(&column.name),
        Some(_) | None => row_text([quoted(&column.name)]),
    });
    let table = db.table(place);
    Ok(format!(
        "DELETE FROM {table} WHERE ctid = ANY(ARRAY(SELECT id FROM \
         (SELECT ctid, row_number() OVER (PARTITION BY {}) FROM {table}) r(id, n) WHERE n > 1))",
        joined(key, ", ")
    ))
}

/// Builds the indexes of staging tables. Only the key's index must succeed; others are retried when publishing.
pub(super) async fn index_loads(
    db: &Database,
    cache: &mut ColumnCache,
    loads: &[(&Place, Scope)],
) -> Result<(), ActionError> {
    let places: Vec<_> = loads.iter().map(|(place, _)| *place).collect();
    let Some(&first) = places.first() else {
        return Ok(());
    };

    let table_states = integrity::read_table_states(db, &registration(&places))
        .await
        .during(Step::Index, first)?;

    let mut missing = Vec::new();
    for &(place, scope) in loads {
        cache.forget(place.number);
        let table_state = integrity::intact(db.own(), place, &table_states).map_err(TableError::diverged);
        let built = &table_state.during(Step::Index, place)?.indexes;
        for index in wanted(&place.definition) {
            let alias = db.own().alias(place, &index.name);
            if scope.includes(&index) && !built.contains(&alias) {
                missing.push((place, db.table(place), alias, index));
            }
        }
    }

    let mut statements = Vec::new();
    for (place, table, alias, index) in &missing {
        statements.push(create_index_sql(db, table, alias, &place.definition, index));
    }
    // Check for errors before building: a failed query aborts the transaction, and later errors would hide the
    // cause.
    let mut builds = Vec::new();
    for (sql, (place, .., index)) in join_all(statements).await.into_iter().zip(&missing) {
        if index.is_unique || !matches!(sql, Err(TableError::Explained(..))) {
            builds.push((*place, index.is_unique, sql.during(Step::Index, place)?));
        }
    }

    let mut pipeline = Pipeline::new(db.link(), Step::Index);
    for (place, is_essential, sql) in builds {
        if is_essential {
            pipeline.run(place, &sql).await?;
        } else {
            pipeline.attempt(place, &sql).await?;
        }
    }
    pipeline.finish().await
}

/// Builds the missing indexes in `scope`, and gives a visible table's indexes their final names. Fails if the key's
/// index cannot be built, and returns the problems with other indexes.
pub(super) async fn build_indexes(
    db: &Database,
    builds: &Builds,
    place: &Place,
    scope: Scope,
) -> Result<Vec<Problem>> {
    let actual = actual_indexes(db, place).await?;
    let mut problems = Vec::new();
    for index in wanted(&place.definition) {
        let found = actual
            .iter()
            .find(|actual| is_named_for(db.own(), place, actual, &index));
        let mut result = match found {
            Some(actual) if actual.name == index.name => continue,
            Some(_) => Ok(()),
            None if !scope.includes(&index) => continue,
            None => build_index(db, builds, place, &index, &db.own().alias(place, &index.name)).await,
        };

        let is_essential = index.is_unique && result.is_err();
        let failure = if result.is_ok() {
            "has a temporary name"
        } else {
            "is missing"
        };
        if result.is_ok() && place.role == Role::Visible && builds.may_rename_indexes() {
            result = name_index(db, place, &index).await;
        }

        match result {
            Err(TableError::Explained(_, Problem { reason, fix })) if !is_essential => {
                problems.push(Problem::new(
                    format!("index \"{}\" {failure}: {reason}", index.name),
                    fix,
                ));
            }
            other => other?,
        }
    }
    Ok(problems)
}

/// Identifies an index among the failed builds.
pub(super) fn subject(place: &Place, index: &Index) -> Subject {
    (place.number, format!("{index:?}"))
}

pub(super) async fn build_index(
    db: &Database,
    builds: &Builds,
    place: &Place,
    index: &Index,
    name: &str,
) -> Result<()> {
    let create = create_index_sql(db, &db.table(place), name, &place.definition, index).await?;
    if index.is_unique {
        return Ok(db.run(&create).await?);
    }

    let fix = "if queries need the index, create the extensions and functions that it uses in the target, the latter \
               with `SET search_path` if they omit schemas; the sink retries";
    let subject = subject(place, index);
    if let Some(reason) = builds.recent_failure(&subject) {
        return Err(TableError::rejected(reason, fix));
    }

    let start = Instant::now();
    let Err(error) = db.link().attempt_long(&create).await? else {
        return Ok(());
    };

    let reason = describe(&error, Step::Index);
    if is_permanent(&error) {
        builds.record_failure(subject, start, &reason);
    }
    Err(TableError::rejected(reason, fix))
}

async fn name_index(db: &Database, place: &Place, index: &Index) -> Result<()> {
    tables::free_name(db, &Name::new(db.own().name_of(place).schema, &index.name)).await?;
    Ok(db
        .run(
            &db.own()
                .rename_index_sql(place, &db.own().alias(place, &index.name), &index.name),
        )
        .await?)
}

pub(super) async fn create_index_sql(
    db: &Database,
    table: &str,
    name: &str,
    definition: &Table,
    index: &Index,
) -> Result<String> {
    let column = |id: u32| quoted(definition.column(id).map_or("", |column| &column.name));
    let mut parts = Vec::new();
    for part in &index.parts {
        let value = if part.expression.is_empty() {
            column(part.column)
        } else {
            sql::expression(&part.expression)?
        };
        let class = match &part.operator_class {
            Some(class) => operator_class(db, class).await?,
            None => String::new(),
        };
        let order = match (part.is_descending, part.has_nulls_first) {
            (false, false) => "",
            (false, true) => "NULLS FIRST",
            (true, false) => "DESC NULLS LAST",
            (true, true) => "DESC",
        };
        parts.push(format!(
            "{value}{} {class} {order}",
            sql::collate(part.collation.as_ref())
        ));
    }

    let unique = if index.is_unique { "UNIQUE" } else { "" };
    let mut sql = format!(
        "CREATE {unique} INDEX {name} ON {table} USING {} ({})",
        quoted(&index.method),
        parts.join(", ")
    );

    if !index.included.is_empty() {
        sql += &format!(
            " INCLUDE ({})",
            joined(index.included.iter().copied().map(column), ", ")
        );
    }
    if !index.options.is_empty() {
        let options = index.options.iter().map(|option| {
            let (name, value) = option.split_once('=').unwrap_or_default();
            Ok(format!("{} = {}", quoted(name), sql::argument(value)?))
        });
        sql += &format!(" WITH ({})", options.collect::<Result<Vec<_>>>()?.join(", "));
    }
    if !index.predicate.is_empty() {
        sql += &format!(" WHERE {}", sql::expression(&index.predicate)?);
    }
    if index.is_primary {
        sql += &format!("; ALTER TABLE {table} ADD PRIMARY KEY USING INDEX {name}");
    }
    Ok(sql)
}

/// Finds an operator class in any schema, because its extension may be installed elsewhere in the target. This is
/// safe because only superusers can create operator classes.
async fn operator_class(db: &Database, class: &Name) -> Result<String, DbError> {
    let sql = format!(
        "SELECT format('%I.%I', nspname, opcname) FROM pg_opclass JOIN pg_namespace n ON n.oid = opcnamespace \
         WHERE opcname = {} ORDER BY nspname <> {} LIMIT 1",
        literal(&class.name),
        literal(&class.schema)
    );
    Ok(db.value(&sql).await?.unwrap_or_else(|| qualified(class)))
}
