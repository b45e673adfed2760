//! Holds tables that cannot take changes now. Their changes go to a journal in the target, and commit with the position.
//! Tables that pass cascades to each other share a journal, because a cascade needs their rows at one position.
//!
//! A hold is stored in the [`Ledger`]. [`catch_up`](super::catch_up) ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ledger::Ledger;
use super::transaction::OpenTransaction;
use crate::messages::user_type::Kind;
use crate::messages::{Column, Journal, Reference, Table, UserType};
use crate::references::{reachable, relays, with_relays};
use crate::sink::cascades::TableSet;
use crate::sink::tables::Tables;
use crate::sink::target::Mark;

const CHANGED_WHILE_HELD: &str = "its definition changed while it could not take changes";

/// The definitions with which a held table's changes were written to its journal.
pub(super) struct Basis {
    number: u64,
    definition: Arc<Table>,
    /// The foreign keys of the table, and of the ancestors that pass cascades to it.
    references: BTreeMap<u64, Vec<Reference>>,
}

/// Holds these tables and their relatives in a new journal, and returns its number.
/// Tables that are already held stay in their journals.
pub(super) fn hold(numbers: &[u64], ledger: &mut Ledger, open: &mut OpenTransaction) -> u64 {
    let tables = ledger.tables();
    let ids = with_relatives(numbers, tables).into_iter();
    let places = ids.flat_map(|id| tables.places(TableSet::Following, id));
    let members: Vec<_> = places.map(|place| place.mark()).collect();

    start_journal(&members, ledger, open)
}

/// The source IDs of these tables, and of all tables that exchange cascades with them.
pub(super) fn with_relatives(numbers: &[u64], tables: &Tables) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    for id in numbers
        .iter()
        .filter_map(|number| tables.get(*number)?.progress.id)
    {
        if !ids.contains(&id) {
            ids.extend(reachable(id, |id| neighbors(id, tables)));
        }
    }
    ids
}

/// Holds exactly these tables in a new journal, and returns its number.
pub(super) fn start_journal(members: &[Mark], ledger: &mut Ledger, open: &mut OpenTransaction) -> u64 {
    let number = ledger.new_number();
    let stream = ledger.stream_mut();
    let journal = Journal {
        position: stream.position,
        ..Journal::default()
    };
    stream.journals.insert(number, journal);

    for member in members {
        ledger.update(member.number, |table| table.set_journal(member.role, number));
    }
    open.forget_cascade_plans();
    number
}

pub(super) fn bases(ledger: &Ledger) -> Vec<Basis> {
    let tables = ledger.tables();
    let journals = ledger.stream().journals.keys();
    let held = journals.flat_map(|journal| tables.held_in(*journal));
    held.filter_map(|(table, _)| basis(table.progress.number, tables))
        .collect()
}

/// Reloads the held tables whose journaled changes no longer fit their definitions after a catalog. This is needed
/// because a held table gets its latest definition before the older changes in its journal.
pub(super) fn reload_redefined(bases: &[Basis], cohort: u64, ledger: &mut Ledger) {
    for old in bases {
        let is_kept = basis(old.number, ledger.tables()).is_some_and(|new| {
            new.references == old.references && keeps_values(&old.definition, &new.definition)
        });
        if !is_kept {
            ledger.update(old.number, |table| table.reload_held(CHANGED_WHILE_HELD, cohort));
        }
    }
}

/// The parents that pass cascades to a table, and the children to which it passes them.
fn neighbors(id: u64, tables: &Tables) -> Vec<u64> {
    let table = tables.definition(id);
    let children = tables
        .children(id)
        .filter(|(_, reference)| table.is_some_and(|table| relays(table, reference)));
    let ancestors = with_relays(id, |id| tables.definition(id));
    children.map(|(child, _)| child.id).chain(ancestors).collect()
}

fn basis(number: u64, tables: &Tables) -> Option<Basis> {
    let definition = tables.get(number)?.wanted.clone()?;
    let references = with_relays(definition.id, |id| tables.definition(id))
        .into_iter()
        .filter_map(|id| Some((id, tables.definition(id)?.references.clone())));
    Some(Basis {
        number,
        references: references.collect(),
        definition,
    })
}

/// Whether rows that were logged with definition `old` mean the same with `new`.
fn keeps_values(old: &Table, new: &Table) -> bool {
    let keeps_column = |old: &Column, new: &Column| {
        let types = old.r#type.as_ref().zip(new.r#type.as_ref());
        old.fill == new.fill
            && types.is_none_or(|(old, new)| old.kind == new.kind && new.labels.starts_with(&old.labels))
    };
    let keeps_type = |old: &UserType, new: &UserType| match (&old.kind, &new.kind) {
        (Some(Kind::Enumeration(old)), Some(Kind::Enumeration(new))) => {
            old.labels.iter().all(|label| new.labels.contains(label))
        }
        (old, new) => old == new,
    };

    let mut columns = old.columns.iter();
    let mut types = old.types.iter();
    columns.all(|column| new.column(column.id).is_none_or(|new| keeps_column(column, new)))
        && types.all(|old| {
            new.types
                .iter()
                .all(|new| new.id != old.id || keeps_type(old, new))
        })
}
