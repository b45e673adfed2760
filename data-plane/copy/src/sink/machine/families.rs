//! Decides which tables load together, as a *family*. A cascade finds a loading table's rows through the table's ancestors,
//! so the ancestors are loaded from the same snapshot, even if their copies are current.
//!
//! Families are needed for progress, not correctness: a load is discarded if a cascade needs an ancestor that is missing.

use std::collections::BTreeSet;

use super::jobs::JobSlot;
use super::ledger::Ledger;
use super::scans::can_scan;
use super::ties;
use super::transaction::OpenTransaction;
use crate::messages::{LoadMode, StagingPhase};
use crate::references::{reachable, relays, with_relays};
use crate::sink::state::TableCopy;
use crate::sink::tables::{Tables, cohort_of};
use crate::sink::target::{Action, Role};

/// Creates the staging tables for the load of source table `id`. Returns the numbers of the other tables that got one,
/// or `None` if another load must finish first.
pub(super) fn request_load(
    id: u64,
    ledger: &mut Ledger,
    open: &mut OpenTransaction,
    jobs: &JobSlot,
) -> Option<Vec<u64>> {
    let tables = ledger.tables();
    let members = reachable((id, false), |(id, is_exposed)| relatives(id, is_exposed, tables));
    let ids: BTreeSet<_> = members.into_iter().map(|(id, _)| id).collect();
    let members: Vec<_> = ids
        .into_iter()
        .filter_map(|id| tables.with_id(id))
        .cloned()
        .collect();
    if members.iter().any(|member| is_busy(member, ledger, jobs)) {
        return None;
    }

    for member in &members {
        if members.len() > 1 || !can_scan(member, ledger.tables()) {
            ledger.update(member.progress.number, |table| {
                table.progress.set_load_mode(LoadMode::OneSnapshot);
            });
        }
    }

    let mut others = Vec::new();
    for member in members
        .iter()
        .filter(|member| member.progress.phase() != StagingPhase::Empty)
    {
        ledger.update(member.progress.number, |table| {
            open.push_ahead(table.place(Role::Staging).map(Action::Drop));
            table.staging = table.wanted.clone();
            table.progress.set_phase(StagingPhase::Empty);
            if table.visible.is_some() {
                // Keep the visible table's size, which decides whether a job builds its indexes.
                table.progress.added_rows = table.progress.added_rows.max(table.progress.loaded_rows);
            }
            table.progress.loaded_rows = 0;
            open.push_ahead(table.place(Role::Staging).map(Action::Create));
        });
        if member.progress.id != Some(id) {
            others.push(member.progress.number);
        }
    }
    Some(others)
}

/// Returns the tables that must load together with table `id`, and whether each is *exposed*. A table is exposed if the
/// load discards the only current copy of an ancestor that the table needs for cascades. Loaded separately, exposed
/// tables could force each other to reload forever.
fn relatives(id: u64, is_exposed: bool, tables: &Tables) -> Vec<(u64, bool)> {
    let Some((table, definition)) = tables.with_id(id).zip(tables.definition(id)) else {
        return Vec::new();
    };
    let is_current = table.following(Role::Visible).is_some() && table.hold.visible == 0;
    let exposes = is_exposed || (table.following(Role::Staging).is_some() && !is_current);

    let is_idle = |table: &TableCopy| table.progress.phase() == StagingPhase::Unspecified;
    let is_waiting = |table: &TableCopy| is_idle(table) && table.needs_load() && !table.has_failed();
    let is_loadable = |table: &TableCopy| {
        table.withheld().is_none() && !(is_idle(table) && table.progress.step_problem.is_some())
    };

    let children = tables.children(id).filter(|(child, reference)| {
        relays(definition, reference) && (exposes || tables.with_id(child.id).is_some_and(is_waiting))
    });
    let ancestors = with_relays(id, |id| tables.definition(id))
        .into_iter()
        .map(|id| (id, false));
    let relatives = ancestors.chain(children.map(|(child, _)| (child.id, exposes)));
    relatives
        .filter(|(id, _)| tables.with_id(*id).is_some_and(is_loadable))
        .collect()
}

/// Whether the staging table is receiving a load, is catching up, or is about to be published.
fn is_busy(table: &TableCopy, ledger: &Ledger, jobs: &JobSlot) -> bool {
    let tables = ledger.tables();
    let is_unhindered = table.progress.step_problem.is_none()
        && ties::of_table(table.progress.number, ledger).is_none()
        && cohort_of(table).is_none_or(|cohort| tables.finished_cohort(cohort).next().is_some());
    let is_held = table.hold.staging != 0 || jobs.holds_table(table.progress.number);
    table.is_receiving() || is_held || (table.is_publishable() && is_unhindered)
}
