//! With `copy.lockstep`, all visible tables stay at one source commit.
//!
//! Once a table is held or frozen, every other visible table is held in one journal. The stream continues, because it
//! carries the frozen tables' loads. One transaction then publishes all of those loads, and drains the whole journal.

use towpath_connect::{Finding, FindingKind, Severity};

use super::holds;
use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use crate::keys::LOCKSTEP;
use crate::sink::cascades::TableSet;
use crate::sink::settings::Settings;
use crate::sink::state::TableCopy;
use crate::sink::target::Role;

const AWAITS_RELOAD: &str = "its load was waiting with all tables, and another table must be reloaded first";
const RELATIVE_FROZEN: &str = "it exchanges cascades with a table that is being reloaded";

/// Whether the tables are waiting for one that cannot take changes.
pub(super) fn is_waiting(ledger: &Ledger) -> bool {
    ledger.is_lockstep() && ledger.tables().iter().any(TableCopy::is_behind)
}

/// The journal in which the visible tables wait.
pub(super) fn journal(ledger: &Ledger) -> Option<u64> {
    let mut journals = ledger.stream().journals.keys().copied();
    journals.find(|journal| is_shared(*journal, ledger))
}

/// Whether visible tables wait in this journal.
pub(super) fn is_shared(journal: u64, ledger: &Ledger) -> bool {
    ledger.is_lockstep()
        && ledger
            .tables()
            .held_in(journal)
            .any(|(_, role)| role == Role::Visible)
}

/// The frozen tables, which must be published together. `None` if a load is unfinished.
pub(super) fn publishable(ledger: &Ledger) -> Option<Vec<u64>> {
    let mut frozen = ledger.tables().iter().filter(|table| is_frozen(table));
    frozen
        .all(TableCopy::is_publishable)
        .then(|| ledger.tables().numbers(is_frozen))
}

/// If a table is behind, holds all others. Call it before the next change is applied, and only while no visible table
/// has part of a source transaction.
pub(super) fn hold_all(ledger: &mut Ledger, open: &mut OpenTransaction) {
    if !is_waiting(ledger) {
        return;
    }
    let frozen = ledger.tables().numbers(is_frozen);
    if !frozen.is_empty() {
        prepare_reloads(&frozen, ledger);
    }

    // Hold the finished loads too, because they may pass cascades on. The frozen tables' loads must stay current instead.
    let tables = ledger.tables();
    let is_unheld = |table: &TableCopy| table.following(Role::Visible).is_some() && table.hold.visible == 0;
    let ids = holds::with_relatives(&tables.numbers(is_unheld), tables).into_iter();
    let places = ids.flat_map(|id| tables.places(TableSet::Following, id));
    let mut members: Vec<_> = places.map(|place| place.mark()).collect();
    members.retain(|member| member.role == Role::Visible || frozen.is_empty());
    if members.is_empty() {
        return;
    }

    let Some(number) = journal(ledger) else {
        holds::start_journal(&members, ledger, open);
        return;
    };

    // A journal that is already behind dates from before the setting. Its tables catch up without the others.
    let stream = ledger.stream();
    let journal = stream.journals[&number];
    if journal.start == journal.end && journal.position == stream.position {
        for member in members {
            ledger.update(member.number, |table| table.set_journal(member.role, number));
        }
        open.forget_cascade_plans();
    }
}

/// Reports that the target cannot honor the setting.
pub(super) fn finding(settings: &Settings, ledger: &Ledger) -> Option<Finding> {
    (settings.is_lockstep && !ledger.is_lockstep()).then(|| {
        let message =
            format!("`{LOCKSTEP}` has no effect, because the target has no transactions that span tables");
        Finding::new(
            FindingKind::Setting,
            Severity::Notice,
            message,
            "remove the setting",
        )
        .with_key(LOCKSTEP)
    })
}

fn is_frozen(table: &TableCopy) -> bool {
    table.is_behind() && table.progress.is_frozen
}

/// Makes the frozen tables' loads independent of the journal, which is not drained before they have finished.
fn prepare_reloads(frozen: &[u64], ledger: &mut Ledger) {
    // A cascade cannot cross from a held table to a loading one, so the relatives are reloaded too.
    for id in holds::with_relatives(frozen, ledger.tables()) {
        let table = ledger.tables().with_id(id);
        if let Some(table) = table.filter(|table| table.following(Role::Visible).is_some()) {
            ledger.update(table.progress.number, |table| table.freeze(RELATIVE_FROZEN, 0));
        }
    }

    let is_blocked = |table: &TableCopy| {
        table
            .journal(Role::Staging)
            .is_some_and(|journal| is_shared(journal, ledger))
    };
    for number in ledger.tables().numbers(is_blocked) {
        ledger.update(number, |table| table.discard_load(AWAITS_RELOAD));
    }
}
