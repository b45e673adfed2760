//! Tests the invariants of the machine's parts. `tests/histories` tests the whole machine.

mod catalog;
mod catch_up;
mod jobs;
mod ledger;
mod loads;
mod transaction;

use std::sync::Arc;

use super::ledger::Ledger;
use super::transaction::{OpenTransaction, Routes};
use crate::cells::Cell;
use crate::messages::{Change, Column, Name, Operation, Table, Transaction};
use crate::sink::cascades::TableSet;
use crate::sink::state::{Stored, TableCopy};
use crate::sink::target::{Action, Atomicity};

fn definition(id: u64) -> Table {
    let column = Column {
        id: 1,
        name: "id".to_owned(),
        ..Column::default()
    };
    Table {
        id,
        name: Some(Name::new("public", format!("t{id}"))),
        columns: vec![column],
        key: vec![1],
        ..Table::default()
    }
}

fn ledger_of(stored: &Stored) -> Ledger {
    Ledger::new(stored.decode().unwrap(), stored, 100)
}

/// Adds a live table whose source ID is its number.
fn add_table(ledger: &mut Ledger) -> u64 {
    let number = ledger.new_number();
    ledger.update(number, |table| {
        table.progress.id = Some(number);
        table.wanted = Some(Arc::new(definition(number)));
        table.visible = table.wanted.clone();
    });
    number
}

/// A ledger with the committed, live tables 1 and 2.
fn two_tables() -> Ledger {
    let mut ledger = ledger_of(&Stored::default());
    add_table(&mut ledger);
    add_table(&mut ledger);
    ledger.commit();
    ledger
}

fn table(ledger: &Ledger, number: u64) -> &TableCopy {
    ledger.tables().get(number).unwrap()
}

/// Adds an insert to the source transaction at position 1.
fn insert(id: u64, key: &str, ledger: &mut Ledger, open: &mut OpenTransaction) {
    let mut row = Vec::new();
    Cell::Value(key.as_bytes()).write(&mut row);
    let change = Change {
        operation: Operation::Insert.into(),
        new: row.into(),
        ..Change::default()
    };
    let transaction = Transaction {
        position: 1,
        changes: vec![change],
        ..Transaction::default()
    };

    let layouts = [definition(id).layout()];
    let mut routes = Routes::new(TableSet::Following, &layouts);
    open.push_changes(&transaction, &mut routes, ledger).unwrap();
}

/// Returns all the actions of a transaction without cascades.
fn send(ledger: &mut Ledger, open: &mut OpenTransaction) -> Vec<Action> {
    assert!(open.send_cascades(ledger, Atomicity::Full).unwrap().is_none());
    open.send_rest(ledger, Atomicity::Full, false)
}
