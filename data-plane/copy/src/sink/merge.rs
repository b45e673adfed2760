//! Merges the changes of many transactions into one net change per key, so that a target can write sets of rows.

use std::mem::take;

use bytes::Bytes;
use foldhash::HashMap;

use super::target::{Deletion, FaultKind, Move, Place, Role, RowSet, TableFault};
use crate::cells::{self, Cell, Cells};
use crate::messages::{Change, Layout, Operation, Problem};

const MISSING_ROW: &str = "the source changed a row that the copy lacks";
const DUPLICATE_KEY: &str = "the source inserted a key that the copy already has";
const UNKNOWN_KEY: &str = "a change does not identify its row";
const OTHER_GENERATION: &str = "a change does not fit its definition";

#[derive(Debug, Default)]
pub(super) struct Merger {
    tables: Vec<NetChanges>,
    indexes: HashMap<(u64, Role), usize>,
    /// See [`RowSet::is_tolerant`]. The tables must have keys.
    pub(super) is_tolerant: bool,
}

/// Maps the changes of one layout to one target table. Valid until [`Merger::take`].
#[derive(Debug)]
pub(super) struct Route {
    index: usize,
    /// Where each target column gets its value. `None` if the layout already has the target's columns.
    projection: Option<Vec<CellOrigin>>,
    /// Whether each change becomes a set of its own, so that the target applies them in the source's order.
    pub(super) keeps_order: bool,
}

#[derive(Debug)]
enum CellOrigin {
    Layout(usize),
    Fill(Option<Bytes>),
}

#[derive(Debug)]
struct NetChanges {
    place: Place,
    is_tolerant: bool,
    /// The positions of the key's cells in a row. Empty for a keyless table.
    key: Vec<usize>,
    /// Finished sets. A set ends after its [`Move`]s, because later changes must not be reordered before them.
    sealed: Vec<RowSet>,
    truncates: bool,
    /// One net change per key, ordered by the key's first change, so that inserts keep the source's order.
    rows: Vec<NetChange>,
    indexes: HashMap<Bytes, usize>,
    moves: Vec<Move>,
}

#[derive(Debug)]
struct NetChange {
    key: Bytes,
    /// The latest row, or `None` after a delete. Not used for a keyless table.
    row: Option<Bytes>,
    /// The number of inserts minus the number of deletes. In a tolerant set, a balance of -1 together with a row means
    /// that the row replaces any row with its key.
    balance: i64,
}

impl Merger {
    pub(super) fn tolerant() -> Self {
        Self {
            is_tolerant: true,
            ..Self::default()
        }
    }

    pub(super) fn route(&mut self, place: &Place, layout: &Layout) -> Result<Route, TableFault> {
        let definition = &place.definition;
        if layout.generation != definition.generation {
            return Err(diverged(place, OTHER_GENERATION));
        }

        let ids = || definition.streamed_columns().map(|column| &column.id);
        let index = *self
            .indexes
            .entry((place.number, place.role))
            .or_insert(self.tables.len());
        if index == self.tables.len() {
            let key = definition.key.iter().map(|key| ids().position(|id| id == key));
            let key = key
                .collect::<Option<_>>()
                .ok_or_else(|| diverged(place, UNKNOWN_KEY))?;
            self.tables
                .push(NetChanges::new(place.clone(), key, self.is_tolerant));
        }

        let origins = definition.streamed_columns().map(|column| {
            let position = layout.columns.iter().position(|id| *id == column.id);
            position.map_or_else(|| CellOrigin::Fill(column.fill.clone()), CellOrigin::Layout)
        });
        let projection = ids().ne(&layout.columns).then(|| origins.collect());
        Ok(Route {
            index,
            projection,
            keeps_order: false,
        })
    }

    pub(super) fn push(&mut self, route: &Route, change: &Change) -> Result<(), TableFault> {
        let table = &mut self.tables[route.index];
        if change.may_lack_row {
            table.tolerate_missing_rows();
        }

        let old = change.old.as_ref().map(|old| route.project(old));
        let outcome = match change.operation() {
            Operation::Insert => table.insert(route.project(&change.new)),
            Operation::Update => table.update(old, route.project(&change.new)),
            Operation::Delete => old.ok_or(UNKNOWN_KEY).and_then(|old| table.delete(&old)),
            Operation::Truncate if table.keeps_history() => {
                table.seal();
                table.truncates = true;
                Ok(())
            }
            Operation::Truncate => {
                *table = NetChanges::new(table.place.clone(), take(&mut table.key), self.is_tolerant);
                table.truncates = true;
                Ok(())
            }
            Operation::Unspecified | Operation::Cascade => Err(OTHER_GENERATION),
        };
        if route.keeps_order {
            table.seal();
        }
        outcome.map_err(|reason| diverged(&table.place, reason))
    }

    pub(super) fn take(&mut self) -> Vec<RowSet> {
        self.indexes = HashMap::default();
        let sets = take(&mut self.tables).into_iter().flat_map(|mut table| {
            table.seal();
            table.sealed
        });
        sets.collect()
    }
}

impl Route {
    fn project(&self, row: &Bytes) -> Bytes {
        let Some(projection) = &self.projection else {
            return row.clone();
        };
        let row: Vec<_> = Cells::new(row).collect();
        cells::encode(projection.iter().map(|origin| match origin {
            CellOrigin::Layout(position) => row[*position],
            CellOrigin::Fill(fill) => Cell::from(fill.as_deref()),
        }))
    }
}

impl NetChanges {
    fn new(place: Place, key: Vec<usize>, is_tolerant: bool) -> Self {
        Self {
            place,
            is_tolerant,
            key,
            sealed: Vec::new(),
            truncates: false,
            rows: Vec::new(),
            indexes: HashMap::default(),
            moves: Vec::new(),
        }
    }

    /// Makes the following changes tolerant. The earlier ones get their own set, in which a missing row is still a fault.
    fn tolerate_missing_rows(&mut self) {
        if !self.is_tolerant && !self.key.is_empty() {
            self.seal();
            self.is_tolerant = true;
        }
    }

    fn keeps_history(&self) -> bool {
        self.place.role == Role::Visible && self.place.definition.keeps_history()
    }

    /// Ends the set before an insert or delete would cancel an earlier change, if the target needs each deleted row.
    fn seal_for_history(&mut self, row: &Bytes) -> Result<(), &'static str> {
        if self.keeps_history() && self.indexes.contains_key(&self.key_of(row)?) {
            self.seal();
        }
        Ok(())
    }

    /// Sets a key's net change, whether or not the target has the key.
    fn overwrite(&mut self, key: Bytes, row: Option<Bytes>) {
        let (net, _) = self.entry(key);
        net.balance = -1;
        net.row = row;
    }

    fn insert(&mut self, row: Bytes) -> Result<(), &'static str> {
        self.seal_for_history(&row)?;
        if self.is_tolerant {
            self.overwrite(self.key_of(&row)?, Some(row));
            return Ok(());
        }
        let has_key = !self.key.is_empty();
        let (net, _) = self.entry(self.key_of(&row)?);
        net.balance += 1;
        if has_key && net.row.replace(row).is_some() {
            return Err(DUPLICATE_KEY);
        }
        Ok(())
    }

    fn delete(&mut self, old: &Bytes) -> Result<(), &'static str> {
        self.seal_for_history(old)?;
        if self.is_tolerant {
            self.overwrite(self.key_of(old)?, None);
            return Ok(());
        }
        let has_key = !self.key.is_empty();
        let (net, is_first) = self.entry(self.key_of(old)?);
        net.balance -= 1;
        if has_key && net.row.take().is_none() && !is_first {
            return Err(MISSING_ROW);
        }
        Ok(())
    }

    fn update(&mut self, old: Option<Bytes>, row: Bytes) -> Result<(), &'static str> {
        let Some(old) = old else {
            return if self.key.is_empty() {
                Err(UNKNOWN_KEY)
            } else {
                self.replace(row)
            };
        };
        let row = fill_unchanged(row, &old, |at| self.key.is_empty() || self.key.contains(&at));
        let key = self.key_of(&old)?;
        if !self.key.is_empty() && key == self.key_of(&row)? {
            self.replace(row)
        } else if has_unchanged(&row) {
            self.moves.push(Move { key, row });
            Ok(())
        } else {
            self.delete(&old)?;
            self.insert(row)
        }
    }

    fn replace(&mut self, row: Bytes) -> Result<(), &'static str> {
        let is_tolerant = self.is_tolerant;
        if is_tolerant && !has_unchanged(&row) {
            return self.insert(row);
        }
        let (net, is_first) = self.entry(self.key_of(&row)?);
        net.row = Some(match &net.row {
            Some(earlier) => fill_unchanged(row, earlier, |_| true),
            None if is_first => row,
            None if is_tolerant => return Ok(()),
            None => return Err(MISSING_ROW),
        });
        Ok(())
    }

    fn key_of(&self, row: &Bytes) -> Result<Bytes, &'static str> {
        let key = match self.key[..] {
            [] => row.clone(),
            [position] => {
                let mut cells = Cells::new(row);
                cells.by_ref().take(position).for_each(drop);
                let start = row.len() - cells.rest().len();
                cells.next();
                row.slice(start..row.len() - cells.rest().len())
            }
            _ => cells::encode(self.key.iter().filter_map(|at| Cells::new(row).nth(*at))),
        };
        if has_unchanged(&key) {
            Err(UNKNOWN_KEY)
        } else {
            Ok(key)
        }
    }

    /// Returns the net change of `key`, and whether this call created it.
    fn entry(&mut self, key: Bytes) -> (&mut NetChange, bool) {
        if !self.moves.is_empty() {
            self.seal();
        }
        let count = self.rows.len();
        let index = *self.indexes.entry(key.clone()).or_insert(count);
        if index == count {
            self.rows.push(NetChange {
                key,
                row: None,
                balance: 0,
            });
        }
        (&mut self.rows[index], index == count)
    }

    fn seal(&mut self) {
        let mut set = RowSet {
            place: self.place.clone(),
            is_tolerant: self.is_tolerant,
            truncates: take(&mut self.truncates),
            deletes: Vec::new(),
            transients: Vec::new(),
            updates: Vec::new(),
            inserts: Vec::new(),
            moves: take(&mut self.moves),
        };

        self.indexes = HashMap::default();
        for NetChange { key, row, balance } in take(&mut self.rows) {
            match (balance, row) {
                (..0, row) => {
                    set.deletes.push(Deletion {
                        key,
                        count: balance.unsigned_abs(),
                    });
                    set.inserts.extend(row);
                }
                (0, None) if !self.key.is_empty() => set.transients.push(key),
                (0, row) => set.updates.extend(row),
                (1.., Some(row)) => set.inserts.push(row),
                (1.., None) => set.inserts.extend((0..balance).map(|_| key.clone())),
            }
        }

        if !set.is_empty() {
            self.sealed.push(set);
        }
    }
}

pub(super) fn has_unchanged(row: &[u8]) -> bool {
    Cells::new(row).any(|cell| cell == Cell::Unchanged)
}

/// Replaces the unchanged cells at the selected positions with those of an earlier row.
pub(super) fn fill_unchanged(row: Bytes, earlier: &[u8], is_selected: impl Fn(usize) -> bool) -> Bytes {
    if !has_unchanged(&row) {
        return row;
    }
    let pairs = Cells::new(&row).zip(Cells::new(earlier)).enumerate();
    cells::encode(pairs.map(|(at, (cell, earlier))| {
        if cell == Cell::Unchanged && is_selected(at) {
            earlier
        } else {
            cell
        }
    }))
}

fn diverged(place: &Place, reason: &str) -> TableFault {
    place.fault(FaultKind::Diverged, Problem::new(reason, ""))
}
