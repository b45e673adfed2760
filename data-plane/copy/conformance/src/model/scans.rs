//! The model source's scans, which read a table in parts, each from its own snapshot.

use bytes::Bytes;
use towpath_copy::cells;
use towpath_copy::messages::ScanRequest;
use towpath_copy::source::{LoadId, Scannable, Snapshot, Writer};

use super::Dice;
use super::database::{Database, Row, SourceTable, cell, encode, project};

/// How a source scans its tables.
#[derive(Clone, Copy, Debug)]
pub struct Scans {
    /// Whether the cursor is a row's location, as in PostgreSQL. Otherwise it is the key, as in MySQL.
    pub is_physical: bool,
    /// Whether tables count as large. A small table is scanned only if a sink requests a scan.
    pub is_large: bool,
    /// On average, a scan pauses after this many parts. A part has up to two rows.
    pub parts: usize,
}

pub(super) struct Scan {
    pub(super) id: LoadId,
    request: ScanRequest,
    scans: Scans,
    /// The lowest position that the snapshot may have.
    earliest: u64,
    /// The unsent rows with their cursors, in order. `None` before the snapshot opens.
    unsent: Option<Vec<(Bytes, Row)>>,
}

impl Scans {
    pub(super) fn scannable(self) -> Scannable {
        Scannable {
            bytes: u64::from(self.is_large),
            rows: 0,
            may_repeat_keys: self.is_physical,
        }
    }

    /// Returns the cursor after `row`. Cursors sort in the order of the scan.
    fn cursor(self, table: &SourceTable, row: &Row) -> Bytes {
        let key = project(row, &table.definition.key);
        if !self.is_physical {
            return key.into();
        }
        let mut dice = Dice(table.written_at.get(row).copied().unwrap_or_default());
        let mut page = 0;
        for value in row.iter().chain([&table.file]) {
            dice.0 ^= u64::from(*value) << 16;
            page = u8::try_from(dice.below(256)).unwrap();
        }
        [table.file, page].into_iter().chain(key).collect()
    }
}

impl Scan {
    pub(super) fn new(id: LoadId, request: ScanRequest, scans: Scans, earliest: u64) -> Self {
        Self {
            id,
            request,
            scans,
            earliest,
            unsent: None,
        }
    }

    /// Opens the snapshot, or sends one part. Returns the number of rows sent.
    pub(super) fn advance(&mut self, writer: &mut Writer, database: &Database, dice: &mut Dice) -> usize {
        let Some(unsent) = &mut self.unsent else {
            self.open(writer, database, dice);
            return 0;
        };
        if !writer.has_begun(self.id) {
            return 0;
        }

        let part: Vec<_> = unsent.drain(..unsent.len().min(dice.pick(&[1, 2]))).collect();
        let Some((cursor, _)) = part.last() else {
            writer.finish_load(self.id);
            return 0;
        };

        let definition = writer.table(self.id.table()).unwrap();
        let rows = part.iter().flat_map(|(_, row)| encode(row, definition)).collect();
        writer.scan_rows(self.id, part.len().try_into().unwrap(), rows, cursor.clone());
        if self.request.keys.is_empty() && dice.one_in(self.scans.parts) {
            writer.abort_load(self.id, None);
        }
        part.len()
    }

    /// Opens a snapshot at any allowed position. The writer learns only an upper bound of that position.
    fn open(&mut self, writer: &mut Writer, database: &Database, dice: &mut Dice) {
        let position = dice.pick(&(self.earliest..=database.end()).collect::<Vec<_>>());
        let position = dice.pick(&[position, database.end()]);
        let table = database.at(position).1.get(&self.id.table());
        let Some(table) = table.filter(|table| writer.table(self.id.table()) == Some(&*table.definition))
        else {
            return writer.abort_load(self.id, None);
        };

        let ScanRequest { cursor, keys, .. } = &self.request;
        if self.scans.is_physical && cursor.first().is_some_and(|file| *file != table.file) {
            return writer.refuse_scan(self.id);
        }

        let mut rows: Vec<_> = table
            .rows
            .iter()
            .filter_map(|row| {
                if keys.is_empty() {
                    let next = self.scans.cursor(table, row);
                    return (next > *cursor).then_some((next, *row));
                }
                let key = cells::encode(project(row, &table.definition.key).iter().map(cell));
                keys.contains(&key).then_some((Bytes::new(), *row))
            })
            .collect();
        rows.sort();

        self.unsent = Some(rows);
        writer.begin_load(
            self.id,
            Snapshot::new(database.end(), |_| true),
            table.rows.len() as u64,
        );
    }
}
