//! The key ranges of a snapshot: emits their rows with Debezium's markers, and tracks what is left.

use std::collections::BTreeSet;

use towpath_cdc::{Batch, Change, Marker, Metrics, Scan};
use towpath_connect::{OffsetMap, Result};
use towpath_postgres_wire::{Cell, Tuple};

use super::plan::TableRead;
use super::progress::{Progress, Range};
use crate::records::Records;

/// Where a snapshot's records go.
pub(super) struct Output<'a> {
    pub(super) records: &'a mut Records,
    pub(super) batch: &'a mut Batch,
    /// The offset at the start of the batch, which is safe for each of its records.
    pub(super) offset: &'a OffsetMap,
}

struct Part {
    table: usize,
    range: Range,
    /// The last row that was emitted.
    last: Option<Tuple>,
    /// The row after `last`. It is held back until it is known whether it is the last of its table or of the snapshot.
    next: Option<Tuple>,
    /// For a custom statement, the index in its result of each of the table's columns.
    cells: Option<Vec<Option<usize>>>,
    is_done: bool,
}

pub(super) struct Parts {
    tables: Vec<TableRead>,
    parts: Vec<Part>,
    /// For each table, the number of its parts that are not done.
    open: Vec<usize>,
    /// For each table, the number of rows that have been read.
    rows: Vec<u64>,
    /// The number of parts that have been handed out.
    started: usize,
    /// A part whose rows have all arrived, but whose last row is still held back.
    ended: Option<usize>,
    done: BTreeSet<u32>,
    has_emitted: bool,
}

impl Parts {
    pub(super) fn new(mut tables: Vec<TableRead>, progress: &Progress) -> Self {
        let open = tables.iter().map(|table| table.ranges.len()).collect();
        let mut parts = Vec::new();
        for (table, read) in tables.iter_mut().enumerate() {
            parts.extend(read.ranges.drain(..).map(|range| Part {
                table,
                range,
                last: None,
                next: None,
                cells: None,
                is_done: false,
            }));
        }
        Self {
            has_emitted: !progress.done.is_empty() || tables.iter().any(|table| table.has_started),
            rows: vec![0; tables.len()],
            tables,
            parts,
            open,
            started: 0,
            ended: None,
            done: progress.done.clone(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.parts.len()
    }

    /// Hands out the next part, with its table and its range.
    pub(super) fn start_next(&mut self) -> Option<(usize, &TableRead, &Range)> {
        let part = self.parts.get(self.started)?;
        self.started += 1;
        Some((self.started - 1, &self.tables[part.table], &part.range))
    }

    pub(super) fn table_name(&self, part: usize) -> &str {
        &self.tables[self.parts[part].table].captured.layout.name
    }

    /// Takes the next row of a part. `columns` are the names in the statement's result.
    pub(super) fn row(
        &mut self,
        index: usize,
        row: Tuple,
        columns: &[String],
        output: &mut Output<'_>,
    ) -> Result<()> {
        self.release_ended(false, output)?;
        let part = &mut self.parts[index];
        let table = &self.tables[part.table];
        if part.cells.is_none() && table.custom_statement.is_some() {
            let all = table.captured.table.columns.iter();
            part.cells = Some(
                all.map(|column| columns.iter().position(|name| *name == column.name))
                    .collect(),
            );
        }
        match part.next.replace(row) {
            Some(previous) => self.emit(index, previous, None, output),
            None => Ok(()),
        }
    }

    /// Notes that a part has no more rows.
    pub(super) fn end(&mut self, index: usize, output: &mut Output<'_>) -> Result<()> {
        if self.parts[index].next.is_none() {
            self.close(index);
            return Ok(());
        }
        self.release_ended(false, output)?;
        self.ended = Some(index);
        Ok(())
    }

    /// Emits the row that an ended part holds back. `is_last` says that the snapshot has no other row.
    pub(super) fn release_ended(&mut self, is_last: bool, output: &mut Output<'_>) -> Result<()> {
        let Some(index) = self.ended.take() else {
            return Ok(());
        };
        let part = &mut self.parts[index];
        let end = if is_last {
            Some(Marker::Last)
        } else {
            (self.open[part.table] == 1).then_some(Marker::LastInTable)
        };
        if let Some(row) = part.next.take() {
            self.emit(index, row, end, output)?;
        }
        self.close(index);
        Ok(())
    }

    fn close(&mut self, index: usize) {
        let part = &mut self.parts[index];
        (part.is_done, part.last) = (true, None);
        self.open[part.table] -= 1;
        if self.open[part.table] == 0 {
            let table = &self.tables[part.table];
            tracing::info!(
                table = &*table.captured.layout.name,
                "the snapshot of the table is complete"
            );
            self.done.insert(table.oid);
        }
    }

    fn emit(&mut self, index: usize, row: Tuple, end: Option<Marker>, output: &mut Output<'_>) -> Result<()> {
        let part = &mut self.parts[index];
        let table = &mut self.tables[part.table];
        let marker = match end {
            Some(Marker::Last) => Marker::Last,
            // As in Debezium, no row is the first if the first table is empty.
            _ if !self.has_emitted && self.open[0] > 0 => Marker::First,
            Some(end) => end,
            None if !table.has_started => Marker::FirstInTable,
            None => Marker::Snapshot,
        };
        let converted = match &part.cells {
            None => table.captured.row(&row),
            Some(indexes) => {
                let cells: Vec<_> = row.cells().collect();
                let cell = |index: &Option<usize>| {
                    index
                        .and_then(|index| cells.get(index).copied())
                        .unwrap_or(Cell::Null)
                };
                table
                    .captured
                    .row_of(&mut indexes.iter().map(|index| (cell(index), row.buffer())))
            }
        };
        match converted {
            Ok(converted) => {
                output
                    .records
                    .emit(&table.captured, Change::Read(converted), marker, output.batch)?;
                output.batch.set_offset(output.offset.clone());
            }
            Err(error) => {
                output.records.tolerate(error, None)?;
                output.records.emitter.counts.erroneous_rows += 1;
            }
        }
        output.batch.add_bytes(row.byte_len());
        self.rows[part.table] += 1;
        (self.has_emitted, table.has_started, part.last) = (true, true, Some(row));
        Ok(())
    }

    pub(super) fn table_names(&self) -> Vec<String> {
        self.tables
            .iter()
            .map(|table| table.captured.layout.name.to_string())
            .collect()
    }

    pub(super) fn report(&self, metrics: &Metrics) {
        metrics.advance_snapshot(self.done.len(), &self.rows);
    }

    pub(super) fn scans(&self) -> Vec<(&str, Scan)> {
        let scan = |index: usize| match (self.open[index], self.rows[index]) {
            (0, rows) => Scan::Completed(rows),
            (_, 0) => Scan::Waiting,
            _ => Scan::Started,
        };
        let tables = self.tables.iter().enumerate();
        tables
            .map(|(index, table)| (&*table.captured.layout.name, scan(index)))
            .collect()
    }

    /// What has been emitted so far.
    pub(super) fn progress(&self) -> Progress {
        let mut progress = Progress {
            done: self.done.clone(),
            ..Progress::default()
        };
        for part in self.parts.iter().filter(|part| !part.is_done) {
            let table = &self.tables[part.table];
            let Some(key) = &table.key else { continue };
            let range = Range {
                after: part
                    .last
                    .as_ref()
                    .and_then(|row| key.of(row))
                    .or_else(|| part.range.after.clone()),
                through: part.range.through.clone(),
            };
            if range != Range::default() {
                let left = progress.left.entry(table.oid).or_default();
                left.key.clone_from(&key.signature);
                left.ranges.push(range);
            }
        }
        progress
    }
}
