//! Spills the digests of the source's rows, of later changes and of the target's rows, and joins them one bucket at a time.
//!
//! A table is a multiset of keys. The key of a keyless table consists of all columns that the stream has.

use bytes::{Buf as _, BufMut as _};
use foldhash::HashMap;
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::{Change, Table};
use towpath_copy::verify::RowConsumer;
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::context::{Context, Outcome};
use crate::digest::{KeyDigest, NULL, UNKNOWN};
use crate::spill::{BUCKETS, Spill};

/// The digest of a column that one side lacks, as a change lacks generated columns. It matches any other.
const ABSENT: u64 = 2;
const MAX_KEY_BYTES: usize = 200;
/// The most digests, about 16 MB, that are held in memory for moves.
const MAX_MOVED_CELLS: usize = 2 << 20;
/// The memory of one move besides its digests, in cells.
const MOVE_OVERHEAD: usize = 4;

/// What an entry does to the number of rows with its key.
const ADD: i8 = 1;
const UPDATE: i8 = 0;
const REMOVE: i8 = -1;

/// Where a table's columns are in the rows of a scan or a layout.
pub(super) struct Shape<'t> {
    table: &'t Table,
    /// For each of the table's columns.
    positions: Vec<Option<usize>>,
    /// The name and position of each key column.
    key: Vec<(&'t str, usize)>,
}

pub(super) struct Rows {
    expected: Spill,
    actual: Spill,
    /// A move is an update that changes the key and omits an unchanged value, which is then in another bucket. Moves
    /// are numbered from 1.
    moves: u32,
    moved_cells: usize,
}

/// Spills the rows of one table.
pub(super) struct Scan<'a> {
    shape: Shape<'a>,
    spill: &'a mut Spill,
    outcome: Outcome<()>,
}

pub(super) enum Finding {
    Missing,
    Extra,
    /// Has the indexes of the columns.
    Changed(Vec<usize>),
    /// The changes cannot have followed the source's rows.
    Unexplained,
}

struct Entry<'a> {
    digest: KeyDigest,
    table: u64,
    step: i8,
    /// The move that this entry begins or ends, or 0.
    link: u32,
    cells: &'a [[u8; 8]],
    key: &'a [u8],
}

#[derive(Clone, Default)]
struct Row {
    cells: Vec<u64>,
    /// The move that has the values of the unknown cells, or 0.
    link: u32,
}

/// The expected rows of one key.
#[derive(Default)]
struct Slot {
    table: u64,
    key: Vec<u8>,
    count: i64,
    row: Row,
    is_unexplained: bool,
}

impl<'t> Shape<'t> {
    /// Takes the IDs of the rows' columns. Returns `None` if they lack a part of the key.
    pub(super) fn new(table: &'t Table, columns: &[u32]) -> Option<Self> {
        let position = |id: u32| columns.iter().position(|column| *column == id);
        let key = if table.key.is_empty() {
            table.layout().columns
        } else {
            table.key.clone()
        };
        let key = key
            .into_iter()
            .map(|id| Some((table.column(id)?.name.as_str(), position(id)?)));
        Some(Self {
            table,
            positions: table.columns.iter().map(|column| position(column.id)).collect(),
            key: key.collect::<Option<_>>()?,
        })
    }

    fn digest<'c>(&self, cell: impl Fn(usize) -> Cell<'c>) -> KeyDigest {
        self.key
            .iter()
            .fold(self.table.id.into(), |digest: KeyDigest, (_, position)| {
                let part = match cell(*position) {
                    Cell::Value(value) => XxHash3_128::oneshot(value),
                    Cell::Null | Cell::Unchanged => 0,
                };
                XxHash3_128::oneshot([digest.to_le_bytes(), part.to_le_bytes()].as_flattened())
            })
    }

    fn push<'c>(
        &self,
        spill: &mut Spill,
        step: i8,
        link: u32,
        cell: impl Fn(usize) -> Cell<'c>,
    ) -> Outcome<()> {
        let digest = self.digest(&cell);
        spill.push(digest, |out| {
            out.put_u128_le(digest);
            out.put_u64_le(self.table.id);
            out.put_i8(step);
            out.put_u32_le(link);
            out.put_u16_le(u16::try_from(self.positions.len()).expect("no engine has so many columns"));
            for position in &self.positions {
                out.put_u64_le(match position.map(&cell) {
                    Some(Cell::Value(value)) => XxHash3_64::oneshot(value).max(ABSENT + 1),
                    Some(Cell::Null) => NULL,
                    Some(Cell::Unchanged) => UNKNOWN,
                    None => ABSENT,
                });
            }
            // Results show no values but keys, so a keyless row has no text.
            let end = out.len() + MAX_KEY_BYTES;
            for (index, (name, position)) in self.key.iter().enumerate().take(self.table.key.len()) {
                let value = if let Cell::Value(value) = cell(*position) {
                    value
                } else {
                    b"null"
                };
                let separator = if index == 0 { "" } else { ", " };
                for part in [separator.as_bytes(), name.as_bytes(), b"=", value] {
                    out.put_slice(&part[..part.len().min(end - out.len())]);
                }
            }
        })
    }
}

impl Scan<'_> {
    pub(super) fn take_outcome(&mut self) -> Outcome<()> {
        std::mem::replace(&mut self.outcome, Ok(()))
    }
}

impl RowConsumer for Scan<'_> {
    fn take(&mut self, cells: &[Option<&[u8]>]) {
        if self.outcome.is_ok() {
            self.outcome = self
                .shape
                .push(self.spill, ADD, 0, |position| cells[position].into());
        }
    }
}

impl Rows {
    pub(super) fn new(context: &Context<'_>) -> Outcome<Self> {
        Ok(Self {
            expected: Spill::new(context)?,
            actual: Spill::new(context)?,
            moves: 0,
            moved_cells: 0,
        })
    }

    /// A table's scan must precede its changes.
    pub(super) fn source_scan<'a>(&'a mut self, shape: Shape<'a>) -> Scan<'a> {
        Scan {
            shape,
            spill: &mut self.expected,
            outcome: Ok(()),
        }
    }

    pub(super) fn target_scan<'a>(&'a mut self, shape: Shape<'a>) -> Scan<'a> {
        Scan {
            shape,
            spill: &mut self.actual,
            outcome: Ok(()),
        }
    }

    pub(super) fn insert(&mut self, shape: &Shape<'_>, change: &Change) -> Outcome<()> {
        let new = Vec::from_iter(Cells::new(&change.new));
        shape.push(&mut self.expected, ADD, 0, |position| new[position])
    }

    pub(super) fn delete(&mut self, shape: &Shape<'_>, change: &Change) -> Outcome<()> {
        let old = Vec::from_iter(Cells::new(change.old.as_deref().unwrap_or_default()));
        shape.push(&mut self.expected, REMOVE, 0, |position| old[position])
    }

    /// Returns `false` if there are too many moves.
    pub(super) fn update(&mut self, shape: &Shape<'_>, change: &Change) -> Outcome<bool> {
        let old = Vec::from_iter(Cells::new(change.old.as_ref().unwrap_or(&change.new)));
        let mut new = Vec::from_iter(Cells::new(&change.new));
        for &(_, position) in &shape.key {
            if new[position] == Cell::Unchanged {
                new[position] = old[position];
            }
        }
        if shape
            .key
            .iter()
            .all(|&(_, position)| old[position] == new[position])
        {
            shape.push(&mut self.expected, UPDATE, 0, |position| new[position])?;
            return Ok(true);
        }
        let mut link = 0;
        if new.contains(&Cell::Unchanged) {
            self.moved_cells += shape.positions.len() + MOVE_OVERHEAD;
            if self.moved_cells > MAX_MOVED_CELLS {
                return Ok(false);
            }
            self.moves += 1;
            link = self.moves;
        }
        shape.push(&mut self.expected, REMOVE, link, |position| old[position])?;
        shape.push(&mut self.expected, ADD, link, |position| new[position])?;
        Ok(true)
    }

    /// Calls `report` with the table's ID and the key's text for each row that differs.
    pub(super) fn join(
        &self,
        context: &Context<'_>,
        mut report: impl FnMut(u64, &[u8], Finding),
    ) -> Outcome<()> {
        let moved = self.resolve_moves(context)?;
        for bucket in 0..BUCKETS {
            context.check_cancellation()?;
            let mut slots = self.replay(bucket, |_, _| {})?;
            self.actual.read(bucket, |input| {
                let entry = Entry::read(input);
                let Some(slot) = slots.get_mut(&entry.digest).filter(|slot| slot.count > 0) else {
                    return report(entry.table, entry.key, Finding::Extra);
                };
                slot.count -= 1;
                slot.row.inherit(&moved);
                let pairs = slot.row.cells.iter().zip(entry.cells()).enumerate();
                let changed =
                    pairs.filter(|&(_, (&own, other))| own != other && own != ABSENT && other != ABSENT);
                let columns = Vec::from_iter(changed.map(|(column, _)| column));
                if !columns.is_empty() {
                    report(entry.table, entry.key, Finding::Changed(columns));
                }
            })?;
            for slot in slots.values() {
                (0..slot.count).for_each(|_| report(slot.table, &slot.key, Finding::Missing));
                if slot.is_unexplained {
                    report(slot.table, &slot.key, Finding::Unexplained);
                }
            }
        }
        Ok(())
    }

    /// Returns the row that each move began with, by its number.
    fn resolve_moves(&self, context: &Context<'_>) -> Outcome<Vec<Row>> {
        let mut moved = vec![Row::default(); self.moves as usize + 1];
        for bucket in (0..BUCKETS).filter(|_| self.moves > 0) {
            context.check_cancellation()?;
            self.replay(bucket, |link, row| moved[link as usize] = row.clone())?;
        }
        // A row refers only to earlier moves.
        for link in 1..moved.len() {
            let (earlier, later) = moved.split_at_mut(link);
            later[0].inherit(earlier);
        }
        Ok(moved)
    }

    fn replay(&self, bucket: usize, mut on_move: impl FnMut(u32, &Row)) -> Outcome<HashMap<KeyDigest, Slot>> {
        let mut slots = HashMap::default();
        self.expected.read(bucket, |input| {
            let entry = Entry::read(input);
            let slot = slots.entry(entry.digest).or_insert_with(|| Slot {
                table: entry.table,
                key: entry.key.to_vec(),
                ..Slot::default()
            });
            slot.is_unexplained |= entry.step != ADD && slot.count <= 0;
            slot.count += i64::from(entry.step);
            match entry.step {
                ADD => {
                    slot.row = Row {
                        cells: entry.cells().collect(),
                        link: entry.link,
                    }
                }
                UPDATE => {
                    let pairs = slot.row.cells.iter_mut().zip(entry.cells());
                    pairs
                        .filter(|(_, new)| *new != UNKNOWN)
                        .for_each(|(cell, new)| *cell = new);
                }
                _ if entry.link > 0 => on_move(entry.link, &slot.row),
                _ => {}
            }
        })?;
        Ok(slots)
    }
}

impl Row {
    fn inherit(&mut self, moved: &[Self]) {
        let pairs = self.cells.iter_mut().zip(&moved[self.link as usize].cells);
        pairs
            .filter(|(cell, _)| **cell == UNKNOWN)
            .for_each(|(cell, earlier)| *cell = *earlier);
    }
}

impl<'a> Entry<'a> {
    fn read(input: &mut &'a [u8]) -> Self {
        let (digest, table) = (input.get_u128_le(), input.get_u64_le());
        let (step, link, width) = (input.get_i8(), input.get_u32_le(), input.get_u16_le());
        let (cells, key) = input.split_at(usize::from(width) * size_of::<u64>());
        Self {
            digest,
            table,
            step,
            link,
            cells: cells.as_chunks().0,
            key,
        }
    }

    fn cells(&self) -> impl Iterator<Item = u64> {
        self.cells.iter().copied().map(u64::from_le_bytes)
    }
}
