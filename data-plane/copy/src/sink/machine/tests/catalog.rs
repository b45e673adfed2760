//! What a catalog does to the tables.

use std::sync::Arc;

use super::{definition, send, table, two_tables};
use crate::messages::{Catalog, Column, Table};
use crate::sink::machine::catalog::Definitions;
use crate::sink::machine::holds::hold;
use crate::sink::machine::ledger::Ledger;
use crate::sink::machine::names::Names;
use crate::sink::machine::transaction::OpenTransaction;
use crate::sink::settings::Settings;
use crate::sink::target::Action;
use crate::translation::Verbatim;

/// Table 1 with a second column.
fn wider() -> Table {
    let mut table = definition(1);
    table.columns.push(Column {
        id: 2,
        name: "added".to_owned(),
        ..Column::default()
    });
    table
}

/// Applies a catalog with one table, and returns whether the target must alter any table.
fn alters(source: Table, ledger: &mut Ledger) -> bool {
    let settings = Settings::default();
    let definitions = Definitions::new(
        settings.translator(Arc::new(Verbatim)),
        Names::new(&settings),
        ledger,
    );
    let catalog = Catalog {
        tables: vec![source],
        ..Catalog::default()
    };

    let mut open = OpenTransaction::default();
    assert!(definitions.apply(catalog, ledger, &mut open).is_empty());
    let actions = send(ledger, &mut open);
    actions.iter().any(|action| matches!(action, Action::Alter(_)))
}

#[test]
fn a_new_column_alters_the_table_in_place() {
    let mut ledger = two_tables();

    assert!(alters(wider(), &mut ledger));
    assert!(!table(&ledger, 1).needs_load());
}

#[test]
fn a_new_key_freezes_only_its_table_and_alters_nothing() {
    let mut ledger = two_tables();
    let rekeyed = Table {
        key: vec![2],
        ..wider()
    };

    assert!(!alters(rekeyed, &mut ledger));
    assert!(table(&ledger, 1).progress.is_frozen);
    assert!(!table(&ledger, 2).progress.is_frozen);
}

#[test]
fn a_held_table_is_not_altered_until_it_catches_up() {
    let mut ledger = two_tables();
    hold(&[1], &mut ledger, &mut OpenTransaction::default());

    assert!(!alters(wider(), &mut ledger));
    assert!(!table(&ledger, 1).needs_load());
}
