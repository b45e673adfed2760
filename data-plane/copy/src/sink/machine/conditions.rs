//! Keeps a row condition bound to its table's name in the target. When the source renames a table to a filtered name,
//! the rows that were copied under the former name must not appear there.

use super::ledger::Ledger;
use crate::messages::Departure;
use crate::sink::state::TableCopy;

/// Separates each table that moves to a filtered name from its copy, unless that copy has the same condition. Call it
/// after a catalog's definitions are stored, and before tables inherit copies or are renamed.
///
/// If a filtered copy is about to leave that name, it stays instead, and the reload replaces its rows. Readers of the
/// name then see neither unfiltered rows nor a missing table.
pub(super) fn keep_names_filtered(cohort: u64, ledger: &mut Ledger) {
    let changed = ledger.tables().changed();
    let names: Vec<_> = changed
        .filter_map(|number| ledger.tables().get(number))
        .filter(|table| lacks_its_condition(table))
        .map(|table| (table.progress.number, table.name().clone()))
        .collect();

    for (number, name) in names {
        let holder = ledger.tables().holder_of(&name);
        let leaving = holder.filter(|holder| holder.is_misnamed() && has_filtered_rows(holder));
        let leaving = leaving.map(|holder| holder.progress.number);

        for number in leaving.into_iter().chain([number]) {
            separate(number, cohort, ledger);
        }
    }
}

/// Whether a rename would show rows that the new name's condition has not selected.
fn lacks_its_condition(table: &TableCopy) -> bool {
    let definitions = table.wanted.as_ref().zip(table.visible.as_ref());
    // A copy that still follows the stream has the wanted condition, even if an older sink did not store it.
    table.is_misnamed()
        && table.progress.is_frozen
        && definitions.is_some_and(|(wanted, visible)| ![0, visible.condition].contains(&wanted.condition))
}

fn has_filtered_rows(table: &TableCopy) -> bool {
    table
        .visible
        .as_ref()
        .is_some_and(|visible| visible.condition != 0)
}

/// Moves a source table to a new entry without rows. Its former copy is dropped, unless another table inherits it.
fn separate(number: u64, cohort: u64, ledger: &mut Ledger) {
    let Some(old) = ledger
        .tables()
        .get(number)
        .filter(|table| table.wanted.is_some())
        .cloned()
    else {
        return;
    };
    ledger.update(number, |table| {
        table.depart(Departure::Dropped, cohort);
        table.progress.id = None;
    });

    let number = ledger.new_number();
    ledger.update(number, |table| {
        table.progress.id = old.progress.id;
        table.wanted = old.wanted;
        table.translation = old.translation;
    });
}
