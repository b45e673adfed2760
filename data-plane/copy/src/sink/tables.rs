//! The states of all tables, with their indexes. Changes are committed or undone with the target's transaction, at a cost
//! that depends only on the changed tables.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use foldhash::HashMap;

use super::cascades::TableSet;
use super::state::{TableCopy, name_of};
use super::target::{Place, Role};
use crate::messages::{Name, Reference, Table};

#[derive(Debug, Default)]
pub(super) struct Tables {
    by_number: BTreeMap<u64, TableCopy>,
    by_id: HashMap<u64, u64>,
    by_visible_name: HashMap<Name, u64>,
    /// `(cohort, is publishable, table number)`, so that the unfinished members of a cohort sort first.
    cohorts: BTreeSet<(u64, bool, u64)>,
    /// `(parent's source ID, child's table number)` for each foreign key.
    children: BTreeSet<(u64, u64)>,
    /// `(journal, table number, role)` for each held table.
    held: BTreeSet<(u64, u64, Role)>,
    /// How many tables are [behind](TableCopy::is_behind).
    behind_count: usize,
    /// The committed state of each changed table, or `None` for a table that is new.
    undo: BTreeMap<u64, Option<TableCopy>>,
}

impl Tables {
    pub(super) fn new(stored: Vec<TableCopy>) -> Self {
        let mut tables = Self::default();
        for table in stored {
            tables.replace(table.progress.number, Some(table));
        }
        tables
    }

    pub(super) fn get(&self, number: u64) -> Option<&TableCopy> {
        self.by_number.get(&number)
    }

    pub(super) fn with_id(&self, id: u64) -> Option<&TableCopy> {
        self.get(*self.by_id.get(&id)?)
    }

    /// The table number of a source table.
    pub(super) fn number_of(&self, id: u64) -> Option<u64> {
        self.with_id(id).map(|table| table.progress.number)
    }

    /// See [`TableCopy::places`].
    pub(super) fn places(&self, table_set: TableSet, id: u64) -> Vec<Place> {
        self.with_id(id)
            .map(|table| table.places(table_set))
            .unwrap_or_default()
    }

    /// The wanted definition of a source table.
    pub(super) fn definition(&self, id: u64) -> Option<&Table> {
        self.with_id(id)?.wanted.as_deref()
    }

    /// The foreign keys that point to source table `id`, each with the child table's definition.
    pub(super) fn children(&self, id: u64) -> impl Iterator<Item = (&Table, &Reference)> {
        let links = self.children.range((id, 0)..=(id, u64::MAX));
        links
            .filter_map(|(_, number)| self.get(*number)?.wanted.as_deref())
            .flat_map(|child| child.references.iter().map(move |reference| (child, reference)))
            .filter(move |(_, reference)| reference.parent == Some(id))
    }

    /// The table that has this name in the target.
    pub(super) fn holder_of(&self, name: &Name) -> Option<&TableCopy> {
        self.get(*self.by_visible_name.get(name)?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TableCopy> {
        self.by_number.values()
    }

    pub(super) fn numbers(&self, is_selected: impl Fn(&TableCopy) -> bool) -> Vec<u64> {
        self.iter()
            .filter(|table| is_selected(table))
            .map(|table| table.progress.number)
            .collect()
    }

    /// Whether any table is held or frozen.
    pub(super) fn has_behind(&self) -> bool {
        self.behind_count > 0
    }

    pub(super) fn cohort(&self, cohort: u64) -> impl Iterator<Item = u64> {
        let members = self.cohorts.range((cohort, false, 0)..=(cohort, true, u64::MAX));
        members.map(|(_, _, number)| *number)
    }

    /// Returns the members of a cohort if all are ready to publish. Otherwise returns nothing.
    pub(super) fn finished_cohort(&self, cohort: u64) -> impl Iterator<Item = u64> {
        let members = self.cohorts.range((cohort, false, 0)..=(cohort, true, u64::MAX));
        members.map_while(|(_, is_publishable, number)| is_publishable.then_some(*number))
    }

    /// The tables whose changes go to a journal.
    pub(super) fn held_in(&self, journal: u64) -> impl Iterator<Item = (&TableCopy, Role)> {
        let members = self
            .held
            .range((journal, 0, Role::Visible)..=(journal, u64::MAX, Role::Staging));
        members.filter_map(|(_, number, role)| Some((self.get(*number)?, *role)))
    }

    pub(super) fn held_places(&self, journal: u64) -> Vec<Place> {
        self.held_in(journal)
            .filter_map(|(table, role)| table.place(role))
            .collect()
    }

    pub(super) fn committed(&self, number: u64) -> Option<&TableCopy> {
        self.undo
            .get(&number)
            .map_or_else(|| self.get(number), Option::as_ref)
    }

    pub(super) fn all_committed(&self) -> impl Iterator<Item = &TableCopy> {
        let unchanged = self
            .iter()
            .filter(|table| !self.undo.contains_key(&table.progress.number));
        let mut all: Vec<_> = unchanged.chain(self.undo.values().flatten()).collect();
        all.sort_by_key(|table| table.progress.number);
        all.into_iter()
    }

    /// The table number of each table with uncommitted changes.
    pub(super) fn changed(&self) -> impl Iterator<Item = u64> {
        self.undo.keys().copied()
    }

    pub(super) fn has_changed(&self, number: u64) -> bool {
        self.undo.contains_key(&number)
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Whether the sink had parked the table before the open transaction.
    pub(super) fn was_parked(&self, number: u64) -> bool {
        self.committed(number).is_some_and(TableCopy::has_failed)
    }

    /// The tables that the open transaction has frozen, and that are still copied.
    pub(super) fn newly_frozen(&self) -> impl Iterator<Item = &TableCopy> {
        self.undo.iter().filter_map(|(number, before)| {
            let after = self.get(*number)?;
            let was_frozen = before.as_ref()?.progress.is_frozen;
            (after.wanted.is_some() && after.progress.is_frozen && !was_frozen).then_some(after)
        })
    }

    /// Changes or adds a table. Removes the table if `change` leaves it without any definition.
    pub(super) fn update(&mut self, number: u64, change: impl FnOnce(&mut TableCopy)) {
        let mut table = self.get(number).cloned().unwrap_or_default();
        table.progress.number = number;
        change(&mut table);
        let exists = table.wanted.is_some()
            || table.visible.is_some()
            || table.staging.is_some()
            || table.omitted.is_some();
        let table = exists.then_some(table);
        if table.as_ref() != self.get(number) {
            let before = self.replace(number, table);
            self.undo.entry(number).or_insert(before);
        }
    }

    /// Keeps the changes, and returns the changed tables' earlier states.
    pub(super) fn commit(&mut self) -> BTreeMap<u64, Option<TableCopy>> {
        take(&mut self.undo)
    }

    pub(super) fn roll_back(&mut self) {
        for (number, table) in take(&mut self.undo) {
            self.replace(number, table);
        }
    }

    fn replace(&mut self, number: u64, table: Option<TableCopy>) -> Option<TableCopy> {
        let before = self.by_number.remove(&number);
        if let Some(before) = &before {
            // Remove the old ID and name from the indexes only if they still refer to this table, because another table
            // may already have taken them over.
            if let Some(id) = before
                .progress
                .id
                .filter(|id| self.by_id.get(id) == Some(&number))
            {
                self.by_id.remove(&id);
            }
            let name = before.visible.as_deref().map(name_of);
            if let Some(name) = name.filter(|name| self.by_visible_name.get(*name) == Some(&number)) {
                self.by_visible_name.remove(name);
            }

            self.behind_count -= usize::from(before.is_behind());
            for link in links(before) {
                self.children.remove(&link);
            }
            for hold in holds(before) {
                self.held.remove(&hold);
            }
            if let Some(membership) = membership(before) {
                self.cohorts.remove(&membership);
            }
        }

        if let Some(table) = table {
            self.by_id.extend(table.progress.id.map(|id| (id, number)));
            self.by_visible_name.extend(
                table
                    .visible
                    .as_deref()
                    .map(|visible| (name_of(visible).clone(), number)),
            );
            self.behind_count += usize::from(table.is_behind());
            self.children.extend(links(&table));
            self.held.extend(holds(&table));
            self.cohorts.extend(membership(&table));
            self.by_number.insert(number, table);
        }
        before
    }
}

/// Returns the cohort with which a table is published. A parked table has no cohort, so that it does not delay other
/// tables.
pub(super) fn cohort_of(table: &TableCopy) -> Option<u64> {
    let cohort = table.progress.cohort;
    (cohort != 0 && table.wanted.is_some() && table.problem().is_none()).then_some(cohort)
}

fn membership(table: &TableCopy) -> Option<(u64, bool, u64)> {
    Some((cohort_of(table)?, table.is_publishable(), table.progress.number))
}

fn holds(table: &TableCopy) -> impl Iterator<Item = (u64, u64, Role)> {
    [Role::Visible, Role::Staging]
        .into_iter()
        .filter_map(|role| Some((table.journal(role)?, table.progress.number, role)))
}

fn links(table: &TableCopy) -> impl Iterator<Item = (u64, u64)> {
    let references = table.wanted.iter().flat_map(|wanted| &wanted.references);
    references.filter_map(|reference| Some((reference.parent?, table.progress.number)))
}
