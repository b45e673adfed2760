//! Keeps the definitions consistent with `copy.embed`, and loads embedded tables before the tables that embed them.

use std::sync::Arc;

use foldhash::HashSet;
use towpath_connect::{Finding, FindingKind, Severity};

use super::ledger::Ledger;
use crate::keys::EMBED;
use crate::messages::{StagingPhase, Table};
use crate::sink::state::TableCopy;
use crate::sink::tables::{Tables, cohort_of};
use crate::sink::target::{FaultKind, Role, TableFault};
use crate::translation::{Embeddings, Translator};

/// Resolves the rules with the definitions in the ledger.
pub(super) fn current(translator: &Translator, ledger: &Ledger) -> Embeddings {
    let sources = copied(ledger.tables()).map(|(_, source)| source);
    translator.embeddings(&ledger.stream().engine, sources)
}

/// Resolves the rules with a catalog's definitions. Adds the other tables that the result may change to `listed`.
pub(super) fn resolve(listed: &mut Vec<Table>, translator: &Translator, ledger: &Ledger) -> Embeddings {
    if !translator.can_embed() {
        for table in listed {
            table.foreign_keys.clear();
        }
        return Embeddings::default();
    }

    let ids: HashSet<_> = listed.iter().map(|table| table.id).collect();
    let others = || copied(ledger.tables()).filter(|(wanted, _)| !ids.contains(&wanted.id));
    let sources = others().map(|(_, source)| source).chain(listed.iter());
    let embeddings = translator.embeddings(&ledger.stream().engine, sources);

    let affected = others().filter(|(wanted, _)| embeddings.may_change(wanted));
    listed.extend(affected.map(|(_, source)| source.clone()));
    embeddings
}

/// Stores a table's new foreign keys separately from its other changes, because a change of only foreign keys must not
/// cause a reload.
pub(super) fn adopt_foreign_keys(source: &Table, ledger: &mut Ledger) {
    let is_outdated = |known: &&TableCopy| {
        known
            .source()
            .is_some_and(|old| old.foreign_keys != source.foreign_keys)
    };
    if let Some(known) = ledger.tables().with_id(source.id).filter(is_outdated) {
        ledger.update(known.progress.number, |table| {
            let translation = table.translation.as_mut().map(Arc::make_mut);
            if let Some(old) = translation.and_then(|translation| translation.source.as_mut()) {
                old.foreign_keys.clone_from(&source.foreign_keys);
            }
        });
    }
}

/// Whether a maintenance step failed because its commit cannot update a table's embedded rows in their current
/// index. Each retry would repeat that update, including the step that starts a requested reload.
pub(super) fn must_reload_root(fault: &TableFault, tables: &Tables) -> bool {
    let root = tables.get(fault.number).filter(|table| is_root(table));
    let Some(root) = root.filter(|_| fault.role == Role::Visible) else {
        return false;
    };

    let awaits_reload = root.needs_load()
        && root.following(Role::Visible).is_some()
        && root.progress.phase() == StagingPhase::Unspecified
        && !root.is_misnamed();
    fault.kind == FaultKind::Diverged || (fault.kind == FaultKind::Rejected && awaits_reload)
}

/// Whether a table's load or publication should wait for a table that it embeds. With the wait, documents are written
/// once, and are complete when they become visible. Without it, the target still updates them later.
pub(super) fn awaits_embedded(root: &TableCopy, tables: &Tables) -> bool {
    let is_awaited = |table: &TableCopy| {
        // Waiting could deadlock: tables can embed each other, a cohort waits for all its members, and a family waits
        // for an unpublished load.
        let may_await_root = (is_root(table) && table.progress.number >= root.progress.number)
            || cohort_of(table).is_some()
            || (root.is_publishable() && table.progress.phase() == StagingPhase::Unspecified);
        table.needs_load() && table.problem().is_none() && !may_await_root
    };

    let mut names = root.wanted.iter().flat_map(|wanted| wanted.embedded_names());
    root.needs_load()
        && names.any(|name| {
            tables
                .iter()
                .any(|table| table.name() == name && is_awaited(table))
        })
}

/// Reports the rules whose own table is not copied. Any other unusable rule parks its table.
pub(super) fn findings(translator: &Translator, ledger: &Ledger) -> Vec<Finding> {
    let unmatched = current(translator, ledger)
        .problems
        .into_iter()
        .filter(|(roots, _)| roots.is_empty());
    let findings = unmatched.map(|(_, problem)| {
        Finding::new(
            FindingKind::IncompleteCopy,
            Severity::Degraded,
            problem.reason,
            problem.fix,
        )
        .with_key(EMBED)
    });
    findings.collect()
}

/// The target's and the source's definition of each copied table. For an omitted table, both are the source's.
fn copied(tables: &Tables) -> impl Iterator<Item = (&Table, &Table)> {
    tables.iter().filter_map(|table| {
        let wanted = table.wanted.as_deref().or(table.omitted.as_deref());
        wanted.zip(table.source())
    })
}

/// Whether the table's documents embed rows.
fn is_root(table: &TableCopy) -> bool {
    table.wanted.iter().any(|wanted| !wanted.embeddings.is_empty())
}
