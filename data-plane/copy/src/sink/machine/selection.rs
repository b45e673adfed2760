//! Applies `copy.embed.only` to the tables' states and loads. A *hidden* table has only some of the stream's columns.
//! An *omitted* table has no copy, and its state has only the source's definition.

use std::sync::Arc;

use towpath_connect::copy::{LoadState, TableReport, TableState};

use super::ledger::Ledger;
use crate::cells::{self, Cells};
use crate::messages::{Departure, Layout, LoadRows, Table};
use crate::sink::state::{TableCopy, name_of};
use crate::sink::tables::Tables;
use crate::sink::target::Place;
use crate::translation::Embeddings;

const OMITTED: &str = "it has no index, because neither `copy.embed` nor `copy.searchable.tables` names it";
const OTHER_SELECTION: &str = "`copy.embed` or `copy.embed.only` has changed what its index needs";

impl TableCopy {
    /// The layout of the rows that the source sends for the staging table.
    pub(super) fn load_layout(&self) -> Option<Layout> {
        let staging = self.staging.as_ref()?;
        let definition = if staging.is_hidden {
            self.source()?
        } else {
            staging
        };
        Some(definition.layout())
    }
}

/// Stores the definition of an omitted table, and removes any copy of it.
pub(super) fn omit(source: Table, ledger: &mut Ledger) {
    // Give the definition its own state, because another table may take over the copy's state together with its name.
    let known = ledger.tables().with_id(source.id);
    let number = match known.map(|table| (table.progress.number, table.omitted.is_some())) {
        Some((number, true)) => number,
        Some((number, false)) => {
            ledger.update(number, remove_copy);
            ledger.new_number()
        }
        None => ledger.new_number(),
    };

    ledger.update(number, |table| {
        table.progress.id = Some(source.id);
        table.progress.set_departure(Departure::Released);
        table.omitted = Some(Arc::new(source));
    });
}

/// Schedules the drop of a copy that must not stay searchable.
pub(super) fn remove_copy(table: &mut TableCopy) {
    table.depart(Departure::Dropped, 0);
    table.progress.id = None;
    // Mark the table as hidden, so that `copy.keep.dropped` does not keep it.
    if let Some(visible) = &mut table.visible {
        Arc::make_mut(visible).is_hidden = true;
    }
}

/// Prepares a table's state for a new definition. Reloads a table that becomes hidden or searchable, and a hidden table
/// that needs other columns of the source's.
pub(super) fn redefine(table: &mut TableCopy, new: &Table, cohort: u64) {
    table.omitted = None;

    let Some((old, source)) = table.wanted.as_ref().zip(table.source()) else {
        return;
    };
    let was_lacking = |id: u32| old.column(id).is_none() && source.column(id).is_some();
    let is_widened = new.columns.iter().any(|column| was_lacking(column.id));
    let is_narrowed = old.columns.iter().any(|column| new.column(column.id).is_none());
    if old.is_hidden != new.is_hidden || (old.is_hidden && (is_widened || is_narrowed)) {
        table.freeze(OTHER_SELECTION, cohort);
        table.discard_load(OTHER_SELECTION);
    }
}

/// Returns the tables that are no longer copied, but would stay searchable although no setting names them.
pub(super) fn exposed_leftovers(embeddings: &Embeddings, ledger: &Ledger) -> Vec<u64> {
    ledger.tables().numbers(|table| {
        // Wait for the complete catalog, because after a change of the source database, it lists the tables again.
        ledger.stream().has_catalog
            && table.progress.departure() == Departure::Released
            && table.visible.is_some()
            && table
                .source()
                .is_some_and(|source| !embeddings.is_searchable(source))
    })
}

/// Removes the cells that a hidden table lacks from loaded rows.
pub(super) fn narrow_rows(staging: &Place, rows: &mut LoadRows, tables: &Tables) {
    let table = tables
        .get(staging.number)
        .filter(|_| staging.definition.is_hidden);
    let Some(layout) = table.and_then(TableCopy::load_layout) else {
        return;
    };

    let columns = layout.columns.iter();
    let is_kept: Vec<_> = columns
        .map(|id| staging.definition.column(*id).is_some())
        .collect();
    let all = Cells::new(&rows.rows).zip(is_kept.iter().cycle());
    rows.rows = cells::encode(all.filter_map(|(cell, is_kept)| is_kept.then_some(cell)));
}

/// Reports an omitted table as live, so that nothing waits for its load.
pub(super) fn omitted_report(source: &Table) -> TableReport {
    TableReport {
        id: source.id,
        name: name_of(source).to_string(),
        state: TableState::Live,
        load: LoadState::None,
        reason: OMITTED.to_owned(),
        refresh: source.refresh,
        ..TableReport::default()
    }
}
