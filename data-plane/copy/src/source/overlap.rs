//! Keeps a load exact when it is unknown whether the snapshot includes certain transactions (the *overlap*).
//!
//! Rows that the overlap changes are removed from the snapshot and rebuilt from the log. Cascades do not list their rows,
//! so a cascade in the overlap must be safe to apply twice.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use super::draft::Owner;
use super::spool::Spool;
use super::tables::Tables;
use crate::cells::{self, Cell, Cells};
use crate::messages::entry::Kind;
use crate::messages::{Change, Layout, Operation, Transaction};
use crate::references::Effect;

/// The memory limit for the keys in one family's overlap. Most overlaps have only a few dozen keys.
const MAX_BYTES: usize = 16 << 20;
/// About the memory that a key needs besides its cells.
const KEY_OVERHEAD_BYTES: usize = 64;

/// Why a load needs another snapshot.
#[derive(Debug, thiserror::Error)]
pub enum OverlapError {
    /// The table with this ID has no key, so its changed rows cannot be identified.
    #[error("a table without a key changes")]
    Keyless(u64),
    #[error("a cascade updates keys or passes through several tables")]
    Cascade,
    #[error("a transaction changes too many rows, or logs them incompletely")]
    UnknownRows,
    #[error("changes cannot be kept in `TMPDIR`")]
    Spool(#[from] io::Error),
}

/// The rows of one family that come from the log instead of the snapshot.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    tables: HashMap<u64, ChangedKeys>,
    bytes: usize,
}

#[derive(Debug)]
struct ChangedKeys {
    /// Whether each column is part of the key, in row order.
    is_key: Vec<bool>,
    keys: HashSet<Vec<u8>>,
}

impl Overlap {
    /// Moves all changes to another spool, and rewrites those of the uncertain transactions. `scope` has the tables whose
    /// cascades can reach the family.
    pub(super) fn extract(
        [from, to]: [&mut Spool; 2],
        tables: &Tables,
        scope: &BTreeSet<u64>,
        is_uncertain: impl Fn(&Transaction) -> bool,
    ) -> Result<Self, OverlapError> {
        let mut overlap = Self::default();
        while !from.is_empty() {
            let batch = from.pop()?;
            for entry in batch.entries {
                let Some(Kind::Transaction(transaction)) = entry.kind else {
                    continue;
                };
                let is_certain = !is_uncertain(&transaction);
                let Transaction {
                    position,
                    id,
                    changes,
                    ..
                } = transaction;

                for change in changes {
                    let layout = &batch.layouts[change.layout as usize];
                    let kept = if is_certain {
                        Some(change)
                    } else if change.operation() != Operation::Cascade {
                        overlap.rewrite(tables, layout, change)?
                    } else if is_repeatable(tables, scope, layout.table, &change) {
                        Some(change)
                    } else {
                        return Err(OverlapError::Cascade);
                    };
                    if let Some(change) = kept {
                        to.push(Owner::Transaction { position, id }, layout, &change)?;
                    }
                }
            }
        }

        Ok(overlap)
    }

    /// Removes the snapshot rows that the log will supply. Returns the remaining count and rows.
    pub(super) fn filter(&self, table: u64, count: u32, rows: Bytes) -> (u32, Bytes) {
        let Some(changed) = self.tables.get(&table) else {
            return (count, rows);
        };
        let mut kept_count = 0;
        let mut kept = Vec::with_capacity(rows.len());
        let mut key = Vec::new();
        for row in cells::rows(&rows, count, changed.is_key.len()) {
            changed.read_key(row, &mut key);
            if !changed.keys.contains(&key) {
                kept_count += 1;
                kept.extend_from_slice(row);
            }
        }
        (kept_count, kept.into())
    }

    /// Rewrites a change so that it needs no snapshot row:
    /// a key's first change becomes an insert, or is dropped if it is a delete.
    fn rewrite(
        &mut self,
        tables: &Tables,
        layout: &Layout,
        mut change: Change,
    ) -> Result<Option<Change>, OverlapError> {
        let table = tables.get(layout.table).filter(|table| !table.key.is_empty());
        let table = table.ok_or(OverlapError::Keyless(layout.table))?;
        let operation = change.operation();
        if operation == Operation::Truncate
            || self.bytes > MAX_BYTES
            || Cells::new(&change.new).any(|cell| cell == Cell::Unchanged)
        {
            return Err(OverlapError::UnknownRows);
        }

        let changed = self.tables.entry(table.id).or_insert_with(|| ChangedKeys {
            is_key: layout.columns.iter().map(|id| table.key.contains(id)).collect(),
            keys: HashSet::default(),
        });
        let mut insert_key = |row: &[u8]| {
            let mut key = Vec::new();
            changed.read_key(row, &mut key);
            self.bytes += KEY_OVERHEAD_BYTES + key.len();
            changed.keys.insert(key)
        };

        let is_first = insert_key(change.old.as_ref().unwrap_or(&change.new));
        if operation == Operation::Delete {
            return Ok((!is_first).then_some(change));
        }
        if change.old.is_some() {
            insert_key(&change.new);
        }

        if is_first {
            change.operation = Operation::Insert.into();
            change.old = None;
        }
        Ok(Some(change))
    }
}

impl ChangedKeys {
    fn read_key(&self, row: &[u8], key: &mut Vec<u8>) {
        key.clear();
        for (cell, _) in Cells::new(row).zip(&self.is_key).filter(|(_, is_key)| **is_key) {
            cell.write(key);
        }
    }
}

/// Whether a cascade is safe to apply to a snapshot that may already include it. A cascading update is not safe,
/// because it could match rows that got the old value later. A multi-level cascade is not safe either, because the
/// intermediate rows may already be gone.
fn is_repeatable(tables: &Tables, scope: &BTreeSet<u64>, table: u64, cascade: &Change) -> bool {
    let references = |id: u64| tables.get(id).into_iter().flat_map(|table| &table.references);
    let Some(upper) = references(table).find(|reference| reference.id == cascade.reference) else {
        return false;
    };
    let cause = if cascade.new.is_empty() {
        Effect::Delete
    } else {
        Effect::Update
    };
    upper.effect(cause).is_none_or(|effect| {
        let mut lowers = scope.iter().flat_map(|id| references(*id));
        effect != Effect::Update
            && !lowers.any(|lower| lower.parent == Some(table) && lower.effect_after(upper, effect).is_some())
    })
}
