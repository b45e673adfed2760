//! Creates, alters, renames and drops tables, but only those that the sink has registered as its own.

use towpath_copy::messages::{Name, Table};
use towpath_copy::sink::{Alteration, Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Result, Step, TableError, VANISHED};
use towpath_sql_target::names::{PREFIX, suffixed};

use crate::builds::Builds;
use crate::cache::ColumnCache;
use crate::columns::{self, Rows};
use crate::database::Database;
use crate::indexes::{self, Scope};
use crate::pipeline::Pipeline;
use crate::sql::{self, literal, qualified, quoted};
use crate::state::create_schema;
use crate::types::{self, TypeNames, UserTypes};
use crate::{integrity, publish};

/// SQL that summarizes a row of `pg_attribute`. It ignores the OIDs of user-defined types, which change in a restore.
pub(super) const COLUMN_SUMMARY: &str = "concat_ws(' ', attname, least(atttypid::int8, 10000), atttypmod)";

/// A table without a primary key needs this setting to accept updates and deletes while it is in a publication.
pub(super) const FULL_IDENTITY: &str = "REPLICA IDENTITY FULL";

fn create_table_sql(name: &str, table: &Table, types: &TypeNames) -> Result<String> {
    let columns = table.columns.iter().map(|column| {
        let mut text = types.declaration(column)?;
        if !column.expression.is_empty() {
            text += &format!(
                " GENERATED ALWAYS AS {} STORED",
                sql::expression(&column.expression)?
            );
        } else if !column.is_nullable {
            text += " NOT NULL";
        }
        Ok(text)
    });
    Ok(format!(
        "CREATE TABLE {name} ({})",
        columns.collect::<Result<Vec<_>>>()?.join(", ")
    ))
}

/// The comment on the sink's tables. It identifies them even if the state does not, as after restoring an older dump.
pub(super) fn mark(own_schema: &str) -> String {
    literal(&format!(
        "Copied by Towpath, whose state is in schema {own_schema}"
    ))
}

/// Returns a rename statement to suggest to the user. `ALTER TABLE` works for any kind of relation.
pub(super) fn rename_advice(name: &Name) -> String {
    format!(
        "ALTER TABLE {} RENAME TO {}",
        qualified(name),
        quoted(&suffixed(&name.name, "_old"))
    )
}

pub(super) async fn exists(db: &Database, place: &Place) -> Result<bool, DbError> {
    Ok(db.value(&db.own().registered_oid_query(place)).await?.is_some())
}

async fn require(db: &Database, place: &Place) -> Result<()> {
    exists(db, place)
        .await?
        .then_some(())
        .ok_or_else(|| TableError::diverged(VANISHED))
}

/// Creates staging tables in batches. A table that needs another version of a type starts a new batch.
pub(super) async fn create(
    db: &Database,
    cache: &mut ColumnCache,
    types: &mut UserTypes,
    mut places: &[&Place],
) -> Result<(), ActionError> {
    while let Some(&first) = places.first() {
        let mut names = TypeNames::default();
        let mut statements = Vec::new();
        while let Some(&place) = places.get(statements.len())
            && !names.conflicts_with(&place.definition)
        {
            cache.forget(place.number);
            statements.push(
                prepare_creation(db, cache, types, place, &mut names)
                    .await
                    .during(Step::Create, place)?,
            );
        }

        let (created, rest) = places.split_at(statements.len());
        let mut pipeline = Pipeline::new(db.link(), Step::Create);
        for (place, sql) in created.iter().zip(statements) {
            pipeline.run(place, &sql).await?;
        }
        pipeline.run(first, &db.own().register_sql(created)).await?;
        pipeline.finish().await?;
        places = rest;
    }
    Ok(())
}

/// Creates a staging table's types, and returns the statements that create the table.
async fn prepare_creation(
    db: &Database,
    cache: &mut ColumnCache,
    types: &mut UserTypes,
    place: &Place,
    names: &mut TypeNames,
) -> Result<String> {
    sql::check_names(&place.definition)?;
    types.ensure(db, cache, &place.definition, names).await?;
    let table = db.table(place);
    let mut create = create_table_sql(&table, &place.definition, names)?;
    create += &format!("; COMMENT ON TABLE {table} IS {}", mark(db.own().name()));
    if !indexes::wanted(&place.definition)
        .iter()
        .any(|index| index.is_primary)
    {
        create += &format!("; ALTER TABLE {table} {FULL_IDENTITY}");
    }
    Ok(format!("DROP TABLE IF EXISTS {table}; {create}"))
}

pub(super) async fn alter(
    db: &Database,
    cache: &mut ColumnCache,
    types: &mut UserTypes,
    builds: &mut Builds,
    alterations: &[Alteration],
) -> Result<(), ActionError> {
    // Rename existing types first. Otherwise, a new type that reuses a name would seem to replace the old type.
    for Alteration { place, definition } in alterations {
        let is_known = |id| place.definition.types.iter().any(|old| old.id == id);
        if definition.types != place.definition.types && definition.types.iter().all(|new| is_known(new.id)) {
            types
                .ensure(db, cache, definition, &mut TypeNames::default())
                .await
                .during(Step::Alter, place)?;
        }
    }

    for alteration in alterations {
        alter_table(db, cache, types, builds, alteration)
            .await
            .during(Step::Alter, &alteration.place)?;
    }
    Ok(())
}

async fn alter_table(
    db: &Database,
    cache: &mut ColumnCache,
    types: &mut UserTypes,
    builds: &mut Builds,
    alteration: &Alteration,
) -> Result<()> {
    let old: &Table = &alteration.place.definition;
    let place = &Place {
        definition: alteration.definition.clone(),
        ..alteration.place
    };
    sql::check_names(&place.definition)?;
    integrity::require_intact(db, place).await?;

    let mut names = TypeNames::default();
    types.ensure(db, cache, &place.definition, &mut names).await?;
    let probe = format!("{}.probe", db.own());
    let model =
        columns::probe_columns(db, &probe, &create_table_sql(&probe, &place.definition, &names)?).await?;

    // Check whether the staging table is still loading, because it can have repeated keys until its `Index` action.
    let unaltered = Place {
        definition: old.clone().into(),
        ..*place
    };
    let is_loading =
        place.role == Role::Staging && !old.key.is_empty() && !indexes::has_key_index(db, &unaltered).await?;

    columns::reshape(db, place, old, &model, Rows::Kept).await?;
    builds.forget_schedule(place.number);

    match place.role {
        Role::Visible => publish::complete(db, builds, place).await?,
        Role::Staging if is_loading => Vec::new(),
        Role::Staging => {
            indexes::build_indexes(db, builds, place, Scope::for_changes(&place.definition)).await?
        }
    };
    Ok(db.run(&db.own().register_sql(&[place])).await?)
}

pub(super) async fn rename(db: &Database, builds: &Builds, place: &Place, name: &Name) -> Result<()> {
    sql::check_destination(name)?;

    let from = db.own().name_of(place);
    if from == *name || !exists(db, place).await? {
        return Ok(());
    }
    if from.schema == name.schema {
        return move_table(db, place, name).await;
    }

    // Release the indexes' names first, because the indexes move too, and their names may be taken in the other schema.
    indexes::release_index_names(db, place).await?;
    move_table(db, place, name).await?;

    let definition = Table {
        name: Some(name.clone()),
        ..Table::clone(&place.definition)
    };
    let moved = Place {
        definition: definition.into(),
        ..*place
    };
    indexes::build_indexes(db, builds, &moved, Scope::None)
        .await
        .map(drop)
}

pub(super) async fn move_table(db: &Database, place: &Place, to: &Name) -> Result<()> {
    create_schema(db.link(), &to.schema).await?;
    free_name(db, to).await?;
    types::free_type_name(db, to).await?;
    Ok(db.run(&db.own().move_sql(place, to)).await?)
}

/// Frees `name` if an outdated index on one of the sink's tables has it, by renaming that index. Fails if any other
/// relation has the name.
pub(super) async fn free_name(db: &Database, name: &Name) -> Result<()> {
    let sql = format!(
        "SELECT c.oid, EXISTS (SELECT FROM pg_index i JOIN {}.relations r ON r.relation = i.indrelid \
         WHERE i.indexrelid = c.oid) FROM pg_class c WHERE c.oid = to_regclass({}) AND c.relkind <> 'c'",
        db.own(),
        literal(&qualified(name))
    );

    match db.rows(&sql).await?.pop() {
        None => Ok(()),
        Some([oid, is_own]) if is_own == "t" => Ok(db
            .run(&format!(
                "ALTER INDEX {} RENAME TO {PREFIX}{oid}",
                qualified(name)
            ))
            .await?),
        Some(_) => Err(TableError::rejected(
            format!("the target already has a relation \"{name}\", which this copy did not create"),
            format!(
                "drop that relation, or in the target, run `{}`",
                rename_advice(name)
            ),
        )),
    }
}

pub(super) async fn drop_table(db: &Database, place: &Place) -> Result<()> {
    if exists(db, place).await? {
        db.run(&format!("DROP TABLE {}", db.table(place))).await?;
    }
    Ok(db.run(&db.own().unregister_sql(&[place])).await?)
}

pub(super) async fn set_aside(db: &Database, place: &Place) -> Result<()> {
    if exists(db, place).await? {
        let mut name = db.own().name_of(place);
        name.name = suffixed(&name.name, &format!("_dropped_{}", place.number));
        indexes::release_index_names(db, place).await?;
        move_table(db, place, &name).await?;
    }
    Ok(db.run(&db.own().unregister_sql(&[place])).await?)
}

pub(super) async fn prune(db: &Database, place: &Place, predicate: &str) -> Result<()> {
    let predicate = sql::expression(predicate)?;
    require(db, place).await?;
    let own = db.own();
    let table = db.table(place);
    // Validate the predicate in a partial index, which rejects subqueries and functions with side effects.
    let check = format!(
        "CREATE TABLE {own}.probe (LIKE {table}); CREATE INDEX ON {own}.probe ((1)) WHERE {predicate}"
    );
    db.run(&sql::probe(&check)).await?;
    Ok(db
        .run(&format!("DELETE FROM ONLY {table} AS probe WHERE {predicate}"))
        .await?)
}
