//! Converts the cells of a batch of records to the rows that their tables should hold. Values without a local conversion
//! are collected, and the database casts them together.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use towpath_connect::Value;
use towpath_connect::verify::{RowKey, TargetChange, TargetRow};
use towpath_sql_client::error::{DbError, RowError};

use super::session::{ColumnType, TargetSession};
use super::values::{self, Rounding};
use crate::sink::batch::Decision;
use crate::sink::capacity::Check;
use crate::sink::cell::Cell;
use crate::sink::plan::RejectionReason;
use crate::sink::store::{Action, Part, Step, Target, TargetColumn};
use crate::sink::text;

/// A value for each column of a target. `None` leaves the stored value unchanged, or has yet to be cast.
type Row = Vec<Option<Value>>;
/// Tables, each with a column that has rounded a value.
type Rounded = BTreeSet<(Arc<str>, Arc<str>)>;

/// How a field is compared.
pub(super) enum Comparison<T> {
    As(T),
    /// The table has no column for the field, so any value but null is a difference.
    NoColumn,
    Omitted,
}

/// How the rows of a [`Target`] are compared.
pub(super) struct Binding<T> {
    pub(super) table: Arc<str>,
    pub(super) target: Arc<Target>,
    pub(super) columns: Vec<(Arc<str>, Comparison<T>)>,
    /// The indexes of the columns of the table's key. `None` if the records have another key.
    pub(super) key: Option<Vec<usize>>,
    pub(super) rounding: Rounding,
    pub(super) has_exact_text: bool,
}

/// The changes of a batch.
pub(super) struct Expected<T> {
    changes: Vec<TargetChange>,
    pending: Vec<Pending<T>>,
    pub(super) rounded: Rounded,
}

/// The rows of one binding that wait for casts.
struct Pending<T> {
    binding: Arc<Binding<T>>,
    /// The cells to cast. The others are null.
    step: Step,
    rows: Vec<Row>,
}

/// Returns the change for a rejected record. `problem` is phrased to follow "the record".
pub(super) fn rejection(problem: &str) -> TargetChange {
    TargetChange::Reject(format!("the record {problem}"))
}

impl<T: ColumnType> Expected<T> {
    pub(super) fn with_capacity(records: usize) -> Self {
        Self {
            changes: Vec::with_capacity(records),
            pending: Vec::new(),
            rounded: Rounded::new(),
        }
    }

    pub(super) fn push(&mut self, change: TargetChange) {
        self.changes.push(change);
    }

    /// Adds a write or a delete, unless it is rejected.
    pub(super) fn push_row(
        &mut self,
        binding: &Arc<Binding<T>>,
        decision: &Decision<'_>,
        cells: &mut Vec<Cell>,
    ) -> Result<(), RejectionReason> {
        let row = binding.convert(cells, decision, &mut self.rounded)?;
        if cells.iter().all(Cell::is_null) {
            self.push(binding.change(decision.action, row));
            return Ok(());
        }

        let is_same = |pending: &Pending<T>| Arc::ptr_eq(&pending.binding, binding);
        let index = self
            .pending
            .iter()
            .rposition(is_same)
            .unwrap_or(self.pending.len());
        if index == self.pending.len() {
            self.pending.push(Pending {
                binding: Arc::clone(binding),
                step: Step::new(&binding.target, decision.action),
                rows: Vec::new(),
            });
        }

        let pending = &mut self.pending[index];
        pending.step.cells.append(cells);
        pending.step.records.push(self.changes.len());
        pending.rows.push(row);
        // Push a placeholder, which `cast` replaces.
        self.push(TargetChange::Nothing);
        Ok(())
    }

    pub(super) fn needs_casts(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Completes the pending rows with one query for each binding. Values that cannot be cast are found by bisection.
    pub(super) async fn cast<S: TargetSession<Type = T>>(&mut self, session: &mut S) -> Result<(), DbError> {
        for mut pending in std::mem::take(&mut self.pending) {
            let binding = pending.binding;
            let step = Arc::new(pending.step);
            let mut ranges: Vec<Range<usize>> = std::iter::once(0..step.len()).collect();
            while let Some(rows) = ranges.pop() {
                let part = Part {
                    step: Arc::clone(&step),
                    rows: rows.clone(),
                };
                let columns = binding.columns_to_cast(&part);
                match session.cast(&part, &columns, binding.rounding).await {
                    Ok(results) if results.len() == rows.len() => {
                        if binding.rounding == Rounding::AsColumn {
                            let exact = session.cast(&part, &columns, Rounding::Exact).await?;
                            for ((index, stored), exact) in rows.clone().zip(&results).zip(&exact) {
                                for (at, (column, _)) in columns.iter().enumerate() {
                                    if values::is_rounded(&step.row(index)[*column], &stored[at], &exact[at])
                                    {
                                        self.rounded.insert(binding.column_name(*column));
                                    }
                                }
                            }
                        }

                        for (index, values) in rows.zip(results) {
                            let mut row = std::mem::take(&mut pending.rows[index]);
                            for ((column, _), value) in columns.iter().zip(values) {
                                if !step.row(index)[*column].is_null() {
                                    row[*column] = Some(value);
                                }
                            }
                            self.changes[step.records[index]] = binding.change(step.action, row);
                        }
                    }
                    Ok(_) => {
                        return Err(DbError::Statement(
                            "a cast returned the wrong number of rows".into(),
                        ));
                    }
                    Err(DbError::Row(_)) if rows.len() > 1 => {
                        let middle = rows.start + rows.len() / 2;
                        ranges.extend([middle..rows.end, rows.start..middle]);
                    }
                    Err(DbError::Row(error)) => {
                        self.changes[step.records[rows.start]] = binding.failed_cast(&columns, &error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    pub(super) fn into_changes(self) -> Vec<TargetChange> {
        self.changes
    }
}

impl<T: ColumnType> Binding<T> {
    /// Converts the cells that can be converted locally, and replaces them with null. The remaining cells have to be
    /// cast by the database.
    fn convert(
        &self,
        cells: &mut [Cell],
        decision: &Decision<'_>,
        rounded: &mut Rounded,
    ) -> Result<Row, RejectionReason> {
        let mut row = Vec::with_capacity(cells.len());
        for (index, cell) in cells.iter_mut().enumerate() {
            let value = match &self.columns[index].1 {
                _ if decision.unchanged.contains(&index) => None,
                _ if cell.is_null() => Some(Value::Null),
                Comparison::Omitted => None,
                Comparison::NoColumn => text::format_cell(cell).map(Value::string),
                Comparison::As(column_type) => {
                    if !self.check(&self.target.columns[index], cell)? {
                        rounded.insert(self.column_name(index));
                    }
                    let Some(value) = column_type.convert(cell, self.rounding) else {
                        row.push(None);
                        continue;
                    };
                    if self.rounding == Rounding::AsColumn
                        && let Some(exact) = column_type.convert(cell, Rounding::Exact)
                        && values::is_rounded(cell, &value, &exact)
                    {
                        rounded.insert(self.column_name(index));
                    }
                    Some(value)
                }
            };
            *cell = Cell::Null;
            row.push(value);
        }
        Ok(row)
    }

    fn column_name(&self, index: usize) -> (Arc<str>, Arc<str>) {
        (Arc::clone(&self.table), Arc::clone(&self.columns[index].0))
    }

    /// Rejects a value for which the sink would have to widen the column. Returns `false` if the sink
    /// lets the column round it.
    fn check(&self, column: &TargetColumn, cell: &Cell) -> Result<bool, RejectionReason> {
        let fails = |check: &&Check| {
            if self.target.has_source_rows {
                !check.accepts(cell)
            } else {
                check.would_round(cell)
            }
        };
        let failed = column.check.as_ref().filter(fails);
        if column.limit.as_ref().is_none_or(|limit| limit.accepts(cell))
            && failed.is_none_or(|check| check.rounds(cell))
        {
            return Ok(failed.is_none());
        }
        Err(format!(
            "has a value that column \"{}\" of table \"{}\" cannot store exactly as {}; give the column a wider type",
            column.name, self.table, column.declared
        )
        .into())
    }

    fn columns_to_cast(&self, part: &Part) -> Vec<(usize, T)> {
        let mut columns = Vec::new();
        for (index, (_, comparison)) in self.columns.iter().enumerate() {
            if let Comparison::As(column_type) = comparison
                && part.rows.clone().any(|row| !part.step.row(row)[index].is_null())
            {
                columns.push((index, column_type.clone()));
            }
        }
        columns
    }

    fn failed_cast(&self, columns: &[(usize, T)], error: &RowError) -> TargetChange {
        let name = |(index, _): &(usize, T)| format!("\"{}\"", self.columns[*index].0);
        let names: Vec<String> = columns.iter().map(name).collect();
        rejection(&format!(
            "has an unsuitable value for column {} of table \"{}\": {error}",
            names.join(" or "),
            self.table
        ))
    }

    fn change(&self, action: Action, mut row: Row) -> TargetChange {
        let text = |index: &usize| values::key_text(row[*index].as_ref()?);
        let key: Option<RowKey> = self.key.as_ref().and_then(|key| key.iter().map(text).collect());
        let table = Arc::clone(&self.table);
        let Some(key) = key else {
            return rejection(&format!(
                "has no value for a column of the key of table \"{table}\""
            ));
        };

        if action == Action::Delete {
            return TargetChange::Delete(table, key);
        }
        for (index, value) in row.iter_mut().enumerate() {
            if let Some(value @ Value::String(_)) = value
                && !self.has_exact_text
                && !self.target.keys.contains(&index)
            {
                values::normalize(value);
            }
        }

        let mut cells = Vec::with_capacity(row.len());
        for ((name, comparison), value) in self.columns.iter().zip(row) {
            if !matches!(comparison, Comparison::Omitted) {
                cells.push((Arc::clone(name), value));
            }
        }
        TargetChange::Write(table, TargetRow { key, cells })
    }
}
