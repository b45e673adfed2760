//! Creates, alters, renames and drops tables, but only the sink's own.

use towpath_copy::messages::{Index, Problem, Table};
use towpath_copy::sink::{Action, Alteration, Mark, Place, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_target::columns::{BTREE, starts_with};
use towpath_sql_target::comparison::decline;
use towpath_sql_target::faults::{ActionError, During, Result, Step, TableError};
use towpath_sql_target::names::{PREFIX, digest, joined, present, suffixed};

use crate::alterations::{self, Change, column_changes};
use crate::catalog::{self, Element};
use crate::errors::{describe, is_conflict, refusal};
use crate::link::Link;
use crate::link::requests::Owner;
use crate::names::Names;
use crate::registry::{self, Registry};
use crate::sql::{ROW_ID, declaration, has_primary_key, index_declaration, index_tag, quoted, tag};
use crate::staging::StagingTables;
use crate::state;
use crate::transaction::Transaction;

/// How often a lock timeout is retried in the middle of a migration. Giving up at that point forces a reload.
const LOCK_RETRIES: usize = 3;

/// Whether changes or cascades need this index to avoid a table scan. Other indexes are built after the load.
fn serves_changes(table: &Table, index: &Index) -> bool {
    index.name.starts_with(PREFIX)
        || index.is_primary
        || table.key.is_empty() && index.method == BTREE
        || table
            .references
            .iter()
            .any(|reference| starts_with(index, &reference.columns))
}

fn is_built(index: &Index, element: &Element) -> bool {
    element.0.contains(&index_tag(index))
}

pub(super) fn missing_indexes<'a>(table: &'a Table, role: Role, elements: &[Element]) -> Vec<&'a Index> {
    let mut missing = Vec::from_iter(&table.indexes);
    missing.retain(|index| role == Role::Visible || serves_changes(table, index));
    missing.retain(|index| !elements.iter().any(|element| is_built(index, element)));
    missing
}

/// Whether the table has all the indexes that it needs, and no outdated ones.
pub(super) fn has_indexes(table: &Table, role: Role, elements: &[Element]) -> bool {
    missing_indexes(table, role, elements).is_empty() && outdated_indexes(table, elements).is_empty()
}

pub(super) fn index_additions(table: &Table, indexes: &[&Index]) -> Change {
    let clauses = indexes
        .iter()
        .map(|index| format!("ADD {}", index_declaration(table, index)));
    // Copy the table for a full-text index, because adding the first one rebuilds the table.
    let algorithm = if indexes.iter().any(|index| index.method == "fulltext") {
        Algorithm::Copy
    } else {
        Algorithm::Default
    };
    (joined(clauses, ", "), algorithm)
}

/// Returns the changes that drop the sink's indexes that are no longer in the definition.
fn outdated_indexes(table: &Table, elements: &[Element]) -> Vec<Change> {
    let own = elements
        .iter()
        .filter(|element| element.is_own() && !element.is_essential());
    let outdated = own.filter(|element| !table.indexes.iter().any(|index| is_built(index, element)));
    outdated
        .map(|element| (format!("DROP KEY {}", element.name()), Algorithm::Default))
        .collect()
}

fn create_table_sql(names: &Names, place: &Place) -> Result<String> {
    let table = &place.definition;
    let mut elements = Vec::new();
    if !has_primary_key(table) {
        let visibility = if table.columns.is_empty() { "" } else { "INVISIBLE" };
        let tag = tag(ROW_ID);
        elements.push(format!(
            "{ROW_ID} bigint unsigned NOT NULL AUTO_INCREMENT {visibility}{tag}, PRIMARY KEY ({ROW_ID}){tag}"
        ));
    }
    for column in &table.columns {
        elements.push(declaration(column)?);
    }
    for index in table.indexes.iter().filter(|index| serves_changes(table, index)) {
        elements.push(index_declaration(table, index));
    }
    Ok(format!(
        "CREATE TABLE {} ({}) ENGINE = InnoDB ROW_FORMAT = DYNAMIC {}",
        names.table(place),
        elements.join(", "),
        names.ownership(place.number, &present(&table.name).name)
    ))
}

/// Creates staging tables. If a crash leaves one behind, it is recreated or dropped later.
pub(super) async fn create(
    link: &mut Link,
    transaction: &Transaction,
    registry: &mut Registry,
    staged: &mut StagingTables,
    actions: &[Action],
) -> Result<(), ActionError> {
    let mut places = Vec::new();
    for action in actions {
        if let Action::Create(place) = action {
            places.push(place);
        }
    }

    transaction.require_no_rows().during(Step::Create, places[0])?;
    let leftovers = catalog::entries(link, &link.names().names_of(&places)).await?;
    for &place in &places {
        let creation = create_table_sql(link.names(), place).during(Step::Create, place)?;
        let is_taken = leftovers.contains_key(&link.names().name_of(place));
        let removal = is_taken.then(|| format!("DROP TABLE IF EXISTS {}", link.names().table(place)));
        for sql in removal.into_iter().chain([creation]) {
            link.queue_text(Owner::Table(Step::Create, place.clone()), sql)
                .await?;
        }
        staged.note_created(place.number);
        registry.forget_rows(place.mark());
    }

    link.flush().await?;
    let definitions = registry.register_places(link, &places).await?;
    for (place, definition) in places.into_iter().zip(definitions) {
        definition.during(Step::Create, place)?;
    }
    Ok(())
}

pub(super) async fn alter(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    Alteration { place, definition }: &Alteration,
) -> Result<()> {
    let primary = |table: &Table| table.indexes.iter().find(|index| index.is_primary).map(index_tag);
    if primary(&place.definition) != primary(definition) {
        return Err(TableError::diverged("its primary key has changed"));
    }

    let elements = registry.require_intact(link, transaction, place).await?;
    let changes = column_changes(&place.definition, definition)?;
    // Migrate, which marks the table, only if columns change. Index changes alone can be repeated, so they need no
    // mark.
    if !changes.is_empty() {
        let changes = [outdated_indexes(definition, &elements), changes].concat();
        migrate(link, transaction, place, &changes).await?;
    }

    let altered = Place {
        definition: definition.clone(),
        ..*place
    };
    sync_indexes(link, registry, &altered, place.role).await?;
    let name = link.names().name_of(place);
    Ok(registry.register(link, place.mark(), &name).await?)
}

/// Makes an alteration's index changes with online DDL, or declines if they would block writes.
pub(super) async fn alter_online(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    alteration: &Alteration,
) -> Result<()> {
    let Alteration { place, definition } = alteration;
    let name = link.names().name_of(place);
    let elements = registry.require_intact(link, transaction, place).await?;
    let missing = missing_indexes(definition, place.role, &elements);
    if missing
        .iter()
        .any(|index| matches!(index.method.as_str(), "fulltext" | "spatial"))
    {
        return Err(decline(
            "the target blocks writes while it builds a full-text or spatial index",
        ));
    }

    alter(link, transaction, registry, alteration).await?;

    // A build fails if too many rows change meanwhile. The first connection must not be the one to repeat it.
    let elements = catalog::elements(link, &name).await?;
    if !missing_indexes(definition, place.role, &elements).is_empty() {
        return Err(decline("the target could not build an index online"));
    }
    Ok(())
}

/// Applies `changes` one by one. The table is marked first, so that a partial migration leads to a reload.
async fn migrate(
    link: &mut Link,
    transaction: &mut Transaction,
    place: &Place,
    changes: &[Change],
) -> Result<()> {
    let Some((first, rest)) = changes.split_first() else {
        return Ok(());
    };

    let name = link.names().name_of(place);
    let new_marks = transaction.mark(link, &[place.mark()]).await?;
    let outcome = alterations::alter(link, &name, first).await;
    transaction.unmark_if_refused(link, &new_marks, outcome).await?;

    let mut retries = 0;
    for change in rest {
        while let Err(error) = alterations::alter(link, &name, change).await {
            if !is_conflict(&error) || retries == LOCK_RETRIES {
                return Err(error.into());
            }
            retries += 1;
        }
    }
    Ok(())
}

/// Drops outdated indexes and builds those that `role` needs. Returns why any are still missing. This is
/// idempotent.
pub(super) async fn sync_indexes(
    link: &mut Link,
    registry: &mut Registry,
    place: &Place,
    role: Role,
) -> Result<Vec<Problem>, DbError> {
    let name = link.names().name_of(place);
    let table = &place.definition;
    let elements = catalog::elements(link, &name).await?;
    let missing = missing_indexes(table, role, &elements);
    let outdated = outdated_indexes(table, &elements);
    let mut problems = Vec::new();
    if missing.is_empty() && outdated.is_empty() {
        return Ok(problems);
    }

    registry::forget_creation_time(link, place.mark()).await?;
    for change in &outdated {
        if let Some(error) = change_indexes(link, &name, change).await?.filter(is_conflict) {
            let reason = format!("an outdated index remains: {}", describe(&error));
            problems.push(Problem::new(reason, "end that transaction; the sink retries"));
            break;
        }
    }

    // Build all indexes in one statement, which scans the table once. If that fails, try each index separately.
    let mut groups = vec![&missing[..]];
    while let Some(group @ [_, ..]) = groups.pop() {
        match change_indexes(link, &name, &index_additions(table, group)).await? {
            None => {}
            Some(error) if group.len() > 1 && !is_conflict(&error) => groups.extend(group.chunks(1)),
            Some(error) => problems.extend(group.iter().map(|index| {
                let reason = format!("index \"{}\" is missing: {}", index.name, describe(&error));
                Problem::new(
                    reason,
                    "if queries need the index, remove the cause; the sink retries",
                )
            })),
        }
    }

    registry.register(link, place.mark(), &name).await?;
    Ok(problems)
}

/// Applies an index change, and returns the server's refusal, if any. In a job, a lock conflict is an error instead, so
/// that the retry also runs as a job.
async fn change_indexes(link: &mut Link, name: &str, change: &Change) -> Result<Option<DbError>, DbError> {
    match alterations::alter(link, name, change).await {
        Err(error) if link.is_job() && is_conflict(&error) => Err(error),
        outcome => refusal(outcome),
    }
}

pub(super) async fn rename(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    place: &Place,
    to: &str,
) -> Result<()> {
    transaction.require_no_rows()?;
    let Some(from) = catalog::locate(link, place).await?.filter(|from| from != to) else {
        return Ok(());
    };
    let is_intact = match registry.require_intact(link, transaction, place).await {
        Err(TableError::Explained(..)) => false,
        checked => checked.map(|_| true)?,
    };
    free_name(link, transaction, to).await?;
    move_table(link, transaction, place.number, &from, to).await?;
    if is_intact {
        return Ok(registry.register(link, place.mark(), to).await?);
    }
    Ok(state::forget(link, "seen", &[place.mark()]).await?)
}

async fn move_table(
    link: &mut Link,
    transaction: &mut Transaction,
    number: u64,
    from: &str,
    to: &str,
) -> Result<()> {
    let ownership = link.names().ownership(number, to);
    let sql = format!(
        "ALTER TABLE {} {ownership}, RENAME TO {}",
        quoted(from),
        quoted(to)
    );
    let mark = Mark {
        number,
        role: Role::Visible,
    };
    transaction.run_marked(link, &[mark], &sql).await
}

/// Frees `name` by renaming the sink's table that has it. Fails if a user's table has the name.
pub(super) async fn free_name(link: &mut Link, transaction: &mut Transaction, name: &str) -> Result<()> {
    match catalog::entry(link, name).await?.map(|entry| entry.owner) {
        None => Ok(()),
        Some(Some(number)) => {
            let aside = format!("{PREFIX}renaming_{}_{number}", digest(link.names().state_table()));
            move_table(link, transaction, number, name, &aside).await
        }
        Some(None) => Err(TableError::rejected(
            format!("the target already has a table or view \"{name}\", which this copy did not create"),
            format!(
                "drop it, or in the target, run `{}`",
                link.names().rename_advice(name)
            ),
        )),
    }
}

pub(super) async fn drop_table(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    staged: &mut StagingTables,
    place: &Place,
) -> Result<()> {
    let name = match place.role {
        Role::Visible => catalog::locate(link, place).await?,
        Role::Staging => Some(link.names().name_of(place)),
    };
    if let Some(name) = name {
        let sql = format!("DROP TABLE IF EXISTS {}", quoted(&name));
        transaction.run_marked(link, &[place.mark()], &sql).await?;
    }
    staged.forget(place.number);
    registry.forget_rows(place.mark());
    Ok(state::forget(link, "seen", &[place.mark()]).await?)
}

/// Renames a table instead of dropping it. The sink gives up ownership, because the table's comment is for the old
/// name.
pub(super) async fn set_aside(link: &mut Link, transaction: &mut Transaction, place: &Place) -> Result<()> {
    let Some(from) = catalog::locate(link, place).await? else {
        return Ok(());
    };
    let to = suffixed(&from, &format!("_dropped_{}", place.number));
    free_name(link, transaction, &to).await?;
    let sql = format!("RENAME TABLE {} TO {}", quoted(&from), quoted(&to));
    transaction.run_marked(link, &[place.mark()], &sql).await
}
