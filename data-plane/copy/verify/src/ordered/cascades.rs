//! Expands the stream's foreign key cascades into row changes, independently of the sink.
//!
//! The rows and changes of tables with foreign keys are logged to a file, which is replayed several times. To bound
//! memory, a replay loads only the rows that earlier replays looked up. Each replay thus follows the cascades one level
//! deeper, until no new lookup occurs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut as _, Bytes};
use foldhash::{HashMap, HashSet};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Change, Folding, Operation, Reaction, Reference, Table};
use towpath_copy::references::Folder;
use twox_hash::XxHash3_128;

use super::rows::Timing;
use crate::context::{Context, Outcome};
use crate::spill::Spill;

/// The log has one spill bucket for scanned rows and one for changes.
const ROWS: u8 = 0;
const CHANGES: u8 = 1;
/// The maximum depth of a cascade. It is twice InnoDB's limit.
const MAX_DEPTH: usize = 30;
/// The most memory that a replay's rows and lookups may take.
const MAX_BYTES: usize = 64 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 150;

/// Identifies a search for child rows: a digest of the table, its foreign key, and the collation-folded key values.
type Lookup = u128;

pub(super) struct Cascades {
    /// The tables that have foreign keys.
    tables: BTreeMap<u64, Child>,
    folders: HashMap<String, Folder>,
    log: Spill,
}

struct Child {
    definition: Table,
    /// The foreign keys that point to this table, each with the ID of the table that declares it.
    referrers: Vec<(u64, Reference)>,
    /// For each column, whether a cascade can read it.
    is_needed: Vec<bool>,
}

/// A change whose cells are in the column order of the table's definition.
pub(super) struct Event {
    pub(super) table: u64,
    pub(super) timing: Timing,
    pub(super) change: Change,
}

struct Replay<'a> {
    cascades: &'a Cascades,
    /// The tables whose rows and changes were all logged.
    logged: &'a BTreeSet<u64>,
    wanted: &'a HashSet<Lookup>,
    emit: &'a mut dyn FnMut(&Event),
    missed: HashSet<Lookup>,
    /// Each row and its number of duplicates, by table and key.
    rows: HashMap<(u64, Bytes), (Bytes, usize)>,
    /// The keys of the rows that match each lookup. An entry can be stale, because changes do not remove it.
    index: HashMap<Lookup, BTreeSet<Bytes>>,
    bytes: usize,
    /// The tables in which a cascade may have been expanded wrongly.
    doubted: BTreeSet<u64>,
}

impl Cascades {
    pub(super) fn new<'t>(
        context: &Context<'_>,
        tables: impl Iterator<Item = &'t Table>,
        foldings: &[Folding],
    ) -> Outcome<Self> {
        let tables: Vec<_> = tables.filter(|table| !table.references.is_empty()).collect();
        Ok(Self {
            tables: tables
                .iter()
                .map(|table| (table.id, Child::new(table, &tables)))
                .collect(),
            folders: foldings
                .iter()
                .map(|folding| (folding.name.clone(), Folder::new(folding)))
                .collect(),
            log: Spill::new(context)?,
        })
    }

    /// Returns the tables in `ids` and their foreign key ancestors, omitting tables that have no foreign key.
    pub(super) fn with_ancestors(&self, ids: Vec<u64>) -> BTreeSet<u64> {
        self.closure(ids, |child| {
            child
                .definition
                .references
                .iter()
                .filter_map(|own| own.parent)
                .collect()
        })
    }

    /// Logs a scanned row, if a cascade can reach it.
    pub(super) fn log_row(&mut self, table: u64, row: &[Option<&[u8]>]) -> Outcome<()> {
        let Some(child) = self.tables.get(&table) else {
            return Ok(());
        };
        self.log.push(ROWS.into(), |out| {
            out.put_u64_le(table);
            child
                .narrow(row.iter().copied().map(Cell::from))
                .for_each(|cell| cell.write(out));
        })
    }

    pub(super) fn log_change(
        &mut self,
        Event {
            table,
            timing,
            change,
        }: &Event,
    ) -> Outcome<()> {
        self.log.push(CHANGES.into(), |out| {
            out.put_u64_le(*table);
            out.put_u8(*timing as u8);
            out.put_i32_le(change.operation);
            out.put_u32_le(change.reference);
            Cell::from(change.old.as_deref()).write(out);
            out.put_slice(&change.new);
        })
    }

    /// Passes the logged changes to `emit`, replacing each cascade with the row changes that it causes. Returns the
    /// tables whose expansion may be wrong.
    pub(super) fn expand(
        &self,
        context: &Context<'_>,
        logged: &BTreeSet<u64>,
        emit: &mut dyn FnMut(&Event),
    ) -> Outcome<BTreeSet<u64>> {
        let mut wanted = HashSet::default();
        for _ in 0..MAX_DEPTH {
            context.check_cancellation()?;
            let missed = self.replay(logged, &wanted, &mut |_| {})?.missed;
            if missed.is_empty() {
                break;
            }
            wanted.extend(missed);
        }

        let doubted: Vec<_> = self.replay(logged, &wanted, emit)?.doubted.into_iter().collect();
        Ok(self.closure(doubted, |child| {
            child.referrers.iter().map(|(id, _)| *id).collect()
        }))
    }

    fn replay<'a>(
        &'a self,
        logged: &'a BTreeSet<u64>,
        wanted: &'a HashSet<Lookup>,
        emit: &'a mut dyn FnMut(&Event),
    ) -> Outcome<Replay<'a>> {
        let mut replay = Replay {
            cascades: self,
            logged,
            wanted,
            emit,
            missed: HashSet::default(),
            rows: HashMap::default(),
            index: HashMap::default(),
            bytes: wanted.len() * ENTRY_OVERHEAD_BYTES,
            doubted: BTreeSet::new(),
        };

        if !wanted.is_empty() {
            self.log.read(ROWS.into(), |input| {
                let child = &self.tables[&input.get_u64_le()];
                replay.add(child, input);
            })?;
        }
        self.log
            .read(CHANGES.into(), |input| replay.take(&Event::read(input)))?;
        Ok(replay)
    }

    fn closure(&self, mut pending: Vec<u64>, neighbors: impl Fn(&Child) -> Vec<u64>) -> BTreeSet<u64> {
        let mut reached = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if let Some(child) = self.tables.get(&id)
                && reached.insert(id)
            {
                pending.extend(neighbors(child));
            }
        }
        reached
    }

    /// Returns the [`Lookup`] that finds the child rows with these foreign key values. Returns `None` if one of
    /// `values` is null, because a null references no row.
    fn lookup(&self, child: &Child, reference: &Reference, values: &[u8]) -> Option<Lookup> {
        let mut text = [child.definition.id, reference.id.into()]
            .map(u64::to_le_bytes)
            .concat();
        for (index, cell) in Cells::new(values).enumerate() {
            let value = cell.value()?;
            match reference
                .foldings
                .get(index)
                .and_then(|name| self.folders.get(name))
            {
                Some(folder) => Cell::Value(&folder.fold(value)).write(&mut text),
                None => cell.write(&mut text),
            }
        }
        Some(XxHash3_128::oneshot(&text))
    }

    fn lookup_of_row(&self, child: &Child, reference: &Reference, row: &[u8]) -> Option<Lookup> {
        self.lookup(child, reference, &child.select(row, &reference.columns))
    }
}

impl Child {
    fn new(table: &Table, all: &[&Table]) -> Self {
        let references = all
            .iter()
            .flat_map(|other| other.references.iter().map(|own| (other.id, own)));
        let referrers = references.filter(|(_, reference)| reference.parent == Some(table.id));
        let referrers: Vec<_> = referrers.map(|(id, reference)| (id, reference.clone())).collect();

        let is_needed = table.columns.iter().map(|column| {
            table.key.is_empty()
                || table.key.contains(&column.id)
                || table
                    .references
                    .iter()
                    .any(|own| own.columns.contains(&column.id))
                || referrers
                    .iter()
                    .any(|(_, other)| other.parent_columns.contains(&column.id))
        });

        Self {
            definition: table.clone(),
            is_needed: is_needed.collect(),
            referrers,
        }
    }

    fn narrow<'c>(&self, row: impl Iterator<Item = Cell<'c>>) -> impl Iterator<Item = Cell<'c>> {
        row.zip(&self.is_needed)
            .map(|(cell, is_needed)| if *is_needed { cell } else { Cell::Unchanged })
    }

    fn select(&self, row: &[u8], ids: &[u32]) -> Bytes {
        let position = |id: &u32| self.definition.columns.iter().position(|column| column.id == *id);
        cells::encode(ids.iter().filter_map(|id| Cells::new(row).nth(position(id)?)))
    }

    fn key(&self, row: &[u8]) -> (u64, Bytes) {
        let Table { id, key, .. } = &self.definition;
        (
            *id,
            if key.is_empty() {
                Bytes::copy_from_slice(row)
            } else {
                self.select(row, key)
            },
        )
    }

    /// Returns `row` with the foreign key's columns set to `values`, or to null if `values` is empty.
    fn assign(&self, row: &[u8], reference: &Reference, values: &[u8]) -> Bytes {
        cells::encode(
            Cells::new(row)
                .zip(&self.definition.columns)
                .map(|(cell, column)| {
                    let position = reference.columns.iter().position(|id| *id == column.id);
                    position.map_or(cell, |position| {
                        Cells::new(values).nth(position).unwrap_or(Cell::Null)
                    })
                }),
        )
    }
}

impl Event {
    fn read(input: &mut &[u8]) -> Self {
        let table = input.get_u64_le();
        let timing = Timing::read(input);
        let operation = input.get_i32_le();
        let reference = input.get_u32_le();
        let mut rest = Cells::new(input);
        let change = Change {
            operation,
            layout: 0,
            reference,
            // Only tables with references are logged here, and their sources have the old rows.
            may_lack_row: false,
            old: rest.next().and_then(Cell::value).map(Bytes::copy_from_slice),
            new: Bytes::copy_from_slice(rest.rest()),
        };
        Self {
            table,
            timing,
            change,
        }
    }
}

impl Replay<'_> {
    fn take(&mut self, event: &Event) {
        let Some(child) = self.cascades.tables.get(&event.table) else {
            return;
        };

        let change = &event.change;
        let old = change.old.as_ref().unwrap_or(&change.new);
        if change.operation() == Operation::Cascade {
            let reference = child
                .definition
                .references
                .iter()
                .find(|own| own.id == change.reference);
            if reference.is_none() || event.timing == Timing::DuringSourceScan {
                self.doubted.insert(event.table);
            }
            if let Some(reference) = reference {
                self.cascade(child, reference, [old, &change.new], event.timing, 0);
            }
            return;
        }

        if change.operation() != Operation::Insert
            && let Some((_, count)) = self.rows.get_mut(&child.key(old))
        {
            *count = count.saturating_sub(1);
        }
        if change.operation() != Operation::Delete {
            self.add(child, &change.new);
        }
        (self.emit)(event);
    }

    fn add(&mut self, child: &Child, row: &[u8]) {
        let references = child.definition.references.iter();
        let lookups = references.filter_map(|reference| self.cascades.lookup_of_row(child, reference, row));
        let lookups: Vec<_> = lookups.filter(|lookup| self.wanted.contains(lookup)).collect();
        if lookups.is_empty() || self.bytes > MAX_BYTES {
            return;
        }

        let key = child.key(row);
        let row = cells::encode(child.narrow(Cells::new(row)));
        for lookup in lookups {
            if self.index.entry(lookup).or_default().insert(key.1.clone()) {
                self.bytes += ENTRY_OVERHEAD_BYTES + key.1.len() + row.len();
            }
        }

        let entry = self.rows.entry(key).or_default();
        *entry = (
            row,
            if child.definition.key.is_empty() {
                entry.1 + 1
            } else {
                1
            },
        );
    }

    /// Cascades a change of the parent's referenced values, from `old` to `new`, to `child`. A delete has an empty
    /// `new`.
    fn cascade(
        &mut self,
        child: &Child,
        reference: &Reference,
        [old, new]: [&Bytes; 2],
        timing: Timing,
        depth: usize,
    ) {
        let cascades = self.cascades;
        let table = child.definition.id;
        let reaction = if new.is_empty() {
            reference.on_delete()
        } else {
            reference.on_update()
        };

        let lookup = cascades.lookup(child, reference, old);
        let Some(lookup) = lookup.filter(|_| reaction != Reaction::Unspecified && old != new) else {
            return;
        };

        let is_possible = self.logged.contains(&table) && depth < MAX_DEPTH && self.bytes <= MAX_BYTES;
        if !is_possible || !self.wanted.contains(&lookup) {
            self.doubted.insert(table);
            if is_possible && self.missed.insert(lookup) {
                self.bytes += ENTRY_OVERHEAD_BYTES;
            }
            return;
        }

        for key in self.index.remove(&lookup).unwrap_or_default() {
            let (row, count) = self.rows[&(table, key)].clone();
            if count == 0 || cascades.lookup_of_row(child, reference, &row) != Some(lookup) {
                continue;
            }

            let (operation, after) = match reaction {
                Reaction::Cascade if new.is_empty() => (Operation::Delete, Bytes::new()),
                Reaction::Cascade => (Operation::Update, child.assign(&row, reference, new)),
                Reaction::SetNull | Reaction::Unspecified => {
                    (Operation::Update, child.assign(&row, reference, &[]))
                }
            };
            let change = Change {
                operation: operation.into(),
                old: Some(row.clone()),
                new: after.clone(),
                ..Change::default()
            };
            let event = Event {
                table,
                timing,
                change,
            };
            (0..count).for_each(|_| self.take(&event));

            for (id, referrer) in &child.referrers {
                let values = [&row, &after].map(|row| child.select(row, &referrer.parent_columns));
                self.cascade(
                    &cascades.tables[id],
                    referrer,
                    values.each_ref(),
                    timing,
                    depth + 1,
                );
            }
        }
    }
}
