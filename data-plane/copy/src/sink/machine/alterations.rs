//! Decides which part of a new definition a table gets at once. A large visible table keeps its old indexes until
//! [`maintenance`](super::maintenance) has had the new ones built, so that it can take changes during the build.

use std::sync::Arc;

use super::ledger::Ledger;
use crate::messages::{Index, Table};
use crate::sink::difference::Difference;
use crate::sink::state::TableCopy;
use crate::sink::target::{Alteration, Role};

/// Whether a following table must be altered before it takes more changes.
pub(super) fn is_due(table: &TableCopy, role: Role, ledger: &Ledger) -> bool {
    match role {
        Role::Visible => table.visible != due_definition(table, role, ledger),
        Role::Staging => table.is_outdated(role),
    }
}

/// Whether the alteration that is due changes the table in the target, and not only its stored definition.
pub(super) fn needs_ddl(table: &TableCopy, role: Role, ledger: &Ledger) -> bool {
    let definitions = table.following(role).zip(due_definition(table, role, ledger));
    definitions.is_some_and(|(old, new)| !Difference::between(old, &new).is_empty())
}

/// Gives a following table the definition that is due. Returns the alteration to run, if any.
pub(super) fn alter(number: u64, role: Role, ledger: &mut Ledger) -> Option<Alteration> {
    let table = ledger.tables().get(number)?;
    let definition = due_definition(table, role, ledger)?;
    let place = table.place(role)?;
    ledger.update(number, |table| match role {
        Role::Visible => table.visible = Some(Arc::clone(&definition)),
        Role::Staging => table.staging = table.wanted.clone(),
    });

    let differs = !Difference::between(&place.definition, &definition).is_empty();
    differs.then_some(Alteration { place, definition })
}

/// Gives a visible table its deferred indexes, and returns the alteration that builds them.
pub(super) fn complete_indexes(number: u64, ledger: &mut Ledger) -> Option<Alteration> {
    let table = ledger.tables().get(number)?;
    let definition = table.next_definition(Role::Visible)?;
    let place = table.place(Role::Visible)?;
    ledger.update(number, |table| {
        table.visible = Some(Arc::clone(&definition));
        table.progress.step_problem = None;
    });
    Some(Alteration { place, definition })
}

fn due_definition(table: &TableCopy, role: Role, ledger: &Ledger) -> Option<Arc<Table>> {
    let old = table.following(role)?;
    let new = table.next_definition(role)?;
    if role == Role::Staging || old.indexes == new.indexes || !ledger.needs_job(&[table.progress.number]) {
        return Some(new);
    }

    Some(Arc::new(Table {
        indexes: interim_indexes(old, &new),
        ..Table::clone(&new)
    }))
}

/// The indexes that a table has until its deferred index changes are made.
fn interim_indexes(old: &Table, new: &Table) -> Vec<Index> {
    let difference = Difference::between(old, new);
    if difference.dropped_columns.is_empty() && difference.changed_columns.is_empty() {
        return old.indexes.clone();
    }

    // The old indexes may not fit the new columns, so defer only the additions. Changes need the key's index at once.
    let exists = |index: &Index| {
        old.indexes.iter().any(|before| {
            let renamed = Index {
                name: index.name.clone(),
                ..before.clone()
            };
            before.name == index.name || renamed == *index
        })
    };
    let is_of_key =
        |index: &Index| index.is_unique && index.parts.iter().all(|part| new.key.contains(&part.column));
    let kept = new
        .indexes
        .iter()
        .filter(|index| exists(index) || is_of_key(index));
    kept.cloned().collect()
}
