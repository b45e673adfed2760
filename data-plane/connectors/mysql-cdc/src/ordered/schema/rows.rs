//! Turns the binlog's rows into the stream's changes and cascades.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use towpath_cdc::TableId;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::cells;
use towpath_copy::conditions::{Filter, Question};
use towpath_copy::messages::{Layout, Problem};
use towpath_copy::source::RowChange;
use towpath_mysql_ddl::shape::{IndexKind, is_same_name};
use towpath_mysql_types::{TextCodec, ValueError};
use towpath_mysql_wire::column_type::LONGLONG;
use towpath_mysql_wire::{Cell, Image, Rows, RowsKind, TableMap, quote_literal};

use super::Unreadable;
use super::cascades::{Cascades, Children, Event, Trigger};
use super::catalog::Catalogs;
use super::definition::{Field, View};
use super::foldings::Foldings;
use super::server::Scope;
use super::state::Entry;
use super::tables::Tables;
use crate::server::reselect::compute::{Computation, Variable};
use crate::server::reselect::{Current, KeyColumn, Lookup, Reselected};

/// The most table maps that are remembered. The server assigns a new ID whenever it reopens a table.
const MAX_MAPS: usize = 1 << 15;

/// Remembers how the rows of each table map are read.
///
/// Invariant: a lookup returns only what was resolved at the current [`Tables::revision`].
#[derive(Default)]
pub(super) struct Maps {
    /// Each table map by its ID, with the way to read its rows, or `None` if its rows are skipped.
    by_id: HashMap<u64, (Arc<TableMap>, Option<Arc<Mapped>>)>,
    revision: u64,
}

pub(super) type Emit<'a> = &'a mut dyn FnMut(&Layout, RowChange);

/// A table whose rows are copied, or cause cascades.
pub(crate) struct Mapped {
    key: TableId,
    name: TableId,
    /// Whether a foreign key can change the table's key without an event.
    has_cascading_key: bool,
    map: Arc<TableMap>,
    view: Arc<View>,
    /// `None` unless the table's own changes are sent.
    layout: Option<Layout>,
    triggers: Vec<Trigger>,
}

/// The cells of one change. An insert has no old cells, and a delete has no new cells.
#[derive(Clone, Copy)]
struct Row<'a> {
    old: &'a [Cell<'a>],
    new: &'a [Cell<'a>],
    /// The generated columns that the new cells lack.
    current: Current<'a>,
    /// The generated columns that the old cells lack.
    previous: Current<'a>,
}

#[derive(Debug)]
enum RowError {
    UnknownLabel,
    Other(Problem),
}

impl Maps {
    /// Returns how to read the rows of a table map, or `None` if the table's rows are skipped.
    pub(super) fn get(
        &mut self,
        map: &Arc<TableMap>,
        tables: &mut Tables,
        catalogs: &Catalogs,
        foldings: &Foldings,
    ) -> Option<Arc<Mapped>> {
        self.drop_outdated(tables);
        if let Some((_, mapped)) = self
            .by_id
            .get(&map.id)
            .filter(|(known, _)| Arc::ptr_eq(known, map))
        {
            return mapped.clone();
        }

        // Resolving a map that does not match the definition changes the tables' revision, so drop outdated entries
        // afterwards. The result is valid for the new revision.
        let mapped = resolve(map, tables, catalogs, foldings).map(Arc::new);
        self.drop_outdated(tables);

        if self.by_id.len() >= MAX_MAPS {
            self.by_id.clear();
        }
        self.by_id.insert(map.id, (Arc::clone(map), mapped.clone()));
        mapped
    }

    fn drop_outdated(&mut self, tables: &Tables) {
        if self.revision != tables.revision() {
            self.revision = tables.revision();
            self.by_id.clear();
        }
    }
}

/// Works out how to read the rows of a table map. Returns `None` if the rows are skipped.
fn resolve(
    map: &Arc<TableMap>,
    tables: &mut Tables,
    catalogs: &Catalogs,
    foldings: &Foldings,
) -> Option<Mapped> {
    let name = TableId {
        namespace: map.database.clone(),
        name: map.table.clone(),
    };
    let key = tables.key(&name);
    let Some(entry) = tables.entries().get(&key) else {
        // Have a selected but untracked table surveyed. It is hidden from the connector's user, or was created without
        // a statement in the binlog.
        if tables.surveys().has_listed() && tables.scope().admits(&name) {
            tables.touch(&name);
        }
        return None;
    };

    let definition = catalogs
        .sent()
        .get(&entry.id)
        .filter(|definition| definition.table.withheld.is_none() && !entry.is_muted);
    if entry.is_unknown || (definition.is_none() && !catalogs.children().is_parent(&key)) {
        return None;
    }

    let view = entry
        .view
        .clone()
        .filter(|view| fits(tables.scope(), entry, view, map));
    let Some(view) = view else {
        tables.lose(&name, "its rows in the binlog do not fit its definition");
        return None;
    };

    Some(Mapped {
        has_cascading_key: has_cascading_key(entry, &view),
        name,
        layout: definition.map(|definition| definition.table.layout()),
        triggers: Cascades::new(tables, catalogs.children(), foldings).triggers(&key, catalogs.sent()),
        map: Arc::clone(map),
        key,
        view,
    })
}

fn has_cascading_key(entry: &Entry, view: &View) -> bool {
    let cascading = entry
        .shape
        .foreign_keys
        .iter()
        .filter(|key| key.on_update.is_some());
    let mut positions = cascading
        .flat_map(|key| &key.columns)
        .filter_map(|name| entry.shape.position(name));
    positions.any(|position| view.fields[position].identifies)
}

fn fits(scope: &Scope, entry: &Entry, view: &View, map: &TableMap) -> bool {
    let columns = &entry.shape.columns;
    // Allow for extra columns, because MariaDB logs a hidden hash column for each unique index on a long value.
    let hashes = entry
        .shape
        .indexes
        .iter()
        .filter(|index| scope.server.is_mariadb && index.kind == IndexKind::Unique);
    let extra = map.columns.get(columns.len()..);

    entry.is_known()
        && extra.is_some_and(|extra| {
            extra.len() <= hashes.count() && extra.iter().all(|column| column.kind == LONGLONG)
        })
        && map
            .names
            .iter()
            .flatten()
            .zip(columns)
            .all(|(name, column)| is_same_name(name, &column.name))
        && view
            .fields
            .iter()
            .enumerate()
            .all(|(index, field)| field.codec.fits(map.columns[index], map.attributes[index]))
}

fn causes_cascades(rows: &Rows) -> bool {
    rows.checks_foreign_keys() && rows.kind() != RowsKind::Write
}

impl Row<'_> {
    fn changes(self, position: usize) -> bool {
        if self.previous.covers(position) {
            return self.previous.cell(position) != self.current.cell(position);
        }
        self.new[position] != Cell::Absent && self.new[position] != self.old[position]
    }

    /// The row whose new cells are this one's old cells.
    fn before(self) -> Self {
        Self {
            old: &[],
            new: self.old,
            current: self.previous,
            previous: Current::default(),
        }
    }
}

impl super::Schema {
    /// The ID of a table map's table, if it is tracked.
    pub(crate) fn table_id(&self, map: &TableMap) -> Option<u64> {
        let key = self.tables.key(&TableId {
            namespace: map.database.clone(),
            name: map.table.clone(),
        });
        Some(self.tables.entries().get(&key)?.id)
    }
}

impl Mapped {
    /// Whether the table's own changes are sent, and not only their cascades.
    pub(crate) fn is_sent(&self) -> bool {
        self.layout.is_some()
    }

    /// Returns how to compute the generated columns that the rows lack, if the copy needs an old value: to identify a row,
    /// as in a table without a key, or to test the row condition.
    pub(crate) fn computation(&self, rows: &Rows) -> Option<Computation<'_>> {
        self.layout.as_ref()?;
        let fields = &self.view.fields;
        let is_omitted = |index: &usize| fields[*index].is_generated() && rows.omits(*index);
        let is_tested = |index| {
            let mut tests = self.view.filter.iter().flat_map(Filter::tests);
            tests.any(|test| test.position == index)
        };

        let omitted = (0..fields.len()).filter(is_omitted);
        let mut pending =
            Vec::from_iter(omitted.filter(|&index| fields[index].is_copied() || is_tested(index)));
        if !pending
            .iter()
            .any(|&index| fields[index].identifies || is_tested(index))
        {
            return None;
        }

        let mut needed = BTreeSet::new();
        while let Some(index) = pending.pop() {
            if needed.insert(index) && is_omitted(&index) {
                pending.extend(&fields[index].inputs);
            }
        }
        let mut variables = Vec::from_iter(needed.into_iter().map(|index| Variable {
            index,
            name: &fields[index].name,
            codec: &fields[index].codec,
            is_omitted: is_omitted(&index),
        }));
        // An expression can use any ordinary column, but only the generated columns before it.
        variables.sort_by_key(|variable| variable.is_omitted);
        Some(Computation {
            table: &self.name,
            variables,
        })
    }

    /// Returns the copied generated columns that the rows lack, if their new values can be read by key.
    pub(crate) fn lookup(&self, rows: &Rows) -> Option<Lookup<'_>> {
        if self.layout.is_none() || self.view.table.key.is_empty() {
            return None;
        }

        let fields = || self.view.fields.iter().enumerate();
        let is_omitted = |(index, field): &(usize, &Field)| {
            field.is_generated() && field.is_copied() && rows.omits(*index)
        };
        let select =
            |(index, field): (usize, &Field)| (index, field.codec.select(&quote_identifier(&field.name)));
        let columns: Vec<_> = fields().filter(is_omitted).map(select).collect();
        let key = fields()
            .filter(|(_, field)| field.identifies)
            .map(|(index, field)| KeyColumn {
                index,
                name: &field.name,
                codec: field.codec.clone(),
            });

        (!columns.is_empty()).then(|| Lookup {
            table: &self.name,
            columns,
            key: key.collect(),
        })
    }

    /// Returns what the server must answer before the row condition can test these rows.
    pub(crate) fn questions(&self, rows: &Rows, reselected: &Reselected) -> Vec<Question> {
        let filter = self.view.filter.as_ref().filter(|_| self.layout.is_some());
        let Some((filter, mut questions)) = filter.and_then(|filter| Some((filter, filter.questions()?)))
        else {
            return Vec::new();
        };

        // A malformed image or value is reported when the rows are emitted.
        let mut rows = rows.clone();
        rows.assume_whole_seconds();
        let is_update = rows.kind() == RowsKind::Update;
        let mut buffer = Vec::new();
        let mut number = 0;
        while let Ok(Some(image)) = rows.next_image() {
            let current = match (is_update, number % 2) {
                (true, 1) => reselected.after(number / 2),
                (true, _) => reselected.computed_before(number / 2),
                (false, _) => reselected.computed_before(number),
            };
            let row = Row {
                old: &[],
                new: &self.cells(Some(&image)),
                current,
                previous: Current::default(),
            };
            number += 1;

            for (index, test) in filter.tests().iter().enumerate() {
                if test.has_collation()
                    && let Ok(Some(value)) = self.print(row, test.position, &mut buffer)
                {
                    questions.add(index, value);
                }
            }
        }
        questions.finish(quote_literal)
    }

    /// Emits each row's change, followed by its cascades if the session checked foreign keys.
    pub(super) fn emit(
        &self,
        tables: &mut Tables,
        children: &Children,
        rows: Rows,
        reselected: &Reselected,
        emit: Emit<'_>,
    ) -> Result<(), Unreadable> {
        // A cascade may have moved a missing row, and then no later update supplies its values.
        if self.has_cascading_key && reselected.rows.iter().any(Option::is_none) {
            tables.mark_stale([&self.key]);
        }

        let cascades = causes_cascades(&rows);
        match self.emit_rows(tables, rows, reselected, emit) {
            Ok(()) => {}
            Err(RowError::UnknownLabel) => {
                tables.lose(&self.key, "a row has a label that its definition lacks");
            }
            Err(RowError::Other(problem)) => {
                if cascades {
                    tables.mark_stale(&children.descendants(&self.key));
                }
                if let Some(Layout { table, .. }) = self.layout {
                    return Err(Unreadable { table, problem });
                }
            }
        }
        Ok(())
    }

    fn emit_rows(
        &self,
        tables: &mut Tables,
        mut rows: Rows,
        reselected: &Reselected,
        emit: Emit<'_>,
    ) -> Result<(), RowError> {
        // Whole seconds can be assumed, because a table map is accepted only if its columns in the old temporal formats
        // have no fractional digits.
        rows.assume_whole_seconds();
        let kind = rows.kind();
        let cascades = causes_cascades(&rows);
        let mut index = 0;
        let mut buffer = Vec::new();
        let mut next = || {
            rows.next_image()
                .map_err(|error| RowError::Other(Problem::new(error.to_string(), "exclude the table")))
        };

        while let Some(first) = next()? {
            let (old, new) = match kind {
                RowsKind::Write => (None, Some(first)),
                RowsKind::Update => (Some(first), next()?),
                RowsKind::Delete => (Some(first), None),
            };
            let [old, new] = [&old, &new].map(|image| self.cells(image.as_ref()));
            let row = Row {
                old: &old,
                new: &new,
                current: reselected.after(index),
                previous: reselected.computed_before(index),
            };
            index += 1;

            if let Some(layout) = &self.layout
                && let Some(change) = self.change(row, &mut buffer)?
            {
                emit(layout, change);
            }
            if cascades {
                self.emit_cascades(tables, row, emit)?;
            }
        }
        Ok(())
    }

    fn emit_cascades(&self, tables: &mut Tables, row: Row<'_>, emit: Emit<'_>) -> Result<(), RowError> {
        let event = if row.new.is_empty() {
            Event::Delete
        } else {
            Event::Update
        };

        for trigger in self.triggers.iter().filter(|trigger| trigger.event == event) {
            let positions = || trigger.positions.iter().copied();
            let is_changed = event == Event::Delete
                || trigger.positions.is_empty()
                || positions().any(|position| row.changes(position));
            if !is_changed || positions().any(|position| row.old[position] == Cell::Null) {
                continue;
            }

            tables.mark_stale(trigger.stale.keys());
            if let Some((layout, reference)) = &trigger.address {
                let encode = |row| self.encode(row, positions().map(Some), &mut Vec::new());
                let old = encode(row.before())?;
                let new = (event == Event::Update).then(|| encode(row)).transpose()?;
                emit(
                    layout,
                    RowChange::Cascade {
                        reference: *reference,
                        old,
                        new,
                    },
                );
            }
        }
        Ok(())
    }

    fn cells<'a>(&self, image: Option<&'a Image>) -> Vec<Cell<'a>> {
        let mut cells = Vec::with_capacity(image.map_or(0, |_| self.map.columns.len()));
        cells.extend(image.into_iter().flat_map(Image::cells));
        cells
    }

    /// Whether the row has new cells, and they meet the row condition.
    fn admits(&self, row: Row<'_>, buffer: &mut Vec<u8>) -> Result<bool, RowError> {
        if row.new.is_empty() {
            return Ok(false);
        }
        let Some(filter) = &self.view.filter else {
            return Ok(true);
        };

        let mut failure = None;
        let outcome = filter.matches(|_, test| {
            let value = match row.new[test.position] {
                Cell::Value(value) if test.is_null_test() => Ok(Some(value)),
                _ => self.print(row, test.position, buffer),
            };
            value
                .map_err(|error| failure = Some(error))
                .ok()
                .and_then(|value| test.accepts(value))
        });
        let undecided = || {
            RowError::Other(Problem::new(
                "the server could not compare a value with its row condition",
                "if this recurs, test a column with shorter values",
            ))
        };
        failure.map_or_else(|| outcome.ok_or_else(undecided), Err)
    }

    /// Builds the stream's change for a row. Returns `None` if the row condition excludes both the old and the new row.
    fn change(&self, row: Row<'_>, buffer: &mut Vec<u8>) -> Result<Option<RowChange>, RowError> {
        let copied = || {
            self.view
                .fields
                .iter()
                .enumerate()
                .filter(|(_, field)| field.is_copied())
        };
        let identity = || copied().map(|(position, field)| field.identifies.then_some(position));

        let was_copied = self.admits(row.before(), buffer)?;
        if !self.admits(row, buffer)? {
            let old = was_copied.then(|| self.encode(row.before(), identity(), buffer));
            return Ok(old.transpose()?.map(RowChange::Delete));
        }

        let new = self.encode(row, copied().map(|(position, _)| Some(position)), buffer)?;
        if !was_copied {
            return Ok(Some(RowChange::Insert(new)));
        }

        let needs_old =
            self.view.table.key.is_empty() || identity().flatten().any(|position| row.changes(position));
        let old = needs_old
            .then(|| self.encode(row.before(), identity(), buffer))
            .transpose()?;
        Ok(Some(RowChange::Update { old, new }))
    }

    /// Encodes the new cells at these positions, and a null for each `None`.
    fn encode(
        &self,
        row: Row<'_>,
        positions: impl Iterator<Item = Option<usize>>,
        buffer: &mut Vec<u8>,
    ) -> Result<Bytes, RowError> {
        let mut out = Vec::with_capacity(16 * row.new.len());
        for position in positions {
            let Some(position) = position else {
                cells::Cell::Null.write(&mut out);
                continue;
            };
            self.view.fields[position].write(self.print(row, position, buffer)?, &mut out);
        }
        Ok(out.into())
    }

    /// The text of a new cell, before any mask.
    #[inline]
    fn print<'a>(
        &self,
        row: Row<'a>,
        position: usize,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, RowError> {
        let field = &self.view.fields[position];
        let text = match (row.new[position], row.old.get(position).copied()) {
            (Cell::Null, _) | (Cell::Absent, Some(Cell::Null)) => Ok(None),
            (Cell::Value(value), _) | (Cell::Absent, Some(Cell::Value(value))) => field
                .codec
                .print_logged(self.map.columns[position], value, buffer)
                .map(Some),
            (Cell::JsonDiff(diff), Some(Cell::Value(old))) => {
                TextCodec::print_patched(old, diff, buffer).map(Some)
            }
            (Cell::Absent, _) if row.current.covers(position) => {
                let cell = row.current.cell(position);
                cell.map(|cell| field.codec.print_queried(cell, buffer))
                    .transpose()
            }
            (Cell::Absent | Cell::JsonDiff(_), _) => Err(ValueError::NoPlaceholder),
        };
        text.map_err(|error| match error {
            ValueError::UnknownLabel => RowError::UnknownLabel,
            error => RowError::Other(field.problem(error)),
        })
    }
}
