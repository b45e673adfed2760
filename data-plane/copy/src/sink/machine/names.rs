//! Gives visible tables the source's names. This is independent of their rows, so a frozen table is renamed too.

use std::sync::Arc;
use std::time::Duration;

use super::Machine;
use super::catalog::depart;
use crate::messages::{Departure, Name, Problem, Table};
use crate::sink::state::TableCopy;
use crate::sink::target::{Action, Role};

const REPLACED: &str = "another table has taken its name in the source";

impl Machine {
    /// Makes each table that is no longer copied the copy of the table that now has its name, which keeps its views and
    /// grants.
    pub(super) fn inherit_names(&mut self) {
        let needs_name =
            |table: &TableCopy| table.wanted.is_some() && (table.visible.is_none() || table.is_misnamed());
        let mut heirs = self.tables.numbers(needs_name);
        // An heir leaves its own visible table behind, which another table may inherit in turn.
        loop {
            let count = heirs.len();
            heirs.retain(|heir| self.inherit(*heir).is_none());
            if heirs.len() == count {
                return;
            }
        }
    }

    fn inherit(&mut self, number: u64) -> Option<()> {
        let heir = self.tables.get(number)?;
        let holder = &self
            .tables
            .holder_of(heir.name())
            .filter(|holder| holder.wanted.is_none())?
            .progress;
        let (wanted, translation, id) = (heir.wanted.clone(), heir.translation.clone(), heir.progress.id);
        // A table of an earlier origin has no ID. It has not been dropped, and only its name can match it.
        let (holder, is_replaced) = (holder.number, holder.id.is_some());
        if self.settings.keeps_dropped && is_replaced {
            self.tables
                .update(holder, |table| depart(table, Departure::Dropped, 0));
            return None;
        }
        self.tables.update(number, |table| {
            depart(table, Departure::Dropped, 0);
            table.progress.id = None;
        });
        self.tables.update(holder, |table| {
            (table.wanted, table.progress.id, table.progress.is_inherited) = (wanted, id, true);
            table.translation = translation;
            table.progress.set_departure(Departure::Unspecified);
            table.clear_problems();
            if is_replaced {
                REPLACED.clone_into(&mut table.progress.reload_reason);
            }
        });
        Some(())
    }

    pub(super) fn remove_if_dropped(&mut self, number: u64) {
        let table = self
            .tables
            .get(number)
            .filter(|table| table.progress.departure() == Departure::Dropped);
        if let Some(place) = table.and_then(|table| table.place(Role::Visible)) {
            self.push(if self.settings.keeps_dropped {
                Action::SetAside(place)
            } else {
                Action::Drop(place)
            });
            self.tables.update(number, |table| table.visible = None);
        }
    }

    /// Moves other tables out of a table's wanted name, and renames its visible table. If one of them cannot move, parks
    /// the table and returns `false`.
    pub(super) fn claim_name(&mut self, number: u64) -> bool {
        // Each table wants the name of the next.
        let mut chain = Vec::from_iter(self.tables.get(number).cloned());
        while let Some(holder) = chain
            .last()
            .filter(|last| last.wanted.is_some())
            .and_then(|last| self.tables.holder_of(last.name()))
        {
            let held_by = holder.progress.number;
            if held_by == number {
                if holder.is_misnamed() {
                    self.rename(number, temporary_name(holder));
                }
                break;
            }
            let wants_to_move = holder.is_misnamed() || holder.progress.departure() == Departure::Dropped;
            // A parked table's step is likely to fail, so only the retry of another parked table may include it.
            let may_move = !self.was_parked(held_by) || self.was_parked(number);
            if !wants_to_move || !may_move || chain.iter().any(|table| table.progress.number == held_by) {
                let reason = format!(
                    "its name is not free until the copy of \"{}\" is renamed or dropped",
                    holder.source_name()
                );
                let problem = self
                    .name_collision(number, held_by)
                    .unwrap_or_else(|| Problem::new(reason, "fix that table's problem"));
                self.tables
                    .update(number, |table| table.progress.step_problem = Some(problem));
                self.schedule.delay_step(number, Duration::ZERO, self.now);
                return false;
            }
            chain.push(holder.clone());
        }
        for table in chain.iter().rev() {
            self.remove_if_dropped(table.progress.number);
            if table.is_misnamed() {
                self.rename(table.progress.number, table.name().clone());
            }
        }
        true
    }

    fn rename(&mut self, number: u64, name: Name) {
        let Some(place) = self
            .tables
            .get(number)
            .and_then(|table| table.place(Role::Visible))
        else {
            return;
        };
        let renamed = Table {
            name: Some(name.clone()),
            ..Table::clone(&place.definition)
        };
        self.push(Action::Rename(place, name));
        self.tables
            .update(number, |table| table.visible = Some(Arc::new(renamed)));
    }
}

pub(super) fn temporary_name(table: &TableCopy) -> Name {
    Name::new(
        &table.name().schema,
        format!("_towpath_renaming_{}", table.progress.number),
    )
}
