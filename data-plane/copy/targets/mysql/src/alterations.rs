//! Divides a migration into statements with one change each. MySQL accepts combined changes that corrupt the table,
//! such as a dropped index together with a reused column name.

use towpath_copy::messages::{Column, Table};
use towpath_copy::sink::Difference;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_target::faults::Result;
use towpath_sql_target::names::PREFIX;

use crate::link::Link;
use crate::sql::{ROW_ID, column_structure, declaration, has_primary_key, quoted};
use crate::values::Field;

/// An `ALTER TABLE` clause, and the algorithm to run it with.
pub(super) type Change = (String, Algorithm);

/// Returns the changes in the order in which they must run.
pub(super) fn column_changes(old: &Table, new: &Table) -> Result<Vec<Change>> {
    let difference = Difference::between(old, new);
    let mut changes = Vec::new();
    for column in difference.dropped_columns {
        changes.push((format!("DROP {}", quoted(&column.name)), Algorithm::InstantOrCopy));
    }
    changes.extend(renames(&difference.changed_columns)?);
    for (before, after) in difference.changed_columns {
        let algorithm = if before.is_nullable == after.is_nullable {
            Algorithm::Default
        } else {
            Algorithm::Copy
        };
        if column_structure(before)? != column_structure(after)? {
            changes.push((format!("MODIFY {}", declaration(after)?), algorithm));
        }
    }
    changes.extend(additions(old, new)?);
    Ok(changes)
}

/// Returns the column renames. A column whose name an earlier column takes is first given a temporary name.
fn renames(columns: &[(&Column, &Column)]) -> Result<Vec<Change>> {
    let mut to_spare_names = Vec::new();
    let mut to_new_names = Vec::new();
    for (at, (before, after)) in columns.iter().enumerate() {
        let mut column = Column::clone(before);
        let name = before.name.to_lowercase();
        if columns[..at]
            .iter()
            .any(|(_, earlier)| earlier.name.to_lowercase() == name)
        {
            to_spare_names.push(rename(&mut column, format!("{PREFIX}renaming_{}", before.id))?);
        }
        if column.name != after.name {
            to_new_names.push(rename(&mut column, after.name.clone())?);
        }
    }
    Ok([to_spare_names, to_new_names].concat())
}

fn rename(column: &mut Column, to: String) -> Result<Change> {
    let from = std::mem::replace(&mut column.name, to);
    let clause = format!("CHANGE {} {}", quoted(&from), declaration(column)?);
    Ok((clause, Algorithm::Default))
}

/// Returns the changes that add columns. A temporary default fills each new column in the existing rows.
fn additions(old: &Table, new: &Table) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    let mut position = if has_primary_key(new) {
        "FIRST".to_owned()
    } else {
        format!("AFTER {ROW_ID}")
    };

    for column in &new.columns {
        if old.column(column.id).is_none() {
            let declared = declaration(column)?;
            let default = match &column.fill {
                Some(fill) => format!(" DEFAULT {}", Field::new(column).default(fill)),
                None => String::new(),
            };
            changes.push((
                format!("ADD {declared}{default} {position}"),
                Algorithm::InstantOrCopy,
            ));
            if column.fill.is_some() {
                changes.push((format!("MODIFY {declared}"), Algorithm::Default));
            }
        }
        position = format!("AFTER {}", quoted(&column.name));
    }
    Ok(changes)
}

pub(super) async fn alter(link: &mut Link, name: &str, (clause, algorithm): &Change) -> Result<(), DbError> {
    let sql = format!("ALTER TABLE {} {clause}", quoted(name));
    match (
        link.run(&algorithm.statement(&sql)).await,
        algorithm.fallback(&sql),
    ) {
        (Err(DbError::Statement(_)), Some(fallback)) => link.run(&fallback).await.map(drop),
        (outcome, _) => outcome.map(drop),
    }
}
