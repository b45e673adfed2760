//! Routes row changes into the open transaction: to the merger for the tables that take them now, and to the journals of
//! held tables.

use super::OpenTransaction;
use crate::cells;
use crate::messages::{Change, Layout, LoadRows, Operation, Transaction};
use crate::sink::cascades::TableSet;
use crate::sink::machine::casts::Cast;
use crate::sink::machine::ledger::Ledger;
use crate::sink::machine::selection;
use crate::sink::merge::{Merger, Route};
use crate::sink::target::{Action, Place, Role, TableFault};

/// The memory that the merger needs for a change, apart from its rows.
const CHANGE_OVERHEAD_BYTES: usize = 200;

/// Where the changes of one batch go.
#[derive(Debug)]
pub(in crate::sink::machine) struct Routes<'a> {
    table_set: TableSet,
    layouts: &'a [Layout],
    /// A cache, indexed like `layouts`. It is valid until the merger is flushed or a table's state changes.
    destinations: Vec<Option<Destinations>>,
}

#[derive(Debug)]
struct Destinations {
    tables: Vec<(Route, Option<Cast>)>,
    journals: Vec<u64>,
}

impl<'a> Routes<'a> {
    pub(in crate::sink::machine) fn new(table_set: TableSet, layouts: &'a [Layout]) -> Self {
        Self {
            table_set,
            layouts,
            destinations: Vec::new(),
        }
    }

    pub(in crate::sink::machine) fn forget(&mut self) {
        self.destinations.fill_with(|| None);
    }
}

impl OpenTransaction {
    pub(in crate::sink::machine) fn push_changes(
        &mut self,
        transaction: &Transaction,
        routes: &mut Routes<'_>,
        ledger: &mut Ledger,
    ) -> Result<(), TableFault> {
        let table_set = routes.table_set;
        let layouts = routes.layouts;
        routes.destinations.resize_with(layouts.len(), || None);

        for change in &transaction.changes {
            let index = change.layout as usize;
            let layout = &layouts[index];
            if change.operation() == Operation::Cascade {
                let journals = self.journals_reached(table_set, layout.table, change, ledger);
                self.append(&journals, transaction.position, layout, change);
                self.push_cascade(layout.table, change, routes, ledger);
                continue;
            }

            // Reorder changes and cascades only if the target's rows are exact, which they are not with a tolerant
            // merger.
            let is_exact = !self.merger.is_tolerant;
            let cascades = &self.cascades;
            if cascades.has_pending() && !(is_exact && cascades.admits_change(table_set, layout, change)) {
                self.flush(ledger);
                routes.forget();
            }

            let destinations = match &mut routes.destinations[index] {
                Some(destinations) => destinations,
                unknown => unknown.insert(self.destinations(table_set, layout, ledger)?),
            };
            self.append(&destinations.journals, transaction.position, layout, change);
            self.rows += u64::from(!destinations.tables.is_empty());

            for (route, cast) in &destinations.tables {
                let converted = cast
                    .as_ref()
                    .map(|cast| cast.convert_change(change, ledger, &mut self.cascades))
                    .transpose()?;
                self.unwritten_bytes += memory_bytes(change);
                let change = converted.as_ref().unwrap_or(change);
                if !self.cascades.hold(table_set, layout.table, change) {
                    self.merger.push(route, change)?;
                }
            }
        }
        Ok(())
    }

    /// Queues a transaction's deletes for the frozen tables.
    pub(in crate::sink::machine) fn push_stale_deletes(
        &mut self,
        transaction: &Transaction,
        layouts: &[Layout],
        ledger: &Ledger,
    ) {
        for change in &transaction.changes {
            let layout = &layouts[change.layout as usize];
            if self.stale_deletes.push(change, layout, ledger.tables()) {
                self.unwritten_bytes += memory_bytes(change);
            }
        }
    }

    /// Whether the transaction has sent deletes to this frozen table.
    pub(in crate::sink::machine) fn has_sent_stale_deletes(&self, number: u64) -> bool {
        self.stale_deletes.has_sent(number)
    }

    /// Queues the deletion of a dropped partition's rows.
    pub(in crate::sink::machine) fn push_prune(
        &mut self,
        place: Place,
        predicate: String,
        ledger: &mut Ledger,
    ) {
        self.note_write(&place);
        self.push(Action::Prune(place, predicate), ledger);
    }

    /// Queues loaded rows that replace any rows with the same keys.
    pub(in crate::sink::machine) fn push_replacements(
        &mut self,
        staging: &Place,
        rows: LoadRows,
        ledger: &mut Ledger,
    ) -> Result<(), TableFault> {
        let LoadRows { rows, count, .. } = rows;
        let layout = staging.definition.layout();

        let mut merger = Merger::tolerant();
        let route = merger.route(staging, &layout)?;
        for row in cells::rows(&rows, count, layout.columns.len()) {
            let insert = Change {
                operation: Operation::Insert.into(),
                new: rows.slice_ref(row),
                ..Change::default()
            };
            merger.push(&route, &insert)?;
        }

        self.unwritten_bytes += rows.len();
        self.push(Action::Write(merger.take()), ledger);
        Ok(())
    }

    /// Converts loaded rows to the target's types.
    pub(in crate::sink::machine) fn cast_rows(
        &mut self,
        staging: &Place,
        mut rows: LoadRows,
        ledger: &mut Ledger,
    ) -> Result<LoadRows, TableFault> {
        selection::narrow_rows(staging, &mut rows, ledger.tables());
        if let Some(cast) = Cast::new(staging, &staging.definition.layout(), ledger.tables())? {
            rows.rows = cast.convert_and_count(&rows.rows, ledger, &mut self.cascades)?;
        }
        Ok(rows)
    }

    /// Allows this transaction's changes to be applied to rows that already reflect them. Call it before the first
    /// change.
    pub(in crate::sink::machine) fn tolerate_newer_rows(&mut self) {
        self.merger = Merger::tolerant();
    }

    /// Queues the pending cascades with their current plans. Call it before changing which tables a cascade reaches.
    pub(in crate::sink::machine) fn settle_cascades(&mut self, ledger: &mut Ledger) {
        if self.cascades.has_pending() {
            self.flush(ledger);
        }
        self.forget_cascade_plans();
    }

    pub(in crate::sink::machine) fn forget_cascade_plans(&mut self) {
        self.cascades.forget_plans();
    }

    fn destinations(
        &mut self,
        table_set: TableSet,
        layout: &Layout,
        ledger: &Ledger,
    ) -> Result<Destinations, TableFault> {
        let mut tables = Vec::new();
        for place in ledger.tables().places(table_set, layout.table) {
            let mut route = self.merger.route(&place, layout)?;
            route.keeps_order = ledger.collisions().keeps_order(&place);
            tables.push((route, Cast::new(&place, layout, ledger.tables())?));
            self.note_write(&place);
        }

        let table = ledger.tables().with_id(layout.table);
        let journals = table.map(|table| table.journals(table_set)).unwrap_or_default();
        Ok(Destinations { tables, journals })
    }

    /// The journals with a table that a cascade into `table` can reach.
    fn journals_reached(
        &mut self,
        table_set: TableSet,
        table: u64,
        cascade: &Change,
        ledger: &Ledger,
    ) -> Vec<u64> {
        let reached = ledger.stream().journals.keys().copied().filter(|&journal| {
            let planner = ledger.cascade_planner(TableSet::Held(journal));
            let mut members = ledger.tables().held_in(journal);
            members.any(|(member, role)| member.takes(role, table_set))
                && self.cascades.prepare(&planner, table, cascade).is_some()
        });
        reached.collect()
    }

    fn append(&mut self, journals: &[u64], position: u64, layout: &Layout, change: &Change) {
        for journal in journals {
            self.unwritten_bytes += memory_bytes(change);
            self.appender.push(*journal, position, layout, change);
        }
    }

    fn push_cascade(&mut self, table: u64, change: &Change, routes: &mut Routes<'_>, ledger: &mut Ledger) {
        let planner = ledger.cascade_planner(routes.table_set);
        let Some(cascade) = self.cascades.prepare(&planner, table, change) else {
            return;
        };
        if !self.cascades.admits(&cascade) {
            self.flush(ledger);
            routes.forget();
        }

        self.source.has_cascaded |= routes.table_set == TableSet::Following;
        self.unwritten_bytes += memory_bytes(change);
        self.cascades.push(cascade);
    }

    fn note_write(&mut self, place: &Place) {
        if self.locks.written.insert(place.mark()) {
            let table = &place.definition;
            self.locks.count += 1 + table.indexes.len().max(usize::from(!table.key.is_empty()));
        }
        if place.role == Role::Visible {
            self.source.written.insert(place.number);
        }
    }
}

fn memory_bytes(change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES + change.old.as_deref().map_or(0, <[u8]>::len) + change.new.len()
}
