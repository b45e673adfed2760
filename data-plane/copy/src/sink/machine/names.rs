//! Gives visible tables the source's names. This is independent of their rows, so a frozen table is renamed too.

use std::sync::Arc;

use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use crate::messages::{Departure, Name, Problem, Table};
use crate::sink::settings::Settings;
use crate::sink::state::TableCopy;
use crate::sink::tables::Tables;
use crate::sink::target::{Action, Role};
use crate::translation::table_collision;

const REPLACED: &str = "another table has taken its name in the source";

/// Assigns table names. Holds the setting that decides how the name of a dropped table is freed.
#[derive(Debug)]
pub(super) struct Names {
    keeps_dropped: bool,
}

impl Names {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            keeps_dropped: settings.keeps_dropped,
        }
    }

    /// If source table A is no longer copied and B takes its name, B reuses A's target table.
    /// This preserves the SQL views and grants on the target table.
    pub(super) fn inherit_all(&self, ledger: &mut Ledger) {
        let needs_name =
            |table: &TableCopy| table.wanted.is_some() && (table.visible.is_none() || table.is_misnamed());
        let mut successors = ledger.tables().numbers(needs_name);

        // Repeat for chains of renames: when B takes over A's target table, B's old target table becomes free for C.
        loop {
            let count = successors.len();
            successors.retain(|successor| self.inherit(*successor, ledger).is_none());
            if successors.len() == count {
                return;
            }
        }
    }

    fn inherit(&self, number: u64, ledger: &mut Ledger) -> Option<()> {
        let successor = ledger.tables().get(number)?;
        let holder = &ledger
            .tables()
            .holder_of(successor.name())
            .filter(|holder| holder.wanted.is_none())?
            .progress;
        let wanted = successor.wanted.clone();
        let translation = successor.translation.clone();
        let id = successor.progress.id;

        // A holder without an ID came from a previous source database.
        // It was never dropped, so `keeps_dropped` does not apply.
        let is_replaced = holder.id.is_some();
        let holder = holder.number;
        if self.keeps_dropped && is_replaced {
            ledger.update(holder, |table| table.depart(Departure::Dropped, 0));
            return None;
        }

        ledger.update(number, |table| {
            table.depart(Departure::Dropped, 0);
            table.progress.id = None;
        });
        ledger.update(holder, |table| {
            table.wanted = wanted;
            table.progress.id = id;
            table.progress.is_inherited = true;
            table.translation = translation;
            table.progress.set_departure(Departure::Unspecified);
            table.clear_problems();
            if is_replaced {
                REPLACED.clone_into(&mut table.progress.reload_reason);
            }
        });
        Some(())
    }

    pub(super) fn remove_if_dropped(&self, number: u64, ledger: &mut Ledger, open: &mut OpenTransaction) {
        let table = ledger
            .tables()
            .get(number)
            .filter(|table| table.progress.departure() == Departure::Dropped);
        if let Some(place) = table.and_then(|table| table.place(Role::Visible)) {
            // Never set a hidden table aside, because that would make it searchable.
            let removal = if self.keeps_dropped && !place.definition.is_hidden {
                Action::SetAside(place)
            } else {
                Action::Drop(place)
            };
            open.push(removal, ledger);
            ledger.update(number, |table| table.visible = None);
        }
    }

    /// Gives a table its wanted name, after renaming or dropping the tables that are in the way.
    /// If the name cannot be freed, parks the table and returns `false`. The caller must then schedule a retry.
    pub(super) fn claim(&self, number: u64, ledger: &mut Ledger, open: &mut OpenTransaction) -> bool {
        // Each table in `chain` wants the name that the next one currently has.
        let mut chain = Vec::from_iter(ledger.tables().get(number).cloned());
        while let Some(holder) = chain
            .last()
            .filter(|last| last.wanted.is_some())
            .and_then(|last| ledger.tables().holder_of(last.name()))
        {
            let held_by = holder.progress.number;
            if held_by == number {
                if holder.is_misnamed() {
                    rename(number, temporary_name(holder), ledger, open);
                }
                break;
            }

            let wants_to_move = holder.is_misnamed() || holder.progress.departure() == Departure::Dropped;
            // Renaming a parked holder is likely to fail. Try only if the table that needs the name is parked too.
            let may_move = !ledger.tables().was_parked(held_by) || ledger.tables().was_parked(number);
            if !wants_to_move || !may_move || chain.iter().any(|table| table.progress.number == held_by) {
                let reason = format!(
                    "its name is not free until the copy of \"{}\" is renamed or dropped",
                    holder.source_name()
                );
                let problem = name_collision(number, held_by, ledger.tables())
                    .unwrap_or_else(|| Problem::new(reason, "fix that table's problem"));
                ledger.update(number, |table| table.progress.step_problem = Some(problem));
                return false;
            }
            chain.push(holder.clone());
        }

        for table in chain.iter().rev() {
            self.remove_if_dropped(table.progress.number, ledger, open);
            if table.is_misnamed() {
                rename(table.progress.number, table.name().clone(), ledger, open);
            }
        }
        true
    }
}

pub(super) fn temporary_name(table: &TableCopy) -> Name {
    Name::new(
        &table.name().schema,
        format!("_towpath_renaming_{}", table.progress.number),
    )
}

fn rename(number: u64, name: Name, ledger: &mut Ledger, open: &mut OpenTransaction) {
    let Some(place) = ledger
        .tables()
        .get(number)
        .and_then(|table| table.place(Role::Visible))
    else {
        return;
    };
    let renamed = Table {
        name: Some(name.clone()),
        ..Table::clone(&place.definition)
    };

    open.push(Action::Rename(place, name), ledger);
    ledger.update(number, |table| table.visible = Some(Arc::new(renamed)));
}

/// Returns a problem if the two tables have different source names that translate to the same target name.
fn name_collision(number: u64, holder: u64, tables: &Tables) -> Option<Problem> {
    let table = tables.get(number)?;
    let holder = tables.get(holder)?;
    (table.wanted.as_ref()?.name == holder.wanted.as_ref()?.name
        && table.source_name() != holder.source_name())
    .then(|| table_collision(table.source_name(), holder.source_name()))
}
