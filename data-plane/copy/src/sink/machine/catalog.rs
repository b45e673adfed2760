//! Applies the entries that decide which tables exist, and which of them can still follow the stream.

use std::sync::Arc;

use foldhash::HashSet;

use super::faults::Interruption;
use super::{MAX_TABLES, Machine};
use crate::messages::{Catalog, Departure, ResumableLoad, Start, Table};
use crate::references::Folder;
use crate::sink::difference::Difference;
use crate::sink::state::TableCopy;
use crate::sink::target::{Action, Alteration, Atomicity, Role};

const OTHER_ORIGIN: &str = "the source is now another database";
const OTHER_HISTORY: &str = "the source may lack transactions that the copy has";
const OTHER_LOG: &str = "the source could not continue where it had stopped reading its log";
const RECORDS_MISSING: &str = "the topic no longer has changes that the copy lacks";
const NOT_COPIED: &str = "the source had stopped sending changes";
const OTHER_GENERATION: &str = "its settings in the source have changed, or rows may have changed in a way that the log does not explain";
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
        for number in self.tables.numbers(|table| table.hold.load.is_some()) {
            self.update_load(number, ResumableLoad::pause);
        }
        self.stream.has_catalog = false;
        self.stream.early_catalogs = 0;
        self.open.has_start = true;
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
            self.stream.position = start.position;
            self.stream.catalog_position = 0;
            self.stream.lineage = 0;
        }
        let stream = &mut self.stream;
        stream.engine = start.engine;
        stream.origin = start.origin;
        stream.log = start.log;
        stream.is_forked = false;
        stream.is_unconfirmed = stream.lineage != 0;
        stream.resync = start.resync;
        stream.request = start.request;
        stream.fingerprint = start.fingerprint;
    }

    /// Applies a catalog within the open transaction, or returns the [`Interruption`] that prevents this.
    pub(super) fn receive_catalog(&mut self, catalog: Catalog) -> Result<(), Interruption> {
        self.open.catalog_count += 1;
        if self.open.catalog_count <= self.stream.early_catalogs {
            return Ok(());
        }
        // DDL would implicitly commit earlier rows, so the catalog needs its own transaction.
        // No rows precede a run's first catalog.
        if self.atomicity == Atomicity::Rows && !self.open.has_start {
            return Err(Interruption::EarlyCatalog(Box::new(catalog)));
        }
        self.catalog(catalog);
        let is_written = |number| self.open.has_cascaded || self.open.written.contains(&number);
        if self
            .tables
            .changed()
            .any(|number| is_written(number) && self.is_newly_frozen(number))
        {
            return Err(Interruption::FrozenInTransaction);
        }
        Ok(())
    }

    pub(super) fn catalog(&mut self, mut catalog: Catalog) {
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
        // A replayed, older catalog still describes the changes that follow.
        // Alterations cannot be undone, so differing tables reload.
        let is_older = catalog.position < self.stream.catalog_position;
        self.stream.catalog_position = catalog.position.max(self.stream.catalog_position);
        self.flush();
        let bases = self.held_bases();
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
        let embeddings = self.resolve_embeddings(&mut catalog.tables);
        for definition in catalog.tables {
            self.adopt_foreign_keys(&definition);
            let (definition, translation) = self.translate(definition, &embeddings);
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
        self.reload_redefined(&bases, cohort);
        self.follow_definitions();
    }

    /// Drops, renames and alters the target's tables in the open transaction.
    /// Steps that cannot run now are left to maintenance.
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
        self.hold_for_new_indexes(&changed);
        let mut alterations = Vec::new();
        for number in changed {
            self.tables.update(number, |table| {
                for role in [Role::Visible, Role::Staging] {
                    if table.journal(role).is_none() {
                        alterations.extend(alter(table, role));
                    }
                }
            });
        }
        if !alterations.is_empty() {
            self.push(Action::Alter(alterations));
        }
    }

    /// Holds the large tables whose indexes change, so that a job can build them.
    fn hold_for_new_indexes(&mut self, changed: &[u64]) {
        // Readers must not see a part of a source transaction for as long as the job takes.
        if !self.open.written.is_empty() || self.open.has_cascaded {
            return;
        }
        for &number in changed {
            let is_due = |table: &TableCopy| {
                table.hold.visible == 0
                    && (table.lacks_only_indexes(Role::Visible) || table.with_new_columns().is_some())
            };
            if self.needs_job(&[number]) && self.tables.get(number).is_some_and(is_due) {
                self.hold(&[number]);
            }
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

/// Returns the reason if changing the definition from `old` to `new` requires a reload.
fn why_stale(old: &Table, new: &Table) -> Option<&'static str> {
    if new.withheld.is_some() {
        Some(NOT_COPIED)
    } else if old.key != new.key {
        Some(OTHER_KEY)
    } else {
        (old.generation != new.generation).then_some(OTHER_GENERATION)
    }
}

/// Updates the visible or staging definition to `wanted`, if that table follows the stream.
/// Returns the alteration to run, if any.
pub(super) fn alter(table: &mut TableCopy, role: Role) -> Option<Alteration> {
    let definition = table.next_definition(role)?;
    let place = table.place(role)?;
    match role {
        Role::Visible => table.visible = Some(Arc::clone(&definition)),
        Role::Staging => table.staging = table.wanted.clone(),
    }
    let differs = !Difference::between(&place.definition, &definition).is_empty();
    differs.then_some(Alteration { place, definition })
}
