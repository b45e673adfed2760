//! The key ranges of a snapshot: emits their rows with Debezium's markers, and tracks what is left.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_connect::Result;

use super::progress::{Progress, Range};
use crate::{Marker, Metrics, Notifier, Scan};

/// Converts and emits the rows of a snapshot.
pub trait RowSink<R> {
    /// Emits a row. `table` is an index in the tables of [`Parts::new`].
    ///
    /// # Errors
    /// If the row cannot be converted and may not be skipped.
    fn emit(&mut self, table: usize, row: &R, marker: Marker) -> Result<()>;

    /// Whether [`Self::emit`] will skip the row. The last marker then goes to an earlier row.
    fn is_skipped(&self, _row: &R) -> bool {
        false
    }
}

/// What is left to read of one table.
#[derive(Debug)]
pub struct TablePlan {
    /// Identifies the table in the [`Progress`].
    pub id: u64,
    pub name: Arc<str>,
    /// The names and types of the key columns. `None` if the table is read as a whole.
    pub key: Option<String>,
    pub ranges: Vec<Range>,
}

impl TablePlan {
    /// Whether the ranges have a gap, which means that an earlier task has already emitted some keys. The gap can be
    /// anywhere, because any range can deliver its rows first.
    fn is_resumed(&self) -> bool {
        let mut previous_end = &None;
        for range in &self.ranges {
            if range.after != *previous_end {
                return true;
            }
            previous_end = &range.through;
        }
        previous_end.is_some()
    }
}

#[derive(Debug)]
struct Part<R> {
    table: usize,
    range: Range,
    /// The last row that was emitted.
    last: Option<R>,
    /// The row after `last`. It is held back until it is known whether it is the last of its table or of the snapshot.
    next: Option<R>,
    /// Whether a skipped row came after `next`. As in Debezium, `next` is then not the last of its table.
    is_followed: bool,
    is_done: bool,
}

/// The parts of a snapshot. `R` is a row as the database sends it.
#[derive(Debug)]
pub struct Parts<R> {
    tables: Vec<TablePlan>,
    parts: Vec<Part<R>>,
    /// For each table, whether a row has been emitted, before or after a restart.
    has_started: Vec<bool>,
    /// For each table, the number of its parts that are not done.
    open: Vec<usize>,
    /// For each table, the number of rows that have been read.
    rows: Vec<u64>,
    /// The number of parts that have been handed out.
    started: usize,
    /// A part whose rows have all arrived, but whose last row is still held back.
    ended: Option<usize>,
    done: BTreeSet<u64>,
    has_emitted: bool,
}

impl<R> Parts<R> {
    pub fn new(mut tables: Vec<TablePlan>, progress: &Progress) -> Self {
        let open = tables.iter().map(|table| table.ranges.len()).collect();
        let has_started: Vec<_> = tables.iter().map(TablePlan::is_resumed).collect();
        let mut parts = Vec::new();
        for (table, read) in tables.iter_mut().enumerate() {
            parts.extend(read.ranges.drain(..).map(|range| Part {
                table,
                range,
                last: None,
                next: None,
                is_followed: false,
                is_done: false,
            }));
        }

        Self {
            has_emitted: !progress.done.is_empty() || has_started.contains(&true),
            has_started,
            rows: vec![0; tables.len()],
            tables,
            parts,
            open,
            started: 0,
            ended: None,
            done: progress.done.clone(),
        }
    }

    pub fn count(&self) -> usize {
        self.parts.len()
    }

    /// Hands out the next part, with the index of its table and its range.
    pub(super) fn start_next(&mut self) -> Option<(usize, usize, &Range)> {
        let part = self.parts.get(self.started)?;
        self.started += 1;
        Some((self.started - 1, part.table, &part.range))
    }

    /// The index of a part's table.
    pub(super) fn table_of(&self, part: usize) -> usize {
        self.parts[part].table
    }

    /// Takes the next row of a part.
    ///
    /// # Errors
    /// Any error from `output`.
    pub(super) fn row(&mut self, index: usize, row: R, output: &mut impl RowSink<R>) -> Result<()> {
        if output.is_skipped(&row) {
            return self.skip(index, row, output);
        }
        self.release_ended(false, output)?;
        self.parts[index].is_followed = false;
        match self.parts[index].next.replace(row) {
            Some(previous) => self.emit(index, previous, None, output),
            None => Ok(()),
        }
    }

    /// Passes on a row that produces no record, without releasing the row that is held back. The skipped row's own
    /// marker is lost.
    #[cold]
    fn skip(&mut self, index: usize, row: R, output: &mut impl RowSink<R>) -> Result<()> {
        let part = &mut self.parts[index];
        output.emit(part.table, &row, Marker::Snapshot)?;
        self.rows[part.table] += 1;
        if part.next.is_some() {
            part.is_followed = true;
        } else {
            self.has_emitted |= self.ended.is_none();
            self.has_started[part.table] = true;
            part.last = Some(row);
        }
        Ok(())
    }

    /// Notes that a part has no more rows.
    ///
    /// # Errors
    /// Any error from `output`.
    pub(super) fn end(&mut self, index: usize, output: &mut impl RowSink<R>) -> Result<()> {
        if self.parts[index].next.is_none() {
            self.close(index);
            return Ok(());
        }
        self.release_ended(false, output)?;
        self.ended = Some(index);
        Ok(())
    }

    /// Emits the row that an ended part holds back. `is_last` says that the snapshot has no other row.
    ///
    /// # Errors
    /// Any error from `output`.
    pub(super) fn release_ended(&mut self, is_last: bool, output: &mut impl RowSink<R>) -> Result<()> {
        let Some(index) = self.ended.take() else {
            return Ok(());
        };
        let part = &mut self.parts[index];
        let end = if is_last {
            Some(Marker::Last)
        } else {
            (self.open[part.table] == 1 && !part.is_followed).then_some(Marker::LastInTable)
        };
        if let Some(row) = part.next.take() {
            self.emit(index, row, end, output)?;
        }
        self.close(index);
        Ok(())
    }

    fn close(&mut self, index: usize) {
        let part = &mut self.parts[index];
        part.is_done = true;
        part.last = None;
        self.open[part.table] -= 1;
        if self.open[part.table] == 0 {
            let table = &self.tables[part.table];
            tracing::info!(table = &*table.name, "the snapshot of the table is complete");
            self.done.insert(table.id);
        }
    }

    fn emit(
        &mut self,
        index: usize,
        row: R,
        end: Option<Marker>,
        output: &mut impl RowSink<R>,
    ) -> Result<()> {
        let part = &mut self.parts[index];
        let has_started = &mut self.has_started[part.table];
        let marker = match end {
            Some(Marker::Last) => Marker::Last,
            // As in Debezium, no row gets the `First` marker if the first table is empty.
            _ if !self.has_emitted && self.open[0] > 0 => Marker::First,
            Some(end) => end,
            None if !*has_started => Marker::FirstInTable,
            None => Marker::Snapshot,
        };
        output.emit(part.table, &row, marker)?;
        self.rows[part.table] += 1;
        self.has_emitted = true;
        *has_started = true;
        part.last = Some(row);
        Ok(())
    }

    /// Publishes that the snapshot starts or resumes.
    pub fn report_start(&self, metrics: &Metrics, estimated_rows: u64) {
        let names = self.tables.iter().map(|table| table.name.to_string());
        metrics.start_snapshot(names.collect(), self.done.len(), estimated_rows);
    }

    pub fn report(&self, metrics: &Metrics, notifier: &mut Notifier) {
        metrics.advance_snapshot(self.done.len(), &self.rows);
        if !notifier.is_enabled() {
            return;
        }

        let scan = |index: usize| match (self.open[index], self.rows[index]) {
            (0, rows) => Scan::Completed(rows),
            (_, 0) => Scan::Waiting,
            _ => Scan::Started,
        };
        let tables = self.tables.iter().enumerate();
        notifier.tables(
            &tables
                .map(|(index, table)| (&*table.name, scan(index)))
                .collect::<Vec<_>>(),
        );
    }

    /// What has been emitted so far. `key_of` returns the key of a row of the table with that index.
    pub fn progress(&self, key_of: &dyn Fn(usize, &R) -> Option<Vec<String>>) -> Progress {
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
                    .and_then(|row| key_of(part.table, row))
                    .or_else(|| part.range.after.clone()),
                through: part.range.through.clone(),
            };
            if range != Range::default() {
                let left = progress.left.entry(table.id).or_default();
                left.key.clone_from(key);
                left.ranges.push(range);
            }
        }
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl RowSink<usize> for Vec<Marker> {
        fn emit(&mut self, _table: usize, _row: &usize, marker: Marker) -> Result<()> {
            self.push(marker);
            Ok(())
        }
    }

    fn start(ranges: Vec<Range>, progress: &Progress) -> Parts<usize> {
        let table = TablePlan {
            id: 1,
            name: "t".into(),
            key: Some("id".to_owned()),
            ranges,
        };
        Parts::new(vec![table], progress)
    }

    #[test]
    fn resumed_snapshot_has_no_second_first_row_whichever_range_was_read() {
        for (part, is_complete) in (0..3).flat_map(|part| [(part, false), (part, true)]) {
            let bounds = vec![vec!["10".to_owned()], vec!["20".to_owned()]];
            let mut parts = start(Range::between(bounds), &Progress::default());
            let mut markers = Vec::new();
            parts.row(part, part * 10 + 1, &mut markers).unwrap();
            parts.row(part, part * 10 + 2, &mut markers).unwrap();
            if is_complete {
                parts.end(part, &mut markers).unwrap();
                parts.release_ended(false, &mut markers).unwrap();
            }
            assert_eq!(markers[0], Marker::First);

            let progress = parts.progress(&|_, row| Some(vec![row.to_string()]));
            let mut parts = start(progress.ranges_left(1, "id").unwrap().to_vec(), &progress);
            markers.clear();
            parts.row(0, 3, &mut markers).unwrap();
            parts.row(0, 4, &mut markers).unwrap();
            assert_eq!(
                markers,
                [Marker::Snapshot],
                "range {part}, complete: {is_complete}"
            );
        }
    }
}
