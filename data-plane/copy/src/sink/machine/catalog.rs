//! Applies the entries that decide which tables exist, and which of them can still follow the stream.

use std::sync::Arc;

use foldhash::HashSet;

use super::faults::Interruption;
use super::{MAX_TABLES, Machine};
use crate::messages::{Catalog, Departure, Start, Table};
use crate::references::Folder;
use crate::sink::difference::Difference;
use crate::sink::state::TableCopy;
use crate::sink::target::{Action, Alteration, Atomicity, Role};

const OTHER_ORIGIN: &str = "the source is now another database";
const OTHER_HISTORY: &str = "the source may lack transactions that the copy has";
const OTHER_LOG: &str = "the source could not continue where it had stopped reading its log";
const RECORDS_MISSING: &str = "the topic no longer has changes that the copy lacks";
const NOT_COPIED: &str = "the source had stopped sending changes";
const OTHER_GENERATION: &str = "rows may have changed in a way that the source's log does not explain";
const OLDER_DEFINITION: &str = "the source has sent an older definition than the copy has";
const OTHER_KEY: &str = "the key has changed";
pub(super) const OTHER_REFRESH: &str =
    "a resync was requested, or partitions have changed, or the source has changed rows without logging them";

impl Machine {
    pub(super) fn start(&mut self, start: Start) {
        let stream = &self.stream;
        let is_other_origin = start.origin != stream.origin;
        let is_confirmed = stream.origin.is_empty() || (start.resync != 0 && start.resync != stream.resync);
        // The copy may hold the only good data, so only an operator may have it overwritten.
        let is_refused = (is_other_origin || stream.is_forked)
            && !is_confirmed
            && self.tables.iter().any(|table| table.visible.is_some());
        let loss = if is_other_origin {
            Some(OTHER_ORIGIN)
        } else if stream.is_forked || (stream.is_unconfirmed && is_confirmed) {
            Some(OTHER_HISTORY)
        } else if start.log != stream.log {
            Some(OTHER_LOG)
        } else {
            (start.position > stream.position).then_some(RECORDS_MISSING)
        };
        for number in self
            .tables
            .numbers(|table| loss.is_some() || table.is_receiving())
        {
            self.tables.update(number, TableCopy::discard_load);
        }
        (
            self.stream.has_catalog,
            self.stream.early_catalogs,
            self.group.has_start,
        ) = (false, 0, true);
        self.stream.refused_origin = is_refused.then(|| start.origin.clone());
        if is_refused {
            return;
        }
        if let Some(reason) = loss {
            let cohort = self.new_number();
            for number in self.tables.numbers(|_| true) {
                self.tables.update(number, |table| {
                    table.freeze(reason, cohort);
                    table.progress.cohort = table.visible.as_ref().map_or(0, |_| cohort);
                    if is_other_origin {
                        depart(table, Departure::Released, cohort);
                        table.progress.id = None;
                    }
                });
            }
            (self.stream.position, self.stream.catalog_position) = (start.position, 0);
            self.stream.lineage = 0;
        }
        let stream = &mut self.stream;
        (stream.engine, stream.origin, stream.log) = (start.engine, start.origin, start.log);
        (stream.is_forked, stream.is_unconfirmed) = (false, stream.lineage != 0);
        (stream.resync, stream.request) = (start.resync, start.request);
    }

    /// Applies a catalog at its place in the stream, if possible.
    pub(super) fn receive_catalog(&mut self, catalog: Catalog) -> Result<(), Interruption> {
        self.group.catalog_count += 1;
        if self.group.catalog_count <= self.stream.early_catalogs {
            return Ok(());
        }
        // A run's first catalog must follow its start, and has no rows before it.
        if self.atomicity == Atomicity::Rows && !self.group.has_start {
            return Err(Interruption::EarlyCatalog(Box::new(catalog)));
        }
        self.catalog(catalog);
        let is_written = |number| self.group.has_cascaded || self.group.written.contains(&number);
        if self
            .tables
            .changed()
            .any(|number| is_written(number) && self.is_newly_frozen(number))
        {
            return Err(Interruption::FrozenInTransaction);
        }
        Ok(())
    }

    pub(super) fn catalog(&mut self, catalog: Catalog) {
        for folding in &catalog.foldings {
            if self
                .foldings
                .get(&folding.name)
                .is_none_or(|known| known.folding() != folding)
            {
                self.foldings
                    .insert(folding.name.clone(), Arc::new(Folder::new(folding)));
                self.has_new_foldings = true;
            }
        }
        // An older catalog cannot be ignored, because the run's changes follow it. Nor can a table go back in place.
        let is_older = catalog.position < self.stream.catalog_position;
        self.stream.catalog_position = catalog.position.max(self.stream.catalog_position);
        self.flush();
        let cohort = self.new_number();
        for (ids, departure) in [
            (&catalog.dropped, Departure::Dropped),
            (&catalog.released, Departure::Released),
        ] {
            for id in ids {
                if let Some(number) = self.tables.with_id(*id).map(|table| table.progress.number) {
                    self.tables
                        .update(number, |table| depart(table, departure, cohort));
                }
            }
        }
        if catalog.is_complete {
            self.stream.has_catalog = true;
            let listed = HashSet::from_iter(catalog.tables.iter().map(|table| table.id));
            let is_unlisted = |table: &TableCopy| {
                table
                    .wanted
                    .as_ref()
                    .is_some_and(|wanted| !listed.contains(&wanted.id))
            };
            for number in self.tables.numbers(is_unlisted) {
                self.tables
                    .update(number, |table| depart(table, Departure::Unspecified, cohort));
            }
        }
        for definition in catalog.tables {
            let (definition, translation) = self.translate(definition);
            let known = self.tables.with_id(definition.id);
            if known.is_none_or(|table| {
                table.wanted.as_deref() != Some(&definition) || table.translation != translation
            }) {
                let number = known
                    .map(|table| table.progress.number)
                    .unwrap_or_else(|| self.new_number());
                self.tables.update(number, |table| {
                    if is_older {
                        table.freeze(OLDER_DEFINITION, cohort);
                        table.discard_load();
                    }
                    table.set_translation(translation, cohort);
                    define(table, definition, cohort);
                });
            }
        }
        self.inherit_names();
        self.follow_definitions();
    }

    /// Changes the target's tables in the transaction that has the source's rows. What cannot be done now is left to the
    /// upkeep.
    fn follow_definitions(&mut self) {
        let changed = Vec::from_iter(self.tables.changed());
        let unparked = Vec::from_iter(changed.iter().copied().filter(|number| !self.was_parked(*number)));
        let is_dropped = |number: &u64| {
            self.tables
                .get(*number)
                .is_some_and(|table| table.progress.departure() == Departure::Dropped)
        };
        for number in Vec::from_iter(unparked.iter().copied().filter(is_dropped).take(MAX_TABLES)) {
            self.remove_if_dropped(number);
        }
        for number in unparked {
            if self.tables.get(number).is_some_and(TableCopy::is_misnamed) {
                self.claim_name(number);
            }
        }
        let mut alterations = Vec::new();
        for number in changed {
            self.tables.update(number, |table| {
                alterations.extend(alter(table, Role::Visible));
                alterations.extend(alter(table, Role::Staging));
            });
        }
        if !alterations.is_empty() {
            self.push(Action::Alter(alterations));
        }
    }
}

pub(super) fn depart(table: &mut TableCopy, departure: Departure, cohort: u64) {
    if table.wanted.take().is_some() || table.progress.departure() != departure {
        table.freeze(NOT_COPIED, cohort);
        table.discard_load();
        table.clear_problems();
        table.progress.set_departure(departure);
    }
}

fn define(table: &mut TableCopy, definition: Table, cohort: u64) {
    let staging = table.following(Role::Staging);
    if staging.is_none_or(|old| old.refresh != definition.refresh || why_stale(old, &definition).is_some()) {
        table.discard_load();
    }
    if let Some(visible) = table.following(Role::Visible) {
        if let Some(reason) = why_stale(visible, &definition) {
            table.freeze(reason, cohort);
        } else if visible.refresh != definition.refresh {
            OTHER_REFRESH.clone_into(&mut table.progress.reload_reason);
        }
    }
    table.progress.id = Some(definition.id);
    table.progress.set_departure(Departure::Unspecified);
    table.wanted = Some(Arc::new(definition));
}

/// Why rows of the old definition cannot take the changes of the new one, if they cannot.
fn why_stale(old: &Table, new: &Table) -> Option<&'static str> {
    if new.withheld.is_some() {
        Some(NOT_COPIED)
    } else if old.key != new.key {
        Some(OTHER_KEY)
    } else {
        (old.generation != new.generation).then_some(OTHER_GENERATION)
    }
}

/// Gives a following table the wanted columns, indexes and types, and returns what the target must do for that.
fn alter(table: &mut TableCopy, role: Role) -> Option<Alteration> {
    let (old, wanted) = (table.following(role)?, table.wanted.as_ref()?);
    let definition = if old.name == wanted.name && old.refresh == wanted.refresh {
        Arc::clone(wanted)
    } else {
        Arc::new(Table {
            name: old.name.clone(),
            refresh: old.refresh,
            ..Table::clone(wanted)
        })
    };
    let place = table.place(role)?;
    match role {
        Role::Visible => table.visible = Some(Arc::clone(&definition)),
        Role::Staging => table.staging = table.wanted.clone(),
    }
    let differs = !Difference::between(&place.definition, &definition).is_empty();
    differs.then_some(Alteration { place, definition })
}
