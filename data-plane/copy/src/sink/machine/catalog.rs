//! Applies the source's catalogs, which decide which tables exist, and which of them can still follow the stream.

use std::sync::Arc;

use foldhash::HashSet;
use towpath_connect::{Finding, FindingKind, Severity};

use super::alterations::alter;
use super::grouping::MAX_TABLES;
use super::ledger::Ledger;
use super::names::Names;
use super::transaction::OpenTransaction;
use super::{conditions, embedding, holds, selection, ties};
use crate::keys::CASTS;
use crate::messages::{Catalog, Departure, PARTITION_REMOVED, Prune, Table, Translation};
use crate::sink::cascades::TableSet;
use crate::sink::state::{NOT_COPIED, TableCopy, name_of};
use crate::sink::target::{Action, Role};
use crate::translation::{Embeddings, Translator};

const OTHER_GENERATION: &str = "its settings in the source have changed, or rows may have changed in a way that the log does not explain";
const OLDER_DEFINITION: &str = "the source has sent an older definition than the copy has";
const OTHER_DEFINITION: &str = "its definition has changed";
const OTHER_KEY: &str = "the key has changed";
const OTHER_LAYOUT: &str = "its sorting key, partitioning or TTL has changed";
const OTHER_REVISION: &str = "its columns get the types of another release";
const OTHER_REFRESH: &str =
    "a resync was requested, or partitions have changed, or the source has changed rows without logging them";

/// The rules that turn the source's definitions into the target's.
///
/// # Invariants
///
/// - Every wanted definition in the [`Ledger`] has been translated, so the rest of the sink sees only the target's types.
/// - A table whose rows do not fit its new definition is frozen, never altered.
/// - The definitions count as current only after a check has found that the rules would change none of them.
#[derive(Debug)]
pub(super) struct Definitions {
    translator: Translator,
    names: Names,
    /// Whether the committed definitions are known to be translated with the current rules.
    is_translated: bool,
}

impl Definitions {
    pub(super) fn new(translator: Translator, names: Names, ledger: &Ledger) -> Self {
        let mut definitions = Self {
            translator,
            names,
            is_translated: false,
        };
        // Check the translations now, because the first report must already say whether the rules have changed.
        definitions.check_translations(ledger);
        definitions
    }

    /// Whether the definitions reflect the current rules. Until they do, a table can look live although it needs a reload.
    pub(super) fn follow_rules(&self, ledger: &Ledger) -> bool {
        self.is_translated || ledger.committed().engine.is_empty()
    }

    pub(super) fn latest_revision(&self) -> u32 {
        self.translator.latest_revision()
    }

    /// Returns a catalog of the tables that must be translated again, because the rules or the target's version changed.
    pub(super) fn check_translations(&mut self, ledger: &Ledger) -> Option<Catalog> {
        if self.is_translated || ledger.stream().engine.is_empty() {
            return None;
        }

        let embeddings = embedding::current(&self.translator, ledger);
        let outdated = ledger.tables().iter().filter_map(|table| {
            let source = table.source()?;
            if table.omitted.is_some() {
                return (!embeddings.omits(source)).then(|| source.clone());
            }
            let wanted = table.wanted.as_deref()?;
            let (definition, translation) = self.translate(source, &embeddings, ledger);
            let is_current = definition == *wanted && translation == table.translation;
            (!is_current || embeddings.omits(source)).then(|| source.clone())
        });
        let tables: Vec<_> = outdated.collect();

        self.is_translated =
            tables.is_empty() && selection::exposed_leftovers(&embeddings, ledger).is_empty();
        (!self.is_translated).then(|| Catalog {
            position: ledger.stream().catalog_position,
            tables,
            ..Catalog::default()
        })
    }

    /// Applies a catalog in the open transaction. Returns the tables that were parked because their names are not free.
    #[must_use]
    pub(super) fn apply(
        &self,
        mut catalog: Catalog,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
    ) -> Vec<u64> {
        for folding in &catalog.foldings {
            ledger.add_folding(folding);
        }

        // Apply a replayed, older catalog too, because it describes the changes that follow it. Alterations cannot be
        // undone, so the tables that differ from it are reloaded.
        let stream = ledger.stream_mut();
        let is_older = catalog.position < stream.catalog_position;
        stream.catalog_position = catalog.position.max(stream.catalog_position);

        open.flush(ledger);
        let bases = holds::bases(ledger);
        let cohort = ledger.new_number();
        apply_departures(&catalog, cohort, ledger);

        let embeddings = embedding::resolve(&mut catalog.tables, &self.translator, ledger);
        for source in catalog.tables {
            if embeddings.omits(&source) {
                selection::omit(source, ledger);
                continue;
            }
            embedding::adopt_foreign_keys(&source, ledger);
            let (definition, translation) = self.translate(&source, &embeddings, ledger);

            let known = ledger.tables().with_id(definition.id);
            if known.is_some_and(|table| {
                table.wanted.as_deref() == Some(&definition) && table.translation == translation
            }) {
                continue;
            }

            let number = known.map(|table| table.progress.number);
            let number = number.unwrap_or_else(|| ledger.new_number());
            ledger.update(number, |table| {
                if is_older {
                    table.freeze(OLDER_DEFINITION, cohort);
                    table.discard_load(OLDER_DEFINITION);
                }
                selection::redefine(table, &definition, cohort);
                if is_retyped(table, &definition, translation.as_deref()) {
                    table.freeze(OTHER_REVISION, cohort);
                    table.discard_load(OTHER_REVISION);
                }
                table.set_translation(translation, cohort);
                define(table, definition, cohort);
            });
        }

        ledger.stream_mut().awaits_resync &= !catalog.is_complete;

        conditions::keep_names_filtered(cohort, ledger);
        let leftovers = ledger.tables().numbers(|table| table.progress.id.is_none());
        self.names.inherit_all(ledger);
        ties::tie_adopted(&leftovers, ledger);
        for number in selection::exposed_leftovers(&embeddings, ledger) {
            ledger.update(number, selection::remove_copy);
        }
        holds::reload_redefined(&bases, cohort, ledger);

        // Steps that cannot run now are left to maintenance.
        let changed: Vec<_> = ledger.tables().changed().collect();
        let parked = self.drop_and_rename(&changed, ledger, open);
        alter_unheld(&changed, ledger, open);
        parked
    }

    /// Reports what the cast and embedding rules do or fail to do.
    pub(super) fn findings(&self, ledger: &Ledger) -> Vec<Finding> {
        if !ledger.committed().has_catalog {
            return Vec::new();
        }

        let copied = || ledger.tables().iter().filter(|table| table.wanted.is_some());
        let sources: Vec<_> = copied().filter_map(TableCopy::source).collect();
        let notes = copied()
            .filter_map(|table| Some((table.source_name(), table.translation.as_ref()?.notes.as_slice())));
        let remarks = self.translator.remarks(&sources, notes);

        let notice =
            |remark: String| Finding::new(FindingKind::Setting, Severity::Notice, remark, "").with_key(CASTS);
        let mut findings: Vec<_> = remarks.into_iter().map(notice).collect();
        findings.extend(embedding::findings(&self.translator, ledger));
        findings
    }

    fn translate(
        &self,
        source: &Table,
        embeddings: &Embeddings,
        ledger: &Ledger,
    ) -> (Table, Option<Arc<Translation>>) {
        let known = ledger.tables().with_id(source.id);
        let name = self.translator.table_name(name_of(source));
        let predecessor = known.or_else(|| ledger.tables().holder_of(name.as_ref().ok()?));
        let stored = predecessor.and_then(|table| table.translation.as_deref());
        let (mut table, mut translation) = self.translator.translate_again(ledger.stream(), source, stored);
        embeddings.apply(&mut table);
        if let Some(translation) = &mut translation {
            embeddings.hide(&mut table, translation);
        }

        if let Some(visible) = known.and_then(|known| known.visible.as_ref())
            && name.is_err()
        {
            table.name.clone_from(&visible.name);
        }
        (table, translation.map(Arc::new))
    }

    /// Drops and renames the changed tables. Returns the tables that were parked because their names are not free.
    fn drop_and_rename(&self, changed: &[u64], ledger: &mut Ledger, open: &mut OpenTransaction) -> Vec<u64> {
        let tables = ledger.tables();
        let unparked = changed
            .iter()
            .copied()
            .filter(|number| !tables.was_parked(*number));
        let unparked: Vec<_> = unparked.collect();

        let is_dropped = |number: &u64| {
            tables
                .get(*number)
                .is_some_and(|table| table.progress.departure() == Departure::Dropped)
        };
        let dropped: Vec<_> = unparked
            .iter()
            .copied()
            .filter(is_dropped)
            .take(MAX_TABLES)
            .collect();
        for number in dropped {
            self.names.remove_if_dropped(number, ledger, open);
        }

        let mut parked = Vec::new();
        for number in unparked {
            let is_misnamed = ledger.tables().get(number).is_some_and(TableCopy::is_misnamed);
            if is_misnamed && !self.names.claim(number, ledger, open) {
                parked.push(number);
            }
        }
        parked
    }
}

/// Deletes the rows of a dropped partition, or reloads its table.
pub(super) fn prune(prune: &Prune, ledger: &mut Ledger, open: &mut OpenTransaction) {
    if prune.position < ledger.stream().position {
        return;
    }

    // Reload a held table instead. The predicate cannot wait in a journal, because the columns that it names may be
    // renamed first.
    if let Some(number) = ledger.tables().number_of(prune.table) {
        ledger.update(number, |table| table.reload_held(PARTITION_REMOVED, 0));
    }

    for place in ledger.tables().places(TableSet::Following, prune.table) {
        let table = ledger.tables().get(place.number);
        if table.is_some_and(|table| table.can_evaluate(&prune.predicate)) {
            open.push_prune(place, prune.predicate.clone(), ledger);
        } else {
            ledger.update(place.number, |table| match place.role {
                Role::Visible => OTHER_REFRESH.clone_into(&mut table.progress.reload_reason),
                Role::Staging => table.discard_load(PARTITION_REMOVED),
            });
        }
    }
}

/// Stops copying the tables that the catalog drops, releases or no longer lists.
fn apply_departures(catalog: &Catalog, cohort: u64, ledger: &mut Ledger) {
    for (ids, departure) in [
        (&catalog.dropped, Departure::Dropped),
        (&catalog.released, Departure::Released),
    ] {
        for id in ids {
            if let Some(number) = ledger.tables().number_of(*id) {
                ledger.update(number, |table| table.depart(departure, cohort));
            }
        }
    }

    if catalog.is_complete {
        ledger.stream_mut().has_catalog = true;
        let listed: HashSet<_> = catalog.tables.iter().map(|table| table.id).collect();
        let is_unlisted = |table: &TableCopy| {
            let definition = table.wanted.as_ref().or(table.omitted.as_ref());
            definition.is_some_and(|definition| !listed.contains(&definition.id))
        };
        for number in ledger.tables().numbers(is_unlisted) {
            ledger.update(number, |table| table.depart(Departure::Unspecified, cohort));
        }
    }
}

/// Alters the tables that take changes now. Held tables are altered when they catch up.
fn alter_unheld(changed: &[u64], ledger: &mut Ledger, open: &mut OpenTransaction) {
    let mut alterations = Vec::new();
    for &number in changed {
        for role in [Role::Visible, Role::Staging] {
            let table = ledger.tables().get(number);
            if table.is_some_and(|table| table.journal(role).is_none()) {
                alterations.extend(alter(number, role, ledger));
            }
        }
    }

    if !alterations.is_empty() {
        open.push(Action::Alter(alterations), ledger);
    }
}

/// Whether another revision gives the table other types. Their values can be the same, so no conversion shows it.
fn is_retyped(table: &TableCopy, definition: &Table, translation: Option<&Translation>) -> bool {
    let revision = |translation: Option<&Translation>| translation.map_or(0, |own| own.revision);
    let has_other_columns = |old: &Arc<Table>| old.columns != definition.columns;
    revision(table.translation.as_deref()) != revision(translation)
        && table.wanted.as_ref().is_some_and(has_other_columns)
}

fn define(table: &mut TableCopy, definition: Table, cohort: u64) {
    let outdated = table.staging.as_ref().and_then(|old| {
        why_stale(old, &definition).or((old.refresh != definition.refresh).then_some(OTHER_REFRESH))
    });
    if outdated.is_some() || table.following(Role::Staging).is_none() {
        table.discard_load(outdated.unwrap_or(OTHER_DEFINITION));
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
    } else if old.fixed_layout() != new.fixed_layout() {
        Some(OTHER_LAYOUT)
    } else {
        (old.generation != new.generation).then_some(OTHER_GENERATION)
    }
}
