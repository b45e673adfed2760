//! Turns each action into SQL, and decides what its failure means: `Diverged` reloads the table, and `Rejected` parks it.

use rusqlite::{Connection, Result};
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::messages::{Column, Problem};
use towpath_copy::sink::FaultKind::{Diverged, Rejected};
use towpath_copy::sink::{Action, Alteration, Difference, Place, Publication, Role, TargetError};

use crate::database::{table_error, target_error};
use crate::dialect::{column_list, quoted_table, to_value, type_name, visible_name};
use crate::{rows, state};

pub(crate) fn perform(db: &Connection, action: &Action) -> Result<(), TargetError> {
    match action {
        Action::Begin { expected, token, .. } => state::begin(db, *expected, *token),
        Action::Create(place) => create(db, place).map_err(table_error(place, Rejected)),
        Action::Load(place, chunks) => rows::load(db, place, chunks).map_err(table_error(place, Diverged)),
        // `create` has already indexed the key, and SQLite has no locks on single tables.
        Action::Index { .. } | Action::NoWait => Ok(()),
        Action::Publish(publication) => publish(db, publication),
        Action::Write(sets) => sets
            .iter()
            .try_for_each(|set| rows::write(db, set).map_err(table_error(&set.place, Diverged))),
        Action::Prune(place, _) => Err(reload(place, "the source has dropped a partition")),
        Action::Alter(alterations) => alterations.iter().try_for_each(|one| alter(db, one)),
        Action::Rename(place, name) => rename(db, place, &name.name).map_err(table_error(place, Rejected)),
        Action::SetAside(place) => {
            let name = format!(
                "_towpath_dropped_{}_{}",
                place.number,
                visible_name(&place.definition)
            );
            rename(db, place, &name).map_err(table_error(place, Rejected))
        }
        Action::Drop(place) => drop_table(db, place),
        Action::Append(pages) => Ok(state::append(db, pages).map_err(target_error)?),
        Action::Trim(pages) => Ok(state::trim(db, pages.as_ref()).map_err(target_error)?),
        Action::Commit(checkpoint) => Ok(state::commit(db, checkpoint).map_err(target_error)?),
        Action::Rollback => Ok(db.execute_batch("ROLLBACK").map_err(target_error)?),
    }
}

fn create(db: &Connection, place: &Place) -> Result<()> {
    let table = &place.definition;
    let mut parts: Vec<_> = table.columns.iter().map(column_definition).collect();
    if !table.key.is_empty() {
        parts.push(format!("UNIQUE ({})", column_list(rows::key_columns(table))));
    }

    db.execute_batch(&format!(
        "CREATE TABLE {} ({})",
        quoted_table(place),
        parts.join(", ")
    ))
}

fn publish(db: &Connection, publication: &Publication) -> Result<(), TargetError> {
    let staging = &publication.staging;
    let visible = Place {
        role: Role::Visible,
        ..staging.clone()
    };
    rows::probe(db, staging).map_err(table_error(staging, Diverged))?;
    // Drop the old table only for a reload. At a first load it belongs to someone else, so let the rename fail.
    if publication.visible.is_some() {
        drop_table(db, &visible)?;
    }
    rename(db, staging, visible_name(&staging.definition)).map_err(table_error(&visible, Rejected))
}

fn alter(db: &Connection, Alteration { place, definition }: &Alteration) -> Result<(), TargetError> {
    let difference = Difference::between(&place.definition, definition);
    let mut changed = difference.changed_columns.iter();
    if changed.any(|(old, new)| type_name(old) != type_name(new)) {
        return Err(reload(place, "SQLite cannot change the type of a column"));
    }
    alter_columns(db, &quoted_table(place), &difference).map_err(table_error(place, Diverged))
}

fn alter_columns(db: &Connection, table: &str, difference: &Difference<'_>) -> Result<()> {
    let alter = |clause: String| db.execute_batch(&format!("ALTER TABLE {table} {clause}"));
    for column in &difference.dropped_columns {
        alter(format!("DROP COLUMN {}", quote_identifier(&column.name)))?;
    }
    // Columns can exchange their names, so each gets a temporary one first.
    for (old, _) in &difference.changed_columns {
        alter(format!(
            "RENAME {} TO _towpath_{}",
            quote_identifier(&old.name),
            old.id
        ))?;
    }
    for (_, new) in &difference.changed_columns {
        alter(format!(
            "RENAME _towpath_{} TO {}",
            new.id,
            quote_identifier(&new.name)
        ))?;
    }
    for column in &difference.added_columns {
        alter(format!("ADD COLUMN {}", column_definition(column)))?;
        let fill = format!("UPDATE {table} SET {} = ?", quote_identifier(&column.name));
        db.execute(&fill, [to_value(column, column.fill.as_deref())])?;
    }
    Ok(())
}

fn rename(db: &Connection, place: &Place, name: &str) -> Result<()> {
    if place.role == Role::Visible && !db.table_exists(None, visible_name(&place.definition))? {
        return Ok(());
    }
    // Without this pragma, the rename fails if an SQL view refers to the table that `publish` has just dropped.
    db.execute_batch("PRAGMA legacy_alter_table = ON")?;
    db.execute_batch(&format!(
        "ALTER TABLE {} RENAME TO {}",
        quoted_table(place),
        quote_identifier(name)
    ))
}

fn drop_table(db: &Connection, place: &Place) -> Result<(), TargetError> {
    let sql = format!("DROP TABLE IF EXISTS {}", quoted_table(place));
    db.execute_batch(&sql).map_err(table_error(place, Rejected))
}

/// Makes the sink load the table again, which is the fallback for any change that a target cannot make in place.
fn reload(place: &Place, reason: &str) -> TargetError {
    place.fault(Diverged, Problem::new(reason, "")).into()
}

fn column_definition(column: &Column) -> String {
    format!("{} {}", quote_identifier(&column.name), type_name(column))
}
